//! Batches that wait to fill (`MaximumBatchingWindowInSeconds`), and lanes that wait for each other's
//! records: what waits is handled within the run, and keeps no more memory than it takes. Whole runs, on a
//! paused clock.

use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::{Fate, Scene, name};
use bytes::Bytes;
use leasehold::{
    Aggregate, Batch, Discard, Filter, Handled, Handler, HandlerError, Outcome, Position, Run,
    Subscription,
};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// What the function reads ahead with 128 MB.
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

/// A function that is called with each batch.
#[derive(Clone, Default)]
struct Target {
    takes: Duration,
    /// Its time-out, where that is known: it is not called with less than this left.
    timeout: Option<Duration>,
    /// How many records each call had, and whether it came to its end.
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

/// A window of two minutes, runs of a few seconds to some more than one.
#[tokio::test(start_paused = true)]
async fn a_batch_that_waits_longer_than_a_run_lasts_is_handled_in_each_run() {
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

#[tokio::test(start_paused = true)]
async fn a_run_that_could_not_begin_a_batch_says_so_and_two_in_a_row_have_failed() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..10);
    let target = Target { timeout: Some(secs(50)), ..Target::default() };
    // With room enough the first page is whole.
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription(0), target.clone());
    let late = || {
        let from = Instant::now() + secs(30);
        scene
            .table
            .fail(move |_, _| if Instant::now() < from { Fate::Throttle } else { Fate::Pass });
    };
    late();
    let summary = broker.run(Run::lasting(secs(75))).await.unwrap();
    assert_eq!(summary.shards[0].outcome, Outcome::Released);
    let message = summary.shards[0].error.as_ref().unwrap().to_string();
    assert!(message.contains("did not begin 10 records from 1 to 10"), "{message}");
    let row = scene.table.row(&shard).await;
    assert_eq!(row.failure, None, "the next run begins with it at once");
    let attempts = row.attempts.unwrap().value;
    assert!(attempts.tries == 0 && attempts.left_at.is_some(), "that was no try: {attempts:?}");

    late();
    let error = broker.run(Run::lasting(secs(75))).await.unwrap_err().to_string();
    assert!(error.contains("the run before had too little time too"), "{error}");
    assert_eq!(scene.table.row(&shard).await.failure, None, "the third one may have it");

    assert_eq!(broker.run(Run::lasting(secs(75))).await.unwrap().records, 10);
    assert_eq!(scene.table.row(&shard).await.attempts, None);
    late();
    scene.put(&shard, [10]);
    broker.run(Run::lasting(secs(75))).await.expect("the first in a row");
}

/// It has not failed: the shard does not rest, and nobody else fails for it.
#[tokio::test(start_paused = true)]
async fn what_a_run_had_no_time_left_for_is_begun_by_the_next_at_once() {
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

#[tokio::test(start_paused = true)]
async fn what_a_handler_fails_with_is_told_and_not_that_no_time_was_left_to_try_again() {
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
            assert_eq!(row.failure, None, "the next run tries it at once");
        }
    }
}

/// One lane rests between two tries when the other has no time left for a batch: that is no reason for the
/// shard to rest.
#[tokio::test(start_paused = true)]
async fn what_a_lane_would_have_tried_again_is_tried_by_the_next_run_at_once() {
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

#[tokio::test(start_paused = true)]
async fn what_a_call_has_failed_with_is_forgotten_when_a_later_one_gets_on() {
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
            batch.done_to(5);
            std::future::pending().await
        }
    };
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription(0), handler);
    let summary = broker.run(Run::lasting(secs(75))).await.unwrap();
    let message = summary.shards[0].error.as_ref().unwrap().to_string();
    assert!(message.contains("did not finish 5 records from 6 to 10"), "{message}");
}

