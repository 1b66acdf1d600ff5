//! §ends-at-a-time: bounded reads, which end at a time.

use std::time::Duration;

use leasehold::time::{Clock, Timestamp};
use leasehold::{
    Batch, Broker, Error, HandlerError, Outcome, Position, Reason, Run, Subscription, Summary,
};

use tokio::time::timeout;

use super::{HOUR, MINUTE, calls, pass};
use crate::support::{Scene, name};

/// A broker that replays the records that arrived in `from..until`.
fn replay(scene: &Scene, from: Timestamp, until: Timestamp) -> Broker {
    scene.broker().subscribe(bounded(from, until), scene.notes.handler())
}

fn bounded(from: Timestamp, until: Timestamp) -> Subscription {
    Subscription::new(name()).namespace("replay").start_at(Position::AtTimestamp(from)).until(until)
}

async fn run(broker: &Broker) -> Summary {
    broker.run(Run::lasting(10 * MINUTE)).await.unwrap()
}

/// Puts each text, and then advances the clock by an hour.
async fn put_hourly(scene: &Scene, shard: &str, texts: &[&str]) {
    for text in texts {
        scene.put(shard, [text]);
        pass(HOUR).await;
    }
}

#[seeded::test]
async fn empty_time_range_is_rejected_before_reading() {
    let scene = Scene::new(1);
    let noon = scene.clock.wall();
    for until in [noon, noon - MINUTE] {
        let result = replay(&scene, noon, until).run(Run::lasting(MINUTE)).await;
        let Err(Error::Config(error)) = result else { panic!("{result:?}") };
        assert!(error.to_string().contains("Subscription::until"), "{error}");
        assert!(error.to_string().contains("(the stream orders)"), "{error}");
    }
    assert!(scene.stream.calls().is_empty(), "{:?}", scene.stream.calls());
}

#[seeded::test]
async fn bounded_read_delivers_its_range_and_finishes() {
    let scene = Scene::new(2);
    let (shard, quiet) = (scene.shard(0), scene.shard(1));
    let start = scene.clock.wall();
    put_hourly(&scene, &shard, &["0", "1", "2", "3", "4"]).await;
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take().len(), 5);
    let live = [scene.table.row(&shard).await, scene.table.row(&quiet).await];

    let broker = replay(&scene, start + HOUR, start + 3 * HOUR);
    let began = scene.clock.wall();
    let first = run(&broker).await;
    assert_eq!(scene.notes.take(), ["1", "2"]);
    assert_eq!(first.reason, Reason::Finished);
    assert!(scene.clock.wall().since(began) < MINUTE, "not at its deadline");
    let outcomes: Vec<_> = first.shards.iter().map(|shard| shard.outcome).collect();
    assert_eq!(outcomes, [Outcome::Finished, Outcome::Finished]);
    let row = scene.table.row_in("replay", &shard).await;
    assert_eq!(row.checkpoint.unwrap().as_str(), "3", "its last record, and not SHARD_END");
    assert_eq!(scene.table.row_in("replay", &quiet).await.checkpoint, None);
    assert_eq!(live, [scene.table.row(&shard).await, scene.table.row(&quiet).await]);
}

#[seeded::test]
async fn finished_bounded_read_does_no_further_work() {
    let scene = Scene::new(2);
    let start = scene.clock.wall();
    put_hourly(&scene, &scene.shard(0), &["0", "1", "2"]).await;
    let broker = replay(&scene, start, start + 2 * HOUR);
    run(&broker).await;
    let before = (calls(&scene, "iterator"), calls(&scene, "records"));
    let writes = scene.table.applied.lock().unwrap().len();
    pass(HOUR).await;
    let service = broker.run(Run::until_stopped());
    let again = timeout(HOUR, service).await.expect("the run should end at once").unwrap();
    assert_eq!((again.reason, again.records), (Reason::Finished, 0));
    assert_eq!(before, (calls(&scene, "iterator"), calls(&scene, "records")));
    assert_eq!(scene.table.applied.lock().unwrap().len(), writes, "no lease was acquired");
    assert!(again.shards.is_empty() && again.left == 0);
    assert_eq!(scene.notes.all(), ["0", "1"]);

    // A later end continues from the earlier one.
    let further = run(&replay(&scene, start, start + 3 * HOUR)).await;
    assert_eq!((further.reason, further.records), (Reason::Finished, 1));
    assert_eq!(scene.notes.all(), ["0", "1", "2"]);
}

