//! Which handler calls count as attempts (§what-is-an-attempt).

use leasehold::{Aggregate, Handled, Record, each};

use super::*;

#[seeded::test]
async fn call_cut_off_by_the_deadline_is_not_an_attempt() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 1..=3);
    for run in 0..3 {
        let calls = Arc::new(Mutex::new(0));
        let handler = move |_: Batch| {
            // The first call takes 20 s, so the second starts late and is cut off.
            let first = std::mem::replace(&mut *calls.lock().unwrap(), 1) == 0;
            async move { sleep(if first { secs(20) } else { secs(60) }).await }
        };
        let subscription = subscription(&letters).batch_size(1).maximum_retry_attempts(0);
        let broker = scene.broker().subscribe(subscription, handler);
        let summary = summary(broker.run(Run::lasting(secs(30))).await);
        assert_eq!(summary.given_up, 0, "run {run}");
        assert_eq!(scene.table.row(&shard).await.attempts, None, "run {run}");
    }
    assert!(letters.texts().is_empty());
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"), "one in each run");
}

#[seeded::test]
async fn call_that_outlasts_a_whole_run_is_an_attempt() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 1..=3);
    let broker = || {
        let subscription = subscription(&letters).batch_size(1).maximum_retry_attempts(1);
        let handler = |batch: Batch| async move {
            if texts(&batch) == ["2"] {
                sleep(secs(3600)).await;
            }
        };
        scene.broker().subscribe(subscription, handler)
    };
    for tries in 1..=2 {
        let _ = broker().run(Run::lasting(secs(30))).await;
        let attempts = scene.table.row(&shard).await.progress().attempts;
        assert_eq!(attempts.map(|attempts| attempts.tries), Some(tries));
    }
    broker().run(scene.once()).await.unwrap();
    assert_eq!(letters.texts(), [(vec!["2".to_owned()], 2, GivenUp::RetryAttemptsExhausted)]);
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"));
}

/// For example, a manual invocation whose event shortens the run.
#[seeded::test]
async fn unusually_short_run_counts_no_attempt_or_failure() {
    for begins in [true, false] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        let letters = Letters::default();
        scene.put(&shard, 1..=3);
        let notes = scene.notes.clone();
        let handler = move |batch: Batch| {
            let notes = notes.clone();
            async move {
                if !begins && batch.time_left().is_some_and(|left| left < secs(60)) {
                    return Handled::NotStarted;
                }
                sleep(secs(8)).await;
                notes.note(&batch);
                Handled::All
            }
        };
        let subscription = subscription(&letters).maximum_retry_attempts(0);
        let broker = scene.broker().subscribe(subscription, handler);
        let _ = broker.run(Run::lasting(secs(5)).usually(secs(900))).await;
        let row = scene.table.row(&shard).await;
        assert_eq!(
            (row.failed_with(), row.progress().attempts.map_or(0, |tried| tried.tries)),
            (None, 0)
        );
        broker.run(Run::lasting(secs(900)).stop_when_caught_up(true)).await.unwrap();
        assert_eq!((scene.notes.of(&shard).len(), letters.texts().len()), (3, 0));
    }
}

/// They may be manual runs, so nothing is given up. But a schedule of short runs must not fail silently.
#[seeded::test]
async fn batch_unfinished_by_two_short_runs_fails_the_second() {
    let scene = Scene::new(1);
    let letters = Letters::default();
    scene.put(&scene.shard(0), 1..=3);
    let handler = |batch: Batch| async move {
        if texts(&batch) == ["2"] {
            sleep(secs(3600)).await;
        }
    };
    let subscription = subscription(&letters).batch_size(1).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, handler);
    let mut failed = Vec::new();
    for _ in 0..3 {
        failed.push(broker.run(Run::lasting(secs(50)).usually(secs(900))).await.is_err());
        sleep(secs(60)).await;
    }
    assert_eq!(failed, [false, true, true]);
    assert_eq!(letters.texts(), []);
}

/// Every run leaves some work near its end. That does not count as the first of two short runs.
#[seeded::test]
async fn deferred_batch_cut_off_by_a_short_run_is_not_an_attempt() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    let handler = scene.notes.handler_after(secs(60));
    let subscription = subscription(&letters).batching_window(secs(1)).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, handler);
    let feed = async {
        scene.put(&shard, ["first"]);
        sleep(secs(850)).await;
        scene.put(&shard, ["second"]);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(900))), feed);
    assert_eq!(summary.unwrap().records, 1);
    broker.run(Run::lasting(secs(50)).usually(secs(900))).await.unwrap();
    broker.run(Run::lasting(secs(900)).stop_when_caught_up(true)).await.unwrap();
    assert_eq!(
        (scene.notes.of(&shard), letters.texts()),
        (vec!["first".into(), "second".into()], vec![])
    );
}

#[seeded::test]
async fn throttle_is_not_an_attempt() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 1..=3);
    let subscription = subscription(&letters).maximum_retry_attempts(0);
    let calls = Arc::new(Mutex::new(0));
    let handler = move |_: Batch| {
        let calls = calls.clone();
        async move {
            let call = {
                let mut calls = calls.lock().unwrap();
                *calls += 1;
                *calls
            };
            if call < 5 { Err(HandlerError::throttled("too fast")) } else { Ok(()) }
        }
    };
    let broker = scene.broker().subscribe(subscription, handler);
    broker.run(scene.once()).await.unwrap();
    assert!(letters.texts().is_empty());
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"));
}