/// How soon a call fails says nothing of how long one takes that works.
#[tokio::test(start_paused = true)]
async fn a_call_that_fails_at_once_makes_no_batch_wait_until_it_is_too_late() {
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

/// Else one that is handed from run to run would begin to wait in each.
#[tokio::test(start_paused = true)]
async fn a_batch_that_waits_to_fill_is_handled_before_its_shard_goes_to_a_claimant() {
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
        assert_eq!(*first.calls.lock().unwrap(), [(1, true)], "what it has given");
    };
    tokio::join!(run(&first, 0, 400), run(&second, 60, 300), feed);
    assert_eq!(*first.calls.lock().unwrap(), [(1, true); 2]);
    assert_eq!(*second.calls.lock().unwrap(), []);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_told_to_stop_handles_what_waits_to_fill_if_there_is_time() {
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

#[tokio::test(start_paused = true)]
async fn the_time_left_ends_with_a_run_that_is_told_to_stop() {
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
        let left = left.lock().unwrap().expect("it has an end now");
        assert!(left > secs(2) && left < secs(4), "{left:?}");
    }
}

/// One lane begins what the run before had no time for; the other has begun its part of that, and has no time
/// for what came later.
#[tokio::test(start_paused = true)]
async fn a_lane_that_has_worked_does_not_say_that_the_run_before_had_too_little_time() {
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
    scene.table.fail(move |_, _| if Instant::now() < late { Fate::Throttle } else { Fate::Pass });
    broker.run(Run::lasting(secs(75))).await.unwrap();
    let left_at = scene.table.row(&scene.shard(0)).await.attempts.unwrap().value.left_at;
    assert!(left_at.is_some(), "it had no time");
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(75))), more(&scene, secs(30)));
    let summary = summary.unwrap();
    let message = summary.shards[0].error.as_ref().unwrap().to_string();
    assert!(message.contains("the next run will"), "{message}");
}

/// §take-over-in-time: where no call has time any more, a shard is of no use to its owner.
#[tokio::test(start_paused = true)]
async fn a_shard_is_handed_over_when_a_call_has_no_time_any_more() {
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

/// Later, a record of each of twenty keys.
async fn more(scene: &Scene, later: Duration) {
    sleep(later).await;
    for key in 0..20 {
        scene.stream.put(&scene.shard(0), &key.to_string(), "later").expect("it is open");
    }
}

/// A shard with so many records of so many bytes, of a thousand keys in turn.
fn backlog(records: usize, size: usize) -> Scene {
    let scene = Scene::new(1);
    let data = Bytes::from(vec![b'.'; size]);
    for number in 0..records {
        let key = (number % 1_000).to_string();
        scene.stream.put(&scene.shard(0), &key, data.clone()).expect("it is open");
    }
    scene
}

/// Reads all that there is with little memory; how long that takes, and the sizes of the batches.
async fn read(scene: &Scene, subscription: Subscription) -> (Duration, Vec<usize>) {
    let target = Target::default();
    let broker = scene.broker().read_ahead(SMALL).subscribe(subscription, target.clone());
    let began = Instant::now();
    let run = Run::lasting(secs(900)).stop_when_caught_up(true);
    broker.run(run).await.unwrap();
    let calls = target.calls.lock().unwrap();
    (began.elapsed(), calls.iter().map(|(records, _)| *records).collect())
}

/// One in a thousand.
fn filter() -> Filter {
    Filter::parse(r#"{"partitionKey": ["17"]}"#).unwrap()
}

/// As fast as without a window: the memory is not full for as long as that lasts.
#[tokio::test(start_paused = true)]
async fn a_backlog_is_read_at_once_whatever_the_window() {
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

#[tokio::test(start_paused = true)]
async fn what_a_filter_leaves_out_takes_no_memory() {
    for lanes in [1, 10] {
        let lanes = NonZeroUsize::new(lanes).unwrap();
        let subscription = || subscription(300).parallelization_factor(lanes).filter(filter());
        let (time, batches) = read(&backlog(100_000, 1_000), subscription()).await;
        assert!(time < secs(60), "{lanes} lanes: {time:?}");
        assert_eq!(batches, [100], "{lanes} lanes");

        // What is kept of an aggregate does not keep the rest of it.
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

/// The other nine go on until what waits for it takes the shard's part of the memory.
#[tokio::test(start_paused = true)]
async fn a_lane_that_is_stuck_keeps_no_memory_of_the_others() {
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
