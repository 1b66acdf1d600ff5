//! Handlers that block every handler thread delay neither renewals nor shutdown
//! (§no-thread-holds-it). The handlers' threads are real. Claims about timing are made with the run
//! on a paced clock, where a stalled machine cannot make it miss a deadline.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::warnings::Warnings;
use crate::support::{Scene, WriteFault, is_renewal, messages, name};
use leasehold::handler::mark_done;
use leasehold::lease::FENCE_AFTER;
use leasehold::{Batch, Error, Outcome, Position, Run, Subscription, Summary};
use leasehold_testkit::paused::PacedClock;
use leasehold_testkit::wait;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The size of the handler runtime in these tests.
const THREADS: usize = 2;

/// A timeout that no passing test reaches.
const TOO_LONG: Duration = wait::PATIENCE;

fn threads(count: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(count).enable_all().build().unwrap()
}

/// A handler that blocks until the channel's sender is dropped, and a count of its calls.
fn blocking(until: Receiver<()>) -> (impl leasehold::Handler, Arc<AtomicUsize>) {
    let (until, blocked) = (Mutex::new(until), Arc::new(AtomicUsize::new(0)));
    let count = blocked.clone();
    let handler = move |_: Batch| {
        count.fetch_add(1, Ordering::SeqCst);
        let _ = until.lock().unwrap().recv();
        std::future::ready(())
    };
    (handler, blocked)
}

fn subscription() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon)
}

fn until_caught_up() -> Run {
    Run::until_stopped().stop_when_caught_up(true)
}

/// A scene with a record in each shard.
fn scene(shards: usize) -> Scene {
    let scene = Scene::new(shards);
    for index in 0..shards {
        scene.put(&scene.shard(index), [index]);
    }
    scene
}

/// Like [`scene`], with closed shards and a table with latency, so that a last-moment release
/// cannot succeed.
fn closed_scene(shards: usize) -> Scene {
    let mut scene = scene(shards);
    scene.table = scene.table.with_latency(1);
    for shard in (0..shards).map(|index| scene.shard(index)).collect::<Vec<_>>() {
        scene.stream.split(&shard);
    }
    scene
}

/// Asserts that one of `count` shards got no thread, because the other shards' handlers block them
/// all.
async fn assert_all_but_one_are_stuck(scene: &Scene, result: Result<Summary, Error>, count: usize) {
    let Err(Error::Failed { summary, failures }) = result else { panic!("{result:?}") };
    assert!(summary.stuck);
    assert!(messages(&failures).contains("blocks its thread"), "{failures:?}");
    assert_eq!(summary.shards.len(), count);
    let mut stuck = BTreeSet::new();
    for shard in &summary.shards {
        let error = shard.error.as_ref().unwrap().to_string();
        let row = scene.table.row(&shard.shard).await;
        assert_eq!((shard.outcome, row.checkpoint), (Outcome::Failed, None), "{error}");
        if error.contains("blocks its thread") {
            stuck.insert(&shard.shard);
            assert!(row.owner.is_some(), "a shard with a running handler stays leased");
        } else {
            assert!(
                error.contains("the handlers of other shards block all handler threads"),
                "{error}"
            );
            assert_eq!(row.owner, None, "a shard without a running handler is released");
        }
    }
    assert_eq!(stuck.len(), count - 1, "{stuck:?}");
}

/// A run that is stopped once `count` handlers are blocked.
fn stopping_once(blocked: Arc<AtomicUsize>, count: usize) -> Run {
    let stop = CancellationToken::new();
    let run = Run::until_stopped().stopped_by(stop.clone());
    tokio::spawn(async move {
        while blocked.load(Ordering::SeqCst) < count {
            sleep(Duration::from_millis(10)).await;
        }
        // Meanwhile the remaining shard is acquired, and waits for a thread.
        sleep(Duration::from_secs(1)).await;
        stop.cancel();
    });
    run
}

/// Waits for the run to return, and only then unblocks the handlers.
async fn run_past_its_end(
    run: impl Future<Output = Result<Summary, Error>>,
    go_on: Sender<()>,
) -> Result<Summary, Error> {
    let result = timeout(TOO_LONG, run).await;
    drop(go_on);
    result.expect("the run should return although its handlers block")
}

