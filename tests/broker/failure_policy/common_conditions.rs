//! A throttled target, a run of bad records, slow calls and short runs.

use leasehold::lease::{AtCheckpoint, Attempts};
use leasehold::{Filter, Handled, Handler};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::*;

/// §what-is-an-attempt: a target with a reserved concurrency of 1, and calls of 1.2 s.
#[seeded::test]
async fn shards_take_turns_at_a_throttled_target() {
    for shards in [2, 8] {
        let (scene, letters) = (Scene::new(shards), Letters::default());
        let calls: Arc<Mutex<BTreeMap<String, Vec<Instant>>>> = Arc::default();
        let (seen, concurrency) = (calls.clone(), Arc::new(Semaphore::new(1)));
        let handler = move |batch: Batch| {
            let (seen, concurrency) = (seen.clone(), concurrency.clone());
            async move {
                sleep(Duration::from_millis(10)).await;
                let _running =
                    concurrency.try_acquire().map_err(|_| HandlerError::throttled("429"))?;
                seen.lock()
                    .unwrap()
                    .entry(batch.shard().to_owned())
                    .or_default()
                    .push(Instant::now());
                sleep(Duration::from_millis(1_200)).await;
                Ok(())
            }
        };
        let subscription = subscription(&letters).batch_size(1_000).maximum_record_age(secs(60));
        let (broker, began) = (scene.broker().subscribe(subscription, handler), Instant::now());
        let producing = async {
            for n in 0..1_200 {
                (0..shards).for_each(|shard| scene.put(&scene.shard(shard), [n]));
                sleep(Duration::from_millis(100)).await;
            }
        };
        let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(180))), producing);
        assert_eq!((summary.unwrap().records as usize, letters.texts()), (1_200 * shards, vec![]));
        for (shard, starts) in calls.lock().unwrap().iter() {
            let waits = starts
                .iter()
                .zip(std::iter::once(&began).chain(starts))
                .map(|(at, before)| *at - *before);
            let longest = waits.max().unwrap();
            // One round of all shards' calls, and one call for the first throttling.
            let round = Duration::from_millis(1_220) * (shards as u32 + 1);
            assert!(longest <= round, "{shard} waited {longest:?}");
        }
    }
}

/// Each call outlasts the backoff of the one before, so some retry is always ready.
#[seeded::test]
async fn retries_of_slow_throttled_calls_keep_no_shard_waiting() {
    const SHARDS: usize = 4;
    let (scene, letters) = (Scene::new(SHARDS), Letters::default());
    (0..SHARDS).for_each(|shard| scene.put(&scene.shard(shard), [1]));
    let calls: Arc<Mutex<Vec<String>>> = Arc::default();
    let seen = calls.clone();
    let handler = move |batch: Batch| {
        seen.lock().unwrap().push(batch.shard().to_owned());
        async {
            sleep(secs(10)).await;
            Err::<(), _>(HandlerError::throttled("the database is busy"))
        }
    };
    let broker = scene.broker().subscribe(subscription(&letters), handler);
    broker.run(Run::lasting(secs(60))).await.unwrap_err();

    let calls = calls.lock().unwrap();
    for shard in (0..SHARDS).map(|shard| scene.shard(shard)) {
        assert!(calls.iter().filter(|it| **it == shard).count() >= 2, "{shard}: {calls:?}");
    }
}

#[seeded::test]
async fn time_spent_on_bad_records_grows_linearly() {
    for (bad, limit) in [(10, 30), (40, 120)] {
        let (scene, letters) = (Scene::new(1), Letters::default());
        scene.put(
            &scene.shard(0),
            (0..100).map(|n| if (30..30 + bad).contains(&n) { "bad" } else { "good" }),
        );
        let subscription =
            subscription(&letters).bisect_batch_on_error(true).maximum_retry_attempts(2);
        let broker = scene.broker().subscribe(subscription, failing_on(&scene.notes, &["bad"]));
        let summary =
            broker.run(Run::lasting(secs(limit)).stop_when_caught_up(true)).await.unwrap();
        assert_eq!((summary.given_up, summary.records), (bad, 100 - bad));
    }
}