/// §checkpoint-wins: the start time matters only for shards without a checkpoint.
#[seeded::test]
async fn earlier_start_applies_to_shards_without_a_checkpoint() {
    let scene = Scene::new(2);
    let (busy, quiet) = (scene.shard(0), scene.shard(1));
    let start = scene.clock.wall();
    scene.put(&quiet, ["early"]);
    put_hourly(&scene, &busy, &["too early", "in time", "late"]).await;
    assert_eq!(run(&replay(&scene, start + HOUR, start + 2 * HOUR)).await.records, 1);
    assert_eq!(scene.notes.take(), ["in time"]);
    let broker = replay(&scene, start, start + 2 * HOUR);
    let earlier = run(&broker).await;
    assert_eq!((earlier.reason, scene.notes.take()), (Reason::Finished, vec!["early".to_owned()]));
    let writes = scene.table.applied.lock().unwrap().len();
    assert_eq!(run(&broker).await.reason, Reason::Finished);
    assert_eq!(scene.table.applied.lock().unwrap().len(), writes, "the read is finished");
}

/// A quiet child inherits its parent's start time, whatever the current setting.
#[seeded::test]
async fn earlier_start_does_not_keep_a_quiet_child_unfinished() {
    let scene = Scene::new(1);
    let (parent, start) = (scene.shard(0), scene.clock.wall());
    put_hourly(&scene, &parent, &["early", "in time"]).await;
    scene.stream.split(&parent);
    pass(2 * HOUR).await;
    for from in [start + HOUR, start, start] {
        let summary = run(&replay(&scene, from, start + 3 * HOUR)).await;
        assert_eq!(summary.reason, Reason::Finished);
    }
    assert_eq!(scene.notes.all(), ["in time"]);
}

/// §no-start-ahead: `LATEST` means the time at which the stream was opened, and the end is before
/// that.
#[seeded::test]
async fn end_before_latest_is_rejected_without_writes() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["there"]);
    pass(2 * HOUR).await;
    let until = scene.clock.wall() - HOUR;
    let latest = || Subscription::new(name()).namespace("replay").until(until);
    for _ in 0..2 {
        let broker = scene.broker().subscribe(latest(), scene.notes.handler());
        let text = broker.run(Run::lasting(MINUTE)).await.unwrap_err().to_string();
        for part in ["LEASEHOLD_UNTIL", "LEASEHOLD_START_AT", &until.to_string()] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(scene.stream.calls().into_keys().collect::<Vec<_>>(), ["describe"]);
    }
    let horizon = latest().start_at(Position::TrimHorizon);
    let broker = scene.broker().subscribe(horizon, scene.notes.handler());
    assert_eq!((run(&broker).await.reason, scene.notes.all().len()), (Reason::Finished, 1));
}

