//! When hundreds of shards fail, the run's error names the causes and stays short
//! (§bounded-messages).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::Scene;
use leasehold::{Batch, Error, Position, Run, Subscription};

const SHARDS: usize = 600;

/// Fails all [`SHARDS`] shards with the text that `error` returns. Returns the run's error message
/// and the number of causes in it.
async fn failed(
    error: impl Fn(usize, &Batch) -> String + Send + Sync + 'static,
) -> (String, usize) {
    let scene = Scene::new(SHARDS);
    for index in 0..SHARDS {
        scene.put(&scene.shard(index), ["one"]);
    }
    let (error, calls) = (Arc::new(error), Arc::new(AtomicUsize::new(0)));
    let handler = move |batch: Batch| {
        let failure = error(calls.fetch_add(1, Ordering::SeqCst), &batch);
        async move { Err::<(), _>(failure.into()) }
    };
    let subscription = Subscription::new(crate::support::name()).start_at(Position::TrimHorizon);
    let broker = scene.broker().subscribe(subscription, handler);
    let result = broker.run(Run::lasting(Duration::from_secs(10))).await;
    let Err(error @ Error::Failed { .. }) = result else { panic!("{result:?}") };
    let text = error.to_string();
    let Error::Failed { failures, summary } = error else { panic!("matched above") };
    assert_eq!(summary.failed().count(), SHARDS);
    assert_eq!(failures.len(), SHARDS, "every failure is available to the caller");
    let errors = summary.shards.iter().flat_map(|shard| &shard.error);
    assert!(errors.map(ToString::to_string).all(|of_shard| of_shard.len() < 3_000));
    let causes = text.split("; ").count();
    (text, causes)
}

#[seeded::test]
async fn identical_shard_failures_are_reported_once() {
    let (text, causes) = failed(|_, batch| {
        format!("no table for the record {} of {}", batch[0].sequence, batch.shard())
    })
    .await;
    assert_eq!(causes, 1, "{text}");
    assert!(text.contains("and 597 more shards failed"), "{text}");
    assert!(text.len() < 2_000, "{text}");
}

#[seeded::test]
async fn error_of_600_distinct_failures_stays_below_64_kib() {
    let long = "ä\"\\".repeat(50_000);
    // Every message exceeds what a shard keeps, and every tenth exceeds the whole limit.
    let message = move |call: usize, _: &Batch| {
        let length = if call.is_multiple_of(10) { long.len() } else { 4_000 };
        format!("cause {call}: {}", &long[..length])
    };
    let (text, causes) = failed(message).await;
    assert!(text.len() < 64 * 1024, "{} bytes", text.len());
    assert_eq!(causes, 13);
    assert!(text.contains("and 588 more failures, of 588 other causes"), "{text}");
}
