//! §gap-is-counted, §gap-is-stored: checkpoints older than the stream's retention.

use std::time::Duration;

use leasehold::lease::{Change, Edit, LeaseKey, LeaseStore};
use leasehold::time::Clock;
use leasehold::{Batch, Error, OnGap, Outcome, Position, Run, Subscription, Summary};
use tokio::time::sleep;

use super::{HOUR, MINUTE, calls, pass, read_all};
use crate::support::{STREAM, Scene, messages, name};

pub(super) const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A stream with one day of retention that was unread for two: "lost" has expired, and "left" has
/// not. `refuses` is whether the service rejects an expired position.
pub(super) async fn scene_with_gap(refuses: bool) -> Scene {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(DAY, refuses);
    scene.put(&shard, ["done"]);
    read_all(&scene).await;
    scene.notes.take();
    pass(HOUR).await;
    scene.put(&shard, ["lost"]);
    pass(2 * DAY).await;
    scene.put(&shard, ["left"]);
    scene
}

async fn failing(scene: &Scene) -> (String, Summary) {
    let subscription =
        Subscription::new(name()).start_at(Position::TrimHorizon).on_gap(OnGap::Fail);
    let broker = scene.broker().subscribe(subscription, scene.notes.handler());
    match broker.run(scene.once()).await {
        Err(Error::Failed { failures, summary }) => (messages(&failures), *summary),
        other => panic!("the run should have failed: {other:?}"),
    }
}

#[seeded::test]
async fn reading_continues_at_the_horizon_and_counts_one_gap() {
    // A service may reject an expired position, or silently start at the horizon.
    for refuses in [false, true] {
        let scene = scene_with_gap(refuses).await;
        let first = read_all(&scene).await;
        assert_eq!((scene.notes.take(), first.gaps), (vec!["left".to_owned()], 1), "{refuses}");
        pass(HOUR).await;
        scene.put(&scene.shard(0), ["new"]);
        let second = read_all(&scene).await;
        assert_eq!((scene.notes.take(), second.gaps), (vec!["new".to_owned()], 0), "{refuses}");
        assert!(scene.gap_at().await.is_some(), "{refuses}");
    }
}

/// Raising the retention does not restore expired records.
#[seeded::test]
async fn gap_is_counted_even_if_retention_was_raised_since() {
    for refuses in [false, true] {
        let scene = scene_with_gap(refuses).await;
        scene.stream.retain(7 * DAY, refuses);
        for gaps in [1, 0] {
            assert_eq!(read_all(&scene).await.gaps, gaps, "{refuses}");
            pass(HOUR).await;
        }
        assert_eq!(scene.notes.take(), ["left"], "{refuses}");
        assert!(scene.gap_at().await.is_some(), "{refuses}");
    }
}

#[seeded::test]
async fn a_retention_that_was_raised_in_time_makes_no_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        scene.stream.retain(DAY, refuses);
        scene.put(&scene.shard(0), ["done"]);
        read_all(&scene).await;
        pass(HOUR).await;
        scene.put(&scene.shard(0), ["saved"]);
        pass(DAY / 2).await;
        scene.stream.retain(7 * DAY, refuses);
        pass(2 * DAY).await;
        assert_eq!((read_all(&scene).await.gaps, scene.notes.take().len()), (0, 2), "{refuses}");
    }
}

/// No run saw the retention being raised, so the oldest records seem to have expired.
#[seeded::test]
async fn records_saved_by_an_unobserved_retention_increase_are_no_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.stream.retain(DAY, refuses);
        scene.put(&shard, ["done"]);
        read_all(&scene).await;
        for n in 0..96 {
            pass(HOUR / 2).await;
            scene.put(&shard, [n]);
            if n == 20 {
                scene.stream.retain(7 * DAY, refuses);
            }
        }
        scene.notes.take();
        // A page has a record or two, or none.
        scene.stream.look_through(HOUR / 2);
        let before = calls(&scene, "iterator");
        let subscription =
            Subscription::new(name()).start_at(Position::TrimHorizon).on_gap(OnGap::Fail);
        let broker = scene.broker().subscribe(subscription, scene.notes.handler());
        let summary = broker.run(Run::lasting(50 * MINUTE / 60)).await.unwrap();
        let expected: Vec<_> = (0..96).map(|n| n.to_string()).collect();
        assert_eq!((summary.gaps, scene.notes.take()), (0, expected), "{refuses}");
        assert!(calls(&scene, "iterator") - before < 10, "the shard is not reopened for each page");
        let row = scene.table.read_stream(&LeaseKey::stream(None, STREAM)).await.unwrap();
        let reach = scene.clock.wall().since(row.retention.unwrap().gone);
        assert!(reach >= 2 * DAY - HOUR, "the row records the longer retention: {reach:?}");
        pass(HOUR).await;
        scene.put(&shard, ["new"]);
        let before = calls(&scene, "records");
        assert_eq!((read_all(&scene).await.gaps, scene.notes.take()), (0, vec!["new".to_owned()]));
        assert!(
            calls(&scene, "records") - before < 10,
            "the stored retention makes another probe unnecessary"
        );
    }
}

