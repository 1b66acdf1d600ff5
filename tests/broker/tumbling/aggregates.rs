//! An open window meets a KPL aggregate, or a change of `Deaggregate`.

use leasehold::{Aggregate, Filter, Handled};

use super::*;

/// Gets aggregates whole by default, as a handler function does.
struct Function(Calls);

impl Handler for Function {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        self.0.collect(&batch, batch.len(), 0).map(|()| Handled::All)
    }

    fn deaggregate(&self) -> bool {
        false
    }
}

fn put_aggregate(site: &Site, words: &str) {
    let packed =
        words.split(' ').fold(Aggregate::default(), |all, word| all.user(word, word.to_owned()));
    site.stream.put(SHARD, "a", packed.seal()).unwrap();
}

/// §aggregates-need-a-choice
#[seeded::test]
async fn window_stays_open_before_an_aggregate() {
    let site = Site::new(1);
    site.put("a");
    put_aggregate(&site, "b refund");
    site.put("c");
    site.at(600_000).await;
    let filtered = minutes().filter(Filter::parse(r#"{"partitionKey":["a","b","c"]}"#).unwrap());
    let broker = |subscription| site.broker(subscription, Function(site.calls.clone()));
    let error = broker(filtered.clone()).run(Run::lasting(secs(300))).await.unwrap_err();
    assert!(error.to_string().contains("set Deaggregate"), "{error}");
    assert_eq!((site.calls.all().len(), site.calls.results().len()), (1, 0));

    sleep(leasehold::lease::RETRY_AFTER_FAILURE).await;
    broker(filtered.deaggregate(true)).run(Run::lasting(secs(300))).await.unwrap();
    assert_eq!(site.calls.results(), ["0: a b c"]);
}

/// §inside-an-aggregate
#[seeded::test]
async fn half_counted_aggregate_is_finished_unpacked() {
    let site = Site::new(1);
    put_aggregate(&site, "a b c d");
    let calls = site.calls.clone();
    let fails_on_c = move |batch: Batch| {
        let is_bad = batch.iter().any(|record| record.data == "c");
        std::future::ready(if is_bad {
            Err("bad".into())
        } else {
            calls.collect(&batch, batch.len(), 0)
        })
    };
    site.broker(minutes().batch_size(2), fails_on_c).run(once()).await.unwrap_err();
    put_aggregate(&site, "e f");

    let whole = site.broker(minutes().deaggregate(false), site.calls.handler(0));
    whole.run(Run::lasting(secs(400))).await.unwrap();
    let records = Vec::from_iter(site.calls.all().into_iter().flat_map(|call| call.records));
    assert_eq!(records[..4], ["a", "b", "c", "d"]);
    assert_eq!(records.len(), 5, "the next aggregate stays whole");
    assert!(site.calls.results()[0].starts_with("0: a b c d"), "{:?}", site.calls.results());
}
