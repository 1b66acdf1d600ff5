//! Faults of handlers and of the lease table during a run. `tests/process/function.rs` covers the
//! real binary.

mod services;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::support::scripted::{Meets, Scripted};
use crate::support::{Scene, WriteFault, is_acquisition, is_release, is_renewal, name, stranger};
use leasehold::handler::mark_done;
use leasehold::lease::{Change, Edit, FENCE_AFTER};
use leasehold::stream::SourceErrorKind;
use leasehold::time::Timestamp;
use leasehold::{Batch, Error, Outcome, Position, Record, Run, Subscription, Summary, each};
use leasehold_testkit::wait::within;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

const HORIZON: Position = Position::TrimHorizon;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn failed(result: Result<Summary, Error>) -> (String, Summary) {
    match result {
        Err(error @ Error::Failed { .. }) => {
            let text = error.to_string();
            let Error::Failed { summary, .. } = error else { unreachable!() };
            (text, *summary)
        }
        other => panic!("the run should have failed: {other:?}"),
    }
}

/// §back-in-time
#[seeded::test]
async fn hanging_handler_is_cancelled_and_earlier_progress_is_kept() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..10);
    let handler = |batch: Batch| async move {
        if batch.iter().any(|record| &record.data[..] == b"4") {
            sleep(secs(3600)).await;
        }
    };
    let subscription = Subscription::new(name()).start_at(HORIZON).batch_size(1);
    let broker = scene.broker().subscribe(subscription, handler);
    let began = Instant::now();
    let (error, summary) = failed(broker.run(Run::lasting(secs(30))).await);
    assert!(began.elapsed() < secs(30), "released before the deadline: {:?}", began.elapsed());
    let row = scene.table.row(&shard).await;
    assert_eq!(row.owner, None);
    assert_eq!(row.checkpoint.unwrap().as_str(), "4", "the fourth record, whose text is 3");
    assert_eq!(summary.shards[0].outcome, Outcome::Failed);
    assert!(error.contains(&shard) && error.contains("the record 5"), "{error}");
}

/// §panic-is-contained
#[seeded::test]
async fn handler_panic_blocks_only_its_shard_at_that_record() {
    let scene = Scene::new(2);
    let (bad, good) = (scene.shard(0), scene.shard(1));
    scene.put(&bad, 1..=20);
    scene.put(&good, 1..=20);
    let (notes, bad_shard) = (scene.notes.clone(), bad.clone());
    let handler = move |batch: Batch| {
        let (notes, bad_shard) = (notes.clone(), bad_shard.clone());
        async move {
            for (index, record) in batch.iter().enumerate() {
                assert!(batch.shard() != bad_shard || &record.data[..] != b"7", "poison");
                notes.add(batch.shard(), &record.data);
                mark_done(&batch, index + 1);
            }
        }
    };
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let (error, summary) = failed(broker.run(Run::lasting(secs(30))).await);
    assert!(error.contains("panicked: poison") && error.contains(&bad), "{error}");
    let shards = scene.stream.shards();
    assert_eq!(shards.len(), 2);
    assert_eq!(scene.notes.of(&bad).len(), 6, "records 1 to 6, once each");
    assert_eq!(scene.notes.of(&good).len(), 20);
    assert_eq!(scene.table.checkpoint(&bad).await.unwrap(), "6");
    assert_eq!(scene.table.checkpoint(&good).await.unwrap(), "40");
    assert_eq!(summary.failed().count(), 1);
    assert!(summary.failed_records >= 2 * 14, "retried within the run");
}

#[seeded::test]
async fn per_record_handler_checkpoints_records_before_a_failure() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 1..=20);
    let handler = each(|record: Record| async move {
        if &record.data[..] == b"7" { Err("no".into()) } else { Ok(()) }
    });
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let (error, _) = failed(broker.run(Run::lasting(secs(10))).await);
    assert!(error.contains("no"), "{error}");
    assert_eq!(scene.table.checkpoint(&shard).await.unwrap(), "6");
}

/// A handler that never returns, a signal for its calls, and their count.
fn stalling_handler() -> (impl leasehold::Handler, Arc<Notify>, Arc<AtomicUsize>) {
    let (called, calls) = (Arc::new(Notify::new()), Arc::new(AtomicUsize::new(0)));
    let (signal, count) = (called.clone(), calls.clone());
    let handler = move |_: Batch| {
        signal.notify_one();
        count.fetch_add(1, Ordering::SeqCst);
        std::future::pending::<()>()
    };
    (handler, called, calls)
}

