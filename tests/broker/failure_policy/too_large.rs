//! A record that is too large for a message of the destination is never given up (§too-large-stays).

use leasehold::destination::Fit;
use leasehold::lease::{Attempts, Value};

use super::*;
use crate::support::small_queue::SmallQueue;

/// One key has all `texts`, so that they share a batch with any number of lanes.
fn scene_with(texts: &[&'static str]) -> Scene {
    let scene = Scene::new(1);
    for text in texts {
        scene.stream.put(&scene.shard(0), "key", *text).unwrap();
    }
    scene
}

fn to(destination: impl Destination, lanes: usize) -> Subscription {
    let subscription = Subscription::new(name()).start_at(HORIZON).on_failure(destination);
    subscription.parallelization_factor(NonZeroUsize::new(lanes).unwrap())
}

async fn run(
    scene: &Scene,
    subscription: &Subscription,
    poison: &'static [&'static str],
) -> Result<(), String> {
    let broker = scene.broker().subscribe(subscription.clone(), failing_on(&scene.notes, poison));
    broker.run(scene.once()).await.map(drop).map_err(|error| error.to_string())
}

/// The first shard's `blocked`, as text.
async fn blockage(scene: &Scene) -> String {
    let blocked = scene.table.attribute(&scene.shard(0), "blocked").await;
    let Some(Value::Map(blocked)) = blocked else { panic!("the shard is not blocked") };
    format!("{blocked:?}")
}