#[seeded::test]
async fn a_refused_position_is_a_gap_even_if_nothing_is_left() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, true);
    scene.put(&scene.shard(0), ["done"]);
    read_all(&scene).await;
    scene.put(&scene.shard(0), ["lost"]);
    pass(2 * DAY).await;
    assert_eq!((read_all(&scene).await.gaps, scene.notes.take()), (1, vec!["done".to_owned()]));
    pass(HOUR).await;
    scene.put(&scene.shard(0), ["new"]);
    assert_eq!((read_all(&scene).await.gaps, scene.notes.take()), (0, vec!["new".to_owned()]));
}

/// This run records the shard as caught up, so the next one could not detect the gap.
#[seeded::test]
async fn gap_is_counted_at_once_when_no_records_remain() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, false);
    scene.put(&scene.shard(0), ["done"]);
    read_all(&scene).await;
    scene.put(&scene.shard(0), ["lost"]);
    pass(2 * DAY).await;
    for gaps in [1, 0] {
        assert_eq!(read_all(&scene).await.gaps, gaps);
        pass(HOUR).await;
    }
    scene.put(&scene.shard(0), ["new"]);
    assert_eq!((read_all(&scene).await.gaps, scene.notes.all().len()), (0, 2));
}

#[seeded::test]
async fn on_gap_fail_names_both_ends_of_the_gap() {
    for refuses in [false, true] {
        let scene = scene_with_gap(refuses).await;
        let shard = scene.shard(0);
        for _ in 0..2 {
            let (text, summary) = failing(&scene).await;
            assert!(text.contains(&shard) && text.contains("checkpoint 1 (done up to"), "{text}");
            assert!(
                text.contains("ON_GAP=continue") && text.contains("retention of 24 h"),
                "{text}"
            );
            assert!(refuses || text.contains("is 3 (arrived at"), "{text}");
            assert_eq!((summary.gaps, summary.records), (1, 0));
            assert_eq!(summary.shards[0].outcome, Outcome::Failed);
            assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1"));
            pass(MINUTE).await;
        }
        assert_eq!(scene.gap_at().await, None, "the failed shard shows the gap");
        assert_eq!((read_all(&scene).await.gaps, scene.notes.all()), (1, vec!["left".to_owned()]));
        assert!(scene.gap_at().await.is_some(), "{refuses}");
    }
}

#[seeded::test]
async fn a_quiet_shard_that_was_seen_empty_lately_has_no_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        scene.stream.retain(DAY, refuses);
        scene.put(&scene.shard(0), ["done"]);
        for _ in 0..8 {
            assert_eq!(read_all(&scene).await.gaps, 0);
            pass(DAY / 2).await;
        }
        scene.put(&scene.shard(0), ["new"]);
        assert_eq!(read_all(&scene).await.gaps, 0);
        assert_eq!(scene.notes.all(), ["done", "new"], "{refuses}");
    }
}

#[seeded::test]
async fn rejected_foreign_checkpoint_is_an_error_not_a_gap() {
    // Another consumer's checkpoint has no timestamp.
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(DAY, true);
    scene.put(&shard, ["done elsewhere", "lost"]);
    pass(2 * DAY).await;
    scene.put(&shard, ["left"]);
    scene.table.import(&shard, "1").await;
    let result = scene.noting(Position::Latest).run(scene.once()).await;
    let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
    assert!(failures[0].to_string().contains("sequence number is not valid"), "{failures:?}");
    assert_eq!((summary.gaps, scene.notes.all().len()), (0, 0));
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1"));
}