/// Applies `meddle` to the row during a stalled first batch. Returns the run's result and the
/// number of handler calls.
async fn meddled(scene: &Scene, meddle: Change) -> (Result<Summary, Error>, usize) {
    let shard = scene.shard(0);
    scene.put(&shard, 0..10);
    let (handler, called, calls) = stalling_handler();
    let subscription = Subscription::new(name()).start_at(HORIZON).batch_size(5);
    let broker = scene.broker().subscribe(subscription, handler);
    let run = broker.run(Run::lasting(secs(60)));
    let stop = async {
        within("a call of the handler", called.notified()).await;
        sleep(secs(1)).await;
        scene.table.edit_held_row(&shard, meddle).await;
    };
    let (result, ()) = tokio::join!(run, stop);
    (result, calls.load(Ordering::SeqCst))
}

/// §lost-means-stop
#[seeded::test]
async fn lease_stolen_mid_batch_stops_the_work_and_writes() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let taken = Change {
        owner: Edit::Set(stranger()),
        expiry: Edit::Set(Timestamp::from_secs(4_000_000_000)),
        counter: Edit::Set(77),
        release: Edit::Remove,
        ..Change::default()
    };
    let (result, calls) = meddled(&scene, taken).await;
    let summary = result.unwrap();
    assert_eq!((summary.lost, calls), (1, 1));
    assert!(
        summary.shards[0].error.as_ref().unwrap().to_string().contains("stranger holds it now")
    );
    let writes = scene.table.writes(&shard);
    assert_eq!(writes.len(), 1, "nothing was written after the acquisition");
    let row = scene.table.row(&shard).await;
    assert_eq!((row.owner, row.counter, row.checkpoint), (Some(stranger()), Some(77), None));
}

#[seeded::test]
async fn lease_released_externally_mid_batch_is_lost() {
    let scene = Scene::new(1);
    let released = Change { owner: Edit::Remove, expiry: Edit::Remove, ..Change::default() };
    let (result, calls) = meddled(&scene, released).await;
    // The run reacquires the free row, and stalls again until its deadline.
    let (_, summary) = failed(result);
    assert_eq!((summary.lost, calls), (1, 2), "one call before the loss, and one after it");
    assert_eq!(summary.shards[0].checkpoint, None);
}

#[seeded::test]
async fn row_deleted_mid_batch_fails_and_is_not_recreated() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..10);
    let (handler, called, calls) = stalling_handler();
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let one = std::num::NonZeroUsize::MIN;
    let run = broker.run(Run::lasting(secs(60)).max_shards(one));
    let delete = async {
        within("a call of the handler", called.notified()).await;
        sleep(secs(1)).await;
        scene.table.delete(&shard);
    };
    let (result, ()) = tokio::join!(run, delete);
    let (error, summary) = failed(result);
    assert!(error.contains(&format!("the row orders:{shard} was deleted")), "{error}");
    assert_eq!(scene.table.row(&shard).await, leasehold::lease::Row::default());
    assert_eq!((summary.lost, calls.load(Ordering::SeqCst)), (1, 1));
    assert_eq!(summary.shards[0].outcome, Outcome::Failed);
}

/// §checkpoint-rises
#[seeded::test]
async fn delayed_renewal_never_moves_the_checkpoint_back() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let renewals = AtomicUsize::new(0);
    scene.table.fail(move |_, change| {
        let nth = if is_renewal(change) { renewals.fetch_add(1, Ordering::SeqCst) } else { 0 };
        // Every third renewal is delayed beyond its caller's timeout.
        if nth % 3 == 1 {
            WriteFault::Delay(Duration::from_millis(2_500))
        } else {
            WriteFault::Pass
        }
    });
    let broker = scene.noting(HORIZON);
    let feed = async {
        for n in 0..55 {
            scene.put(&shard, [n]);
            sleep(secs(1)).await;
        }
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), feed);
    let summary = summary.unwrap();
    assert_eq!((summary.lost, summary.records), (0, 55));
    scene.table.assert_checkpoints_rose();
    assert_eq!(scene.table.checkpoint(&shard).await.unwrap(), "55");
}

#[seeded::test]
async fn lost_replies_cost_no_lease_and_no_record() {
    let scene = Scene::new(2);
    let writes = AtomicUsize::new(0);
    scene.table.fail(move |_, _| {
        let nth = writes.fetch_add(1, Ordering::SeqCst);
        if nth.is_multiple_of(2) {
            WriteFault::LoseReply(Duration::from_millis(100))
        } else {
            WriteFault::Pass
        }
    });
    for index in 0..2 {
        scene.put(&scene.shard(index), 0..10);
    }
    let summary = scene.noting(HORIZON).run(Run::lasting(secs(30))).await.unwrap();
    assert_eq!((summary.records, summary.lost), (20, 0));
    for index in 0..2 {
        let row = scene.table.row(&scene.shard(index)).await;
        assert_eq!(row.owner, None, "released, though the reply was lost");
        assert!(row.checkpoint.is_some());
    }
}