#[seeded::test]
async fn call_cancelled_by_stopping_a_service_is_not_an_attempt() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let letters = Letters::default();
    scene.put(&shard, 1..=3);
    let stop = tokio_util::sync::CancellationToken::new();
    let handler = |_: Batch| sleep(secs(3_600));
    let subscription = subscription(&letters).maximum_retry_attempts(0);
    let broker = scene.broker().subscribe(subscription, handler);
    let run = broker.run(Run::until_stopped().stopped_by(stop.clone()));
    let stopping = async {
        sleep(secs(100)).await;
        stop.cancel();
    };
    let (result, ()) = tokio::join!(run, stopping);
    assert_eq!(result.unwrap().shards[0].outcome, Outcome::Released);
    assert_eq!(scene.table.row(&shard).await.attempts, None);
}

/// A failure stands until the batch succeeds.
#[seeded::test]
async fn run_cut_off_during_a_retry_still_fails() {
    for failure in [HandlerError::new("poison"), HandlerError::unavailable("poison")] {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), 1..=3);
        let handler = move |batch: Batch| {
            // The last call has less than half of the run, so it is not an attempt itself.
            let is_late = batch.time_left().is_some_and(|left| left < secs(25));
            let failure = failure.clone();
            async move {
                if is_late {
                    std::future::pending::<()>().await;
                }
                Err::<(), _>(failure)
            }
        };
        let subscription = Subscription::new(name()).start_at(HORIZON);
        let broker = scene.broker().subscribe(subscription, handler);
        let error = broker.run(Run::lasting(secs(100))).await.unwrap_err().to_string();
        assert!(error.contains("poison"), "{error}");
    }
}

/// Covers a reported sequence number, an error for the whole batch, and an error for its first
/// record.
#[seeded::test]
async fn failed_records_counts_only_records_that_failed() {
    let failed_records = async |handler: fn(&Batch) -> Result<Handled, HandlerError>| {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), 1..=20);
        let subscription = subscription(&Letters::default()).maximum_retry_attempts(1);
        let handler = move |batch: Batch| std::future::ready(handler(&batch));
        // A large budget lets the first page hold all records.
        let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription, handler);
        let summary = broker.run(scene.once()).await.unwrap();
        (summary.failed_records, summary.given_up)
    };
    // Record 13 is reported once in the batch of 20, and in both attempts at the last eight.
    let naming = failed_records(|batch| match texts(batch).contains(&"13".to_owned()) {
        true => Ok(Handled::Failed(vec!["13".parse().unwrap()])),
        false => Ok(Handled::All),
    });
    assert_eq!(naming.await, (3, 8));
    let all = failed_records(|batch| match texts(batch).contains(&"13".to_owned()) {
        true => Err(HandlerError::new("poison")),
        false => Ok(Handled::All),
    });
    assert_eq!(all.await, (40, 20));
    // Only the oversized record is given up; the rest of its batch is handled later.
    let hopeless = failed_records(|batch| match &texts(batch)[0][..] {
        "1" => Err(HandlerError::too_large("too large")),
        _ => Ok(Handled::All),
    });
    assert_eq!(hopeless.await, (2, 1));
}

/// The later records were not started, even those that share its sequence number.
#[seeded::test]
async fn per_record_failure_gives_up_only_that_record() {
    type Fails = fn() -> Result<Handled, HandlerError>;
    let ways: [Fails; 3] = [
        || Err(HandlerError::new("poison")),
        || Ok(Handled::Failed(vec!["1".parse().unwrap()])),
        || panic!("poison"),
    ];
    for (way, fails) in ways.into_iter().enumerate() {
        for retries in [0, 1] {
            let scene = Scene::new(1);
            let shard = scene.shard(0);
            let packed =
                (1..=9).fold(Aggregate::default(), |packed, n| packed.user("k", n.to_string()));
            scene.stream.put(&shard, "k", packed.seal()).unwrap();
            scene.put(&shard, 10..=12);
            let (letters, notes) = (Letters::default(), scene.notes.clone());
            let handler = each(move |record: Record| {
                let notes = notes.clone();
                async move {
                    if &record.data[..] == b"5" {
                        return fails();
                    }
                    notes.add("", &record.data);
                    Ok(Handled::All)
                }
            });
            let subscription = subscription(&letters).maximum_retry_attempts(retries);
            let broker = scene.broker().subscribe(subscription, handler);
            let summary = broker.run(scene.once()).await.unwrap();
            let exhausted = (vec!["5".to_owned()], retries + 1, GivenUp::RetryAttemptsExhausted);
            assert_eq!(letters.texts(), [exhausted], "{way}");
            assert_eq!(summary.failed_records, u64::from(retries) + 1, "{way}");
            let all_but_it = (1..=12).filter(|n| *n != 5).map(|n: u32| n.to_string());
            assert_eq!(scene.notes.all(), all_but_it.collect::<Vec<_>>(), "each once, in order");
        }
    }
}
