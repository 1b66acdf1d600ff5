//! Each bottleneck is made, named and removed as `status` says (§lag-is-diagnosed). Producers write ten records a second.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::scene::{Scene, Seen, Stack};
use super::source::Reads;
use super::{millis, secs};
use crate::cli::commands::status::lag::bottleneck::Bottleneck;
use crate::cli::commands::status::lag::trend::Trend;
use crate::handler::{HandlerError, WritesFault, mark_done};
use crate::lease::lanes::lane_of;
use crate::lease::{LEASE_DURATION, LeaseStore};
use crate::record::Aggregate;

/// Enough for a shard to stay `BEHIND` for a minute after its remedy.
const BACKLOG_SECONDS: u64 = 400;

impl Scene {
    /// Deploys the reader, and asserts that its lag grows because of the `bottleneck`.
    async fn assert_held_back_by(&mut self, bottleneck: Bottleneck, figure: &str) -> Seen {
        self.deploy().await;
        let seen = self.status_after(60).await;
        assert_eq!(seen.diagnosis.trend, Some(Trend::FallingBehind), "{seen}");
        assert_eq!(seen.diagnosis.bottleneck, Some(bottleneck), "{seen}");
        assert!(seen.text.contains(figure), "{seen}");
        seen
    }

    /// Deploys the reader again, and asserts that its lag falls, and that every record arrives once.
    async fn assert_recovers(mut self) {
        self.deploy().await;
        let before = self.status_after(10).await;
        let after = self.status_after(50).await;
        assert_eq!(after.diagnosis.trend, Some(Trend::CatchingUp), "{after}");
        assert!(after.lag() + secs(5) < before.lag(), "{before}\n{after}");
        self.assert_all_arrive_once().await;
    }

    /// Asserts that `status` has suggested only this parameter, with its command, and that it helps.
    async fn assert_recovers_with(mut self, seen: &Seen, parameter: &str) {
        assert_eq!(seen.diagnosis.parameters, [parameter], "{seen}");
        let command = format!("`leasehold --function STACK set --wait {parameter}`");
        assert!(seen.text.contains(&command), "{seen}");
        self.stack.set(parameter);
        self.assert_recovers().await;
    }
}

fn assert_no_parameter(seen: &Seen) {
    assert!(seen.diagnosis.parameters.is_empty() && !seen.text.contains(" set "), "{seen}");
}

#[seeded::test]
async fn slow_handler_gets_lanes_which_repeat_nothing() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    scene.take_time(Duration::ZERO, millis(180));
    let figure = "busy 100% of the time (1800 ms for 10 records)";
    let seen = scene.assert_held_back_by(Bottleneck::Handler, figure).await;
    assert!(
        seen.text.contains("by 26s a minute") || seen.text.contains("by 27s a minute"),
        "{seen}"
    );
    assert!(
        seen.text.contains("Without a stack, change LEASEHOLD_PARALLELIZATION_FACTOR"),
        "{seen}"
    );
    scene.assert_recovers_with(&seen, "ParallelizationFactor=4").await;
}

#[seeded::test]
async fn reader_with_lanes_gets_no_parameter_for_more() {
    let stack = Stack { lanes: 4, ..Stack::default() };
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, stack).await;
    scene.take_time(Duration::ZERO, millis(700));
    let seen = scene.assert_held_back_by(Bottleneck::Handler, "ms for 10 records").await;
    assert_no_parameter(&seen);
    assert!(seen.text.ends_with("would REPEAT what the faster lanes have handled"), "{seen}");
}

#[seeded::test]
async fn hot_key_gets_larger_batches_and_no_lanes() {
    let stack = Stack { batch_size: 100, handler_timeout: secs(40), ..Stack::default() };
    let mut scene = Scene::new(1, stack);
    for _ in 0..4 {
        scene.produce_with(0, |number: usize| {
            let key =
                if number.is_multiple_of(25) { format!("key {number}") } else { "hot".to_owned() };
            (key, "order".into())
        });
    }
    sleep(secs(BACKLOG_SECONDS)).await;
    scene.take_time(millis(4_500), Duration::ZERO);
    let seen =
        scene.assert_held_back_by(Bottleneck::HotKey, "one hot key, which has about 9").await;
    scene.assert_recovers_with(&seen, "BatchSize=400").await;
}

#[seeded::test]
async fn whole_aggregates_get_no_lanes_and_are_no_hot_key() {
    let mut scene = Scene::new(1, Stack { has_handler_function: true, ..Stack::default() });
    let aggregate = Aggregate::default().user("a", "one").user("b", "two").seal();
    scene.produce_with(0, move |_| ("a".to_owned(), aggregate.clone()));
    sleep(secs(BACKLOG_SECONDS)).await;
    scene.take_time(secs(2), Duration::ZERO);
    assert_no_parameter(&scene.assert_held_back_by(Bottleneck::Handler, "2000 ms").await);
}

