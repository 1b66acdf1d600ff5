//! Permanent failures in a relay, where a run starts every minute, one works and the others exit. A
//! failure must not keep the others alive.

use leasehold::lease::{AtCheckpoint, Change, Claim, Edit, LeaseKey, ShardFailure};
use leasehold::time::Timestamp;
use leasehold_testkit::sample::{self, sized};

use super::scene::{Case, Played, Stage, case};
use super::shipped;
use super::stream::{shard_id, shard_index};
use crate::support::{Applied, WriteFault, is_renewal};

/// The faulty shard, the last of four.
const BROKEN: usize = 3;

/// A run every minute, each lasting 15 minutes, with batches of up to 5 s.
fn relay(minutes: usize) -> Case {
    Case { batch: 5.0, ..shipped::relay(minutes as f64 / 60.0, 4) }
}

/// How long a fault lasts, in minutes. The sample still has a hand-over.
fn minutes() -> usize {
    sized(20, 60)
}

/// How many runs are alive in the middle of each minute.
fn alive(case: &Case, played: &Played) -> Vec<usize> {
    let is_alive = |run: usize, at: f64| {
        let end = played.returned.get(&run).map_or(f64::INFINITY, |(end, _)| *end);
        (case.runs[run].start..end).contains(&at)
    };
    let minutes = 0..(case.horizon / 60.0) as u32;
    let at = |minute| f64::from(minute) * 60.0 + 30.0;
    minutes.map(|n| (0..case.runs.len()).filter(|run| is_alive(*run, at(n))).count()).collect()
}

/// The number of acquisitions of each shard.
fn takes(played: &Played) -> [usize; 4] {
    let is_acquisition = |write: &&Applied| matches!(write.change.owner, Edit::Set(_));
    let mut takes = [0; 4];
    for write in played.applied.iter().filter(is_acquisition) {
        takes[shard_index(write.key.as_str())] += 1;
    }
    takes
}

/// The longest time in which no run returns an error.
fn longest_silence(case: &Case, played: &Played) -> f64 {
    let mut errors: Vec<f64> = played.failed.keys().map(|run| played.returned[run].0).collect();
    errors.extend([0.0, case.horizon]);
    errors.sort_by(f64::total_cmp);
    errors.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

fn print(what: &str, case: &Case, played: &Played) {
    let alive = alive(case, played);
    println!(
        "relay, {:.0} h, {what}: {} runs alive at most, {:.2} on average; takes {:?}; {} of {} runs \
         failed, {:.0} s without one at most",
        case.horizon / 3_600.0,
        alive.iter().max().unwrap_or(&0),
        alive.iter().sum::<usize>() as f64 / alive.len() as f64,
        takes(played),
        played.failed.len(),
        case.runs.len(),
        longest_silence(case, played)
    );
}

/// §failed-shards-rest
#[test]
fn unreadable_shard_is_retried_each_minute_without_extra_runs() {
    let minutes = sized(20, 180);
    let case = relay(minutes);
    let good = case.play();
    print("nothing wrong", &case, &good);
    let played = case.play_while(async |stage| stage.unreadable([BROKEN]));
    print("one unreadable", &case, &played);
    let (without, with) = (alive(&case, &good), alive(&case, &played));
    // Two runs stand by during the working run's last two minutes.
    assert_eq!((without.iter().max(), with.iter().max()), (Some(&3), Some(&3)));
    let sum = |alive: &[usize]| alive.iter().sum::<usize>();
    assert!(sum(&with) <= sum(&without) + 2, "{with:?}");
    let (without, with) = (takes(&good), takes(&played));
    assert_eq!(with[..BROKEN], without[..BROKEN]);
    assert!((minutes * 35 / 36..=minutes * 10 / 9).contains(&with[BROKEN]), "{with:?}");
    // Runs that skip the shard report its error.
    assert!(longest_silence(&case, &played) <= 180.0);
    assert!(played.failed.values().all(|error| error.contains("as the script says")));
}

/// The owner keeps retrying the handler, and its successor continues at once.
#[test]
fn shard_with_a_failing_handler_is_handed_over_normally() {
    let case = relay(minutes());
    let played = case.play_while(async |stage| stage.unhandled([BROKEN]));
    print("one unhandled", &case, &played);
    let [others @ .., broken] = takes(&played);
    assert_eq!(others, [broken; 3]);
    assert!(alive(&case, &played).iter().all(|alive| *alive <= 3));
    let gaps = played.gaps();
    assert!(gaps.iter().all(|gap| *gap <= 0.3), "{gaps:?}");
}

#[test]
fn repaired_shard_is_read_within_a_minute() {
    for mended_at in [100.0, 317.0, 859.0] {
        let case = Case { horizon: sized(mended_at + 100.0, 1_000.0), ..relay(60) };
        let played = case.play_while(async |stage| {
            stage.unreadable([BROKEN]);
            stage.at(mended_at).await;
            stage.unreadable([]);
        });
        let read = played.read_after(BROKEN, mended_at).expect("it is read");
        assert!(read - mended_at <= 56.0, "repaired at {mended_at}, read at {read}");
    }
}

/// Simulates a relay with the fault that `script` injects. Returns the most runs alive at once, the
/// acquisitions per shard, and the number of failed runs.
fn with_fault(what: &str, script: impl AsyncFnOnce(&Stage)) -> (usize, [usize; 4], usize) {
    let case = relay(minutes());
    let played = case.play_while(script);
    print(what, &case, &played);
    let most = alive(&case, &played).into_iter().max().unwrap_or(0);
    (most, takes(&played), played.failed.len())
}

/// Applies `fate` to the matching writes to the faulty shard's row.
fn broken_row(
    fate: WriteFault,
    applies_to: impl Fn(&Change) -> bool + Send + Sync + 'static,
) -> impl Fn(&LeaseKey, &Change) -> WriteFault + Send + Sync + 'static {
    move |key, change| {
        let is_broken = key.as_str().ends_with(&shard_id(BROKEN)) && applies_to(change);
        if is_broken { fate } else { WriteFault::Pass }
    }
}

