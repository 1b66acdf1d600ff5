//! Batching windows (`MaximumBatchingWindowInSeconds`) and call time limits: a waiting batch is
//! handled within the run, and holds no more memory than its own records need.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Scene, WriteFault, name};
use bytes::Bytes;
use leasehold::handler::mark_done;
use leasehold::{
    Aggregate, Batch, Discard, Filter, Handled, Handler, HandlerError, Outcome, Position, Run,
    Subscription,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The read-ahead budget of a 128 MB function.
const SMALL: usize = 128 * 1024 * 1024 / 100 * 45;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Batches of up to 10,000 records, with this window.
fn subscription(window: u64) -> Subscription {
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    subscription.batch_size(10_000).batching_window(secs(window))
}

/// A stand-in for a target function.
#[derive(Clone, Default)]
struct Target {
    takes: Duration,
    /// Its timeout, if known. It starts no call with less time left.
    timeout: Option<Duration>,
    /// Each call's number of records, and whether it finished.
    calls: Arc<Mutex<Vec<(usize, bool)>>>,
}

impl Handler for Target {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        if self.timeout > batch.time_left() {
            return Ok(Handled::NotStarted);
        }
        let number = {
            let mut calls = self.calls.lock().unwrap();
            calls.push((batch.len(), false));
            calls.len() - 1
        };
        sleep(self.takes).await;
        self.calls.lock().unwrap()[number].1 = true;
        Ok(Handled::All)
    }

    fn time(&self) -> Option<Duration> {
        self.timeout
    }
}

/// The window is two minutes, and the runs last from 3 to 75 s.
#[seeded::test]
async fn window_longer_than_the_run_is_cut_short() {
    for (run, takes, timeout) in [
        (secs(75), secs(10), Some(secs(30))),
        (secs(75), secs(10), None),
        (secs(75), secs(35), None),
        (secs(20), secs(8), None),
        (secs(3), millis(1_200), None),
        (secs(3), millis(200), Some(secs(1))),
    ] {
        let scene = Scene::new(1);
        let target = Target { takes, timeout, ..Target::default() };
        let broker = scene.broker().subscribe(subscription(120), target.clone());
        let (mut put, mut done) = (0, 0);
        for number in 0..6 {
            let case = format!("run {number} of {run:?}, {takes:?} of {timeout:?}");
            let feed = async {
                for _ in 0..10 {
                    scene.put(&scene.shard(0), [put]);
                    put += 1;
                    sleep(run / 11).await;
                }
            };
            let (summary, ()) = tokio::join!(broker.run(Run::lasting(run)), feed);
            summary.unwrap_or_else(|error| panic!("{case}: {error}"));
            let calls = std::mem::take(&mut *target.calls.lock().unwrap());
            assert!(
                !calls.is_empty() && calls.iter().all(|(_, ended)| *ended),
                "{case}: {calls:?}"
            );
            done += calls.iter().map(|(records, _)| records).sum::<usize>();
            assert!(put - done < 10, "{case}: {done} of {put}");
        }
    }
}

#[seeded::test]
async fn second_run_without_time_for_a_batch_fails() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..10);
    let target = Target { timeout: Some(secs(50)), ..Target::default() };
    // A large budget lets the first page hold all records.
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription(0), target.clone());
    let late = || {
        let from = Instant::now() + secs(30);
        scene.table.fail(move |_, _| {
            if Instant::now() < from { WriteFault::Throttle } else { WriteFault::Pass }
        });
    };
    late();
    let summary = broker.run(Run::lasting(secs(75))).await.unwrap();
    assert_eq!(summary.shards[0].outcome, Outcome::Released);
    let message = summary.shards[0].error.as_ref().unwrap().to_string();
    assert!(message.contains("did not begin 10 records from 1 to 10"), "{message}");
    let row = scene.table.row(&shard).await;
    assert_eq!(row.failure, None, "the next run may start the batch at once");
    let attempts = row.attempts.unwrap().value;
    assert!(
        attempts.tries == 0 && attempts.left_at.is_some(),
        "no attempt is counted: {attempts:?}"
    );

    late();
    let error = broker.run(Run::lasting(secs(75))).await.unwrap_err().to_string();
    assert!(error.contains("the run before had too little time too"), "{error}");
    assert_eq!(scene.table.row(&shard).await.failure, None, "the third run may start it too");

    assert_eq!(broker.run(Run::lasting(secs(75))).await.unwrap().records, 10);
    assert_eq!(scene.table.row(&shard).await.attempts, None);
    late();
    scene.put(&shard, [10]);
    broker.run(Run::lasting(secs(75))).await.expect("the count starts again after a success");
}

