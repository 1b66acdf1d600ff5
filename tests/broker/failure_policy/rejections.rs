//! Calls that are rejected before any work is done do not count against the records.

use leasehold::Handled;
use tokio::time::sleep_until;

use super::*;

const FORBIDDEN: &str = "this process may not invoke the function billing";

/// The sizes of the batches that a handler was called with.
type Sizes = Arc<Mutex<Vec<usize>>>;

/// A broker whose read-ahead budget lets the first batch hold all records.
fn whole(scene: &Scene) -> Broker {
    scene.broker().read_ahead(1 << 30)
}

/// A handler that is always denied access. Records the size of each batch.
fn forbidden(sizes: &Sizes) -> impl leasehold::Handler + use<> {
    let sizes = sizes.clone();
    move |batch: Batch| {
        sizes.lock().unwrap().push(batch.len());
        std::future::ready(Err::<(), _>(HandlerError::unavailable(FORBIDDEN)))
    }
}

#[seeded::test]
async fn rejected_calls_fail_the_run_without_giving_up_records() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 1..=20);
    let subscription = || {
        let subscription = subscription(&Letters::default());
        subscription.maximum_retry_attempts(0).bisect_batch_on_error(true).park_failing_keys(true)
    };
    let sizes = Sizes::default();
    for _ in 0..2 {
        let broker = whole(&scene).subscribe(subscription(), forbidden(&sizes));
        let error = broker.run(Run::lasting(secs(120))).await.unwrap_err();
        assert!(error.to_string().contains(FORBIDDEN), "{error}");
        let summary = summary(Err(error));
        assert_eq!((summary.given_up, summary.records), (0, 0));
        let row = scene.table.row(&shard).await;
        assert_eq!((row.checkpoint, row.attempts, row.parked), (None, None, None));
    }
    let sizes = sizes.lock().unwrap().clone();
    assert!(sizes.iter().all(|size| *size == 20), "{sizes:?}");
    // Two runs of two minutes, with backoffs of 1 to 30 s.
    assert!((6..=40).contains(&sizes.len()), "{}", sizes.len());
    let broker = scene.broker().subscribe(subscription(), scene.notes.handler());
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.of(&shard).len(), 20);
}

#[seeded::test]
async fn rejections_back_off_longer_than_failures() {
    for (error, least) in [
        (HandlerError::unavailable(FORBIDDEN), secs(1)),
        (HandlerError::throttled("slower"), secs(1)),
        (HandlerError::new("poison"), Duration::from_millis(100)),
    ] {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), [1]);
        let calls: Arc<Mutex<Vec<tokio::time::Instant>>> = Arc::default();
        let noted = calls.clone();
        let failure = error.clone();
        let handler = move |_: Batch| {
            noted.lock().unwrap().push(tokio::time::Instant::now());
            std::future::ready(Err::<(), _>(failure.clone()))
        };
        let subscription = Subscription::new(name()).start_at(HORIZON);
        let broker = scene.broker().subscribe(subscription, handler);
        broker.run(Run::lasting(secs(10))).await.unwrap_err();
        let calls = calls.lock().unwrap();
        let wait = calls[1] - calls[0];
        assert!((least..=2 * least).contains(&wait), "{error:?}: {wait:?}");
    }
}

#[seeded::test]
async fn rejected_records_are_given_up_only_by_age() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 1..=3);
    let subscription =
        subscription(&letters).maximum_retry_attempts(0).maximum_record_age(secs(60));
    let sizes = Sizes::default();
    let broker = scene.broker().subscribe(subscription, forbidden(&sizes));
    let summary = summary(broker.run(Run::lasting(secs(200))).await);
    assert_eq!(summary.given_up, 3);
    let old = (1..=3).map(|n| (n.to_string(), GivenUp::RecordAgeExceeded));
    assert_eq!(letters_in_order(&letters), old.collect::<Vec<_>>());
    let put = letters.put.lock().unwrap();
    assert!(put.iter().all(|batch| batch.attempts == 0), "no attempt was counted");
    assert!(put[0].error.as_deref().unwrap().contains(FORBIDDEN), "{put:?}");
    assert!(sizes.lock().unwrap().len() > 3, "the batch was retried until it was too old");
}

