//! A run's summary and result when shards pass to other runs, or the table fails.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::warnings::Warnings;
use crate::support::{STREAM, Scene, WriteFault, is_acquisition, is_release, name, stranger};
use leasehold::lease::{Change, Claim, Edit, LeaseKey, LeaseStore};
use leasehold::time::{Clock, Timestamp};
use leasehold::{
    Batch, Cause, Error, Handled, Outcome, Position, Reason, Run, Subscription, Summary,
};
use leasehold_testkit::wait::within;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Runs until caught up. The first release gets `fate`, and `meddle` is called while it is in
/// flight.
async fn meddled_at_its_release(
    scene: &Scene,
    fate: WriteFault,
    meddle: impl AsyncFnOnce(&str),
) -> Summary {
    let shard = scene.shard(0);
    scene.put(&shard, 0..3);
    let sent = Arc::new(Notify::new());
    let (notify, is_first) = (sent.clone(), AtomicBool::new(true));
    scene.table.fail(move |_, change| {
        if !is_release(change) || !is_first.swap(false, Ordering::SeqCst) {
            return WriteFault::Pass;
        }
        notify.notify_one();
        fate
    });
    let broker = scene.noting(Position::TrimHorizon);
    let meddling = async {
        within("a release", sent.notified()).await;
        sleep(Duration::from_millis(20)).await;
        meddle(&shard).await;
    };
    tokio::join!(broker.run(scene.once()), meddling).0.unwrap()
}

#[seeded::test]
async fn lease_stolen_just_before_its_release_is_reported_lost() {
    let scene = Scene::new(1);
    let late = WriteFault::Delay(Duration::from_millis(100));
    let table = scene.table.clone();
    let summary = meddled_at_its_release(&scene, late, async |shard| {
        let counter = table.row(shard).await.counter.unwrap() + 1;
        let stolen = Change {
            owner: Edit::Set(stranger()),
            expiry: Edit::Set(Timestamp::from_secs(4_000_000_000)),
            counter: Edit::Set(counter),
            release: Edit::Remove,
            ..Change::default()
        };
        table.edit_held_row(shard, stolen).await;
    })
    .await;
    assert_eq!((summary.shards[0].outcome, summary.lost), (Outcome::Lost, 1), "{summary:?}");
    let problem = summary.shards[0].error.as_ref().unwrap();
    assert!(problem.to_string().contains("stranger holds it now"), "{problem}");
    assert_eq!(problem.cause(), &Cause::LeaseLost(None));
}

#[seeded::test]
async fn release_with_a_lost_reply_is_reported_released() {
    let scene = Scene::new(1);
    let unseen = WriteFault::LoseReply(Duration::from_millis(100));
    let table = scene.table.clone();
    let take = async |shard: &str| table.hold_as_stranger(shard).await;
    let summary = meddled_at_its_release(&scene, unseen, take).await;
    assert_eq!((summary.shards[0].outcome, summary.lost), (Outcome::Released, 0), "{summary:?}");
    assert_eq!(scene.table.checkpoint(&scene.shard(0)).await.as_deref(), Some("3"));
}

#[seeded::test]
async fn children_waiting_for_their_parent_are_not_reported_as_left() {
    let scene = Scene::new(1);
    let parent = scene.shard(0);
    scene.put(&parent, 0..3);
    scene.stream.split(&parent);
    let handler = |_: Batch| sleep(Duration::from_secs(20));
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(1);
    let broker = scene.broker().subscribe(subscription, handler);
    let summary = broker.run(Run::lasting(Duration::from_secs(50))).await.unwrap();
    let reported: Vec<_> = summary.shards.iter().map(|shard| &shard.shard).collect();
    assert_eq!((reported, summary.left), (vec![&parent], 0), "{summary:?}");
}

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// The run continues on the other stream, so the error must not wait for its end (§log-obstacles).
#[seeded::test]
async fn missing_stream_is_logged_at_once_while_others_continue() {
    let warnings = Warnings::listen();
    let scene = Scene::new(1);
    let missing = Subscription::new("missing");
    let broker = scene.noting(Position::TrimHorizon).subscribe(missing, scene.notes.handler());
    let look = async {
        sleep(secs(5)).await;
        assert!(warnings.text().contains("missing"), "{}", warnings.text());
        scene.put(&scene.shard(0), 0..3);
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(900))), look);
    let Err(Error::Failed { summary, failures }) = result else { panic!("{result:?}") };
    assert_eq!((summary.records, summary.reason, failures.len()), (3, Reason::Deadline, 1));
}

