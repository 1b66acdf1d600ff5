//! Which shard is diagnosed, and situations that must give no false trend or alarm (§lag-is-measured).

use std::time::Duration;

use tokio::time::sleep;

use super::scene::{Scene, Seen, Stack};
use super::source::Reads;
use super::{millis, secs};
use crate::cli::commands::status::lag::trend::Trend;
use crate::handler::{HandlerError, mark_done};
use crate::lease::Value;
use crate::time::Timestamp;

/// Asserts that each status has one of the `allowed` trends or none, and that the last has the first of them.
#[track_caller]
fn assert_trends(all: &[Seen], allowed: &[Trend]) {
    for seen in all {
        assert!(seen.diagnosis.trend.is_none_or(|trend| allowed.contains(&trend)), "{seen}");
    }
    let last = all.last().unwrap();
    assert_eq!(last.diagnosis.trend, Some(allowed[0]), "{last}");
}

/// §lag-is-diagnosed
#[seeded::test]
async fn nearer_shard_that_falls_behind_comes_before_one_that_catches_up() {
    let mut scene = Scene::new(2, Stack::default());
    scene.produce(0, 200);
    sleep(secs(300)).await;
    scene.produce(1, 200);
    sleep(secs(320)).await;
    scene.handle_with(|batch| async move {
        sleep(millis(if batch.shard().ends_with('0') { 500 } else { 2_000 })).await;
        Ok(())
    });
    scene.deploy().await;

    let seen = scene.status_after(60).await;
    assert!(seen.shards[0].lag_ms > seen.shards[1].lag_ms, "{seen}");
    assert!(seen.text.starts_with("2 shards BEHIND by 9m"), "{seen}");
    assert!(seen.text.contains("\nShard 1 is falling further behind, by 30s a minute"), "{seen}");
    assert!(
        seen.text.contains("\nIn 1d23h, records expire unread\nIf the producer has only sent"),
        "{seen}"
    );

    scene.take_time(millis(500), Duration::ZERO);
    let seen = scene.status_after(20).await;
    assert!(seen.text.contains("\nShard 1 is neither steadily"), "{seen}");
}

#[seeded::test]
async fn shard_that_catches_up_soon_gets_its_time_and_no_remedy() {
    let mut scene = Scene::behind_by(420, Stack::default()).await;
    scene.take_time(millis(500), Duration::ZERO);
    scene.deploy().await;
    let seen = scene.status_after(60).await;
    assert!(seen.text.contains("is catching up, and needs about 6m0"), "{seen}");
    assert_eq!(seen.text.lines().count(), 2, "only the lag and its trend: {seen}");
    assert!(seen.diagnosis.parameters.is_empty(), "{seen}");

    assert!(scene.status_after(345).await.lag() > secs(10));
    assert!(scene.status_after(25).await.lag() < secs(10));
}

/// Between two moves of the checkpoint, the lag of either reader grows for 25 s.
#[seeded::test]
async fn slow_calls_show_their_true_trend() {
    for (batch_size, trend) in [(300, Trend::CatchingUp), (200, Trend::FallingBehind)] {
        let mut scene = Scene::behind_by(420, Stack { batch_size, ..Stack::default() }).await;
        scene.take_time(secs(25), Duration::ZERO);
        scene.deploy().await;
        assert_trends(&scene.watch(240).await, &[trend]);
        scene.assert_all_arrive_once().await;
    }
}

/// Renewals store the progress of such a call, so the checkpoint also moves while no lane reports.
#[seeded::test]
async fn slow_calls_that_report_progress_show_their_true_trend() {
    for (per_record, trend) in [(90, Trend::CatchingUp), (110, Trend::FallingBehind)] {
        let mut scene = Scene::behind_by(420, Stack { batch_size: 130, ..Stack::default() }).await;
        scene.handle_with(move |batch| async move {
            for done in 1..=batch.len() {
                sleep(millis(per_record)).await;
                mark_done(&batch, done);
            }
            Ok(())
        });
        scene.deploy().await;
        assert_trends(&scene.watch(120).await, &[trend]);
        scene.assert_all_arrive_once().await;
    }
}

#[seeded::test]
async fn short_burst_raises_no_alarm() {
    let mut scene = Scene::behind_by(1, Stack::default()).await;
    scene.take_time(millis(500), Duration::ZERO);
    scene.deploy().await;
    sleep(secs(20)).await;
    scene.burst(1_200);

    let all = scene.watch(180).await;
    assert!(all.iter().any(|seen| seen.lag() > secs(50)));
    all.iter().for_each(|seen| assert!(seen.kinds.is_empty(), "{seen}"));
    assert!(!scene.row().await.contains_key("owner_notes"), "the figures end with the lag");
}