#[seeded::test]
async fn failing_large_record_waits_for_a_mended_handler() {
    for lanes in [1, 10] {
        let scene = scene_with(&["a", "b", "large", "c"]);
        let queue = SmallQueue::default();
        let subscription = to(queue.clone(), lanes).maximum_retry_attempts(1);
        for _ in 0..2 {
            let error = run(&scene, &subscription, &["large"]).await.unwrap_err();
            assert!(error.contains("too large for the queue or topic"), "{error}");
            assert!(error.contains("leasehold's messages, by default 256 KiB"), "{error}");
        }
        assert_eq!(scene.notes.all(), ["a", "b"]);
        let blockage = blockage(&scene).await;
        assert!(blockage.contains(r#""cause": Text("records")"#), "{blockage}");

        run(&scene, &subscription, &[]).await.unwrap();
        assert_eq!(scene.notes.all(), ["a", "b", "large", "c"]);
        assert_eq!(queue.texts(), [""; 0]);
    }
}

#[seeded::test]
async fn failing_large_record_passes_to_a_bucket() {
    for lanes in [1, 10] {
        let scene = scene_with(&["a", "large", "b"]);
        let queued = to(SmallQueue::default(), lanes).maximum_retry_attempts(1);
        run(&scene, &queued, &["large"]).await.unwrap_err();

        let bucket = Letters::default();
        run(&scene, &queued.on_failure(bucket.clone()), &["large"]).await.unwrap();
        assert_eq!(scene.notes.all(), ["a", "b"]);
        assert_eq!(letters_in_order(&bucket), [("large".into(), GivenUp::RetryAttemptsExhausted)]);
    }
}

#[seeded::test]
async fn healthy_large_record_is_not_given_up_with_a_bad_neighbour() {
    for lanes in [1, 10] {
        let scene = scene_with(&["large 1", "bad", "large 2", "a"]);
        let queue = SmallQueue::default();
        run(&scene, &to(queue.clone(), lanes).maximum_retry_attempts(0), &["bad"]).await.unwrap();
        assert_eq!(scene.notes.all(), ["large 1", "large 2", "a"]);
        assert_eq!(queue.texts(), ["bad"]);
    }
}

#[seeded::test]
async fn large_record_is_handled_whatever_its_age() {
    for lanes in [1, 10] {
        let scene = scene_with(&["a", "large", "b"]);
        sleep(secs(120)).await;
        let queue = SmallQueue::default();
        let subscription = to(queue.clone(), lanes).maximum_record_age(secs(60));
        run(&scene, &subscription, &["large"]).await.unwrap_err();
        run(&scene, &subscription, &[]).await.unwrap();
        assert_eq!(scene.notes.all(), ["large"]);
        assert_eq!(queue.texts(), ["a", "b"]);
    }
}

#[seeded::test]
async fn large_record_stays_although_no_retry_can_help() {
    let errors: [fn() -> HandlerError; 2] =
        [|| HandlerError::invalid("bad"), || HandlerError::too_large("bad")];
    for error in errors {
        let scene = scene_with(&["bad", "large", "a"]);
        let queue = SmallQueue::default();
        let subscription = to(queue.clone(), 1);
        let rejects = move |_: Batch| std::future::ready(Err::<(), _>(error()));
        let broker = scene.broker().subscribe(subscription.clone(), rejects);
        broker.run(scene.once()).await.unwrap_err();
        run(&scene, &subscription, &[]).await.unwrap();
        assert_eq!(scene.notes.all(), ["large", "a"]);
        assert_eq!(queue.texts(), ["bad"]);
    }
}

/// An earlier release has used up a batch's attempts, and ended before it could write the records.
#[seeded::test]
async fn used_up_attempts_give_up_only_the_small_records_before_a_large_one() {
    for lanes in [1, 10] {
        let scene = scene_with(&["a", "large", "b"]);
        let down = Letters::default();
        down.fail(Some(DestinationErrorKind::Unavailable));
        let earlier = to(down, lanes).maximum_retry_attempts(0);
        run(&scene, &earlier, &["large"]).await.unwrap_err();
        assert_eq!(scene.table.row(&scene.shard(0)).await.progress().attempts.unwrap().tries, 1);

        let queue = SmallQueue::default();
        run(&scene, &earlier.on_failure(queue.clone()), &[]).await.unwrap();
        assert_eq!(queue.texts(), ["a"]);
        assert_eq!(scene.notes.all(), ["large", "b"]);
    }
}

#[seeded::test]
async fn large_record_of_a_parked_key_waits_for_the_repair() {
    for lanes in [1, 10] {
        let scene = scene_with(&["bad", "a", "large", "b"]);
        let shard = scene.shard(0);
        let queue = SmallQueue::default();
        let subscription =
            to(queue.clone(), lanes).maximum_retry_attempts(0).park_failing_keys(true);
        let error = run(&scene, &subscription, &["bad"]).await.unwrap_err();
        assert!(error.contains("repair the parked keys"), "{error}");
        // A mended handler alone must not let it overtake the queue's records.
        run(&scene, &subscription, &[]).await.unwrap_err();
        assert_eq!((scene.notes.all().len(), queue.texts()), (0, vec!["bad".into(), "a".into()]));

        scene.table.edit(&shard, parked::released(&scene.table.row(&shard).await)).await;
        run(&scene, &subscription, &[]).await.unwrap();
        assert_eq!(scene.notes.all(), ["large", "b"]);
    }
}

/// Starts a run that crashes if it reaches the record `large`. Returns the attempts that the row has afterwards.
async fn crash_on_large(scene: &Scene, subscription: &Subscription) -> Attempts {
    let crashed = leasehold::CancellationToken::new();
    let crash = crashed.clone();
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        let is_fatal = batch.iter().any(|record| record.data == "large");
        if is_fatal {
            crash.cancel()
        } else {
            notes.note(&batch)
        }
        sleep(if is_fatal { secs(3_600) } else { secs(0) })
    };
    let broker = scene.broker().subscribe(subscription.clone(), handler);
    tokio::select! {
        biased;
        () = crashed.cancelled() => {}
        _ = broker.run(Run::lasting(secs(900)).stop_when_caught_up(true)) => {}
    }
    drop(broker);
    sleep(secs(11)).await;
    scene.table.row(&scene.shard(0)).await.progress().attempts.unwrap_or_default()
}

/// The count decides how long other shards may work before the next crash, so no owner may restart it.
#[seeded::test]
async fn crashes_of_a_large_record_keep_counting_until_a_bucket_takes_it() {
    for lanes in [1, 10] {
        let scene = scene_with(&["a", "large", "b"]);
        let queue = SmallQueue::default();
        let subscription = to(queue.clone(), lanes).maximum_retry_attempts(0);
        let mut counts = Vec::new();
        for _ in 0..12 {
            counts.push(crash_on_large(&scene, &subscription).await.unended);
        }
        assert!(counts.is_sorted() && counts[11] >= 6, "{counts:?}");
        assert_eq!(queue.texts(), [""; 0]);
        let blockage = blockage(&scene).await;
        assert!(
            blockage.contains(r#"Text("records")"#) && blockage.contains("a bucket"),
            "{blockage}"
        );

        let bucket = Letters::default();
        for _ in 0..4 {
            crash_on_large(&scene, &subscription.clone().on_failure(bucket.clone())).await;
        }
        assert_eq!(scene.notes.all(), ["a", "b"]);
        assert_eq!(letters_in_order(&bucket), [("large".into(), GivenUp::RetryAttemptsExhausted)]);
    }
}

/// A user's destination, which has no means to announce its limit.
#[derive(Clone, Default)]
struct OwnQueue(Arc<Mutex<Vec<String>>>);

impl Destination for OwnQueue {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        for document in batch.documents(Fit::within(4_000)) {
            let document = document?;
            self.0.lock().unwrap().push(document.json);
        }
        Ok(())
    }
}

#[seeded::test]
async fn large_record_waits_if_a_users_destination_cannot_hold_it() {
    let large: &str = "x".repeat(5_000).leak();
    let poison: &[&str] = vec![large].leak();
    for (lanes, uses_bucket) in [(1, false), (1, true), (10, false), (10, true)] {
        let scene = scene_with(&[large, "a"]);
        let queue = OwnQueue::default();
        let unlimited = to(queue.clone(), lanes);
        let limited = unlimited.clone().maximum_retry_attempts(0);
        for _ in 0..2 {
            let error = run(&scene, &limited, poison).await.unwrap_err();
            assert!(error.contains("remove the limits on retries and age"), "{error}");
        }

        let bucket = Letters::default();
        if uses_bucket {
            run(&scene, &limited.on_failure(bucket.clone()), poison).await.unwrap();
        } else {
            run(&scene, &unlimited, &[]).await.unwrap();
        }
        let stored = letters_in_order(&bucket).into_iter().map(|(text, _)| text);
        assert_eq!(Vec::from_iter(stored.chain(scene.notes.all())), [large, "a"]);
        assert_eq!(queue.0.lock().unwrap().len(), 0);
    }
}

#[seeded::test]
async fn large_record_of_a_parked_key_waits_before_a_users_destination() {
    let large = "x".repeat(5_000);
    let scene = scene_with(&["bad"]);
    let shard = scene.shard(0);
    let queue = OwnQueue::default();
    let parking = to(queue.clone(), 1).maximum_retry_attempts(0).park_failing_keys(true);
    run(&scene, &parking, &["bad"]).await.unwrap();
    scene.stream.put(&shard, "key", large.clone()).unwrap();
    let error = run(&scene, &parking, &[]).await.unwrap_err();
    assert!(error.contains("repair the parked keys"), "{error}");

    scene.table.edit(&shard, parked::released(&scene.table.row(&shard).await)).await;
    run(&scene, &parking, &[]).await.unwrap();
    assert_eq!((scene.notes.all(), queue.0.lock().unwrap().len()), (vec![large], 1));
}
