//! After a lease has expired, batches are handled one at a time, but only for a while
//! (§counted-ahead, §as-the-next-run).

use std::collections::BTreeSet;

use super::*;

/// Tracks concurrent handler calls, and the last record started for each key.
#[derive(Default)]
struct CallTracker {
    calls: usize,
    most: usize,
    keys: BTreeSet<String>,
    begun: BTreeMap<String, u64>,
    out_of_order: Vec<u64>,
}

impl CallTracker {
    fn begin(&mut self, batch: &Batch) {
        self.calls += 1;
        self.most = self.most.max(self.calls);
        for record in batch.iter() {
            let key = record.partition_key.clone().unwrap();
            let n: u64 = texts(std::slice::from_ref(record))[0].parse().unwrap();
            let before = self.begun.insert(key.clone(), n);
            if self.keys.contains(&key) || before.is_some_and(|before| before >= n) {
                self.out_of_order.push(n);
            }
        }
        self.keys.extend(batch.iter().filter_map(|record| record.partition_key.clone()));
    }

    fn end(&mut self, batch: &Batch) {
        self.calls -= 1;
        for key in batch.iter().filter_map(|record| record.partition_key.as_ref()) {
            self.keys.remove(key);
        }
    }
}

/// Leaves the shard with an expired lease, as a crashed owner does.
async fn leave_expired_lease(scene: &Scene) {
    scene.table.hold_as_stranger(&scene.shard(0)).await;
    sleep(secs(11)).await;
}

fn ten_lanes(letters: &Letters) -> Subscription {
    let ten = NonZeroUsize::new(10).unwrap();
    subscription(letters).batch_size(10).parallelization_factor(ten).maximum_retry_attempts(0)
}

#[seeded::test]
async fn service_resumes_all_lanes_after_the_suspect_period() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    leave_expired_lease(&scene).await;
    let tracker: Arc<Mutex<CallTracker>> = Arc::default();
    let handler = {
        let tracker = tracker.clone();
        move |batch: Batch| {
            let tracker = tracker.clone();
            async move {
                tracker.lock().unwrap().begin(&batch);
                sleep(Duration::from_millis(100)).await;
                tracker.lock().unwrap().end(&batch);
            }
        }
    };
    let broker = scene.broker().subscribe(ten_lanes(&Letters::default()), handler);
    let running = broker.run(Run::lasting(secs(900)).stop_when_caught_up(true));
    let watching = async {
        sleep(secs(90)).await;
        assert_eq!(tracker.lock().unwrap().most, 1, "one batch at a time at first");
        // The single lane first finishes its queue: one or two pages of 10,000 records.
        sleep(secs(180)).await;
        let before = scene.table.writes(&shard).len();
        sleep(secs(60)).await;
        assert_eq!(tracker.lock().unwrap().most, 10);
        let writes = scene.table.writes(&shard).len() - before;
        assert!(writes <= 21, "{writes} writes in a minute");
    };
    for n in 0..150_000 {
        scene.stream.put(&shard, &format!("key-{}", n % 97), n.to_string().into_bytes()).unwrap();
    }
    let (result, ()) = tokio::join!(running, watching);
    assert_eq!(result.unwrap().records, 150_000);
    assert_eq!(tracker.lock().unwrap().out_of_order, [0; 0], "each key stays in order");
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("150000"));
}

/// The crash comes after the suspect period. The next run starts near the record, and is cautious
/// again.
#[seeded::test]
async fn crashing_record_after_the_suspect_period_is_found_quickly() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    leave_expired_lease(&scene).await;
    scene.put(&scene.shard(0), 1..=30_000);
    let (given, takes) = ((&letters, &ten_lanes(&letters)), [Duration::from_millis(100), secs(0)]);
    let run = || Run::lasting(secs(800));
    crash_until_given_up(&scene, given, "25000", takes, run, 8).await;
    let given_up = letters_in_order(&letters);
    assert!(given_up.len() <= 10 && given_up.iter().any(|(text, _)| text == "25000"));
}