#[seeded::test]
async fn bounded_read_follows_splits_and_merges() {
    let scene = Scene::new(1);
    let start = scene.clock.wall();
    let root = scene.shard(0);
    put_hourly(&scene, &root, &["root"]).await;
    let [left, right] = scene.stream.split(&root);
    put_hourly(&scene, &left, &["left"]).await;
    put_hourly(&scene, &right, &["right"]).await;
    let [below, _] = scene.stream.split(&left);
    put_hourly(&scene, &below, &["below"]).await;
    let until = scene.clock.wall();
    put_hourly(&scene, &right, &["right too late", "right late by far"]).await;
    let merged = scene.stream.merge(&right, &below);
    put_hourly(&scene, &merged, &["merged too late"]).await;

    let broker = replay(&scene, start, until);
    let first = run(&broker).await;
    assert_eq!(first.reason, Reason::Finished);
    let order = |one: &str, other: &str| {
        let all = scene.notes.all();
        let place = |text: &str| all.iter().position(|found| found == text);
        place(one) < place(other)
    };
    assert!(order("root", "left") && order("root", "right") && order("left", "below"));
    let mut all = scene.notes.take();
    all.sort();
    assert_eq!(all, ["below", "left", "right", "root"]);
    let row = |shard: String| {
        let table = scene.table.clone();
        async move { table.row_in("replay", &shard).await }
    };
    for closed in [&root, &left, &below] {
        assert!(row(closed.clone()).await.is_finished(), "{closed} was closed before the end");
    }
    assert!(!row(right.clone()).await.is_finished());
    assert_eq!(row(merged).await.counter, None, "a shard created after the end is not acquired");
    assert_eq!(run(&broker).await.reason, Reason::Finished);
    assert_eq!(scene.notes.all(), Vec::<String>::new());
}

#[seeded::test]
async fn open_shard_finishes_once_kinesis_time_passes_the_end() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall();
    let broker = replay(&scene, start, start + HOUR);
    let first = broker.run(scene.once()).await.unwrap();
    assert_eq!((first.reason, first.shards[0].outcome), (Reason::CaughtUp, Outcome::Released));
    pass(59 * MINUTE).await;
    scene.put(&shard, ["in time"]);
    let second = run(&broker).await;
    assert_eq!((second.reason, second.records), (Reason::Finished, 1));
    let after = scene.clock.wall().since(start + HOUR);
    assert!(after >= Duration::from_secs(1) && after < Duration::from_secs(5), "{after:?}");
}

#[seeded::test]
async fn bounded_read_is_unfinished_while_a_record_fails() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall();
    put_hourly(&scene, &shard, &["good", "bad", "too late"]).await;
    let handler = |batch: Batch| {
        let bad = batch.iter().any(|record| &record.data[..] == b"bad");
        async move { if bad { Err(HandlerError::new("bad")) } else { Ok(()) } }
    };
    let subscription = bounded(start, start + 2 * HOUR).batch_size(1);
    let broken = scene.broker().subscribe(subscription, handler);
    broken.run(Run::lasting(MINUTE)).await.unwrap_err();
    let row = scene.table.row_in("replay", &shard).await;
    assert_eq!(row.checkpoint.as_ref().unwrap().as_str(), "1");
    assert_eq!(row.resume.and_then(|resume| resume.value.read_until), None);
    let repaired = run(&replay(&scene, start, start + 2 * HOUR)).await;
    assert_eq!((repaired.reason, repaired.records), (Reason::Finished, 1));
    assert_eq!(scene.notes.all(), ["bad"]);
}

#[seeded::test]
async fn checkpoint_stops_before_the_first_excluded_record() {
    // Arrival times are approximate, so they need not follow the sequence numbers.
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall();
    scene.put(&shard, ["first"]);
    pass(HOUR).await;
    scene.put(&shard, ["at the end"]);
    scene.clock.skew(-10_000);
    scene.put(&shard, ["behind the end, and earlier"]);
    scene.clock.skew(0);
    pass(HOUR).await;
    run(&replay(&scene, start, start + HOUR)).await;
    assert_eq!(scene.notes.take(), ["first", "behind the end, and earlier"]);
    assert_eq!(scene.table.row_in("replay", &shard).await.checkpoint.unwrap().as_str(), "1");
    run(&replay(&scene, start, start + 2 * HOUR)).await;
    assert_eq!(scene.notes.take(), ["at the end", "behind the end, and earlier"]);
}