#[seeded::test]
async fn failing_writes_of_one_shard_affect_no_other() {
    let scene = Scene::new(2);
    let (bad, good) = (scene.shard(0), scene.shard(1));
    let refused = bad.clone();
    scene.table.fail(move |key, change| {
        let owners = is_renewal(change) || is_release(change);
        if owners && key.as_str().ends_with(&refused) {
            WriteFault::Refuse
        } else {
            WriteFault::Pass
        }
    });
    for shard in [&bad, &good] {
        scene.put(shard, 0..10);
    }
    let (error, summary) = failed(scene.noting(HORIZON).run(Run::lasting(secs(60))).await);
    let of = |shard: &str| summary.shards.iter().find(|entry| entry.shard == shard).unwrap();
    assert_eq!(of(&good).outcome, Outcome::Released);
    assert_eq!(scene.notes.of(&good).len(), 10);
    assert_eq!(of(&bad).outcome, Outcome::Failed, "its last lease could not be released");
    assert!(error.contains(&bad) && error.contains("the service is down"), "{error}");
    assert!(summary.lost >= 6, "it fenced itself every 7.5 s: {}", summary.lost);
    assert!(scene.notes.of(&bad).len() >= 20, "handled again after each acquisition");
}

/// §fenced-before-taken
#[seeded::test]
async fn owner_stops_at_its_fence_without_releasing() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..1000);
    // Only the first acquisition succeeds, so every call belongs to that lease. A release would succeed too.
    let acquired_at = Arc::new(OnceLock::new());
    let first = acquired_at.clone();
    scene.table.fail(move |_, change| {
        let is_first = is_acquisition(change) && first.set(Instant::now()).is_ok();
        if is_first || is_release(change) { WriteFault::Pass } else { WriteFault::Refuse }
    });
    // The fence falls in the middle of a call.
    const CALL: Duration = Duration::from_millis(200);
    let last_active = Arc::new(std::sync::Mutex::new(None));
    let note = last_active.clone();
    let handler = move |_: Batch| {
        let note = note.clone();
        async move {
            *note.lock().unwrap() = Some(Instant::now());
            sleep(CALL).await;
            *note.lock().unwrap() = Some(Instant::now());
        }
    };
    let subscription = Subscription::new(name()).start_at(HORIZON).batch_size(1);
    let broker = scene.broker().subscribe(subscription, handler);
    let run = tokio::time::timeout(secs(12), broker.run(Run::lasting(secs(60))));
    assert!(run.await.is_err(), "the run continues, and tries to reacquire the shard");

    let worked = last_active.lock().unwrap().unwrap() - *acquired_at.get().unwrap();
    assert!((FENCE_AFTER - CALL..=FENCE_AFTER).contains(&worked), "it stopped after {worked:?}");
    let writes = scene.table.writes(&shard);
    assert!(!writes.iter().any(is_release), "{writes:?}");
}

#[seeded::test]
async fn long_handler_call_does_not_delay_renewals() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..2);
    let subscription = Subscription::new(name()).start_at(HORIZON).batch_size(1);
    let broker = scene.broker().subscribe(subscription, |_: Batch| sleep(secs(180)));
    let summary = broker.run(Run::lasting(secs(600)).stop_when_caught_up(true)).await.unwrap();
    assert_eq!((summary.records, summary.lost), (2, 0));
    let renewals = scene.table.writes(&shard).iter().filter(|change| is_renewal(change)).count();
    assert!((119..=121).contains(&renewals), "{renewals} in 360 s");
}

