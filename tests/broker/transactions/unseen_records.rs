//! Records that the reader cannot store, or cannot see inside, are committed once after the user has acted.

use super::*;
use crate::support::small_queue::SmallQueue;

/// §too-large-stays
#[seeded::test]
async fn large_record_is_committed_once_by_the_mended_handler() {
    let stage = Stage::with(["a", "bad", "large", "b"]);
    let queue = SmallQueue::default();
    let subscription = subscription().on_failure(queue.clone()).maximum_retry_attempts(0);
    let failing = |batch: Batch| {
        let is_bad = batch.iter().any(|record| record.data == "bad" || record.data == "large");
        std::future::ready(if is_bad {
            Err(HandlerError::new("bad"))
        } else {
            Ok(increments(&batch))
        })
    };
    stage.broker(subscription.clone(), failing).run(stage.scene.once()).await.unwrap_err();
    stage.run(subscription).await.unwrap();
    assert_eq!(queue.texts(), ["a", "bad"]);
    assert_eq!(stage.service.counts(), once_each(["large", "b"]));
}

/// §aggregates-need-a-choice
#[seeded::test]
async fn filtered_aggregate_is_committed_once_after_the_choice() {
    /// Gets aggregates whole by default, as a handler function does.
    struct Function;

    impl Handler for Function {
        async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
            Ok(Handled::Commit(increments(&batch)))
        }

        fn deaggregate(&self) -> bool {
            false
        }
    }

    let stage = Stage::with(["a"]);
    let packed = Aggregate::default().user("b", "b").user("refund", "refund");
    stage.scene.stream.put(&stage.scene.shard(0), "a", packed.seal()).unwrap();
    let filtered = subscription().filter(Filter::parse(r#"{"partitionKey":["a","b"]}"#).unwrap());
    let error = stage.broker(filtered.clone(), Function).run(stage.scene.once()).await.unwrap_err();
    assert!(error.to_string().contains("set Deaggregate"), "{error}");
    assert_eq!(stage.service.counts(), once_each(["a"]));

    tokio::time::sleep(leasehold::lease::RETRY_AFTER_FAILURE).await;
    stage.broker(filtered.deaggregate(true), Function).run(stage.scene.once()).await.unwrap();
    assert_eq!(stage.service.counts(), once_each(["a", "b"]));
}