/// Exactly the records that arrived before the end are delivered, wherever they are in the shard.
#[seeded::test]
async fn arrival_times_may_step_back_across_pages_and_lanes() {
    for lanes in [1, 3] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        let start = scene.clock.wall();
        pass(HOUR).await;
        let end = start + HOUR;
        // Every tenth record is stamped before the end, by a clock that is almost a minute behind.
        for n in 0..600 {
            let early = n % 10 == 0;
            scene.clock.skew(if early { -59_900 } else { 0 });
            scene.put(&shard, [format!("{} {n}", if early { "early" } else { "late" })]);
            scene.clock.skew(0);
            pass(Duration::from_millis(99)).await;
        }
        // The search ends at this record.
        pass(MINUTE).await;
        scene.put(&shard, ["late by far"]);
        let pages = scene.stream.calls().get("records").copied().unwrap_or_default();
        let lanes = std::num::NonZeroUsize::new(lanes).unwrap();
        let subscription = bounded(start, end).batch_size(7).parallelization_factor(lanes);
        let broker = scene.broker().subscribe(subscription, scene.notes.handler());
        let summary = run(&broker).await;
        assert_eq!(summary.reason, Reason::Finished);
        assert!(calls(&scene, "records") - pages < 20);
        let mut found = scene.notes.take();
        found.sort();
        let mut early: Vec<_> = (0..600).step_by(10).map(|n| format!("early {n}")).collect();
        early.sort();
        assert_eq!(found, early);
        // A later read without an end delivers all the excluded records.
        let subscription = Subscription::new(name()).namespace("replay");
        let rest = scene.broker().subscribe(subscription, scene.notes.handler());
        rest.run(scene.once()).await.unwrap();
        let late = scene.notes.take().into_iter().filter(|text| text.starts_with("late"));
        assert_eq!(late.count(), 600 - 60 + 1);
    }
}

/// The next run repeats everything after the excluded record.
#[seeded::test]
async fn run_failing_after_an_excluded_record_loses_nothing() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall();
    scene.put(&shard, ["first"]);
    pass(HOUR).await;
    scene.put(&shard, ["late"]);
    scene.clock.skew(-10_000);
    scene.put(&shard, ["good", "bad", "last"]);
    scene.clock.skew(0);
    pass(HOUR).await;
    let handler = {
        let notes = scene.notes.clone();
        move |batch: Batch| {
            let bad = batch.iter().any(|record| &record.data[..] == b"bad");
            if !bad {
                notes.note(&batch);
            }
            async move { if bad { Err(HandlerError::new("bad")) } else { Ok(()) } }
        }
    };
    let subscription = bounded(start, start + HOUR).batch_size(1);
    let broken = scene.broker().subscribe(subscription, handler);
    broken.run(Run::lasting(MINUTE)).await.unwrap_err();
    assert_eq!(scene.notes.take(), ["first", "good"]);
    let row = scene.table.row_in("replay", &shard).await;
    assert_eq!(row.checkpoint.as_ref().unwrap().as_str(), "1");
    assert_eq!(row.resume.and_then(|resume| resume.value.read_until), None);
    assert_eq!(row.attempts, None, "no attempt is stored");
    run(&replay(&scene, start, start + HOUR)).await;
    assert_eq!(scene.notes.take(), ["good", "bad", "last"]);
}

#[seeded::test]
async fn closed_shard_with_excluded_records_is_not_finished() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall();
    scene.put(&shard, ["first"]);
    pass(HOUR).await;
    scene.put(&shard, ["late"]);
    let [child, _] = scene.stream.split(&shard);
    scene.put(&child, ["below"]);
    pass(HOUR).await;
    assert_eq!(run(&replay(&scene, start, start + HOUR)).await.reason, Reason::Finished);
    assert_eq!(scene.notes.take(), ["first"]);
    assert!(!scene.table.row_in("replay", &shard).await.is_finished());
    run(&replay(&scene, start, start + 2 * HOUR)).await;
    assert_eq!(scene.notes.take(), ["late", "below"]);
}

