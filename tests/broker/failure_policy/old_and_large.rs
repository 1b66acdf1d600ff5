//! Records that are past the age limit, but fit no message of the destination (§too-large-stays).

use super::*;
use crate::support::small_queue::SmallQueue;

/// One key has all `texts`, so that they share a batch with any number of lanes.
async fn scene_with_old(texts: &[&'static str]) -> Scene {
    let scene = Scene::new(1);
    for text in texts {
        scene.stream.put(&scene.shard(0), "key", *text).unwrap();
    }
    sleep(secs(120)).await;
    scene
}

fn with_age_limit(queue: &SmallQueue, lanes: usize) -> Subscription {
    Subscription::new(name())
        .start_at(HORIZON)
        .on_failure(queue.clone())
        .maximum_record_age(secs(60))
        .parallelization_factor(NonZeroUsize::new(lanes).unwrap())
}

#[seeded::test]
async fn consecutive_ones_share_a_call() {
    for lanes in [1, 10] {
        let scene = scene_with_old(&["a", "large 1", "large 2", "b", "large 3", "large 4"]).await;
        let queue = SmallQueue::default();
        let calls = Arc::new(Mutex::new(Vec::new()));
        let noted = calls.clone();
        let handler = move |batch: Batch| {
            noted.lock().unwrap().push(texts(&batch).join(", "));
            std::future::ready(())
        };
        let broker = scene.broker().subscribe(with_age_limit(&queue, lanes), handler);
        broker.run(scene.once()).await.unwrap();
        assert_eq!(*calls.lock().unwrap(), ["large 1, large 2", "large 3, large 4"]);
        assert_eq!(queue.texts(), ["a", "b"]);
    }
}

#[seeded::test]
async fn bad_one_is_isolated_and_none_is_given_up() {
    for (lanes, retries) in [(1, None), (1, Some(0)), (10, Some(1))] {
        let scene = scene_with_old(&["large 1", "large 2", "large 3", "large 4", "a"]).await;
        let queue = SmallQueue::default();
        let mut subscription = with_age_limit(&queue, lanes);
        if let Some(retries) = retries {
            subscription = subscription.maximum_retry_attempts(retries);
        }
        let run = async |poison| {
            let handler = failing_on(&scene.notes, poison);
            scene.broker().subscribe(subscription.clone(), handler).run(scene.once()).await
        };

        for _ in 0..2 {
            let error = run(&["large 3"]).await.unwrap_err().to_string();
            assert!(error.contains("too large for the queue or topic"), "{error}");
            assert_eq!(scene.notes.all(), ["large 1", "large 2"]);
        }
        run(&[]).await.unwrap();
        assert_eq!(scene.notes.all(), ["large 1", "large 2", "large 3", "large 4"]);
        assert_eq!(queue.texts(), ["a"]);
    }
}