/// Runs for 15 minutes, with the table down from second `from` to second `to`.
async fn with_a_table_that_is_down(from: u64, to: u64) -> (Result<Summary, Error>, String) {
    let warnings = Warnings::listen();
    let scene = Scene::new(2);
    scene.put(&scene.shard(0), 0..3);
    let broker = scene.noting(Position::TrimHorizon);
    let outage = async {
        sleep(secs(from)).await;
        scene.table.is_down(true);
        sleep(secs(to - from)).await;
        scene.table.is_down(false);
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(900))), outage);
    (result, warnings.text())
}

#[seeded::test]
async fn table_outage_until_the_deadline_fails_the_run() {
    let (result, log) = with_a_table_that_is_down(5, 900).await;
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    assert!(failures[0].to_string().contains("the table is down"), "{failures:?}");
    let lines = log.lines().filter(|line| line.contains("call_failing")).count();
    assert!((2..=40).contains(&lines), "logged at once, and then every minute: {lines} lines");
}

#[seeded::test]
async fn table_outage_that_ends_does_not_fail_the_run() {
    let (result, log) = with_a_table_that_is_down(5, 800).await;
    assert_eq!(result.unwrap().records, 3);
    assert!(log.contains("the table is down"), "{log}");
    let (result, _) = with_a_table_that_is_down(893, 894).await;
    result.unwrap();
}

/// §no-silent-failure: a run at its `max_shards` needs no other shard, and has stopped reading
/// their rows.
#[seeded::test]
async fn full_run_does_not_fail_for_shards_it_did_not_need() {
    for (may_hold, is_error) in [(1, false), (2, true)] {
        // The seed decides which shard is tried first.
        for (unseen, seed) in [(true, 0), (false, 0), (false, 1), (false, 2), (false, 3)] {
            let scene = Scene::new(2);
            let other = scene.shard(1);
            let key = format!("{STREAM}:{other}");
            match unseen {
                true => scene.table.leave_unread([other.as_str()]),
                false => scene.table.fail(move |row, change| match row.as_str() == key {
                    true if is_acquisition(change) => WriteFault::Refuse,
                    _ => WriteFault::Pass,
                }),
            }
            let run = Run::lasting(secs(60)).max_shards(NonZeroUsize::new(may_hold).unwrap());
            let result = scene.noting(Position::TrimHorizon).run(run.seed(seed)).await;
            assert_eq!(result.is_err(), is_error, "{may_hold}, {unseen}: {result:?}");
            let Ok(summary) = result else { continue };
            let outcomes: Vec<_> = summary.shards.iter().map(|shard| shard.outcome).collect();
            assert_eq!((outcomes, summary.left), (vec![Outcome::Released, Outcome::Left], 1));
        }
    }
}

/// §log-obstacles: a full run does not repeat the scan, so its failure is not a lasting obstacle.
#[seeded::test]
async fn failed_scan_before_answering_a_claim_does_not_fail_the_run() {
    let scene = Scene::new(4);
    let (table, shards) = (scene.table.clone(), scene.stream.shards());
    let is_first = AtomicBool::new(true);
    scene.table.fail(move |_, change| {
        if matches!(change.claim, Edit::Set(_)) && is_first.swap(false, Ordering::SeqCst) {
            table.leave_unread(shards.iter().map(String::as_str));
        }
        WriteFault::Pass
    });
    let two = NonZeroUsize::new(2).unwrap();
    let full = |seed| {
        let broker = scene.noting(Position::TrimHorizon);
        async move { broker.run(Run::lasting(secs(120)).max_shards(two).seed(seed)).await.unwrap() }
    };
    let newcomer = async {
        sleep(secs(59)).await;
        scene.noting(Position::TrimHorizon).run(Run::lasting(secs(50)).seed(2)).await.unwrap()
    };
    let outage = async {
        sleep(secs(63)).await;
        assert!(scene.table.read(&[LeaseKey::shard(None, STREAM, &scene.shard(0))]).await.is_err());
        scene.table.leave_unread([]);
    };
    tokio::join!(full(0), full(1), newcomer, outage);
}