/// A deferred batch is not a failure, so the shard does not back off.
#[seeded::test]
async fn deferred_batch_is_started_by_the_next_run_at_once() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..100);
    let target = Target { takes: secs(5), timeout: Some(secs(30)), ..Target::default() };
    let subscription = subscription(0).batch_size(1);
    let broker = scene.broker().subscribe(subscription, target);
    for number in 0..3 {
        let summary = broker.run(Run::lasting(secs(75))).await;
        let summary = summary.unwrap_or_else(|error| panic!("run {number}: {error}"));
        assert!(summary.records > 5, "run {number}: {summary:?}");
        assert_eq!(scene.table.row(&scene.shard(0)).await.failure, None);
    }
}

#[seeded::test]
async fn handler_error_is_reported_rather_than_lack_of_time() {
    for begins_again in [true, false] {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), 0..10);
        let is_second = AtomicBool::new(false);
        let handler = move |_: Batch| {
            let begins = !is_second.fetch_xor(true, Ordering::SeqCst) || begins_again;
            async move {
                if !begins {
                    return Ok(Handled::NotStarted);
                }
                sleep(secs(10)).await;
                Err("it is down".into())
            }
        };
        let broker = scene.broker().subscribe(subscription(120), handler);
        if !begins_again {
            let first = broker
                .run(Run::lasting(secs(75)))
                .await
                .expect("one failure is left to the next run");
            assert!(
                first.shards[0]
                    .error
                    .as_ref()
                    .is_some_and(|error| error.to_string().contains("it is down"))
            );
        }
        for _ in 0..3 {
            let error = broker.run(Run::lasting(secs(75))).await.unwrap_err().to_string();
            assert!(error.contains("it is down"), "{error}");
            let row = scene.table.row(&scene.shard(0)).await;
            assert_eq!(row.failure, None, "the next run may retry at once");
        }
    }
}

/// One lane is between retries when the other runs out of time. The shard must not be marked as
/// failed.
#[seeded::test]
async fn lanes_pending_retry_does_not_delay_the_next_run() {
    let scene = backlog(20, 10);
    let handler = |batch: Batch| {
        std::future::ready(if batch[0].sequence.as_str() == "1" {
            Err("it is down".into())
        } else if batch.time_left() < Some(secs(50)) {
            Ok(Handled::NotStarted)
        } else {
            Ok(Handled::All)
        })
    };
    let subscription = subscription(0).parallelization_factor(NonZeroUsize::new(2).unwrap());
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription, handler);
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(75))), more(&scene, secs(30)));
    let error = result.unwrap_err().to_string();
    assert!(error.contains("it is down"), "{error}");
    assert_eq!(scene.table.row(&scene.shard(0)).await.failure, None);
}

#[seeded::test]
async fn handler_error_is_forgotten_after_later_progress() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..10);
    let calls = Arc::new(Mutex::new(0));
    let handler = move |batch: Batch| {
        *calls.lock().unwrap() += 1;
        let is_first = *calls.lock().unwrap() == 1;
        async move {
            if is_first {
                sleep(secs(45)).await;
                return Err::<(), _>("it is down".into());
            }
            mark_done(&batch, 5);
            std::future::pending().await
        }
    };
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription(0), handler);
    let summary = broker.run(Run::lasting(secs(75))).await.unwrap();
    let message = summary.shards[0].error.as_ref().unwrap().to_string();
    assert!(message.contains("did not finish 5 records from 6 to 10"), "{message}");
}