/// §no-silent-failure
#[seeded::test]
async fn one_failure_of_the_last_call_is_left_to_the_next_run() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["a"]);
    let handler = |_: Batch| async {
        sleep(secs(56)).await;
        Err::<(), _>(HandlerError::new("a blip"))
    };
    let broker = scene.broker().subscribe(subscription(&Letters::default()), handler);
    let summary = broker.run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!((summary.shards[0].outcome, summary.failed_records), (Outcome::Released, 1));
    let again = broker.run(Run::lasting(secs(60))).await;
    assert!(
        again.unwrap_err().to_string().contains("a blip"),
        "a failure that repeats in the next run fails it"
    );
}

/// A remote function whose calls continue when the caller stops waiting. Records when each one
/// ends.
struct Remote {
    declared: Option<Duration>,
    takes: Duration,
    ends: Arc<Mutex<Vec<Instant>>>,
}

impl Handler for Remote {
    async fn handle(&self, _: Batch) -> Result<Handled, HandlerError> {
        self.ends.lock().unwrap().push(Instant::now() + self.takes);
        sleep(self.takes).await;
        Ok(Handled::All)
    }

    fn function_arn(&self, _: &str) -> Option<String> {
        Some("arn:aws:lambda:us-east-1:123456789012:function:target".to_owned())
    }

    fn time(&self) -> Option<Duration> {
        self.declared
    }
}

/// §call-fits-the-run
#[seeded::test]
async fn no_remote_call_starts_that_would_outlast_the_run() {
    for declared in [None, Some(Duration::from_millis(13))] {
        let (scene, warnings) = (Scene::new(1), Warnings::listen());
        scene.put(&scene.shard(0), 0..100);
        let ends = Arc::<Mutex<Vec<Instant>>>::default();
        let handler = Remote { declared, takes: secs(12), ends: ends.clone() };
        let broker =
            scene.broker().subscribe(subscription(&Letters::default()).batch_size(1), handler);
        for _ in 0..3 {
            let summary = broker.run(Run::lasting(secs(70))).await.unwrap();
            let ends = std::mem::take(&mut *ends.lock().unwrap());
            assert!(ends.iter().all(|end| *end <= Instant::now()), "a call is still running");
            assert_eq!((summary.records, ends.len()), (5, 5));
        }
        assert_eq!(warnings.text().contains("LEASEHOLD_TARGET_TIMEOUT_MS"), declared.is_some());
    }
}

#[seeded::test]
async fn inferred_call_time_allows_progress_and_cutoffs_are_logged() {
    let (scene, warnings) = (Scene::new(1), Warnings::listen());
    scene.put(&scene.shard(0), 0..100);
    let handler = Remote { declared: None, takes: secs(60), ends: Arc::default() };
    let broker = scene.broker().subscribe(subscription(&Letters::default()).batch_size(1), handler);
    for _ in 0..3 {
        assert_eq!(broker.run(Run::lasting(secs(70))).await.unwrap().records, 1);
    }
    assert_eq!(broker.run(Run::lasting(secs(20)).usually(secs(70))).await.unwrap().records, 0);
    assert!(warnings.text().contains("was cut off by the end of the run"), "{}", warnings.text());
}

#[seeded::test]
async fn short_manual_runs_use_up_no_retries() {
    let (scene, letters) = (Scene::new(1), Letters::default());
    scene.put(&scene.shard(0), ["slow"]);
    let subscription = subscription(&letters).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, scene.notes.handler_after(secs(30)));
    for _ in 0..5 {
        let _ = broker.run(Run::lasting(secs(5)).usually(secs(900))).await;
        sleep(secs(60)).await;
    }
    broker.run(Run::lasting(secs(100))).await.unwrap();
    assert_eq!((scene.notes.all(), letters.texts()), (vec!["slow".to_owned()], vec![]));
}

