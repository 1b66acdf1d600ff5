//! A page in the middle of a backlog falsely reports the tip (§distrust-one-reply). What the run
//! then stores must not make a later run skip records.

use std::ops::Range;
use std::time::Duration;

use leasehold::stream::Page;
use leasehold::time::Clock;
use leasehold::{Batch, OnGap, Position, Reason, Run, Subscription};
use tokio::time::{Instant, advance, sleep};

use super::nothing;
use super::secs;
use crate::support::scripted::Scripted;
use crate::support::{Scene, name};

const HOUR: Duration = Duration::from_secs(3_600);

/// One record per page, except that the replies numbered `lies` are empty and report the lag
/// `behind_ms`.
fn with_false_tips(scene: &Scene, lies: Range<usize>, behind_ms: u64) -> Scripted {
    Scripted::new(scene).pages_of(1).replying(move |asked, page| {
        let next = Some(asked.iterator.clone());
        let lie = Page { next, behind_ms: Some(behind_ms), ..nothing() };
        Ok(if lies.contains(&asked.n) { lie } else { page })
    })
}

/// A shard whose records are two hours old.
async fn waiting(texts: &[&str]) -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), texts);
    advance(2 * HOUR).await;
    scene
}

/// A handler that fails on texts that start with "bad", and records all others.
fn failing(scene: &Scene) -> impl leasehold::Handler + use<> {
    let notes = scene.notes.clone();
    move |batch: Batch| {
        let is_bad = batch.iter().any(|record| record.data.starts_with(b"bad"));
        if !is_bad {
            notes.note(&batch);
        }
        std::future::ready(if is_bad { Err("a bug".into()) } else { Ok(()) })
    }
}

fn subscription() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon)
}

/// A later, older record disproves the tip, however often it was reported.
#[seeded::test]
async fn failed_record_after_a_false_tip_is_not_skipped() {
    for lies in [0..1, 0..3, 1..2, 1..4] {
        let scene = waiting(&["good", "bad", "last"]).await;
        let service = with_false_tips(&scene, lies.clone(), 0);
        let broker = service.broker(&scene).subscribe(subscription(), failing(&scene));
        broker.run(Run::lasting(secs(60))).await.unwrap_err();
        // Let the stored iterator expire.
        advance(secs(300)).await;
        scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
        assert_eq!(scene.notes.all(), ["good", "bad", "last"], "{lies:?}");
    }
}

/// §caught-up
#[seeded::test]
async fn catch_up_run_does_not_end_at_one_false_tip() {
    for at in 0..3 {
        let scene = waiting(&["0", "1", "2"]).await;
        let summary =
            with_false_tips(&scene, at..at + 1, 0).noting(&scene).run(scene.once()).await.unwrap();
        assert_eq!((summary.records, summary.reason), (3, Reason::CaughtUp), "{at}");
    }
}

/// §caught-up: the run ends once it has read the records that existed at its start.
#[seeded::test]
async fn catch_up_run_ends_on_a_continuously_written_shard() {
    for (share, apart) in [(1.0, secs(1) / 200), (1.0, secs(1) / 30), (0.1, secs(1) / 2)] {
        let scene = waiting(&["0", "1", "2"]).await;
        let feed = async {
            let began = Instant::now();
            while began.elapsed() < secs(10) {
                scene.put(&scene.shard(0), ["new"]);
                sleep(apart).await;
            }
        };
        let subscription = subscription().read_share(share);
        let broker = scene.broker().subscribe(subscription, scene.notes.handler());
        let (began, run) = (Instant::now(), Run::until_stopped().stop_when_caught_up(true));
        let summary = tokio::select! {
            biased;
            summary = broker.run(run) => summary.unwrap(),
            () = feed => panic!("{apart:?}: the run does not catch up"),
        };
        assert_eq!(summary.reason, Reason::CaughtUp);
        assert_eq!(scene.notes.all()[..3], ["0", "1", "2"]);
        assert!(began.elapsed() < secs(8), "{apart:?}: {:?}", began.elapsed());
    }
}

/// §resume: the service reveals a record only half an hour after it was put.
#[seeded::test]
async fn late_visible_records_are_read_by_a_later_run() {
    let scene = Scene::new(1);
    let clock = scene.clock.clone();
    let service = Scripted::new(&scene).replying(move |asked, page| {
        let is_seen = |at| clock.wall().since(at) > HOUR / 2;
        let hides =
            page.records.iter().filter_map(|record| record.arrived_at).any(|at| !is_seen(at));
        Ok(if hides { Page { next: Some(asked.iterator.clone()), ..nothing() } } else { page })
    });
    let broker = service.noting(&scene);
    broker.run(scene.once()).await.unwrap();
    scene.put(&scene.shard(0), ["late"]);
    for _ in 0..6 {
        advance(secs(600)).await;
        broker.run(scene.once()).await.unwrap();
    }
    assert_eq!(scene.notes.all(), ["late"]);
}

/// §ends-at-a-time
#[seeded::test]
async fn bounded_read_does_not_finish_at_one_false_tip() {
    for behind_ms in [0, 9] {
        let scene = Scene::new(1);
        let start = scene.clock.wall();
        scene.put(&scene.shard(0), ["0", "1", "2"]);
        advance(2 * HOUR).await;
        let window = subscription().start_at(Position::AtTimestamp(start)).until(start + HOUR);
        let service = with_false_tips(&scene, 0..1, behind_ms);
        let broker = service.broker(&scene).subscribe(window, scene.notes.handler());
        let summary = broker.run(Run::lasting(secs(300))).await.unwrap();
        assert_eq!((summary.records, summary.reason), (3, Reason::Finished), "{behind_ms}");
    }
}

/// §gap-is-counted
#[seeded::test]
async fn false_tip_after_an_old_checkpoint_loses_nothing() {
    let scene = Scene::new(1);
    scene.stream.retain(24 * HOUR, false);
    scene.put(&scene.shard(0), ["done"]);
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    advance(20 * HOUR).await;
    scene.put(&scene.shard(0), ["bad, and there"]);
    let failing = scene.broker().subscribe(subscription(), failing(&scene));
    failing.run(scene.once()).await.unwrap_err();
    advance(5 * HOUR).await;
    let subscription = subscription().on_gap(OnGap::Fail);
    let broker = with_false_tips(&scene, 0..1, 0).broker(&scene);
    let summary = broker.subscribe(subscription, scene.notes.handler()).run(scene.once()).await;
    assert_eq!((summary.unwrap().gaps, scene.notes.all().len()), (0, 2));
}
