//! After a crash, only a batch that may have caused it runs alone in the process (§counted-ahead).

use std::future::pending;

use tokio::time::Instant;

use super::*;
use crate::support::with_timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

/// The starts of the calls in the shard that hangs, and in the healthy one.
type Starts = Arc<Mutex<[Vec<Instant>; 2]>>;

/// Every call of the first shard times out. The second has a backlog, and calls of a second.
fn reader(scene: &Scene, starts: &Starts) -> Broker {
    let hanging = scene.shard(0);
    let starts = starts.clone();
    let handler = move |batch: Batch| {
        let is_healthy = batch.shard() != hanging;
        starts.lock().unwrap()[usize::from(is_healthy)].push(Instant::now());
        async move { if is_healthy { sleep(secs(1)).await } else { pending().await } }
    };
    let subscription = with_timeout(TIMEOUT).batch_size(8).bisect_batch_on_error(true);
    scene.broker().subscribe(subscription, handler)
}

/// Kills a run half a minute after so many `records` have begun to time out. Returns how many calls the healthy shard
/// begins during each of their first three calls in the next run.
async fn healthy_calls_after_a_crash(records: u32) -> Vec<usize> {
    let scene = Scene::new(2);
    scene.put(&scene.shard(0), 0..records);
    scene.put(&scene.shard(1), 0..1_000);
    killed_after(reader(&scene, &Starts::default()), secs(30)).await;

    let starts = Starts::default();
    killed_after(reader(&scene, &starts), secs(80)).await;
    let [hanging, healthy] = &*starts.lock().unwrap();
    let during = |start: &Instant| {
        healthy.iter().filter(|at| *start < **at && **at < *start + TIMEOUT).count()
    };
    hanging[..3].iter().map(during).collect()
}

#[seeded::test]
async fn record_with_a_counted_failure_stalls_no_other_shard() {
    let calls = healthy_calls_after_a_crash(1).await;
    assert!(calls.iter().all(|calls| *calls >= 15), "{calls:?}");
}

/// Its row looks the same as after a crash that the batch has caused.
#[seeded::test]
async fn batch_that_was_being_halved_runs_alone() {
    assert_eq!(healthy_calls_after_a_crash(8).await[0], 0);
}
