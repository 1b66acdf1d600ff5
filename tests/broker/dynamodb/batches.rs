//! How batches fill, although a table's pages end at 1 MB and report no lag.

use std::assert_matches;
use std::num::NonZeroUsize;

use leasehold::Filter;

use super::*;

const WINDOW: Duration = Duration::from_secs(60);

impl Scene {
    /// Changes so many items of 4 KB. One in ten is `wanted`.
    fn put_large(&self, items: usize) {
        let text = "x".repeat(4_000);
        for id in 0..items {
            let wanted = id % 10 == 0;
            self.table.put(json!({
                "id": { "S": id.to_string() }, "wanted": { "BOOL": wanted }, "text": { "S": text },
            }));
        }
    }

    /// The size of each call in a run of 30 s, and its time since the run began. If `is_live`, an item changes every second.
    async fn calls(&self, subscription: Subscription, is_live: bool) -> Vec<(usize, Duration)> {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let noted = calls.clone();
        let began = Instant::now();
        let handler = move |batch: Batch| {
            noted.lock().unwrap().push((batch.len(), began.elapsed()));
            async {}
        };
        let produce = async {
            for _ in 0..if is_live { 20 } else { 0 } {
                sleep(secs(1)).await;
                self.put("n");
            }
        };
        let broker = self.broker(subscription, handler).read_ahead(1 << 30);
        tokio::join!(broker.run(Run::lasting(secs(30))), produce).0.unwrap();
        calls.lock().unwrap().clone()
    }
}

#[seeded::test]
async fn a_backlog_fills_its_batches() {
    for (window, is_live) in [(WINDOW, false), (WINDOW, true), (Duration::ZERO, true)] {
        let scene = Scene::new(1);
        scene.put_large(1_200);
        sleep(secs(600)).await;
        let calls = scene.calls(orders().batch_size(400).batching_window(window), is_live).await;
        assert!(calls[..3].iter().all(|(size, _)| *size == 400), "{window:?}: {calls:?}");
    }
}

#[seeded::test]
async fn a_filtered_backlog_makes_one_batch_in_each_lane() {
    for (lanes, is_live) in [(1, false), (1, true), (10, true)] {
        let scene = Scene::new(1);
        scene.put_large(1_200);
        sleep(secs(600)).await;
        let filter = Filter::parse(r#"{"dynamodb.NewImage.wanted.BOOL": [true]}"#).unwrap();
        let subscription = orders().batch_size(1_000).batching_window(WINDOW).filter(filter);
        let subscription = subscription.parallelization_factor(NonZeroUsize::new(lanes).unwrap());
        let calls = scene.calls(subscription, is_live).await;
        assert_eq!(calls.iter().map(|(size, _)| size).sum::<usize>(), 120);
        assert!(calls.len() <= lanes, "{lanes} lanes: {calls:?}");
        assert!(calls.iter().all(|(_, at)| *at < secs(5)), "they are overdue: {calls:?}");
    }
}

#[seeded::test]
async fn empty_pages_do_not_end_a_backlogs_batch() {
    let scene = Scene::new(1);
    for letter in ["a", "b", "c"] {
        scene.put(letter);
        scene.table.idle(&scene.shard(), 3);
    }
    sleep(secs(600)).await;
    let calls = scene.calls(orders().batching_window(WINDOW), false).await;
    assert_matches!(calls[..], [(3, _)]);
}

#[seeded::test]
async fn a_record_from_before_the_lease_waits_one_window() {
    for (window, due) in [(WINDOW, secs(5)), (Duration::ZERO, Duration::ZERO)] {
        for is_live in [false, true] {
            let scene = Scene::new(1);
            scene.put("a");
            sleep(secs(55)).await;
            let calls = scene.calls(orders().batching_window(window), is_live).await;
            assert!((due..due + secs(1)).contains(&calls[0].1), "{window:?}: {calls:?}");
        }
    }
}
