//! Measures the rate of `each_with` beside that of `each`, with a function that only counts bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use leasehold::handler::AnyHandler;
use leasehold::{Batch, Handler, Position, Record, Subscription, each, each_with};

use crate::support::{Scene, name};

const RECORDS: usize = 200_000;
const RECORD_BYTES: usize = 100;
const PAIRS: usize = 9;

fn payloads() -> impl Iterator<Item = String> {
    std::iter::repeat_n("x".repeat(RECORD_BYTES), RECORDS)
}

/// `each` and `each_with`, which do the same work on the same state.
fn handlers(bytes: &Arc<AtomicUsize>) -> [AnyHandler; 2] {
    async fn count(bytes: Arc<AtomicUsize>, record: Record) -> anyhow::Result<()> {
        bytes.fetch_add(record.data.len(), Ordering::Relaxed);
        Ok(())
    }

    let captured = bytes.clone();
    let closure = move |record| {
        let bytes = captured.clone();
        async move { Ok(count(bytes, record).await?) }
    };
    [
        AnyHandler::new(each(closure)),
        AnyHandler::new(each_with(bytes.clone(), |bytes, _, record| count(bytes, record))),
    ]
}

/// Records per second of real time. Waits take none, because tokio's clock is paused.
async fn rate<T, E: std::fmt::Debug>(work: impl Future<Output = Result<T, E>>) -> f64 {
    let began = Instant::now();
    work.await.unwrap();
    RECORDS as f64 / began.elapsed().as_secs_f64()
}

async fn rate_alone(handler: AnyHandler) -> f64 {
    let batch = Batch::of(payloads()).build();
    // A clone, so that freeing the records is not timed.
    rate(handler.handle(batch.clone())).await
}

async fn rate_in_a_run(handler: AnyHandler) -> f64 {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), payloads());
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    rate(scene.broker().subscribe(subscription, handler).run(scene.once())).await
}

async fn compare(title: &str, measure: impl AsyncFn(AnyHandler) -> f64) {
    let mut pairs = [[0.0; 2]; PAIRS];
    for (round, rates) in pairs.iter_mut().enumerate() {
        // The two take turns at going first.
        for index in [round % 2, 1 - round % 2] {
            let bytes = Arc::default();
            rates[index] = measure(handlers(&bytes)[index].clone()).await;
            assert_eq!(bytes.load(Ordering::Relaxed), RECORDS * RECORD_BYTES);
        }
    }

    let ratio = |[each, each_with]: [f64; 2]| each_with / each;
    pairs.sort_by(|a, b| ratio(*a).total_cmp(&ratio(*b)));
    let [lowest, median, highest] = [0, PAIRS / 2, PAIRS - 1].map(|rank| ratio(pairs[rank]));
    let [each, each_with] = pairs[PAIRS / 2];
    println!(
        "{title}: each {each:.0} and each_with {each_with:.0} records/s, ratio {median:.2} \
         (median of {PAIRS} pairs, {lowest:.2} to {highest:.2})"
    );
}

#[seeded::test]
#[ignore = "a measurement: make bench NAME=each"]
async fn each_with_beside_each() {
    compare("the adapter alone", rate_alone).await;
    compare("a run from memory", rate_in_a_run).await;
}