#[seeded::test]
async fn long_absence_within_the_retention_is_no_gap() {
    let scene = Scene::new(1);
    scene.stream.retain(7 * DAY, false);
    scene.put(&scene.shard(0), ["done"]);
    read_all(&scene).await;
    pass(6 * DAY).await;
    scene.put(&scene.shard(0), ["new"]);
    assert_eq!((read_all(&scene).await.gaps, scene.notes.all().len()), (0, 2));
}

/// The retention was raised while no run was reading. The times that the manual edit leaves in the
/// row belong to the old checkpoint.
#[seeded::test]
async fn reading_starts_at_a_rewound_checkpoint_without_a_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.stream.retain(DAY, refuses);
        for n in 1..=20 {
            scene.put(&shard, [n]);
            pass(HOUR / 2).await;
        }
        read_all(&scene).await;
        // The row of a run that stopped in a backlog.
        let change = Change { resume: Edit::Remove, attempts: Edit::Remove, ..Change::default() };
        scene.table.edit(&shard, change).await;
        scene.stream.retain(7 * DAY, refuses);
        pass(2 * DAY).await;
        scene.notes.take();
        let checkpoint = Edit::Set("5".parse().unwrap());
        scene.table.edit(&shard, Change { checkpoint, ..Change::default() }).await;
        assert_eq!(read_all(&scene).await.gaps, 0);
        let expected: Vec<_> = (6..=20).map(|n| n.to_string()).collect();
        assert_eq!(scene.notes.take(), expected, "{refuses}");
    }
}

/// Replays yesterday's first hour, which has expired, or its first two, of which one record
/// remains.
#[seeded::test]
async fn bounded_read_of_expired_records_fails_or_counts_a_gap() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, false);
    let start = scene.clock.wall();
    for n in 0..4 {
        scene.put(&scene.shard(0), [n]);
        pass(HOUR / 2).await;
    }
    pass(DAY - HOUR + MINUTE).await;
    let replay = |hours: u32, on_gap| {
        let subscription = Subscription::new(name())
            .start_at(Position::AtTimestamp(start))
            .until(start + hours * HOUR)
            .on_gap(on_gap);
        scene.broker().subscribe(subscription, scene.notes.handler())
    };
    for (hours, on_gap) in [(1, OnGap::Continue), (2, OnGap::Fail)] {
        let error = replay(hours, on_gap).run(scene.once()).await.unwrap_err().to_string();
        assert!(error.contains("have expired") && error.contains("START_AT"), "{error}");
    }
    let summary = replay(2, OnGap::Continue).run(scene.once()).await.unwrap();
    assert_eq!((summary.gaps, scene.notes.take()), (1, vec!["3".to_owned()]));
    pass(DAY).await;
    let summary = replay(2, OnGap::Continue).run(scene.once()).await.unwrap();
    assert_eq!(
        (summary.gaps, scene.notes.all().len()),
        (0, 0),
        "the range was read before it expired"
    );
    assert_eq!(scene.gap_at().await, None, "no shard was ever behind");
}