/// A failed call's duration says nothing about a successful one's.
#[seeded::test]
async fn fast_failure_does_not_shorten_the_call_time_estimate() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..2);
    let handler = |batch: Batch| async move {
        if batch.len() == 2 {
            return Err("it is down".into());
        }
        sleep(secs(10)).await;
        Ok(())
    };
    let subscription = subscription(120).batch_size(2);
    let subscription = subscription.maximum_retry_attempts(0).on_failure(Discard);
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription, handler);
    let feed = async {
        sleep(secs(5)).await;
        scene.put(&shard, [2]);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(75))), feed);
    summary.unwrap();
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("3"));
}

/// Otherwise its window would restart with every hand-over.
#[seeded::test]
async fn waiting_batch_is_handled_before_a_hand_over() {
    let scene = Scene::new(2);
    let (first, second) = (Target::default(), Target::default());
    let run = async |target: &Target, after, time| {
        sleep(secs(after)).await;
        let broker = scene.broker().subscribe(subscription(300), target.clone());
        broker.run(Run::lasting(secs(time))).await.unwrap()
    };
    let feed = async {
        sleep(secs(50)).await;
        (0..2).for_each(|shard| scene.put(&scene.shard(shard), [shard]));
        sleep(secs(40)).await;
        assert_eq!(*first.calls.lock().unwrap(), [(1, true)], "the claimed shard's batch");
    };
    tokio::join!(run(&first, 0, 400), run(&second, 60, 300), feed);
    assert_eq!(*first.calls.lock().unwrap(), [(1, true); 2]);
    assert_eq!(*second.calls.lock().unwrap(), []);
}

#[seeded::test]
async fn stopping_run_handles_a_waiting_batch_if_time_allows() {
    for (takes, done) in [(secs(1), "3"), (secs(10), "2")] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.put(&shard, 0..2);
        let target = Target { takes, ..Target::default() };
        let subscription = subscription(300).batch_size(2);
        let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription, target.clone());
        let stop = CancellationToken::new();
        let feed = async {
            sleep(secs(50)).await;
            scene.put(&shard, [2]);
            sleep(secs(10)).await;
            stop.cancel();
        };
        let run = Run::lasting(secs(900)).stopped_by(stop.clone());
        let (summary, ()) = tokio::join!(broker.run(run), feed);
        summary.unwrap();
        assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some(done), "{takes:?}");
        assert!(target.calls.lock().unwrap().iter().all(|(_, ended)| *ended), "{takes:?}");
    }
}

#[seeded::test]
async fn time_left_shrinks_when_the_run_is_stopped() {
    for run in [Run::lasting(secs(900)), Run::until_stopped()] {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), [0]);
        let left = Arc::new(Mutex::new(None));
        let noted = left.clone();
        let handler = move |batch: Batch| {
            let noted = noted.clone();
            async move {
                sleep(secs(12)).await;
                *noted.lock().unwrap() = batch.time_left();
            }
        };
        let broker = scene.broker().subscribe(subscription(0), handler);
        let stop = CancellationToken::new();
        let stopping = async {
            sleep(secs(11)).await;
            stop.cancel();
        };
        let (summary, ()) = tokio::join!(broker.run(run.stopped_by(stop.clone())), stopping);
        assert_eq!(summary.unwrap().records, 1);
        let left = left.lock().unwrap().expect("a stopped run has a deadline");
        assert!(left > secs(2) && left < secs(4), "{left:?}");
    }
}

/// One lane starts the batch that the previous run deferred. The other finishes its part, and has
/// no time for later records.
#[seeded::test]
async fn deferral_after_progress_is_not_reported_as_a_repeat() {
    let scene = backlog(20, 10);
    let handler = |batch: Batch| async move {
        if batch.time_left() < Some(secs(50)) {
            return Ok(Handled::NotStarted);
        }
        if batch[0].sequence.as_str() == "1" {
            sleep(secs(45)).await;
        }
        Ok(Handled::All)
    };
    let subscription = subscription(0).parallelization_factor(NonZeroUsize::new(2).unwrap());
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription, handler);
    let late = Instant::now() + secs(30);
    scene.table.fail(
        move |_, _| if Instant::now() < late { WriteFault::Throttle } else { WriteFault::Pass },
    );
    broker.run(Run::lasting(secs(75))).await.unwrap();
    let left_at = scene.table.row(&scene.shard(0)).await.attempts.unwrap().value.left_at;
    assert!(left_at.is_some(), "the first run deferred the batch");
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(75))), more(&scene, secs(30)));
    let summary = summary.unwrap();
    let message = summary.shards[0].error.as_ref().unwrap().to_string();
    assert!(message.contains("the next run will"), "{message}");
}