#[seeded::test]
async fn short_burst_within_a_backlog_is_no_growth() {
    let mut scene = Scene::behind_by(80, Stack::default()).await;
    scene.burst(300);
    sleep(secs(500)).await;
    scene.take_time(millis(500), Duration::ZERO);
    scene.deploy().await;
    assert_trends(&scene.watch(180).await, &[Trend::CatchingUp, Trend::Unclear]);
}

#[seeded::test]
async fn quiet_stretch_within_a_backlog_is_no_recovery() {
    let mut scene = Scene::behind_by(20, Stack::default()).await;
    scene.stop_producers();
    sleep(secs(600)).await;
    scene.produce(0, 200);
    sleep(secs(400)).await;
    scene.take_time(secs(2), Duration::ZERO);
    scene.deploy().await;

    let all = scene.watch(320).await;
    assert!(all.iter().any(|seen| seen.diagnosis.trend == Some(Trend::Unclear)));
    assert_trends(&all, &[Trend::FallingBehind, Trend::Unclear]);
}

#[seeded::test]
async fn new_owner_inherits_no_figures() {
    let mut scene = Scene::behind_by(420, Stack::default()).await;
    scene.take_time(secs(2), Duration::ZERO);
    scene.deploy().await;
    assert_trends(&scene.watch(60).await, &[Trend::FallingBehind]);

    scene.end_run().await;
    scene.take_time(millis(500), Duration::ZERO);
    scene.deploy().await;
    let all = scene.watch(60).await;
    let first = &all[0];
    assert!(first.shards[0].pace.is_none() && first.diagnosis.bottleneck.is_none(), "{first}");
    assert!(first.text.contains("Its run may have only just taken it"), "{first}");
    assert_trends(&all, &[Trend::CatchingUp]);
}

#[seeded::test]
async fn earlier_outage_is_not_blamed_during_the_recovery() {
    // The outage meets a healthy shard, and one that was being measured.
    for (backlog, outage) in [(1, 420), (420, 90), (420, 25)] {
        let mut scene = Scene::behind_by(backlog, Stack::default()).await;
        scene.take_time(millis(500), Duration::ZERO);
        scene.deploy().await;
        sleep(secs(40)).await;
        scene.handle_with(|_| async { Err(HandlerError::unavailable("no database")) });
        sleep(secs(outage)).await;

        scene.take_time(millis(500), Duration::ZERO);
        let all = scene.watch(80).await;
        assert_trends(&all, &[Trend::CatchingUp]);
        all.iter().for_each(|seen| assert_eq!(seen.diagnosis.bottleneck, None, "{seen}"));
    }
}

#[seeded::test]
async fn arrival_times_that_stand_still_or_step_back_cost_no_lease() {
    const START: i64 = 1_800_000_000_000;
    let still: fn(Timestamp) -> Timestamp = |_| Timestamp::from_millis(START);
    let back: fn(Timestamp) -> Timestamp = |at| Timestamp::from_millis(2 * START - at.as_millis());
    for arrival in [still, back] {
        let mut scene = Scene::behind_by(320, Stack::default()).await;
        scene.source.set(Reads { arrival: Some(arrival), ..Reads::default() });
        scene.take_time(millis(500), Duration::ZERO);
        scene.deploy().await;
        let seen = scene.status_after(60).await;
        assert_eq!(seen.shards[0].pace.map(|pace| pace.speed_percent), Some([0, 0]), "{seen}");
        scene.assert_all_arrive_once().await;
    }
}

#[seeded::test]
async fn healthy_shards_row_gains_nothing() {
    let batching = Stack { batching_window: secs(60), batch_size: 10_000, ..Stack::default() };
    let lanes = Stack { lanes: 4, ..Stack::default() };
    for (stack, is_quiet) in [(lanes, false), (batching, false), (Stack::default(), true)] {
        let mut scene = Scene::new(1, stack);
        scene.take_time(secs(if is_quiet { 12 } else { 1 }), Duration::ZERO);
        scene.deploy().await;
        if !is_quiet {
            scene.produce(0, 200);
        }
        for second in 0..240 {
            // On the quiet shard, each call begins long after the checkpoint's record has arrived.
            if is_quiet && second % 45 == 0 {
                scene.burst(1);
            }
            sleep(secs(1)).await;
            assert_eq!(scene.row().await.get("owner_notes"), None, "after {second} s");
        }
        scene.assert_all_arrive_once().await;
    }
}

#[seeded::test]
async fn figures_are_one_short_text() {
    let mut scene = Scene::behind_by(60, Stack { batch_size: 100, ..Stack::default() }).await;
    scene.take_time(secs(15), Duration::ZERO);
    scene.deploy().await;
    sleep(secs(240)).await;
    let row = scene.row().await;
    let Value::Map(notes) = &row["owner_notes"] else { panic!("{row:?}") };
    assert!(matches!(&notes["pace"], Value::Text(text) if text.len() <= 60), "{notes:?}");
}