/// §one-owner-at-work, §owner-per-run
#[seeded::test]
async fn runs_in_one_process_never_share_a_shard() {
    let scene = Scene::new(4);
    for index in 0..4 {
        scene.put(&scene.shard(index), 0..50);
    }
    let at_work = Arc::new(std::sync::Mutex::new(std::collections::BTreeSet::new()));
    let handler = {
        let at_work = at_work.clone();
        move |batch: Batch| {
            let at_work = at_work.clone();
            async move {
                let shard = batch.shard().to_owned();
                assert!(
                    at_work.lock().unwrap().insert(shard.clone()),
                    "two concurrent calls for {shard}"
                );
                sleep(Duration::from_millis(300)).await;
                at_work.lock().unwrap().remove(&shard);
            }
        }
    };
    let subscription = Subscription::new(name()).start_at(HORIZON).batch_size(5);
    let broker = Arc::new(scene.broker().subscribe(subscription, handler));
    let mut runs = tokio::task::JoinSet::new();
    for n in 0..6 {
        let broker = broker.clone();
        runs.spawn(async move {
            sleep(secs(3 * n)).await;
            broker.run(Run::lasting(secs(10)).named(format!("run {n}"))).await
        });
    }
    let mut records = 0;
    while let Some(summary) = runs.join_next().await {
        records += summary.unwrap().unwrap().records;
    }
    assert_eq!(records, 200, "each record once");
}

/// `blocking_handlers.rs` shows that handlers on other threads do not delay renewals.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handlers_of_a_multi_threaded_run_have_their_own_threads() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), [0]);
    let thread = Arc::new(OnceLock::new());
    let seen = thread.clone();
    let handler = move |_: Batch| {
        seen.get_or_init(std::thread::current);
        std::future::ready(())
    };
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let run = broker.run(Run::until_stopped().stop_when_caught_up(true));
    within("the end of the run", run).await.unwrap();
    assert_eq!(thread.get().unwrap().name(), Some("leasehold-handler"));
}

/// §release-then-free
#[tokio::test]
async fn handler_blocked_at_shutdown_keeps_its_lease_and_is_reported() {
    let threads =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let threads = threads.unwrap();
    let (go_on, blocked) = std::sync::mpsc::channel::<()>();
    let run = threads.spawn(async {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.put(&shard, [0]);
        let blocked = std::sync::Mutex::new(blocked);
        let stop = tokio_util::sync::CancellationToken::new();
        let run = Run::until_stopped().margin(secs(2)).stopped_by(stop.clone());
        let handler = move |_: Batch| {
            stop.cancel();
            let _ = blocked.lock().unwrap().recv();
            std::future::ready(())
        };
        let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
        let result = broker.run(run).await;
        (result, scene.table.row(&shard).await)
    });
    let (result, row) = within("the end of the run", run).await.unwrap();
    let (error, summary) = failed(result);
    assert!(summary.stuck && error.contains("blocks its thread"), "{error}");
    assert!(row.owner.is_some() && row.checkpoint.is_none());
    drop(go_on);
    threads.shutdown_background();
}

#[seeded::test]
async fn handler_that_panics_after_finishing_is_not_retried() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..5);
    let handler = |batch: Batch| async move {
        mark_done(&batch, batch.len());
        assert!(batch.is_empty(), "too late to matter");
    };
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let run = Run::lasting(secs(30)).stop_when_caught_up(true);
    assert_eq!(broker.run(run).await.unwrap().records, 5);
}

#[seeded::test]
async fn empty_failure_list_is_success_for_per_record_handlers() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..5);
    let notes = scene.notes.clone();
    let handler = each(move |record: Record| {
        notes.add("any", &record.data);
        std::future::ready(leasehold::Handled::Failed(Vec::new()))
    });
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let run = Run::lasting(secs(30)).stop_when_caught_up(true);
    assert_eq!(broker.run(run).await.unwrap().records, 5);
    assert_eq!(scene.notes.all().len(), 5, "each of them was handled");
}

#[seeded::test]
async fn batch_cut_off_by_the_deadline_is_reported_without_failing() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..100);
    let subscription = Subscription::new(name()).start_at(HORIZON).batch_size(1);
    // Only a call that is slower than the earlier ones is started too late.
    let handler = |batch: Batch| sleep(secs(if batch[0].data == "48" { 12 } else { 1 }));
    let broker = scene.broker().subscribe(subscription, handler);
    let summary = broker.run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!(summary.shards[0].outcome, Outcome::Released);
    assert!(
        summary.shards[0].error.as_ref().unwrap().to_string().contains("before the run's deadline")
    );
    assert_eq!(scene.table.checkpoint(&shard).await.unwrap(), summary.records.to_string());
}

#[seeded::test]
async fn handler_that_never_has_enough_time_fails_the_run() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..5);
    let handler = |_: Batch| std::future::ready(leasehold::Handled::NotStarted);
    let broker = scene.broker().subscribe(Subscription::new(name()).start_at(HORIZON), handler);
    let (error, _) = failed(broker.run(Run::lasting(secs(60))).await);
    assert!(error.contains("LEASEHOLD_TARGET_TIMEOUT_MS"), "{error}");
}