/// §counted-ahead
#[seeded::test]
async fn suspect_batch_does_not_wait_for_its_batching_window() {
    let scene = Scene::new(2);
    scene.put(&scene.shard(0), ["suspect"]);
    scene.put(&scene.shard(1), 0..10);
    let value = Attempts { unended: 1, size: Some(1), ..Attempts::default() };
    let attempts = Edit::Set(AtCheckpoint { checkpoint: None, value });
    let since = Edit::Set(leasehold::time::Timestamp::default());
    scene.table.edit(&scene.shard(0), Change { attempts, since, ..Change::default() }).await;
    let subscription = subscription(&Letters::default()).batch_size(10).batching_window(secs(300));
    let broker = scene.broker().subscribe(subscription, scene.notes.handler());
    let _ = tokio::time::timeout(secs(5), broker.run(Run::lasting(secs(900)))).await;
    assert_eq!(scene.notes.all().len(), 11);
}

/// §inside-an-aggregate: the handler can name only the aggregate, whichever of its user records fails.
#[seeded::test]
async fn an_aggregate_that_makes_progress_is_not_given_up() {
    let (scene, letters) = (Scene::new(1), Letters::default());
    let mut aggregate = leasehold::Aggregate::default();
    for n in 0..6 {
        aggregate = aggregate.user("key", n.to_string().into_bytes());
    }
    scene.stream.put(&scene.shard(0), "key", aggregate.seal()).unwrap();
    let handler = |batch: Batch| async move {
        let has_more = batch.len() > 1;
        Handled::Failed(
            batch.iter().filter(|_| has_more).map(|record| record.sequence.clone()).collect(),
        )
    };
    let broker =
        scene.broker().subscribe(subscription(&letters).maximum_retry_attempts(0), handler);
    assert_eq!((broker.run(scene.once()).await.unwrap().records, letters.texts()), (6, vec![]));
}

/// §filtered-is-done
#[seeded::test]
async fn doubtful_filter_warns_once_per_run() {
    for (pattern, event, unreadable) in [
        (r#"{"$or":[{"eventName":["INSERT"]},{"partitionKey":["a"]}]}"#, "filter_cannot_match", 0),
        (r#"{"data":{"a":[1]}}"#, "filter_unreadable_payload", 2),
    ] {
        let (scene, warnings) = (Scene::new(1), Warnings::listen());
        let subscription =
            subscription(&Letters::default()).filter(pattern.parse::<Filter>().unwrap());
        let broker = scene.broker().subscribe(subscription, scene.notes.handler());
        for run in 1..=2 {
            scene.put(&scene.shard(0), ["[INFO] {\"a\":1}", "text", "{\"a\":2}"]);
            let summary = broker.run(scene.once()).await.unwrap();
            assert_eq!((summary.filtered, summary.filter_unreadable), (3, unreadable));
            assert_eq!(warnings.text().matches(event).count(), run);
        }
    }
}

#[seeded::test]
async fn blocked_shard_with_lanes_names_the_failing_record() {
    let (scene, warnings) = (Scene::new(1), Warnings::listen());
    for n in 1..=8 {
        scene.stream.put(&scene.shard(0), "key", if n == 6 { "bad" } else { "good" }).unwrap();
    }
    let subscription =
        subscription(&Letters::default()).parallelization_factor(NonZeroUsize::new(4).unwrap());
    let broker = scene.broker().subscribe(subscription, failing_on(&scene.notes, &["bad"]));
    let error = broker.run(Run::lasting(secs(120))).await.unwrap_err().to_string();
    assert!(error.contains("the record 6 of"), "{error}");
    let log = warnings.text();
    assert!(
        log.lines().rfind(|line| line.contains("shard_blocked")).unwrap().contains("first=6"),
        "{log}"
    );
}

/// §no-payload-in-the-log
#[seeded::test]
async fn blocked_shard_is_logged_with_optional_redaction() {
    for redacts in [false, true] {
        let (scene, warnings) = (Scene::new(1), Warnings::listen());
        scene.put(&scene.shard(0), ["secret"]);
        let handler =
            |batch: Batch| async move { Err::<(), _>(HandlerError::new(texts(&batch).concat())) };
        let broker = scene
            .broker()
            .subscribe(subscription(&Letters::default()).redact_errors(redacts), handler);
        let error = broker.run(Run::lasting(secs(60))).await.unwrap_err().to_string();
        assert_eq!(warnings.text().matches("shard_blocked").count(), 1);
        assert_eq!([error, warnings.text()].map(|text| text.contains("secret")), [!redacts; 2]);
    }
}