/// §unknown-is-not-absent: only the rows that a run still needs must be readable.
#[seeded::test]
async fn unreadable_row_of_a_caught_up_shard_is_no_failure() {
    let scene = Scene::new(2);
    let [done, busy] = [scene.shard(0), scene.shard(1)];
    scene.put(&busy, 0..100);
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(1);
    let broker = scene.broker().subscribe(subscription, |_: Batch| sleep(secs(1)));
    let outage = async {
        sleep(secs(20)).await;
        scene.table.leave_unread([done.as_str()]);
    };
    let run = broker.run(Run::lasting(secs(200)).stop_when_caught_up(true));
    let summary = tokio::join!(run, outage).0.unwrap();
    let outcomes: Vec<_> = summary.shards.iter().map(|shard| shard.outcome).collect();
    assert_eq!((summary.records, outcomes), (100, vec![Outcome::Released; 2]));
}

/// The other run releases its shard just before the end, which causes a read of its row.
#[seeded::test]
async fn row_unreadable_only_at_the_very_end_is_no_failure() {
    let scene = Scene::new(2);
    let run = |millis| {
        let broker = scene.noting(Position::TrimHorizon);
        async move { broker.run(Run::lasting(Duration::from_millis(millis))).await.unwrap() }
    };
    let outage = async {
        sleep(secs(54)).await;
        scene.table.leave_unread(scene.stream.shards().iter().map(String::as_str));
    };
    tokio::join!(run(60_000), run(59_900), outage);
}

/// §no-silent-failure: the other run finishes the first shard, or reads it up to the end time.
#[seeded::test]
async fn failed_acquisition_is_excused_once_another_run_finishes_the_shard() {
    for has_an_end in [false, true] {
        let scene = Scene::new(2);
        let (key, is_first) = (format!("{STREAM}:{}", scene.shard(0)), AtomicBool::new(true));
        scene.table.fail(move |row, change| {
            let is_it = is_acquisition(change) && row.as_str() == key;
            let fails = is_it && is_first.swap(false, Ordering::SeqCst);
            if fails { WriteFault::Refuse } else { WriteFault::Pass }
        });
        let broker = || {
            let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
            let subscription = match has_an_end {
                true => subscription.until(scene.clock.wall() + secs(30)),
                false => subscription,
            };
            scene.broker().subscribe(subscription, scene.notes.handler())
        };
        let (first, other) = (broker(), broker());
        let other = async {
            sleep(Duration::from_millis(100)).await;
            other.run(Run::lasting(secs(600))).await.unwrap();
        };
        let split = async {
            sleep(secs(60)).await;
            scene.stream.split(&scene.shard(0));
        };
        let (result, (), ()) = tokio::join!(first.run(Run::lasting(secs(300))), other, split);
        result.unwrap();
    }
}

/// The handler fails from second 52 until `secs_long` after second 58. At second 60 one of the two
/// shards is claimed: by a new run if `takes`, otherwise by a claimant that never acquires it.
/// Returns the result of the first run, which ends at `end`.
async fn fail_during_hand_over(
    scene: &Scene,
    secs_long: u64,
    takes: bool,
    end: u64,
) -> Result<Summary, Error> {
    let began = Instant::now();
    let broker = || {
        let notes = scene.notes.clone();
        let handler = move |batch: Batch| {
            let is_bad = (52..58 + secs_long).contains(&began.elapsed().as_secs());
            if !is_bad {
                notes.note(&batch);
            }
            std::future::ready(if is_bad { Err("the database fails over".into()) } else { Ok(()) })
        };
        scene.broker().subscribe(Subscription::new(name()).start_at(Position::TrimHorizon), handler)
    };
    let feed = async {
        for n in 0..end {
            (0..2).for_each(|shard| scene.put(&scene.shard(shard), [n]));
            sleep(secs(1)).await;
        }
    };
    let (first, other) = (broker(), broker());
    let other = async {
        sleep(secs(60)).await;
        if takes {
            return other.run(Run::lasting(secs(300))).await.map(drop).unwrap();
        }
        let until = scene.clock.wall() + secs(10);
        let claim = Edit::Set(Claim { by: stranger(), until });
        scene.table.edit_held_row(&scene.shard(0), Change { claim, ..Change::default() }).await;
    };
    tokio::join!(first.run(Run::lasting(secs(end))), other, feed).0
}

