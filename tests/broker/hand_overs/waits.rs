//! No lane waits for another, and a release waits only for the running calls.

use leasehold::handler::mark_done;
use std::future::pending;

use tokio::time::timeout;

use super::*;

#[seeded::test]
async fn the_oldest_lane_does_not_wait_for_one_that_stops_in_mid_batch() {
    for hangs in [false, true] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        for sequence in 1..=5_000 {
            let key = if [4, 5_000].contains(&sequence) { "rare" } else { "hot" };
            scene.stream.put(&shard, key, sequence.to_string()).unwrap();
        }
        let handler = move |batch: Batch| async move {
            for (done, record) in batch.iter().enumerate() {
                sleep(millis(100)).await;
                match &*record.data {
                    b"7" if hangs => pending().await,
                    b"7" => return Err(HandlerError::new("no stock")),
                    _ => mark_done(&batch, done + 1),
                }
            }
            Ok(())
        };
        let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription(10, 10), handler);
        // The row shows a failure only if the checkpoint has got to its record.
        timeout(secs(15), broker.run(Run::lasting(secs(300)))).await.unwrap_err();
        assert_eq!(checkpoint(&scene).await, 6, "hangs: {hangs}");
    }
}

/// The burst comes with 34 s of the run left.
#[seeded::test]
async fn no_lane_waits_for_a_burst_that_will_finish() {
    for calls in [12, 13] {
        let scene = backlog(Keys::Distinct, 1_000);
        let started = Started::default();
        let handler = started.batches(None, |_| secs(2));
        let broker = scene.broker().subscribe(subscription(10, 25), handler);
        let burst = async {
            sleep(secs(26)).await;
            for _ in 0..25 * calls {
                scene.stream.put(&scene.shard(0), "burst", "order").unwrap();
            }
            scene.put(&scene.shard(0), 0..100);
            sleep(millis(1_900)).await;
            started.len() - 1_000 - 25
        };
        let (summary, others) = tokio::join!(broker.run(Run::lasting(secs(60))), burst);
        assert!(others >= 80, "about a tenth of the keys share the burst's lane: {others}");
        assert_eq!(summary.unwrap().records, 1_100 + 25 * calls);
        assert_eq!(started.len(), checkpoint(&scene).await);
    }
}

/// A pause is noticed within 4.5 s, and a running call is finished.
#[seeded::test]
async fn a_pause_waits_for_no_slow_lane() {
    for timeout in [None, Some(secs(15))] {
        let scene = backlog(Keys::Hot, 20_000);
        let handler = Started::default().batches(timeout, |_| secs(4));
        let broker = scene.broker().subscribe(subscription(10, 25), handler);
        let took = pause_run(&scene, &broker, secs(60)).await;
        assert!(took <= secs(9), "{timeout:?}: {took:?}");
    }
}

/// Another function, whose timeout is not declared.
struct UndeclaredFunction;

impl Handler for UndeclaredFunction {
    async fn handle(&self, _: Batch) -> Result<Handled, HandlerError> {
        sleep(secs(40)).await;
        Ok(Handled::All)
    }

    fn function_arn(&self, _: &str) -> Option<String> {
        Some("arn:aws:lambda:us-east-1:123456789012:function:handler".to_owned())
    }
}

/// §call-fits-the-run
#[seeded::test]
async fn a_long_call_brings_the_release_of_all_shards_forward() {
    let scene = Scene::new(2);
    scene.put(&scene.shard(0), [1]);
    let broker = scene.broker().subscribe(subscription(1, 10), UndeclaredFunction);
    let began = Instant::now();
    let quiet_shards_release = async |after| {
        sleep(secs(after)).await;
        scene.table.row(&scene.shard(1)).await.release.unwrap().at.unwrap()
    };
    let announcements = async { (quiet_shards_release(30).await, quiet_shards_release(30).await) };
    let (summary, (planned, earlier)) =
        tokio::join!(broker.run(Run::lasting(secs(300))), announcements);

    // The planned stop was at 295 s. Calls are cancelled at 298.5 s, and one needs 50 s.
    assert_eq!(planned.since(earlier).as_secs(), 46);
    assert_eq!(began.elapsed().as_secs(), 248);
    assert_eq!(summary.unwrap().reason, Reason::Deadline);
}

#[seeded::test]
async fn a_run_that_catches_up_with_a_long_last_call_says_so() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), [1, 2]);
    let broker = scene.broker().subscribe(subscription(1, 1), UndeclaredFunction);
    let summary = broker.run(Run::lasting(secs(110)).stop_when_caught_up(true)).await.unwrap();
    assert_eq!((summary.reason, checkpoint(&scene).await), (Reason::CaughtUp, 2));
}
