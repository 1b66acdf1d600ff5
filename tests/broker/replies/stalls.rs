//! A position that the service accepts, but from which it never returns records (§reopen-iterator).

use std::time::Duration;

use leasehold::stream::{Page, Start};
use leasehold::time::Clock;
use leasehold::{Error, OnGap, Position, Run, Subscription};
use tokio::time::{advance, sleep};

use super::secs;
use crate::support::scripted::Scripted;
use crate::support::{Scene, name};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A stream with one day of retention that was unread for two: "lost" has expired, and "left" has
/// not. `is_known` is whether the checkpoint has a timestamp.
async fn scene_with_gap(is_known: bool) -> Scene {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(DAY, false);
    if is_known {
        scene.put(&shard, ["done"]);
        scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
        scene.notes.take();
    } else {
        scene.put(&shard, ["done elsewhere"]);
        scene.table.import(&shard, "1").await;
    }
    sleep(secs(3_600)).await;
    scene.put(&shard, ["lost"]);
    advance(2 * DAY).await;
    scene.put(&shard, ["left"]);
    scene
}

/// A service that works from the horizon, but from any other position returns only empty pages with
/// this lag.
fn stalling(scene: &Scene, lag: impl Fn(usize) -> u64 + Send + 'static) -> Scripted {
    let service = Scripted::new(scene).opening(|start, iterator| match start {
        Start::TrimHorizon => iterator,
        _ => format!("{iterator}#lost"),
    });
    service.replying(move |asked, page| {
        if !asked.iterator.contains("#lost") {
            return Ok(page);
        }
        let next = page.next.map(|next| format!("{next}#lost {}", asked.n));
        Ok(Page { records: Vec::new(), next, behind_ms: Some(lag(asked.n)), ..page })
    })
}

const A_DAY_BEHIND: u64 = 24 * 3_600_000;

#[seeded::test]
async fn stalled_expired_position_falls_back_to_the_horizon() {
    for is_known in [true, false] {
        let scene = scene_with_gap(is_known).await;
        let service = stalling(&scene, |_| A_DAY_BEHIND);
        let summary = service.noting(&scene).run(Run::lasting(secs(300))).await.unwrap();
        assert_eq!((scene.notes.all(), summary.gaps), (vec!["left".to_owned()], 1), "{is_known}");
        assert_eq!(service.calls("iterator"), 3, "at the position twice, then at the horizon");
        assert!(service.calls("records") > 2 * 5 * 60);
    }
}

#[seeded::test]
async fn one_minute_run_detects_the_stall() {
    let scene = scene_with_gap(true).await;
    let service = stalling(&scene, |_| A_DAY_BEHIND);
    let summary = service.noting(&scene).run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!((scene.notes.all(), summary.gaps), (vec!["left".to_owned()], 1));
}

#[seeded::test]
async fn stalled_expired_position_obeys_on_gap_fail() {
    let scene = scene_with_gap(true).await;
    let subscription =
        Subscription::new(name()).start_at(Position::TrimHorizon).on_gap(OnGap::Fail);
    let broker = stalling(&scene, |_| A_DAY_BEHIND).broker(&scene);
    let broker = broker.subscribe(subscription, scene.notes.handler());
    let result = broker.run(Run::lasting(secs(60))).await;
    let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
    assert!(
        failures[0].to_string().contains("ON_GAP=continue")
            && failures[0].to_string().contains("is 3 (arrived at")
    );
    assert_eq!((summary.gaps, scene.notes.all().len()), (1, 0));
}

/// It is reopened every minute, never at the horizon, and the run finally fails.
#[seeded::test]
async fn stalled_position_within_the_retention_is_reopened_in_place() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(DAY, false);
    scene.put(&shard, ["done"]);
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    sleep(secs(3_600)).await;
    scene.put(&shard, ["new"]);
    let service = stalling(&scene, |_| 3_600_000);
    let result = service.noting(&scene).run(Run::lasting(secs(300))).await;
    let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
    assert!(failures[0].to_string().contains("lag of 3600000 ms does not fall"), "{failures:?}");
    assert_eq!((summary.gaps, service.calls("iterator")), (0, 5));

    // This service recovers at the second opening.
    let mut opened = 0;
    let service = stalling(&scene, |_| 3_600_000).opening(move |_, iterator| {
        opened += 1;
        if opened == 1 { format!("{iterator}#lost") } else { iterator }
    });
    let summary = service.noting(&scene).run(Run::lasting(secs(300))).await.unwrap();
    assert_eq!((scene.notes.all(), summary.gaps), (vec!["done".into(), "new".into()], 0));
    assert_eq!(service.calls("iterator"), 2);
}

/// Falling back would deliver the record and count a false gap.
#[seeded::test]
async fn stalled_start_time_does_not_fall_back_to_the_horizon() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, false);
    let an_hour_ago = scene.clock.wall();
    sleep(secs(3_600)).await;
    scene.put(&scene.shard(0), ["new"]);
    let service = stalling(&scene, |_| 3_600_000);
    let broker = service.noting_from(&scene, Position::AtTimestamp(an_hour_ago));
    broker.run(Run::lasting(secs(300))).await.unwrap_err();
    assert_eq!((scene.notes.all().len(), service.calls("iterator")), (0, 5));
}

#[seeded::test]
async fn falling_lag_counts_as_progress() {
    let scene = scene_with_gap(true).await;
    // The lag falls by 1 ms every 200 calls.
    let service = stalling(&scene, |n| A_DAY_BEHIND - n as u64 / 200);
    service.noting(&scene).run(Run::lasting(secs(900))).await.unwrap();
    assert_eq!(service.calls("iterator"), 1);
    assert_eq!(scene.notes.all().len(), 0);
}

/// A slow or throttled reader gets few replies per minute.
#[seeded::test]
async fn minute_with_one_reply_is_not_a_stall() {
    let scene = scene_with_gap(true).await;
    let service = stalling(&scene, |_| A_DAY_BEHIND).taking(|_, _| secs(70));
    let result = service.noting(&scene).run(Run::lasting(secs(280))).await;
    assert_eq!((service.calls("iterator"), result.is_ok()), (1, true));
}

/// Reopening does not help: the page has only records that were already delivered.
#[seeded::test]
async fn endlessly_repeating_page_fails_the_run() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..10);
    let mut first = None;
    let service = Scripted::new(&scene).pages_of(4).replying(move |asked, page| {
        let stale: &Page = first.get_or_insert(page);
        let next = Some(format!("{}#{}", asked.iterator, asked.n));
        Ok(Page { next, behind_ms: Some(9), ..stale.clone() })
    });
    let result = service.noting(&scene).run(Run::lasting(secs(300))).await;
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    assert!(failures[0].to_string().contains("returns no new records"), "{failures:?}");
    assert_eq!(service.calls("iterator"), 5, "the shard is reopened every minute");
}
