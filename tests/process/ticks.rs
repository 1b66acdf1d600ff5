//! Measures hand-overs on the real binary in real time, with the template's defaults and ticks up
//! to 59 s late (§take-over-in-time). `make bench NAME=ticks` runs it. `tests/broker/fairness/shipped.rs`
//! simulates many such schedules on a paused clock.

use std::time::Duration;

use leasehold_testkit::audit::Audit;
use leasehold_testkit::producer::{Amount, Producer};
use leasehold_testkit::runtime::Invocation;
use tokio::time::{Instant, sleep_until};

use crate::processes::{Kind, Ledger, STREAM, Write, appending, secs, world, writes};
use crate::support::template::default_of;

const SHARDS: usize = 4;

/// The start of each run, in seconds after the first. The first run releases its shards between two
/// ticks that are 119 s apart, 14 s before the later one. The other ticks are late at random.
fn ticks(timeout: u64) -> Vec<u64> {
    let (first, last, mut rng) = (50, timeout / 60, fastrand::Rng::with_seed(21));
    let mut late = |minute| match last - minute {
        0 => 59,
        1 | 2 => 0,
        _ => rng.u64(0..60),
    };
    [0].into_iter().chain((1..=last).map(|minute| minute * 60 + late(minute) - first)).collect()
}

/// The time from each release to the shard's next acquisition.
fn gaps(writes: &[Write]) -> Vec<Duration> {
    let applied =
        |kind| writes.iter().filter(move |it| it.kind == kind && it.applied == Some(true));
    let gap = |release: &Write| {
        let follows = |take: &&Write| take.shard == release.shard && take.counter > release.counter;
        Some(applied(Kind::Take).find(follows)?.at - release.at)
    };
    applied(Kind::Release).filter_map(gap).collect()
}

/// Runs the schedule alongside a producer, and returns the hand-over gaps.
async fn hand_over(timeout: u64, relay_ms: u64) -> Vec<Duration> {
    let (world, folder) = (world(SHARDS).await, tempfile::tempdir().unwrap());
    let output = folder.path().join("out.jsonl");
    let builder = appending(&world, &output).env("LEASEHOLD_RELAY_MS", relay_ms.to_string());
    let began = Instant::now();
    let runs = ticks(timeout).into_iter().map(async |tick| {
        sleep_until(began + secs(tick)).await;
        let function = builder.clone().kill_at_deadline().spawn().await;
        let mut run = std::pin::pin!(function.invoke(Invocation::default().within(secs(timeout))));
        let ended = tokio::time::timeout_at(began + secs(timeout + 30), &mut run).await;
        function.terminate();
        match ended {
            Ok(outcome) => outcome.unwrap(),
            Err(_) => run.await.unwrap(),
        };
        function.wait().await;
        let log = function.stderr();
        let mut counts = log.split("\"UnreadShards\":").skip(1).peekable();
        assert!(counts.peek().is_some() && counts.all(|count| count.starts_with('0')), "{log}");
    });
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    let producing = producer.put_at_rate(2, Amount::For(secs(timeout + 20)));
    let (runs, put) = tokio::join!(futures_util::future::join_all(runs), producing);
    let (audit, log) = (Audit::of_files(&put, [&output]).unwrap(), world.dynamo_proxy.log());
    let gaps = gaps(&writes(&log));
    println!(
        "timeout {timeout} s, RELAY_MS {relay_ms}: {} runs, {} records put, {} processed, {} repeated, gaps {gaps:.2?}",
        runs.len(),
        put.total,
        audit.processed,
        audit.repeated
    );
    audit.assert_clean(0);
    Ledger::of(&log).assert_sound();
    assert_eq!(gaps.len(), SHARDS);
    gaps
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement that takes 16 minutes: make bench NAME=ticks"]
async fn default_relay_has_no_gap_but_a_shorter_one_does() {
    let given = std::env::var("TICKS_TIMEOUT").ok().map(|text| text.parse().expect("seconds"));
    let timeout = given.unwrap_or(default_of("Timeout") as u64);
    assert!(timeout >= 180 && timeout.is_multiple_of(60), "give whole minutes, three or more");
    let (shipped, control) =
        tokio::join!(hand_over(timeout, default_of("RelayMs") as u64), hand_over(timeout, 75_000));
    assert!(shipped.iter().all(|gap| *gap < secs(1)), "{shipped:?}");
    assert!(control.iter().all(|gap| *gap > secs(10)), "{control:?}");
}
