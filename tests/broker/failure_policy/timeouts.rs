//! `LEASEHOLD_TARGET_TIMEOUT_MS` with a program's own handler (§hanging-calls).

use std::future::pending;

use leasehold::{CancellationToken, Handled, Handler, MemoryLeaseStore, Record, each};

use super::*;
use crate::support::with_timeout;

const TIMEOUT: Duration = Duration::from_secs(5);

fn scene_with(texts: impl IntoIterator<Item = impl ToString>) -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), texts);
    scene
}

/// Takes `time` for each record, and never returns from the record "hang".
fn hanging(notes: &Notes, time: Duration) -> impl Handler + use<> {
    let notes = notes.clone();
    each(move |record: Record| {
        let notes = notes.clone();
        async move {
            if record.data == "hang" {
                pending::<()>().await;
            }
            sleep(time).await;
            notes.add("", &record.data);
        }
    })
}

#[seeded::test]
async fn a_hanging_record_is_retried_and_given_up_alone() {
    for lanes in [1, 4] {
        let scene = scene_with(["a", "b", "hang", "c", "d"]);
        let letters = Letters::default();
        let subscription = with_timeout(TIMEOUT)
            .on_failure(letters.clone())
            .maximum_retry_attempts(2)
            .parallelization_factor(NonZeroUsize::new(lanes).unwrap());
        let broker = scene.broker().subscribe(subscription, hanging(&scene.notes, secs(1)));
        broker.run(scene.once()).await.unwrap();

        assert_eq!(scene.notes.sorted(), ["a", "b", "c", "d"]);
        assert_eq!(letters.texts(), [(vec!["hang".into()], 3, GivenUp::RetryAttemptsExhausted)]);
    }
}

/// The first call hangs. The second takes twice the limit, but makes progress.
#[seeded::test]
async fn run_without_a_deadline_retries_a_call_after_15_minutes_without_progress() {
    let scene = scene_with(["a", "b", "c"]);
    let began = tokio::time::Instant::now();
    let starts = Arc::new(Mutex::new(Vec::new()));
    let started = starts.clone();
    let notes = scene.notes.clone();
    let handler = each(move |record: Record| {
        let mut starts = started.lock().unwrap();
        starts.push(began.elapsed().as_secs() / 60);
        let time = if starts.len() == 1 { secs(86_400) } else { secs(600) };
        let notes = notes.clone();
        async move {
            sleep(time).await;
            notes.add("", &record.data);
        }
    });
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let service = tokio::time::timeout(secs(3_600), broker.run(Run::until_stopped()));
    assert!(service.await.is_err(), "the service has ended");
    assert_eq!(*starts.lock().unwrap(), [0, 15, 25, 35]);
    assert_eq!(scene.notes.all(), ["a", "b", "c"]);
}

#[seeded::test]
async fn a_call_that_makes_progress_is_neither_dropped_nor_pending() {
    let warnings = Warnings::listen();
    let scene = scene_with(0..50);
    let broker = scene.broker().subscribe(with_timeout(TIMEOUT), hanging(&scene.notes, secs(4)));
    let summary = broker.run(Run::until_stopped().stop_when_caught_up(true)).await.unwrap();
    assert_eq!((summary.records, summary.failed_records), (50, 0));
    warnings.assert_none();
}

#[seeded::test]
async fn repeated_timeouts_block_the_shard_and_name_the_setting() {
    let warnings = Warnings::listen();
    let scene = scene_with(["a", "hang"]);
    let subscription = with_timeout(TIMEOUT).redact_errors(true);
    let broker = scene.broker().subscribe(subscription, hanging(&scene.notes, secs(0)));
    let error = broker.run(scene.once()).await.unwrap_err().to_string();

    assert!(error.contains("timed out after 5000 ms"), "{error}");
    assert!(error.contains("LEASEHOLD_TARGET_TIMEOUT_MS"), "{error}");
    assert!(warnings.text().contains("shard_blocked"), "{}", warnings.text());
    assert_eq!(scene.table.checkpoint(&scene.shard(0)).await.as_deref(), Some("1"));
}

#[seeded::test]
async fn a_pause_waits_only_for_the_timeout() {
    let scene = scene_with(["hang"]);
    let broker = scene.broker().subscribe(with_timeout(secs(60)), hanging(&scene.notes, secs(0)));
    let pause = async {
        sleep(secs(1)).await;
        scene.table.pause(true);
        sleep(secs(62)).await;
        scene.table.row(&scene.shard(0)).await.owner
    };
    assert_eq!(tokio::join!(broker.run(Run::lasting(secs(900))), pause).1, None);
}

/// A declared time of a minute would release the shard a minute before the deadline.
#[seeded::test]
async fn the_timeout_does_not_shorten_the_run() {
    let scene = Scene::new(1);
    let broker = scene.broker().subscribe(with_timeout(secs(60)), scene.notes.handler());
    let late = async {
        sleep(secs(140)).await;
        scene.put(&scene.shard(0), ["late"]);
    };
    tokio::join!(broker.run(Run::lasting(secs(150))), late).0.unwrap();
    assert_eq!(scene.notes.all(), ["late"]);
}

/// The first attempt of each call hangs, after it has set its state.
#[seeded::test]
async fn a_windows_calls_are_retried_with_the_old_state_and_a_new_token() {
    let scene = scene_with(["a", "b"]);
    scene.stream.split(&scene.shard(0));
    let calls = Arc::new(Mutex::new(Vec::<(String, CancellationToken)>::new()));
    let seen = calls.clone();
    let handler = move |batch: Batch| {
        let window = batch.window().unwrap();
        let mut calls = seen.lock().unwrap();
        assert!(!batch.cancelled().is_cancelled());
        let hangs = calls.len().is_multiple_of(2);
        assert!(hangs || calls.last().unwrap().1.is_cancelled());
        calls.push((window.state_json().to_owned(), batch.cancelled().clone()));
        window.set_state(&[batch.len()]).unwrap();
        async move {
            if hangs {
                pending::<()>().await;
            }
        }
    };
    let store = MemoryLeaseStore::with_clock(scene.clock.clone());
    let broker = Broker::new(scene.stream.clone(), store).clock(scene.clock.clone());
    let broker = broker.subscribe(with_timeout(TIMEOUT).tumbling_window(secs(60)), handler);
    broker.run(scene.once()).await.unwrap();

    let states = Vec::from_iter(calls.lock().unwrap().iter().map(|call| call.0.clone()));
    assert_eq!(states, ["{}", "{}", "[2]", "[2]"]);
}

#[seeded::test]
async fn a_call_in_another_function_is_not_dropped() {
    struct Remote;

    impl Handler for Remote {
        async fn handle(&self, _: Batch) -> Result<Handled, HandlerError> {
            sleep(2 * TIMEOUT).await;
            Ok(Handled::All)
        }

        fn function_arn(&self, _: &str) -> Option<String> {
            Some("arn:aws:lambda:eu-west-1:123456789012:function:orders".to_owned())
        }
    }

    let scene = scene_with(["a"]);
    let broker = scene.broker().subscribe(with_timeout(TIMEOUT), Remote);
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!((summary.records, summary.failed_records), (1, 0));
}