/// §take-over-in-time: an owner without time for another call has no use for its shard.
#[seeded::test]
async fn shard_is_handed_over_once_no_call_fits() {
    for (takes, second) in
        [(millis(100), 200), (millis(100), 203), (millis(100), 206), (secs(20), 200)]
    {
        let scene = Scene::new(1);
        let target = Target { takes, timeout: Some(secs(30)), ..Target::default() };
        let run = async |after| {
            sleep(secs(after)).await;
            let broker = scene.broker().subscribe(subscription(0), target.clone());
            broker.run(Run::lasting(secs(300)).relay(secs(120))).await.unwrap()
        };
        let feed = async {
            let (mut calls, mut quiet, mut longest) = (0, 0, 0);
            for number in 0..400 {
                scene.put(&scene.shard(0), [number]);
                sleep(secs(1)).await;
                let so_far = target.calls.lock().unwrap().len();
                quiet = if so_far > calls { 0 } else { quiet + 1 };
                (calls, longest) = (so_far, longest.max(quiet));
            }
            assert!(longest < 3 + takes.as_secs(), "{takes:?}, {second}: nothing for {longest} s");
        };
        tokio::join!(run(0), run(second), feed);
        assert!(target.calls.lock().unwrap().iter().all(|(_, ended)| *ended), "{takes:?}");
    }
}

/// §take-over-in-time: a call of 28 s begins just before the announced release, at which no call fits any more.
#[seeded::test]
async fn successor_waits_for_a_last_call_that_outlasts_the_announced_release() {
    let scene = Scene::new(1);
    let target = Target { takes: secs(28), timeout: Some(secs(30)), ..Target::default() };
    let run = async |after| {
        sleep(secs(after)).await;
        let broker = scene.broker().subscribe(subscription(0), target.clone());
        broker.run(Run::lasting(secs(300)).relay(secs(120))).await.unwrap()
    };
    let feed = async {
        for (number, wait) in [(0, 264), (1, 10)] {
            sleep(secs(wait)).await;
            scene.put(&scene.shard(0), [number]);
        }
    };
    tokio::join!(run(0), run(200), feed);
    assert_eq!(*target.calls.lock().unwrap(), [(1, true), (1, true)]);
}

/// Puts one record for each of twenty keys after `later`.
async fn more(scene: &Scene, later: Duration) {
    sleep(later).await;
    for key in 0..20 {
        scene.stream.put(&scene.shard(0), &key.to_string(), "later").expect("it is open");
    }
}

/// A shard with `records` records of `size` bytes, cycling through a thousand keys.
fn backlog(records: usize, size: usize) -> Scene {
    let scene = Scene::new(1);
    let data = Bytes::from(vec![b'.'; size]);
    for number in 0..records {
        let key = (number % 1_000).to_string();
        scene.stream.put(&scene.shard(0), &key, data.clone()).expect("it is open");
    }
    scene
}

/// Catches up with a small budget. Returns the time taken and the batch sizes.
async fn read(scene: &Scene, subscription: Subscription) -> (Duration, Vec<usize>) {
    let target = Target::default();
    let broker = scene.broker().read_ahead(SMALL).subscribe(subscription, target.clone());
    let began = Instant::now();
    let run = Run::lasting(secs(900)).stop_when_caught_up(true);
    broker.run(run).await.unwrap();
    let calls = target.calls.lock().unwrap();
    (began.elapsed(), calls.iter().map(|(records, _)| *records).collect())
}