#[seeded::test]
async fn lack_of_cpu_gets_twice_the_memory() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    // At 128 MB this takes 138 ms.
    scene.cpu_per_record = millis(10);
    let seen = scene.assert_held_back_by(Bottleneck::Cpu, "% busy").await;
    assert!(seen.text.contains("The bill rises in proportion"), "{seen}");
    assert!(seen.text.contains("lower it again after a burst"), "{seen}");
    scene.assert_recovers_with(&seen, "MemorySize=256").await;
}

#[seeded::test]
async fn throttled_handler_needs_a_higher_limit() {
    let mut scene = Scene::new(3, Stack::default());
    (0..3).for_each(|shard| scene.produce(shard, 200));
    sleep(secs(BACKLOG_SECONDS)).await;
    let concurrency = Arc::new(Semaphore::new(1));
    let limit = concurrency.clone();
    scene.handle_with(move |_| {
        let permit = limit.clone().try_acquire_owned();
        async move {
            let _permit = permit.map_err(|_| HandlerError::throttled("too many calls"))?;
            sleep(millis(600)).await;
            Ok(())
        }
    });
    let seen = scene.assert_held_back_by(Bottleneck::ThrottledHandler, "% of the time").await;
    assert_no_parameter(&seen);

    concurrency.add_permits(2);
    scene.assert_recovers().await;
}

#[seeded::test]
async fn calls_that_time_out_get_the_batch_size_only_in_words() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    scene.handle_with(|batch| async move {
        let is_too_large = batch.len() > 5;
        sleep(if is_too_large { secs(3) } else { millis(300) }).await;
        if is_too_large { Err(HandlerError::new("timed out")) } else { Ok(()) }
    });
    let seen = scene.assert_held_back_by(Bottleneck::FailingCalls, "% of the time").await;
    assert_no_parameter(&seen);
    let remedy = "Correct the error that the reader's log shows\n\
                  If that error is a timeout, lower BatchSize: no call of more than 5 records has succeeded";
    assert!(seen.text.ends_with(remedy), "{seen}");

    scene.stack.batch_size = 5;
    scene.assert_recovers().await;
}

/// The other three lanes are busy with the backlog, so most of all time goes to calls that succeed.
#[seeded::test]
async fn one_failing_lane_is_not_hidden_by_the_others() {
    let stack = Stack { lanes: 4, ..Stack::default() };
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, stack).await;
    let calls = AtomicU32::new(0);
    scene.handle_with(move |batch| {
        let fails =
            lane_of(&batch[0], 4) == 2 && calls.fetch_add(1, Ordering::SeqCst).is_multiple_of(2);
        async move {
            sleep(millis(250) * batch.len() as u32).await;
            if fails { Err(HandlerError::new("deadlock")) } else { Ok(()) }
        }
    });
    assert_no_parameter(
        &scene.assert_held_back_by(Bottleneck::FailingCalls, "% of the time").await,
    );

    scene.take_time(Duration::ZERO, millis(250));
    scene.assert_recovers().await;
}

#[seeded::test]
async fn failure_that_repeats_little_is_not_blamed() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    scene.handle_with(|batch| async move {
        sleep(millis(200) * batch.len() as u32).await;
        if batch.len() == 1 {
            return Ok(());
        }
        mark_done(&batch, batch.len() - 1);
        Err(HandlerError::new("the last record has failed"))
    });
    scene.assert_held_back_by(Bottleneck::Handler, "% of the time").await;
}

/// Like the manual's handler for partial failures, it stops at the record that fails.
#[seeded::test]
async fn call_that_finishes_any_record_counts_as_the_handlers_time() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    scene.handle_with(|batch| async move {
        sleep(secs(batch.len().min(2) as u64)).await;
        if batch.len() <= 2 {
            return Ok(());
        }
        mark_done(&batch, 2);
        Err(HandlerError::new("the third record has failed"))
    });
    scene.assert_held_back_by(Bottleneck::Handler, "% of the time").await;
}

/// §size-is-no-fault. Only 60 records fit in the timeout.
#[seeded::test]
async fn learnt_size_blames_the_handler_and_gets_no_larger_batch() {
    // This timeout would leave room for larger batches, if they were full.
    let stack = Stack { batch_size: 100, handler_timeout: secs(60), ..Stack::default() };
    let mut scene = Scene::new(1, stack);
    (0..3).for_each(|_| scene.produce(0, 200));
    sleep(secs(BACKLOG_SECONDS)).await;
    scene.handle_with(|batch| async move {
        sleep(millis(50) * batch.len().min(60) as u32).await;
        if batch.len() > 60 {
            return Err(HandlerError::new("timed out").with_fault(WritesFault::Oversized));
        }
        Ok(())
    });
    let seen = scene.assert_held_back_by(Bottleneck::Handler, "(2500 ms for 50 records)").await;
    assert!(!seen.text.contains("BatchSize"), "{seen}");
}

#[seeded::test]
async fn throttled_reads_get_fan_out() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    scene.source.set(Reads { throttled_in_a_row: 4, largest_page: Some(10), ..Reads::default() });
    let seen =
        scene.assert_held_back_by(Bottleneck::ThrottledReads, "throttles 80% of the reads").await;
    scene.assert_recovers_with(&seen, "EnhancedFanOut=true").await;
}

