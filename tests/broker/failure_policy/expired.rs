//! Stored attempts for records that have since expired from the stream (§gap-is-counted,
//! §attempts-persist).

use tokio::time::advance;

use super::*;

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A stream with one day of retention. A batch of four used up its attempts, could not be written
/// to the destination, and has since expired.
async fn scene_with_expired_batch(letters: &Letters, refuses: bool) -> Scene {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, refuses);
    let broker = || {
        let subscription = subscription(letters).maximum_retry_attempts(1);
        scene.broker().subscribe(subscription, failing_on(&scene.notes, &["poison"]))
    };
    scene.put(&scene.shard(0), ["done"]);
    broker().run(scene.once()).await.unwrap();
    letters.fail(Some(DestinationErrorKind::Destination));
    scene.put(&scene.shard(0), ["poison", "2", "3", "4"]);
    broker().run(scene.once()).await.unwrap_err();
    let attempts = scene.table.row(&scene.shard(0)).await.progress().attempts.unwrap();
    assert_eq!((attempts.tries, attempts.size), (2, Some(4)));
    letters.fail(None);
    advance(2 * DAY).await;
    scene.notes.take();
    scene
}

#[seeded::test]
async fn records_after_a_gap_do_not_inherit_attempts() {
    for refuses in [false, true] {
        // New records arrive either before the next run or only before the one after it.
        for is_left in [true, false] {
            let letters = Letters::default();
            let scene = scene_with_expired_batch(&letters, refuses).await;
            let broker = || {
                let subscription = subscription(&letters).maximum_retry_attempts(1);
                scene.broker().subscribe(subscription, scene.notes.handler())
            };
            let mut gaps = 0;
            if !is_left {
                gaps = broker().run(scene.once()).await.unwrap().gaps;
                advance(secs(3_600)).await;
            }
            scene.put(&scene.shard(0), 1..=5);
            gaps += broker().run(scene.once()).await.unwrap().gaps;
            assert_eq!(letters.texts(), [], "{refuses} {is_left}");
            assert_eq!((gaps, scene.notes.all().len()), (1, 5), "{refuses} {is_left}");
        }
    }
}

/// The gap is counted once, although several runs find the same position in the row.
#[seeded::test]
async fn attempts_after_a_gap_are_counted_across_runs() {
    for refuses in [false, true] {
        let letters = Letters::default();
        let scene = scene_with_expired_batch(&letters, refuses).await;
        scene.put(&scene.shard(0), ["bad"]);
        let (mut gaps, mut runs) = (0, 0);
        while letters.texts().is_empty() {
            let subscription = subscription(&letters).maximum_retry_attempts(9);
            let broker = scene.broker().subscribe(subscription, failing_on(&scene.notes, &["bad"]));
            // Each run has time for only a few attempts.
            gaps += summary(broker.run(Run::lasting(secs(4))).await).gaps;
            runs += 1;
            assert!(runs < 10, "{refuses}");
        }
        assert!(runs > 1 && gaps == 1, "{refuses}: {runs} runs, {gaps} gaps");
        assert_eq!(letters.texts()[0].1, 10);
    }
}