fn is_acquisition(change: &Change) -> bool {
    matches!(change.owner, Edit::Set(_))
}

/// §no-crowd: otherwise every tick's run would stay, fifteen at once.
#[test]
fn unresponsive_table_or_row_does_not_accumulate_runs() {
    let results = [
        with_fault("one row unreadable", async |stage| {
            stage.table.leave_unread([shard_id(BROKEN).as_str()]);
        }),
        with_fault("acquisitions of one row unanswered", async |stage| {
            stage.table.fail(broken_row(WriteFault::Refuse, is_acquisition));
        }),
        with_fault("the table down for half of the time", async |stage| {
            stage.at(10.0 * minutes() as f64).await;
            stage.table.is_down(true);
            stage.at(40.0 * minutes() as f64).await;
            stage.table.is_down(false);
        }),
    ];
    for (most, _, failed) in results {
        // Four, and one more while two standbys have split the shards (§one-successor).
        assert!(most <= 5 && failed >= minutes() * 25 / 60, "{results:?}");
    }
}

/// A run skips and reports the row, and the next run retries it.
#[test]
fn row_that_rejects_writes_does_not_accumulate_runs() {
    let results = [
        with_fault("acquisitions of one row rejected", async |stage| {
            stage.table.fail(broken_row(WriteFault::Reject, is_acquisition));
        }),
        with_fault("renewals of one row rejected", async |stage| {
            stage.table.fail(broken_row(WriteFault::Reject, is_renewal));
        }),
    ];
    for (most, takes, failed) in results {
        // The working run and the newest run each try once a minute. Two standbys may split the shards twice, which
        // adds a working run for 15 minutes each time (§one-successor).
        assert!(
            most <= 4 && takes[BROKEN] <= 2 * minutes() + 2 * 15 && failed >= sized(5, 30),
            "{results:?}"
        );
    }
}

/// A host whose clock was years ahead wrote them. Honouring them would leave the shard unread.
#[test]
fn far_future_claim_or_failure_is_ignored() {
    let ahead = Timestamp::from_secs(1_900_000_000);
    let failure = ShardFailure { why: "it did".to_owned(), again_at: ahead };
    let failure = Edit::Set(AtCheckpoint { checkpoint: None, value: failure });
    let claim = Edit::Set(Claim { by: "gone".into(), until: ahead });
    let changes = [Change { failure, ..Change::default() }, Change { claim, ..Change::default() }];
    for change in changes {
        for relay in [None, Some(130.0)] {
            let case = Case { relay, ..case(4, &[1.0], 1) };
            let (shard, change) = (shard_id(BROKEN), change.clone());
            let played = case.play_while(async |stage| stage.table.edit(&shard, change).await);
            let read = played.read_after(BROKEN, 0.0).expect("it is read");
            assert!(read <= 2.0, "{read}");
        }
    }
}

/// If unreadable shards counted towards the shares, the owner would deny claims that it should
/// grant.
#[test]
fn newcomer_gets_its_share_of_the_readable_shards() {
    for seed in sample::cases(5) {
        let played = case(8, &[0.0, 20.0], seed).play_while(async |stage| stage.unreadable(0..4));
        let hand_overs = played.hand_overs();
        let given = hand_overs.iter().filter(|owner_change| owner_change.shard >= 4).count();
        assert_eq!(given, 2, "seed {seed}: {hand_overs:?}");
    }
}

/// Uses the DynamoDB stand-in, with host clocks skewed by up to a minute.
#[test]
fn clock_skew_does_not_change_an_unreadable_shards_retry_rate() {
    let minutes = sized(6, 60);
    let case = relay(minutes);
    let skews = (0..case.runs.len()).map(|run| (run as i64 % 5 - 2) * 30_000).collect();
    let case = Case { skews, ..case };
    let played = case.play_while(async |stage| stage.unreadable([BROKEN]));
    print("one unreadable, clocks off", &case, &played);
    assert!(alive(&case, &played).iter().all(|alive| *alive <= 3));
    let takes = takes(&played);
    assert!((minutes * 55 / 60..=minutes * 70 / 60).contains(&takes[BROKEN]), "{takes:?}");
}
