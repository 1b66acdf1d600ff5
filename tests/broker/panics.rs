//! Panics in user-supplied code: a store, a source, a clock, an observer or a destination. A panic
//! fails its shard or stream, the leases are released, and no handler runs on a shard whose lease
//! is not being renewed (§panic-is-contained).

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::hooked::{Hooked, StoreCall};
use crate::support::scripted::{Meets, Scripted};
use crate::support::warnings::Warnings;
use crate::support::{STREAM, Scene, is_release, is_renewal, messages, name};
use leasehold::destination::{DestinationError, FailedBatch};
use leasehold::time::{Clock, Timestamp};
use leasehold::{
    Batch, Broker, Cause, Destination, Error, Outcome, Position, Run, Subscription, Summary,
};
use tokio::time::{Instant, sleep};

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// The calls that are set to panic, and whether each does so repeatedly.
#[derive(Clone, Default)]
struct Panics(Arc<Mutex<BTreeMap<&'static str, bool>>>);

impl Panics {
    /// Makes this call panic once, or every time.
    fn at(&self, what: &'static str, for_ever: bool) {
        self.0.lock().unwrap().insert(what, for_ever);
    }

    fn panic_if_set(&self, what: &'static str) {
        let mut panics = self.0.lock().unwrap();
        let Some(for_ever) = panics.get(what).copied() else { return };
        if !for_ever {
            panics.remove(what);
        }
        drop(panics);
        panic!("{what} is broken");
    }
}

/// A clock that may panic.
#[derive(Debug)]
struct PanickingClock(Arc<leasehold::time::TestClock>, AtomicBool);

impl Clock for PanickingClock {
    fn wall(&self) -> Timestamp {
        assert!(!self.1.load(Ordering::SeqCst), "clock is broken");
        self.0.wall()
    }
}

/// A destination that panics.
#[derive(Debug)]
struct PanickingDestination;

impl Destination for PanickingDestination {
    async fn put(&self, _failed: &FailedBatch) -> Result<(), DestinationError> {
        panic!("destination is broken")
    }
}

/// Three shards, of which the first two have records. Writes to the first one's row can be made to
/// panic.
struct Broken {
    scene: Scene,
    panics: Panics,
    clock: Arc<PanickingClock>,
    /// The number of running handler calls per shard.
    running: Arc<Mutex<BTreeMap<String, usize>>>,
}

/// Counts as a running handler call until it is dropped.
struct RunningCall(Arc<Mutex<BTreeMap<String, usize>>>, String);

impl Drop for RunningCall {
    fn drop(&mut self) {
        *self.0.lock().unwrap().get_mut(&self.1).unwrap() -= 1;
    }
}

impl Broken {
    fn new() -> Self {
        let scene = Scene::new(3);
        for index in 0..2 {
            scene.put(&scene.shard(index), 0..5);
        }
        let clock = Arc::new(PanickingClock(scene.clock.clone(), AtomicBool::new(false)));
        Self { scene, panics: Panics::default(), clock, running: Arc::default() }
    }

    fn unsubscribed(&self) -> Broker {
        let panics = self.panics.clone();
        let source = Scripted::new(&self.scene).meeting(move |call| {
            panics.panic_if_set(call);
            Meets::Nothing
        });
        let (panics, shard) = (self.panics.clone(), self.scene.shard(0));
        let store = Hooked::new(self.scene.table.clone()).before(move |call| {
            match call {
                StoreCall::Now => panics.panic_if_set("now"),
                StoreCall::Read(_) if call.is_of_stream() => panics.panic_if_set("read_stream"),
                StoreCall::Read(_) => panics.panic_if_set("read"),
                StoreCall::Update(..) if call.is_of_stream() => panics.panic_if_set("open_stream"),
                StoreCall::Update(key, ..) if !key.as_str().ends_with(&shard) => {}
                StoreCall::Update(.., change) if is_renewal(change) => {
                    panics.panic_if_set("renewal")
                }
                StoreCall::Update(.., change) if is_release(change) => {
                    panics.panic_if_set("release")
                }
                StoreCall::Update(..) => panics.panic_if_set("take"),
            }
            Meets::Nothing
        });
        Broker::new(source, store).clock(self.clock.clone())
    }

    /// A broker whose handler calls take `lasting`.
    fn broker(&self, lasting: Duration) -> Broker {
        let running = self.running.clone();
        let handler = move |batch: Batch| {
            let shard = batch.shard().to_owned();
            *running.lock().unwrap().entry(shard.clone()).or_default() += 1;
            let working = RunningCall(running.clone(), shard);
            async move {
                sleep(lasting).await;
                drop(working);
            }
        };
        let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
        self.unsubscribed().subscribe(subscription, handler)
    }

    fn is_running(&self, index: usize) -> bool {
        self.running.lock().unwrap().get(&self.scene.shard(index)).is_some_and(|count| *count > 0)
    }

    /// Asserts that no handler is running, and that only the shards in `left` are still owned.
    async fn assert_released_except(&self, left: &[usize]) {
        for index in 0..2 {
            let row = self.scene.table.row(&self.scene.shard(index)).await;
            assert_eq!(row.owner.is_some(), left.contains(&index), "{index}: {row:?}");
            assert!(!self.is_running(index));
        }
    }
}

fn failed(result: Result<Summary, Error>) -> (String, Summary) {
    match result {
        Err(Error::Failed { failures, summary }) => (messages(&failures), *summary),
        other => panic!("the run should have failed: {other:?}"),
    }
}

#[seeded::test]
async fn store_panic_in_a_renewal_stops_only_that_shard() {
    let broken = Broken::new();
    let broker = broken.broker(secs(3_600));
    let run = broker.run(Run::lasting(secs(60)));
    let watch = async {
        sleep(secs(4)).await;
        assert!(broken.is_running(0) && broken.is_running(1));
        broken.panics.at("renewal", false);
        // The next renewal is due within 3 s.
        sleep(secs(3)).await;
        assert!(!broken.is_running(0), "work stops when the renewals do");
        assert!(broken.is_running(1), "the other shard continues");
    };
    let (result, ()) = tokio::join!(run, watch);
    let (error, summary) = failed(result);
    assert!(
        error.contains("the lease store, called for the stream orders, panicked: renewal"),
        "{error}"
    );
    let first = &summary.shards[0];
    assert_eq!((first.shard.as_str(), first.outcome), (&*broken.scene.shard(0), Outcome::Failed));
    broken.assert_released_except(&[0]).await;
}

#[seeded::test]
async fn clock_panic_stops_all_work_before_the_fence() {
    let broken = Broken::new();
    let broker = broken.broker(secs(3_600));
    let run = broker.run(Run::lasting(secs(60)));
    let watch = async {
        sleep(secs(4)).await;
        assert!(broken.is_running(0) && broken.is_running(1));
        broken.clock.1.store(true, Ordering::SeqCst);
        sleep(secs(3)).await;
        assert!(!broken.is_running(0) && !broken.is_running(1));
    };
    let (result, ()) = tokio::join!(run, watch);
    let (error, _) = failed(result);
    assert!(error.contains("panicked: clock is broken"), "{error}");
}

/// The stream fails, its handlers finish, and its shards are released.
#[seeded::test]
async fn panic_in_a_stream_wide_call_shuts_down_cleanly() {
    for what in ["read", "now", "read_stream", "list_shards"] {
        let broken = Broken::new();
        // A run that holds all shards would not read any row.
        broken.scene.table.hold_as_stranger(&broken.scene.shard(2)).await;
        let broker = broken.broker(secs(20));
        let began = Instant::now();
        let run = broker.run(Run::lasting(secs(300)));
        let meddle = async {
            sleep(secs(4)).await;
            assert!(broken.is_running(0) && broken.is_running(1), "{what}");
            broken.panics.at(what, what == "now");
        };
        let (result, ()) = tokio::join!(run, meddle);
        let (error, summary) = failed(result);
        assert!(error.contains(&format!("panicked: {what} is broken")), "{error}");
        assert!(error.contains(STREAM), "{error}");
        assert!(began.elapsed() < secs(200), "{what}: {:?}", began.elapsed());
        assert_eq!(summary.records, 10, "{what}: the batches in progress were finished");
        broken.assert_released_except(&[]).await;
    }
}

#[seeded::test]
async fn panic_while_opening_fails_the_stream() {
    for what in ["describe", "list_shards", "read", "now", "read_stream", "open_stream"] {
        let broken = Broken::new();
        broken.panics.at(what, true);
        let began = Instant::now();
        let (error, _) = failed(broken.broker(secs(1)).run(Run::lasting(secs(60))).await);
        assert!(error.contains(&format!("panicked: {what} is broken")), "{error}");
        assert!(began.elapsed() < secs(10), "{what}: {:?}", began.elapsed());
        assert!(broken.scene.table.applied.lock().unwrap().is_empty(), "{what}");
    }
    let broken = Broken::new();
    broken.clock.1.store(true, Ordering::SeqCst);
    let (error, _) = failed(broken.broker(secs(1)).run(Run::lasting(secs(60))).await);
    assert!(error.contains("panicked: clock is broken"), "{error}");
}

#[seeded::test]
async fn panic_in_an_acquisition_or_release_fails_its_shard() {
    for what in ["take", "release"] {
        let broken = Broken::new();
        broken.panics.at(what, true);
        let (error, summary) = failed(broken.broker(secs(1)).run(Run::lasting(secs(30))).await);
        assert!(error.contains(&format!("panicked: {what} is broken")), "{error}");
        assert_eq!(summary.failed().count(), 1);
        broken.assert_released_except(if what == "release" { &[0] } else { &[] }).await;
    }
}

/// The shard is released, so that its successor need not wait for the expiry.
#[seeded::test]
async fn source_panic_fails_its_shard() {
    for what in ["iterator", "records"] {
        let broken = Broken::new();
        let broker = broken.broker(secs(1));
        broken.panics.at(what, false);
        let (error, summary) = failed(broker.run(Run::lasting(secs(30))).await);
        assert!(error.contains(&format!("panicked: {what} is broken")), "{error}");
        let cause = summary.failed().find_map(|shard| Some(shard.error.as_ref()?.cause()));
        assert_matches!(cause, Some(Cause::Panic(_)));
        let released = summary.shards.iter().filter(|shard| shard.outcome == Outcome::Released);
        assert_eq!((summary.failed().count(), released.count()), (1, 2));
        broken.assert_released_except(&[]).await;
    }
}

#[seeded::test]
async fn destination_panic_fails_its_shard_without_a_checkpoint() {
    let broken = Broken::new();
    let bad = broken.scene.shard(0);
    let calls = Arc::new(AtomicUsize::new(0));
    let (is_bad, count) = (bad.clone(), calls.clone());
    let handler = move |batch: Batch| {
        count.fetch_add(1, Ordering::SeqCst);
        std::future::ready(if batch.shard() == is_bad { Err("no".into()) } else { Ok(()) })
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let subscription = subscription.maximum_retry_attempts(0).on_failure(PanickingDestination);
    let broker = broken.unsubscribed().subscribe(subscription, handler);
    let (error, summary) = failed(broker.run(Run::lasting(secs(30))).await);
    assert!(error.contains("panicked: destination is broken"), "{error}");
    assert_eq!((summary.records, summary.given_up), (5, 0));
    assert_eq!(broken.scene.table.checkpoint(&bad).await, None);
    broken.assert_released_except(&[]).await;
}

/// The observer is called once a minute, however long the run lasts.
#[seeded::test]
async fn observer_panic_is_logged_once_per_run() {
    let warnings = Warnings::listen();
    let scene = Scene::new(1);
    let broker = scene.noting(Position::TrimHorizon).observe(|_| panic!("no metrics"));
    for run in 1..=2 {
        broker.run(Run::lasting(secs(200))).await.unwrap();
        assert_eq!(warnings.text().matches("no metrics").count(), run, "{}", warnings.text());
    }
}
