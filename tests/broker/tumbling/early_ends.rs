//! A window that ends early counts each record once (§state-with-checkpoint).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::*;

const WORDS: &str = "a b c d e f g h i j k l";

/// A handler whose state exceeds 1 MiB from its fourth record on. It first passes each batch to `observe`.
fn growing(calls: &Calls, observe: impl Fn(&Batch) + Send + Sync + 'static) -> impl Handler {
    let calls = calls.clone();
    move |batch: Batch| {
        observe(&batch);
        let state: Collected = batch.window().unwrap().state().unwrap();
        let padding = if state.payloads.len() + batch.len() >= 4 { 1 << 20 } else { 0 };
        std::future::ready(calls.collect(&batch, batch.len(), padding))
    }
}

/// The records in a table that stores each result under its first record, as the manual advises.
fn counted(calls: &Calls) -> String {
    let finals = calls.all().into_iter().filter(|call| call.is_final);
    let results = BTreeMap::from_iter(finals.map(|call| (call.state[0].clone(), call.state)));
    Vec::from_iter(results.into_values().flatten()).join(" ")
}

/// The table takes no write from the first call on, and the reader dies. Its successor has other batches.
#[seeded::test]
async fn crash_after_an_unstored_early_end_counts_nothing_twice() {
    let mut site = Site::new(1);
    site.put(WORDS);
    let is_down = Arc::new(AtomicBool::new(false));
    let seen = is_down.clone();
    site.fail(move |_, _| if seen.load(Ordering::SeqCst) { Fault::Denied } else { Fault::None });
    let handler = growing(&site.calls, move |_| is_down.store(true, Ordering::SeqCst));
    let broker = site.broker(minutes().batch_size(4), handler).read_ahead(1 << 30);
    timeout(secs(5), broker.run(Run::lasting(secs(900)))).await.unwrap_err();
    drop(broker);
    assert_eq!(site.calls.results(), ["0: a b c d"]);

    sleep(secs(11)).await;
    site.fail(|_, _| Fault::None);
    let broker = site.broker(minutes().batch_size(5), growing(&site.calls, |_| {}));
    broker.read_ahead(1 << 30).run(Run::lasting(secs(200))).await.unwrap();
    assert_eq!(counted(&site.calls), WORDS);
}

#[seeded::test]
async fn stop_at_an_early_end_stores_it_with_the_release() {
    let site = Site::new(1);
    site.put(WORDS);
    let stop = CancellationToken::new();
    let stopping = stop.clone();
    let handler = growing(&site.calls, move |batch| {
        if batch.window().unwrap().is_final() {
            stopping.cancel();
        }
    });
    let broker = site.broker(minutes().batch_size(4), handler).read_ahead(1 << 30);
    broker.run(Run::lasting(secs(900)).stopped_by(stop)).await.unwrap();
    assert_eq!(site.stored("lease_owner").await, None);

    let broker = site.broker(minutes().batch_size(5), growing(&site.calls, |_| {}));
    broker.read_ahead(1 << 30).run(Run::lasting(secs(200))).await.unwrap();
    assert_eq!(site.calls.results(), ["0: a b c d", "0: e f g h i", "0: j k l"]);
}