/// The clock that stamps a child's records may be behind its parent's.
#[seeded::test]
async fn child_is_read_although_its_parent_passed_the_end() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall();
    scene.put(&shard, ["first"]);
    pass(HOUR).await;
    scene.put(&shard, ["late"]);
    let [child, _] = scene.stream.split(&shard);
    scene.clock.skew(-10_000);
    scene.put(&child, ["early"]);
    scene.clock.skew(0);
    pass(MINUTE).await;
    scene.put(&child, ["late by far"]);
    let [grandchild, _] = scene.stream.split(&child);
    pass(HOUR).await;
    let broker = replay(&scene, start, start + HOUR);
    for texts in [&["first", "early"][..], &[]] {
        assert_eq!(run(&broker).await.reason, Reason::Finished);
        assert_eq!(scene.notes.take(), texts);
    }
    assert_eq!(
        scene.table.row_in("replay", &grandchild).await.counter,
        None,
        "the grandchild is past the end"
    );
    run(&replay(&scene, start, start + 2 * HOUR)).await;
    assert_eq!(scene.notes.take(), ["late", "late by far"]);
}

/// At the tip, Kinesis's clock decides when no earlier record can arrive any more.
#[seeded::test]
async fn read_continues_for_a_minute_after_an_excluded_record() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall();
    let end = start + MINUTE;
    let broker = replay(&scene, start, end);
    let feed = async {
        tokio::time::sleep(MINUTE + Duration::from_millis(500)).await;
        scene.put(&shard, ["late"]);
        tokio::time::sleep(MINUTE / 2).await;
        scene.clock.skew(-40_000);
        scene.put(&shard, ["early"]);
        scene.clock.skew(0);
    };
    let (summary, ()) = tokio::join!(run(&broker), feed);
    assert_eq!((summary.reason, scene.notes.all()), (Reason::Finished, vec!["early".to_owned()]));
    let after = scene.clock.wall().since(end);
    assert!((MINUTE..MINUTE + Duration::from_secs(5)).contains(&after), "{after:?}");
}

#[seeded::test]
async fn children_of_a_shard_split_before_the_range_are_read() {
    // The parent's last page is empty, but that says nothing about its children.
    let scene = Scene::new(1);
    let parent = scene.shard(0);
    let start = scene.clock.wall();
    put_hourly(&scene, &parent, &["0"]).await;
    let [child, _] = scene.stream.split(&parent);
    pass(HOUR).await;
    put_hourly(&scene, &child, &["1", "2"]).await;
    let broker = replay(&scene, start + 90 * MINUTE, start + 150 * MINUTE);
    assert_eq!(run(&broker).await.reason, Reason::Finished);
    assert_eq!(scene.notes.all(), ["1"]);
}

/// §gap-is-counted: no record can be lost from before the stream's creation.
#[seeded::test]
async fn start_before_the_streams_creation_is_not_itself_a_gap() {
    for (before, late, gaps) in [(20, 6, 0), (100, 6, 0), (20, 23, 1), (100, 23, 1)] {
        let scene = Scene::new(1);
        scene.stream.retain(24 * HOUR, false);
        let created = scene.clock.wall();
        scene.put(&scene.shard(0), ["first"]);
        pass(2 * HOUR).await;
        scene.put(&scene.shard(0), ["second"]);
        let broker = replay(&scene, created - before * HOUR, created + 3 * HOUR);
        // The pause lets the run open the stream without starting its shard.
        scene.table.pause(true);
        assert_eq!(run(&broker).await.gaps, 0);
        scene.table.pause(false);
        pass(late * HOUR).await;
        let summary = run(&broker).await;
        assert_eq!(
            (summary.gaps, summary.records),
            (gaps, 2 - gaps),
            "{before} h before, {late} h late"
        );
    }
}
