//! §gap-is-counted: records that expire before any run has handled them.

use std::time::Duration;

use leasehold::lease::{Change, Edit};
use leasehold::{Batch, Error, OnGap, Position, Subscription, Summary};

use super::{HOUR, pass};
use crate::support::{Scene, messages, name};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// One run whose handler fails on texts that start with "lost". Returns the summary and the error.
async fn read(scene: &Scene, start_at: Position, on_gap: OnGap) -> (Summary, Option<String>) {
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        let is_bad = batch.iter().any(|record| record.data.starts_with(b"lost"));
        if !is_bad {
            notes.note(&batch);
        }
        std::future::ready(if is_bad { Err("a bug".into()) } else { Ok(()) })
    };
    let subscription = Subscription::new(name()).start_at(start_at).on_gap(on_gap);
    match scene.broker().subscribe(subscription, handler).run(scene.once()).await {
        Ok(summary) => (summary, None),
        Err(Error::Failed { summary, failures }) => (*summary, Some(messages(&failures))),
        Err(other) => panic!("{other}"),
    }
}

/// A root shard or a merged child whose first records failed until they expired.
async fn blocked_at_its_beginning(start_at: Position, is_child: bool) -> (Scene, String) {
    let scene = Scene::new(if is_child { 2 } else { 1 });
    let mut shard = scene.shard(0);
    scene.stream.retain(DAY, false);
    if is_child {
        read(&scene, start_at, OnGap::Fail).await;
        scene.put(&shard, ["parent"]);
        shard = scene.stream.merge(&shard, &scene.shard(1));
    }
    scene.put(&shard, ["lost 1", "lost 2"]);
    for _ in 0..2 {
        let (summary, error) = read(&scene, start_at, OnGap::Fail).await;
        assert!(summary.gaps == 0 && error.unwrap().contains("a bug"));
        pass(HOUR).await;
    }
    pass(2 * DAY).await;
    scene.notes.take();
    (scene, shard)
}

#[seeded::test]
async fn shard_without_a_checkpoint_counts_its_gap() {
    for (start_at, is_child) in
        [(Position::TrimHorizon, false), (Position::TrimHorizon, true), (Position::Latest, true)]
    {
        for left in [vec!["left"], vec![]] {
            let (scene, shard) = blocked_at_its_beginning(start_at, is_child).await;
            scene.put(&shard, &left);
            let what = format!("{start_at:?} {is_child} {left:?}");
            for _ in 0..2 {
                let (summary, error) = read(&scene, start_at, OnGap::Fail).await;
                assert!(error.is_some_and(|error| error.contains("ON_GAP=continue")), "{what}");
                assert_eq!((summary.gaps, summary.records), (1, 0), "{what}");
                pass(HOUR).await;
            }
            let (summary, error) = read(&scene, start_at, OnGap::Continue).await;
            assert_eq!(
                (summary.gaps, error, scene.notes.take()),
                (1, None, left.iter().map(ToString::to_string).collect()),
                "{what}"
            );
            pass(HOUR).await;
            scene.put(&shard, ["new"]);
            let (summary, error) = read(&scene, start_at, OnGap::Fail).await;
            assert_eq!((summary.gaps, error, scene.notes.take()), (0, None, vec!["new".into()]));
        }
    }
}

/// The checkpoint is older than the retention, but the record after it is not.
#[seeded::test]
async fn failing_record_that_has_not_expired_is_no_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        scene.stream.retain(DAY, refuses);
        scene.put(&scene.shard(0), ["done"]);
        read(&scene, Position::TrimHorizon, OnGap::Fail).await;
        pass(20 * HOUR).await;
        scene.put(&scene.shard(0), ["lost, but for a day"]);
        for _ in 0..3 {
            let (summary, error) = read(&scene, Position::TrimHorizon, OnGap::Fail).await;
            assert!(error.unwrap().contains("a bug"), "{refuses}");
            assert_eq!(summary.gaps, 0, "{refuses}");
            pass(5 * HOUR).await;
        }
    }
}

/// Its first owner is killed before it writes anything, or the stream is paused.
#[seeded::test]
async fn shard_that_was_never_started_counts_its_gap() {
    for (start_at, is_killed) in
        [(Position::Latest, true), (Position::TrimHorizon, true), (Position::Latest, false)]
    {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.stream.retain(DAY, false);
        scene.put(&shard, ["lost at once"]);
        scene.table.pause(!is_killed);
        let first = read(&scene, start_at, OnGap::Fail);
        let _ = tokio::time::timeout(Duration::from_secs(1), first).await;
        scene.table.pause(false);
        assert_eq!(scene.table.row(&shard).await.since, None);
        pass(HOUR).await;
        scene.put(&shard, ["lost"]);
        pass(2 * DAY).await;
        scene.put(&shard, ["left"]);
        for (gaps, notes) in [(1, vec!["left".to_owned()]), (0, vec![])] {
            let (summary, error) = read(&scene, start_at, OnGap::Fail).await;
            let found = (summary.gaps, error, scene.notes.take());
            assert_eq!(found, (gaps, None, notes), "{start_at:?} {is_killed}");
            pass(HOUR).await;
        }
    }
}

/// A stream that was read for days, with a finished parent whose children were never started.
async fn resharded() -> (Scene, String, String) {
    let scene = Scene::new(1);
    let parent = scene.shard(0);
    scene.stream.retain(DAY, false);
    for _ in 0..6 {
        read(&scene, Position::Latest, OnGap::Fail).await;
        pass(DAY / 2).await;
    }
    let [child, _] = scene.stream.split(&parent);
    let end = Edit::Set("SHARD_END".parse().unwrap());
    scene.table.edit(&parent, Change { checkpoint: end, ..Change::default() }).await;
    scene.put(&child, ["first"]);
    (scene, parent, child)
}

#[seeded::test]
async fn unstarted_child_has_a_gap_only_if_its_parent_expired() {
    let (scene, ..) = resharded().await;
    pass(HOUR).await;
    let (summary, error) = read(&scene, Position::Latest, OnGap::Fail).await;
    assert_eq!((summary.gaps, error, scene.notes.take()), (0, None, vec!["first".into()]));

    let (scene, parent, child) = resharded().await;
    pass(2 * DAY).await;
    scene.stream.forget(&parent);
    scene.put(&child, ["left"]);
    let (summary, error) = read(&scene, Position::Latest, OnGap::Fail).await;
    assert_eq!((summary.gaps, error, scene.notes.take()), (2, None, vec!["left".into()]));
}

/// What was read is unknown, so one gap is counted and reading continues.
#[seeded::test]
async fn deleted_row_counts_one_gap_and_does_not_fail() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, false);
    for _ in 0..6 {
        read(&scene, Position::TrimHorizon, OnGap::Fail).await;
        pass(DAY / 2).await;
    }
    scene.put(&scene.shard(0), ["again"]);
    scene.table.delete(&scene.shard(0));
    for (gaps, notes) in [(1, vec!["again".to_owned()]), (0, vec![])] {
        let (summary, error) = read(&scene, Position::TrimHorizon, OnGap::Fail).await;
        assert_eq!((summary.gaps, error, scene.notes.take()), (gaps, None, notes));
    }
}