/// The claimant continues with the shard, and reports any failure itself.
#[seeded::test]
async fn failure_on_a_handed_over_shard_does_not_fail_the_run() {
    let summary = fail_during_hand_over(&Scene::new(2), 20, true, 300).await.unwrap();
    let outcomes: Vec<_> = summary.shards.iter().map(|shard| shard.outcome).collect();
    assert_eq!(outcomes, [Outcome::Released; 2], "{summary:?}");
}

/// The run ends before the claim expires, so it cannot reacquire the shard.
#[seeded::test]
async fn failing_shard_that_no_claimant_acquires_fails_the_run() {
    let result = fail_during_hand_over(&Scene::new(2), 20, false, 73).await;
    let Err(Error::Failed { summary, .. }) = result else { panic!("{result:?}") };
    let outcomes: Vec<_> = summary.shards.iter().map(|shard| shard.outcome).collect();
    assert_eq!(outcomes, [Outcome::Failed; 2], "{summary:?}");
}

#[seeded::test]
async fn granted_shard_is_reacquired_when_the_claim_expires() {
    let scene = Scene::new(2);
    let shard = scene.shard(0);
    let claimed = LeaseKey::shard(None, STREAM, &shard);
    let began = Instant::now();
    let writes = Arc::new(std::sync::Mutex::new(Vec::new()));
    let noted = writes.clone();
    scene.table.fail(move |key, change| {
        if *key == claimed {
            noted.lock().unwrap().push((began.elapsed(), change.clone()));
        }
        WriteFault::Pass
    });
    fail_during_hand_over(&scene, 20, false, 110).await.unwrap();

    let times_of = |is_wanted: fn(&Change) -> bool| -> Vec<Duration> {
        let writes = writes.lock().unwrap();
        writes.iter().filter(|(_, change)| is_wanted(change)).map(|(at, _)| *at).collect()
    };
    let releases = times_of(is_release);
    let acquisitions = times_of(is_acquisition);
    let claim = secs(60)..secs(70);
    assert!(claim.contains(&releases[0]), "the claim is granted: {releases:?}");
    let [_, reacquired] = acquisitions[..] else { panic!("acquired at {acquisitions:?}") };
    assert!((claim.end..claim.end + secs(5)).contains(&reacquired), "{reacquired:?}");
    let expected: Vec<_> = (0..100).map(|n| n.to_string()).collect();
    assert!(scene.notes.of(&shard).starts_with(&expected), "{:?}", scene.notes.of(&shard));
}

/// §run-summary: the second shard has caught up, but the first still has a record.
#[seeded::test]
async fn run_without_time_for_a_batch_has_not_caught_up() {
    let scene = Scene::new(2);
    scene.put(&scene.shard(0), ["a", "b"]);
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        let notes = notes.clone();
        async move {
            let needed = Duration::from_secs(40);
            if batch.time_left().is_some_and(|left| left < needed) {
                return Handled::NotStarted;
            }
            sleep(needed).await;
            notes.note(&batch);
            Handled::All
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(1);
    let broker = scene.broker().subscribe(subscription, handler);

    let first = broker.run(scene.once()).await.unwrap();
    assert_eq!((first.reason, scene.notes.take()), (Reason::Deadline, vec!["a".to_owned()]));
    assert!(first.duration_ms < 45_000, "the run has left before its deadline: {first:?}");
    let second = broker.run(scene.once()).await.unwrap();
    assert_eq!((second.reason, scene.notes.take()), (Reason::CaughtUp, vec!["b".to_owned()]));
}