/// After a lease has expired, an attempt is recorded before the call. A rejection withdraws it.
#[seeded::test]
async fn rejected_call_is_not_counted_after_a_crash() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 1..=16);
    let subscription =
        || subscription(&letters).maximum_retry_attempts(0).bisect_batch_on_error(true);
    let hanging = |_: Batch| std::future::pending::<()>();
    killed_after(whole(&scene).subscribe(subscription(), hanging), secs(5)).await;
    let sizes = Sizes::default();
    for _ in 0..3 {
        let broker = whole(&scene).subscribe(subscription(), forbidden(&sizes));
        killed_after(broker, secs(40)).await;
        assert_eq!(scene.table.row(&shard).await.attempts, None);
    }
    let sizes = sizes.lock().unwrap().clone();
    assert!(sizes.len() > 6 && sizes.iter().all(|size| *size == 8), "half of the batch: {sizes:?}");
    let broker = scene.broker().subscribe(subscription(), scene.notes.handler());
    broker.run(scene.once()).await.unwrap();
    assert!(letters.texts().is_empty(), "{:?}", letters.texts());
    assert_eq!(scene.notes.of(&shard).len(), 16);
}

#[seeded::test]
async fn run_fails_if_its_last_call_was_rejected() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 1..=3);
    let handler = |batch: Batch| {
        let fits = batch.time_left().is_some_and(|left| left > secs(30));
        std::future::ready(match fits {
            true => Err(HandlerError::unavailable(FORBIDDEN)),
            false => Ok(Handled::NotStarted),
        })
    };
    let subscription = Subscription::new(name()).start_at(HORIZON);
    let broker = scene.broker().subscribe(subscription, handler);
    let error = broker.run(Run::lasting(secs(60))).await.unwrap_err().to_string();
    assert!(error.contains(FORBIDDEN), "{error}");
    let row = scene.table.row(&scene.shard(0)).await;
    assert_eq!(row.failure, None, "the next run may retry at once");
}

/// Two runs share `shards` shards, each of which gets a record per second. The run under test lasts
/// two minutes and starts a second before or after the other. Its handler calls `first` in the
/// first minute, and returns `NotStarted` in the second.
///
/// Returns that run's result, its duration, and the number of claims made in the second minute.
async fn out_of_time(
    shards: usize,
    comes_first: bool,
    first: fn() -> Result<Handled, HandlerError>,
) -> (Result<Summary, Error>, Duration, usize) {
    let scene = Scene::new(shards);
    let handler = move |batch: Batch| {
        let fits = batch.time_left().is_some_and(|left| left > secs(60));
        std::future::ready(if fits { first() } else { Ok(Handled::NotStarted) })
    };
    let subscription = Subscription::new(name()).start_at(HORIZON);
    let broker = scene.broker().subscribe(subscription, handler);
    let began = tokio::time::Instant::now() + secs(if comes_first { 0 } else { 2 });
    let run = async {
        sleep_until(began).await;
        (broker.run(Run::lasting(secs(120))).await, began.elapsed())
    };
    let next = async {
        sleep(secs(1)).await;
        scene.noting(HORIZON).run(Run::lasting(secs(150))).await.unwrap()
    };
    let feed = async {
        for n in 0..110 {
            (0..shards).for_each(|shard| scene.put(&scene.shard(shard), [n]));
            sleep(secs(1)).await;
        }
        for shard in (0..shards).map(|shard| scene.shard(shard)) {
            assert_eq!(scene.notes.of(&shard).last().unwrap(), "109", "the other reads {shard}");
        }
    };
    let ((result, lasted), _, ()) = tokio::join!(run, next, feed);
    let applied = scene.table.applied.lock().unwrap();
    let is_late = |write: &&Applied| write.at >= began + secs(58);
    let is_claim = |write: &&Applied| matches!(write.change.claim, Edit::Set(_));
    (result, lasted, applied.iter().filter(is_late).filter(is_claim).count())
}

/// §worth-the-wait: otherwise it would wait for its own retry, and claim shards on which it cannot
/// start a batch.
#[seeded::test]
async fn run_without_time_to_retry_releases_its_shards_and_returns() {
    let poison = || Err(HandlerError::new("poison"));
    for shards in [1, 2, 4] {
        let (result, lasted, claims) = out_of_time(shards, true, poison).await;
        assert!(result.as_ref().unwrap_err().to_string().contains("poison"), "{result:?}");
        assert_eq!((summary(result).reason, claims), (Reason::Deadline, 0), "{shards} shards");
        // The last backoff is at most 15 s.
        assert!(lasted <= secs(76), "{shards} shards: {lasted:?}");
    }
}