#[seeded::test]
async fn throttled_reads_are_not_blamed_while_the_handler_has_records() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    scene.source.set(Reads { throttled_in_a_row: 2, largest_page: Some(50), ..Reads::default() });
    scene.take_time(secs(3), Duration::ZERO);
    let seen = scene.assert_held_back_by(Bottleneck::Handler, "3000 ms").await;
    assert!(seen.shards[0].pace.unwrap().throttled_percent > 50, "{seen}");
}

#[seeded::test]
async fn shard_whose_reads_are_all_throttled_needs_no_figures() {
    let mut scene = Scene::behind_by(1, Stack::default()).await;
    scene.deploy().await;
    sleep(secs(10)).await;
    scene.source.set(Reads { throttled_in_a_row: u32::MAX, ..Reads::default() });
    let seen = scene.status_after(BACKLOG_SECONDS).await;
    assert_eq!(seen.diagnosis.bottleneck, Some(Bottleneck::ThrottledReads), "{seen}");
    assert!(seen.text.contains("has throttled every read of shard 0 for 6m"), "{seen}");
    scene.assert_recovers_with(&seen, "EnhancedFanOut=true").await;
}

#[seeded::test]
async fn small_read_share_gets_the_whole_quota() {
    let stack = Stack { read_share: 0.1, ..Stack::default() };
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, stack).await;
    scene.source.set(Reads { largest_page: Some(4), ..Reads::default() });
    let seen =
        scene.assert_held_back_by(Bottleneck::ReadQuota, "reads wait 100% of the time").await;
    scene.assert_recovers_with(&seen, "ReadShare=1").await;
}

#[seeded::test]
async fn slow_commits_get_larger_batches() {
    let stack = Stack { has_transactions: true, batch_size: 100, ..Stack::default() };
    let mut scene = Scene::new(1, stack);
    (0..10).for_each(|_| scene.produce(0, 200));
    sleep(secs(BACKLOG_SECONDS / 2)).await;
    scene.max_lag = secs(60);
    scene.commit_time = millis(1_200);
    scene.take_time(millis(20), Duration::ZERO);
    let seen = scene.assert_held_back_by(Bottleneck::Commits, "for 100 records each").await;
    scene.assert_recovers_with(&seen, "BatchSize=300").await;
}

#[seeded::test]
async fn earlier_call_needs_only_a_wait() {
    let stack =
        Stack { has_handler_function: true, handler_timeout: secs(120), ..Stack::default() };
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, stack).await;
    scene.take_time(millis(500), Duration::ZERO);
    scene.deploy().await;
    sleep(secs(5)).await;
    scene.end_run().await;

    // This owner never renews its lease, as after a crash.
    scene.table.acquire(&scene.key(), &"crashed".into(), None, None).await.unwrap();
    sleep(LEASE_DURATION + secs(2)).await;
    scene.deploy().await;
    let seen = scene.status_after(40).await;
    assert_eq!(seen.diagnosis.bottleneck, Some(Bottleneck::EarlierCall), "{seen}");
    assert!(
        seen.text.contains("waits up to 1m") && seen.text.contains("Do not run release"),
        "{seen}"
    );
    assert_no_parameter(&seen);

    let later = scene.status_after(150).await;
    assert_eq!(later.diagnosis.trend, Some(Trend::CatchingUp), "{later}");
    scene.assert_all_arrive_once().await;
}

#[seeded::test]
async fn long_batching_window_gets_a_shorter_one() {
    let stack = Stack { batching_window: secs(120), batch_size: 10_000, ..Stack::default() };
    let mut scene = Scene::behind_by(1, stack).await;
    scene.max_lag = secs(60);
    scene.deploy().await;
    let seen = scene.status_after(100).await;
    assert_eq!(seen.diagnosis.bottleneck, Some(Bottleneck::BatchingWindow), "{seen}");
    assert_eq!(seen.diagnosis.parameters, ["MaximumBatchingWindowInSeconds=30"], "{seen}");

    scene.stack.set(&seen.diagnosis.parameters[0]);
    scene.deploy().await;
    for seen in scene.watch(120).await {
        assert!(seen.kinds.is_empty(), "{seen}");
    }
    scene.assert_all_arrive_once().await;
}

#[seeded::test]
async fn slow_reads_have_no_bottleneck_and_no_remedy() {
    let mut scene = Scene::behind_by(BACKLOG_SECONDS, Stack::default()).await;
    scene.source.set(Reads { latency: secs(2), largest_page: Some(10), ..Reads::default() });
    scene.deploy().await;
    let seen = scene.status_after(60).await;
    assert_eq!(seen.diagnosis.bottleneck, None, "{seen}");
    assert!(seen.text.contains("No bottleneck stands out"), "{seen}");
    assert!(seen.text.contains("100% to waiting for reads"), "{seen}");
    assert!(seen.text.contains("\"The reader is falling behind\""), "{seen}");
    assert_no_parameter(&seen);
}