/// A stream with one hour of retention, and a three-hour run whose first batch takes two hours.
/// "lost" expires before the reader reaches it. If `raised`, the retention is raised after that.
async fn run_stalled(refuses: bool, raised: bool) -> (Scene, Summary) {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(HOUR, refuses);
    scene.put(&shard, ["slow"]);
    let (notes, slow) = (scene.notes.clone(), std::sync::Once::new());
    let handler = move |batch: Batch| {
        let mut wait = Duration::ZERO;
        slow.call_once(|| wait = 2 * HOUR);
        let notes = notes.clone();
        async move {
            sleep(wait).await;
            notes.note(&batch);
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    // The reader stalls once it is a batch ahead.
    let broker = scene.broker().subscribe(subscription.batch_size(1), handler);
    let later = async {
        sleep(MINUTE).await;
        scene.put(&shard, ["read ahead"]);
        sleep(MINUTE).await;
        scene.put(&shard, ["lost"]);
        sleep(80 * MINUTE).await;
        if raised {
            scene.stream.retain(DAY, refuses);
        }
        sleep(20 * MINUTE).await;
        scene.put(&shard, ["left"]);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(3 * HOUR)), later);
    let summary = summary.unwrap();
    (scene, summary)
}

#[seeded::test]
async fn reader_stalled_past_the_retention_counts_a_gap() {
    for (refuses, raised) in [(false, false), (true, false), (false, true), (true, true)] {
        let (scene, summary) = run_stalled(refuses, raised).await;
        assert_eq!(scene.notes.all(), ["slow", "read ahead", "left"], "{refuses} {raised}");
        assert_eq!(summary.gaps, 1, "{refuses} {raised}");
        assert!(scene.gap_at().await.is_some(), "{refuses} {raised}");
        assert_eq!(calls(&scene, "iterator"), 2, "the shard is reopened once");
    }
}

/// A stream with one hour of retention gets a record every 10 s, and each takes `each` seconds to
/// handle. It is read from the horizon in pages and batches of two minutes, so its iterators stay valid.
async fn at_the_edge(each: u64, on_gap: OnGap) -> (Vec<u64>, Result<Summary, Error>) {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(HOUR, false);
    scene.stream.look_through(2 * MINUTE);
    let ten = Duration::from_secs(10);
    let put = |n: u64| scene.stream.put(&shard, "key", n.to_string().into_bytes()).unwrap();
    for n in 0..360 {
        put(n);
        sleep(ten).await;
    }
    let later = async {
        for n in 360..u64::MAX {
            put(n);
            sleep(ten).await;
        }
    };
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        let notes = notes.clone();
        async move {
            sleep(Duration::from_secs(each) * u32::try_from(batch.len()).unwrap()).await;
            notes.note(&batch);
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).on_gap(on_gap);
    let broker = scene.broker().subscribe(subscription.batch_size(12), handler);
    let summary = tokio::select! {
        biased;
        summary = broker.run(Run::lasting(2 * HOUR)) => summary,
        () = later => unreachable!("it has no end"),
    };
    let has_passed_gap = summary.as_ref().is_ok_and(|summary| summary.gaps > 0);
    assert_eq!(scene.gap_at().await.is_some(), has_passed_gap);
    (scene.notes.all().iter().map(|text| text.parse().unwrap()).collect(), summary)
}

#[seeded::test]
async fn slow_reader_at_the_horizon_counts_each_gap() {
    let (handled, summary) = at_the_edge(12, OnGap::Continue).await;
    let holes = handled.windows(2).filter(|pair| pair[1] != pair[0] + 1).count();
    assert!(holes > 5, "{handled:?}");
    assert!(summary.unwrap().gaps >= holes as u64);
    let (handled, failed) = at_the_edge(12, OnGap::Fail).await;
    assert!(failed.is_err());
    assert_eq!(
        handled,
        (handled[0]..).take(handled.len()).collect::<Vec<_>>(),
        "no record is skipped"
    );
}

#[seeded::test]
async fn reader_that_keeps_up_from_the_horizon_has_no_gap() {
    let (handled, summary) = at_the_edge(5, OnGap::Fail).await;
    assert_eq!(summary.unwrap().gaps, 0);
    assert_eq!(handled, (handled[0]..).take(handled.len()).collect::<Vec<_>>());
}

#[seeded::test]
async fn expired_iterator_in_a_quiet_shard_is_no_gap() {
    let scene = Scene::new(1);
    scene.stream.retain(HOUR, false);
    scene.put(&scene.shard(0), ["done"]);
    let broker = scene.noting(Position::TrimHorizon);
    let later = async {
        sleep(2 * HOUR + Duration::from_millis(500)).await;
        scene.stream.expire_iterators();
        scene.put(&scene.shard(0), ["new"]);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(3 * HOUR)), later);
    assert_eq!((summary.unwrap().gaps, scene.notes.all().len()), (0, 2));
    assert_eq!(calls(&scene, "iterator"), 2);
}

/// The lease is younger than the retention, so the time at which the shard was opened does not show how far behind it is.
#[seeded::test]
async fn reader_that_loses_records_soon_after_starting_at_the_horizon_stores_the_gap() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(DAY, false);
    scene.stream.look_through(MINUTE);
    for n in 0..20 {
        scene.put(&shard, [n]);
        pass(MINUTE).await;
    }
    pass(DAY - 21 * MINUTE).await;

    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(1);
    let broker = scene.broker().subscribe(subscription, scene.notes.handler_after(3 * MINUTE));
    let summary = broker.run(Run::lasting(HOUR)).await.unwrap();
    assert!(summary.gaps > 0 && summary.records < 20, "{summary:?}");
    assert!(scene.gap_at().await.is_some());
}