/// Matches one record in a thousand.
fn filter() -> Filter {
    Filter::parse(r#"{"partitionKey": ["17"]}"#).unwrap()
}

/// A batch that has filled the budget does not wait for its window.
#[seeded::test]
async fn only_the_first_window_of_a_lease_counts_from_the_arrival() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), [1]);
    sleep(secs(50)).await;
    let broker = scene.broker().subscribe(subscription(60), scene.notes.handler());
    let watch = async {
        for (wait, handled) in [(9, 0), (2, 1), (58, 1), (4, 2)] {
            sleep(secs(wait)).await;
            assert_eq!(scene.notes.all().len(), handled);
            if wait == 2 {
                scene.put(&scene.shard(0), [2]);
            }
        }
    };
    tokio::join!(broker.run(Run::lasting(secs(900))), watch).0.unwrap();
}

#[seeded::test]
async fn the_first_batch_of_an_old_backlog_is_full() {
    let scene = backlog(100_000, 1_000);
    sleep(secs(600)).await;
    let (_, batches) = read(&scene, subscription(300).filter(filter())).await;
    assert_eq!(batches, [100]);
}

#[seeded::test]
async fn a_backlog_fills_its_batches_while_records_arrive() {
    let scene = backlog(6_000, 4_000);
    sleep(secs(600)).await;
    let produce = async {
        for _ in 0..30 {
            more(&scene, secs(1)).await;
        }
    };
    let target = Target::default();
    let subscription = subscription(60).batch_size(1_000);
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription, target.clone());
    tokio::join!(broker.run(Run::lasting(secs(40))), produce).0.unwrap();
    assert_eq!(target.calls.lock().unwrap()[..6], [(1_000, true); 6]);
}

#[seeded::test]
async fn batching_window_does_not_slow_a_backlog() {
    const RECORDS: usize = 100_000;
    for lanes in [1, 10] {
        let scene = backlog(RECORDS, 1_000);
        let lanes = NonZeroUsize::new(lanes).unwrap();
        let (time, batches) = read(&scene, subscription(300).parallelization_factor(lanes)).await;
        assert_eq!(batches.iter().sum::<usize>(), RECORDS);
        assert!(time < secs(60), "{lanes} lanes: {time:?}");
        assert!(batches.len() < 60 * lanes.get(), "{lanes} lanes: {batches:?}");
    }
}

#[seeded::test]
async fn filtered_records_hold_no_memory() {
    for lanes in [1, 10] {
        let lanes = NonZeroUsize::new(lanes).unwrap();
        let subscription = || subscription(300).parallelization_factor(lanes).filter(filter());
        let (time, batches) = read(&backlog(100_000, 1_000), subscription()).await;
        assert!(time < secs(60), "{lanes} lanes: {time:?}");
        assert_eq!(batches, [100], "{lanes} lanes");

        // A matching user record does not keep the rest of its aggregate in memory.
        let scene = Scene::new(1);
        let text = Bytes::from(vec![b'.'; 1_000]);
        for number in 0..1_000 {
            let key = |n: i32| ((100 * number + n) % 1_000).to_string();
            let packed =
                (0..100).fold(Aggregate::default(), |all, n| all.user(&key(n), text.clone()));
            scene.stream.put(&scene.shard(0), "key", packed.seal()).expect("it is open");
        }
        let (time, batches) = read(&scene, subscription()).await;
        assert!(time < secs(60), "{lanes} lanes: {time:?}");
        assert_eq!(batches, [100], "{lanes} lanes");
    }
}

/// The other nine lanes continue until the stuck lane's queue fills the shard's budget.
#[seeded::test]
async fn stuck_lane_does_not_hold_other_lanes_memory() {
    let scene = backlog(100_000, 1_000);
    let done = Arc::new(Mutex::new(0));
    let noted = done.clone();
    let handler = move |batch: Batch| {
        let noted = noted.clone();
        async move {
            if batch.iter().any(|record| record.partition_key.as_deref() == Some("17")) {
                std::future::pending::<()>().await;
            }
            *noted.lock().unwrap() += batch.len();
        }
    };
    let subscription = subscription(0).batch_size(100);
    let subscription = subscription.parallelization_factor(NonZeroUsize::new(10).unwrap());
    let broker = scene.broker().read_ahead(SMALL).subscribe(subscription, handler);
    broker.run(Run::lasting(secs(900))).await.unwrap_err();
    let done = *done.lock().unwrap();
    assert!(done > 40_000, "{done}");
}