#[seeded::test]
async fn run_without_time_for_a_batch_makes_no_claims() {
    for shards in [2, 4, 8] {
        let (result, lasted, claims) = out_of_time(shards, false, || Ok(Handled::All)).await;
        assert_eq!((result.unwrap().reason, claims), (Reason::Deadline, 0), "{shards} shards");
        assert!(lasted <= secs(70), "{shards} shards: {lasted:?}");
    }
}

/// The case from AWS's documentation: six records, batches of three, three retries, and the last
/// record fails. It is delivered five times, and the count is four.
#[seeded::test]
async fn partial_failure_is_not_an_attempt_for_the_remainder() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    scene.put(&scene.shard(0), 1..=6);
    let delivered = Arc::new(Mutex::new(0));
    let handler = {
        let delivered = delivered.clone();
        move |batch: Batch| {
            let bad = batch.iter().find(|record| &record.data[..] == b"6");
            let failed: Vec<_> = bad.iter().map(|record| record.sequence.clone()).collect();
            *delivered.lock().unwrap() += failed.len();
            std::future::ready(Handled::Failed(failed))
        }
    };
    let subscription = subscription(&letters).batch_size(3).maximum_retry_attempts(3);
    let broker = scene.broker().subscribe(subscription, handler);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(letters.texts(), [(vec!["6".to_owned()], 4, GivenUp::RetryAttemptsExhausted)]);
    assert_eq!(*delivered.lock().unwrap(), 5);
    let put = letters.put.lock().unwrap();
    let reply = put[0].reply.as_ref().expect("the handler replied");
    assert_eq!(reply.function_error, None);
}

#[seeded::test]
async fn without_bisecting_the_rest_of_the_batch_is_given_up_too() {
    for (bisect, expected) in [(false, 3..=16), (true, 3..=3)] {
        let scene = Scene::new(1);
        let letters = Letters::default();
        scene.put(&scene.shard(0), 1..=16);
        let handler = |batch: Batch| {
            let bad = batch.iter().find(|record| &record.data[..] == b"3");
            let failed = bad.iter().map(|record| record.sequence.clone()).collect();
            std::future::ready(Handled::Failed(failed))
        };
        let subscription =
            subscription(&letters).maximum_retry_attempts(1).bisect_batch_on_error(bisect);
        let broker = scene.broker().subscribe(subscription, handler);
        broker.run(scene.once()).await.unwrap();
        let given_up: Vec<_> = letters.texts().into_iter().flat_map(|(texts, ..)| texts).collect();
        let expected: Vec<_> = expected.map(|n| n.to_string()).collect();
        assert_eq!(given_up, expected, "bisecting: {bisect}");
    }
}

#[seeded::test]
async fn no_destination_error_lets_the_checkpoint_advance() {
    use DestinationErrorKind::{Batch as Refused, Destination, Throttled, Unavailable};
    for kind in [Throttled, Unavailable, Refused, Destination] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        let letters = Letters::default();
        letters.fail(Some(kind));
        scene.put(&shard, 1..=20);
        let broker = || {
            let subscription = subscription(&letters).batch_size(1).maximum_retry_attempts(0);
            scene.broker().subscribe(subscription, failing_on(&scene.notes, &["13"]))
        };
        let error = broker().run(Run::lasting(secs(60))).await.unwrap_err().to_string();
        assert!(error.contains("the queue is down"), "{kind:?}: {error}");
        assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("12"), "{kind:?}");
        letters.fail(None);
        broker().run(scene.once()).await.unwrap();
        assert_eq!(letters.texts()[0].0, ["13"], "{kind:?}");
        assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("20"));
    }
}

#[seeded::test]
async fn hanging_destination_fails_the_run() {
    struct Silent;

    impl Destination for Silent {
        async fn put(&self, _: &FailedBatch) -> Result<(), DestinationError> {
            std::future::pending().await
        }
    }

    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 1..=20);
    for _ in 0..2 {
        let subscription = Subscription::new(name()).start_at(HORIZON).on_failure(Silent);
        let subscription = subscription.batch_size(1).maximum_retry_attempts(0);
        let broker = scene.broker().subscribe(subscription, failing_on(&scene.notes, &["13"]));
        let error = broker.run(Run::lasting(secs(60))).await.unwrap_err().to_string();
        assert!(error.contains("did not answer before the run's deadline"), "{error}");
        assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("12"));
    }
}
