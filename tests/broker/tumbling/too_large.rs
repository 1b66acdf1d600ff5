//! §too-large-stays

use super::*;
use crate::support::small_queue::SmallQueue;

#[seeded::test]
async fn window_waits_for_a_record_that_is_too_large_to_give_up() {
    let site = Site::new(1);
    site.put("a large b");
    let queue = SmallQueue::default();
    let subscription = minutes().on_failure(queue.clone()).maximum_retry_attempts(0);
    let calls = site.calls.clone();
    let fails_on_large = move |batch: Batch| {
        let is_bad = batch.iter().any(|record| record.data == "large");
        std::future::ready(if is_bad {
            Err("bad".into())
        } else {
            calls.collect(&batch, batch.len(), 0)
        })
    };
    let run = || Run::lasting(secs(300));
    site.broker(subscription.clone(), fails_on_large).run(run()).await.unwrap_err();
    assert_eq!(site.calls.results(), [""; 0]);

    site.broker(subscription, site.calls.handler(0)).run(run()).await.unwrap();
    assert_eq!(site.calls.results(), ["0: a large b"]);
    assert_eq!(queue.texts(), [""; 0]);
}