/// The crate's own handler runtime needs a multi-threaded caller, and so the real clock.
#[tokio::test]
async fn run_ends_although_its_own_handler_threads_are_all_blocked() {
    let count = std::thread::available_parallelism().map_or(1, Into::into).max(2) + 1;
    let (go_on, until) = channel();
    let threads = threads(1);
    let scene = closed_scene(count);
    let (handler, blocked) = blocking(until);
    let broker = scene.broker().subscribe(subscription(), handler);
    let run = stopping_once(blocked, count - 1);
    let run = threads.spawn(async move { broker.run(run).await });
    let result = run_past_its_end(async { run.await.unwrap() }, go_on).await;
    threads.shutdown_background();
    let Err(Error::Failed { summary, failures }) = result else { panic!("{result:?}") };
    assert!(summary.stuck);
    assert!(messages(&failures).contains("blocks its thread"), "{failures:?}");
    // Whether the remaining shard is released in time depends on the machine.
    let errors = summary.shards.iter().filter_map(|shard| shard.error.as_ref());
    let stuck = errors.filter(|error| error.to_string().contains("blocks its thread"));
    assert_eq!(stuck.count(), count - 1, "{summary:?}");
}

#[seeded::test]
async fn run_with_blocked_handlers_ends_and_names_their_shards() {
    let _time = PacedClock::start().await;
    let (go_on, until) = channel();
    let threads = threads(THREADS);
    let scene = closed_scene(THREADS + 1);
    let broker = scene.broker().handlers_on(threads.handle().clone());
    let (handler, blocked) = blocking(until);
    let broker = broker.subscribe(subscription(), handler);
    let run = stopping_once(blocked, THREADS);
    let result = run_past_its_end(broker.run(run), go_on).await;
    threads.shutdown_background();
    assert_all_but_one_are_stuck(&scene, result, THREADS + 1).await;
}

#[seeded::test]
async fn handler_that_leaves_its_loop_for_a_shutdown_loses_no_record() {
    let _time = PacedClock::start().await;
    let threads = threads(1);
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..100);
    let stop = CancellationToken::new();
    let shutdown = stop.clone();
    let handler = move |batch: Batch| {
        mark_done(&batch, 35);
        shutdown.cancel();
        let began = std::time::Instant::now();
        while !batch.cancelled().is_cancelled() {
            assert!(began.elapsed() < TOO_LONG, "the token does not fire");
            std::thread::sleep(Duration::from_millis(1));
        }
        std::future::ready(())
    };
    let broker = scene.broker().handlers_on(threads.handle().clone());
    let broker = broker.subscribe(subscription(), handler);
    let summary = timeout(TOO_LONG, broker.run(Run::until_stopped().stopped_by(stop))).await;
    threads.shutdown_background();
    assert_eq!(summary.expect("the run should end").unwrap().records, 35);

    let next = scene.noting(Position::TrimHorizon).run(scene.once()).await;
    assert_eq!(next.unwrap().records, 65);
}

