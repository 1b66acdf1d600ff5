//! §too-large-stays

use std::num::NonZeroUsize;

use leasehold::HandlerError;

use super::*;
use crate::support::small_queue::SmallQueue;

#[seeded::test]
async fn large_change_waits_for_a_mended_handler() {
    for lanes in [1, 10] {
        let scene = Scene::new(1);
        scene.put("a");
        scene.table.put(json!({ "id": { "S": "large" } }));
        let queue = SmallQueue::default();
        let subscription = orders()
            .parallelization_factor(NonZeroUsize::new(lanes).unwrap())
            .on_failure(queue.clone())
            .maximum_retry_attempts(0);
        let failing = |_: Batch| std::future::ready(Err::<(), _>(HandlerError::new("bad")));
        scene.broker(subscription.clone(), failing).run(until_caught_up()).await.unwrap_err();

        scene.run(subscription, until_caught_up()).await.unwrap();
        assert_eq!((scene.handled().as_str(), queue.texts().len()), ("large", 1));
    }
}
