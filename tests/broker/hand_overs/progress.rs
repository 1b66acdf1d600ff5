//! Bounding a lane's lead costs little progress. With `--nocapture`, the tests print their figures.

use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_testkit::sample;
use tokio_util::sync::CancellationToken;

use super::*;

const CALL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug)]
enum Calls {
    Steady,
    /// By a tenth either way.
    Varying,
    /// Those of the hot key's lane take twice as long.
    SlowerLane,
    /// Every 50th takes 10 s.
    Outliers,
    /// Their logarithm has a standard deviation of 0.3.
    LogNormal,
}

/// A draw from the standard normal distribution, approximately.
fn normal() -> f64 {
    (0..12).map(|_| fastrand::f64()).sum::<f64>() - 6.0
}

fn handler(started: &Started, calls: Calls) -> impl Handler + use<> {
    let count = AtomicU64::new(1);
    let is_hot = |record: &Record| record.partition_key.as_deref() == Some("hot");
    started.batches(Some(TIMEOUT), move |batch| match calls {
        Calls::SlowerLane if batch.iter().any(is_hot) => 2 * CALL,
        Calls::Outliers if count.fetch_add(1, Ordering::Relaxed).is_multiple_of(50) => secs(10),
        Calls::Varying => millis(fastrand::u64(1_800..2_200)),
        Calls::LogNormal => CALL.mul_f64((0.3 * normal()).exp()),
        _ => CALL,
    })
}

/// The checkpoint after some runs, and how many records were or will be repeated.
async fn progress(
    keys: Keys,
    calls: Calls,
    runs: u64,
    length: u64,
    has_deadline: bool,
) -> [usize; 2] {
    // Ten lanes handle 125 records a second at most, and under a third of that in the many runs with uneven calls.
    let rate = if let Calls::LogNormal = calls { 40 } else { 125 };
    let scene = backlog(keys, rate * runs * length);
    let started = Started::default();
    let broker = scene.broker().subscribe(subscription(10, 25), handler(&started, calls));
    for _ in 0..runs {
        if has_deadline {
            broker.run(Run::lasting(secs(length))).await.unwrap();
            continue;
        }
        // Nothing bounds the lead in this run. It starts and cancels its last calls at the same times as the other.
        let margin = TIMEOUT + millis(1_499);
        let stop = CancellationToken::new();
        let run = broker.run(Run::until_stopped().margin(margin).stopped_by(stop.clone()));
        let stopping = async {
            sleep(secs(length) - margin).await;
            stop.cancel();
        };
        tokio::join!(run, stopping).0.unwrap();
    }
    let stored = checkpoint(&scene).await;
    [stored, started.len() - stored]
}

/// Asserts that the checkpoint keeps `percent` of the progress of unbounded lanes. Returns the repeated records.
async fn assert_keeps(percent: usize, keys: Keys, calls: Calls, runs: u64, length: u64) -> usize {
    let [unbounded, _] = progress(keys, calls, runs, length, false).await;
    let [stored, repeats] = progress(keys, calls, runs, length, true).await;
    println!(
        "{keys:?}, {calls:?}, {runs} x {length} s: {stored} of {unbounded}, {repeats} repeats"
    );
    assert!(stored * 100 >= unbounded * percent && unbounded > 0);
    repeats
}

async fn long_runs(keys: Keys, calls: Calls) -> usize {
    assert_keeps(95, keys, calls, sized(1, 3), sized(300, 900)).await
}

#[seeded::test]
async fn distinct_keys_keep_their_progress_without_repeats() {
    assert_eq!(long_runs(Keys::Distinct, Calls::Steady).await, 0);
}

#[seeded::test]
async fn a_hot_key_keeps_its_progress_without_repeats() {
    assert_eq!(long_runs(Keys::Hot, Calls::Steady).await, 0);
}

#[seeded::test]
async fn bursts_keep_their_progress_without_repeats() {
    assert_eq!(long_runs(Keys::Bursts(250), Calls::Steady).await, 0);
}

#[seeded::test]
async fn a_slower_lane_keeps_its_progress_without_repeats() {
    assert_eq!(long_runs(Keys::Hot, Calls::SlowerLane).await, 0);
}

/// Its mean counts from its first call on. Until that has ended, the others can get slightly too far in some runs.
#[seeded::test]
async fn a_slower_lane_is_noticed_in_short_runs() {
    let mut repeating_runs = 0;
    for length in 28..40 {
        let [_, repeats] = progress(Keys::Hot, Calls::SlowerLane, 1, length, true).await;
        repeating_runs += usize::from(repeats > 0);
    }
    assert!(repeating_runs <= 3, "{repeating_runs} of 12");
}

#[seeded::test]
async fn occasional_long_calls_keep_their_progress() {
    // The lanes keep time in reserve for such a call, which would weigh more in a shorter run.
    assert_keeps(95, Keys::Distinct, Calls::Outliers, sized(1, 3), 900).await;
}

#[seeded::test]
async fn bursts_in_short_runs_lose_at_most_a_tenth() {
    // The checkpoint advances by whole bursts, so the loss is judged over the 900 s of one usual run.
    for length in sample::each_kind([60, 100, 250, 400, 1_000], |length| *length > 100) {
        assert_eq!(assert_keeps(90, Keys::Bursts(length), Calls::Steady, 15, 60).await, 0);
    }
}

#[seeded::test]
async fn bursts_in_short_runs_keep_their_progress_with_uneven_calls() {
    // Chance moves the figure of 400 runs by a point or two, and that of the sample by five times as much.
    let runs = sized(15, 400);
    let repeats = assert_keeps(sized(80, 85), Keys::Bursts(250), Calls::LogNormal, runs, 60).await;
    // A run advances by about 1,700 records.
    assert!(repeats <= 170 * runs as usize, "over a tenth repeats: {repeats}");
}

#[seeded::test]
async fn varying_calls_keep_their_progress_without_repeats() {
    assert_eq!(long_runs(Keys::Hot, Calls::Varying).await, 0);
}