/// §back-in-time: otherwise Lambda would report a timeout without its cause. The paused clock does
/// not advance until the handler has been called.
#[seeded::test]
async fn short_run_with_a_blocked_handler_meets_its_deadline() {
    // The handler's thread sees the real clock, which must not reach the deadline first.
    sleep(TOO_LONG).await;
    for seconds in [3, 5, 7, 60] {
        let (go_on, until) = channel();
        let threads = threads(1);
        let scene = scene(1);
        let (handler, blocked) = blocking(until);
        let broker = scene.broker().handlers_on(threads.handle().clone()).observe(|_| {});
        let broker = broker.subscribe(subscription(), handler);
        let called = tokio::task::spawn_blocking(move || {
            let began = std::time::Instant::now();
            while blocked.load(Ordering::SeqCst) == 0 {
                assert!(began.elapsed() < TOO_LONG, "the handler is not called");
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let (began, lasting) = (Instant::now(), Duration::from_secs(seconds));
        let run = wait::within("the end of the run", broker.run(Run::lasting(lasting)));
        let (result, called) = tokio::join!(run, called);
        let took = began.elapsed();
        drop(go_on);
        threads.shutdown_background();
        called.unwrap();
        assert!(took < lasting, "{took:?} of {lasting:?}");
        assert_matches!(result, Err(Error::Failed { summary, .. }) if summary.stuck);
    }
}

#[seeded::test]
async fn blocked_handlers_do_not_delay_renewals() {
    let _time = PacedClock::start().await;
    let (go_on, until) = channel::<()>();
    let threads = threads(THREADS);
    let scene = scene(THREADS + 1);
    let (handler, blocked) = blocking(until);
    // Unblock the handlers once every shard has been renewed twice while they were blocked.
    let (go_on, renewed) = (Mutex::new(Some(go_on)), Mutex::new(Vec::new()));
    scene.table.fail(move |key, change| {
        if is_renewal(change) && blocked.load(Ordering::SeqCst) >= THREADS {
            let mut renewed = renewed.lock().unwrap();
            renewed.push(key.clone());
            let twice = |key: &leasehold::lease::LeaseKey| {
                renewed.iter().filter(|other| **other == *key).count() >= 2
            };
            if renewed.iter().filter(|key| twice(key)).collect::<BTreeSet<_>>().len() > THREADS {
                drop(go_on.lock().unwrap().take());
            }
        }
        WriteFault::Pass
    });
    let broker = scene.broker().handlers_on(threads.handle().clone());
    let broker = broker.subscribe(subscription(), handler);
    let summary = timeout(TOO_LONG, broker.run(until_caught_up())).await;
    threads.shutdown_background();
    let summary = summary.expect("the run should end").unwrap();
    assert_eq!((summary.records, summary.lost), (THREADS as u64 + 1, 0));
}

/// The handlers' threads see the real clock, which a stall puts ahead of the run's.
#[seeded::test]
async fn handlers_still_work_after_a_stall_of_the_paced_clock() {
    let _time = PacedClock::start().await;
    let threads = threads(1);
    let scene = scene(1);
    std::thread::sleep(FENCE_AFTER);
    let broker = scene.noting(Position::TrimHorizon).handlers_on(threads.handle().clone());
    let summary = broker.run(scene.once()).await;
    threads.shutdown_background();
    assert_eq!(summary.unwrap().records, 1);
}

#[seeded::test]
async fn blocking_observer_does_not_delay_the_run() {
    let _time = PacedClock::start().await;
    let (go_on, until) = channel::<()>();
    let threads = threads(THREADS);
    let until = Mutex::new(until);
    let scene = scene(1);
    let observer = move |_| {
        let _ = until.lock().unwrap().recv();
    };
    let broker = scene.noting(Position::TrimHorizon).observe(observer);
    let broker = broker.handlers_on(threads.handle().clone());
    let run = broker.run(until_caught_up());
    let summary = run_past_its_end(run, go_on).await;
    threads.shutdown_background();
    assert_eq!(summary.unwrap().records, 1);
}

/// For example, the observer that logs the function's metrics must still be called.
#[seeded::test]
async fn blocking_observer_does_not_block_other_observers() {
    let _time = PacedClock::start().await;
    let (go_on, until) = channel::<()>();
    let threads = threads(THREADS);
    let until = Mutex::new(until);
    let scene = scene(1);
    let blocks = move |_| {
        let _ = until.lock().unwrap().recv();
    };
    let observed = Arc::new(AtomicUsize::new(0));
    let count = observed.clone();
    let counts = move |_| {
        count.fetch_add(1, Ordering::SeqCst);
    };
    let broker = scene.noting(Position::TrimHorizon).observe(blocks).observe(counts);
    let broker = broker.handlers_on(threads.handle().clone());
    let run = until_caught_up();
    timeout(TOO_LONG, broker.run(run)).await.expect("the run should end").unwrap();
    // The run gives observers a second, and a busy machine may need longer to start their threads.
    wait::until("a call of the other observer", async || observed.load(Ordering::SeqCst) > 0).await;
    let observed = observed.load(Ordering::SeqCst);
    drop(go_on);
    threads.shutdown_background();
    assert_eq!(observed, 1, "while the first one blocks");
}

/// On a runtime with one thread, a blocking call lets the time pass without a renewal, as a freeze does.
#[seeded::test]
async fn lease_lost_on_a_single_thread_names_a_blocked_thread() {
    let warnings = Warnings::listen();
    let scene = scene(1);
    let handler = |_: Batch| tokio::time::advance(FENCE_AFTER + Duration::from_secs(1));
    let broker = scene.broker().subscribe(subscription(), handler);
    let _ = broker.run(Run::lasting(Duration::from_secs(20))).await;
    let reason = "the process was not running, or its thread was blocked";
    assert!(warnings.text().contains(reason), "{}", warnings.text());
}
