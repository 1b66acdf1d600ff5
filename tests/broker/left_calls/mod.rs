//! The wait for a function's call that an ended lease has left behind (§calls-never-overlap).

mod head_start;
#[cfg(feature = "lambda-target")]
mod kept_requests;
#[cfg(feature = "lambda-target")]
mod server_errors;
#[cfg(feature = "lambda-target")]
mod site;

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::lease::{
    Change, Checkpoint, Edit, LEASE_DURATION, LeaseStore, MemoryLeaseStore, Value,
};
use leasehold::time::Timestamp;
use leasehold::{
    Batch, Broker, CancellationToken, Handled, Handler, HandlerError, Position, Run, Subscription,
    Summary,
};
use tokio::time::{Instant, sleep, timeout};

use crate::support::warnings::Warnings;
use crate::support::{Scene, WriteFault, is_acquisition, is_release, is_renewal, name};

const TIMEOUT: Duration = Duration::from_secs(10);

/// [`TIMEOUT`] and a cold start.
const WAIT: Duration = Duration::from_secs(20);

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// A handler that declares [`TIMEOUT`], and notes when each call begins.
#[derive(Clone)]
struct Target {
    scene: Arc<Scene>,
    calls: Arc<Mutex<Vec<Timestamp>>>,
    is_function: bool,
    /// Whether a call gets no reply. It leaves no request that the run could keep.
    hangs: fn(&Batch) -> bool,
}

impl Handler for Target {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        self.calls.lock().unwrap().push(self.now());
        if (self.hangs)(&batch) {
            pending::<()>().await;
        }
        if let Some(window) = batch.window() {
            window.set_state(&1)?;
        }
        Ok(Handled::All)
    }

    fn function_arn(&self, _: &str) -> Option<String> {
        self.is_function.then(|| "arn:aws:lambda:eu-west-1:111122223333:function:orders".into())
    }

    fn time(&self) -> Option<Duration> {
        Some(TIMEOUT)
    }
}

fn subscription() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon)
}

impl Target {
    /// A function, on one shard with one record.
    fn new() -> Self {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), ["a"]);
        Self { scene: Arc::new(scene), calls: Arc::default(), is_function: true, hangs: |_| false }
    }

    fn hanging(&self, hangs: fn(&Batch) -> bool) -> Self {
        Self { hangs, ..self.clone() }
    }

    fn now(&self) -> Timestamp {
        self.scene.table.now()
    }

    fn shard(&self) -> String {
        self.scene.shard(0)
    }

    fn calls(&self) -> Vec<Timestamp> {
        self.calls.lock().unwrap().clone()
    }

    fn broker(&self) -> Broker {
        self.scene.broker().subscribe(subscription(), self.clone())
    }

    async fn expiry(&self) -> Option<Timestamp> {
        self.scene.table.row(&self.shard()).await.expiry
    }

    /// Leaves the row of an owner that has just crashed, and returns its expiry.
    async fn crash(&self) -> Timestamp {
        self.scene.table.hold_as_stranger(&self.shard()).await;
        self.now() + LEASE_DURATION
    }

    async fn catch_up(&self) -> Summary {
        self.broker().run(Run::lasting(secs(120)).stop_when_caught_up(true)).await.unwrap()
    }

    /// Runs as a service while `meanwhile` lasts, and then stops.
    async fn serve(
        &self,
        subscription: Subscription,
        meanwhile: impl Future<Output = ()>,
    ) -> Summary {
        let stop = CancellationToken::new();
        let broker = self.scene.broker().subscribe(subscription, self.clone());
        let run = broker.run(Run::until_stopped().stopped_by(stop.clone()));
        let stopping = async {
            meanwhile.await;
            stop.cancel();
        };
        tokio::join!(biased; run, stopping).0.unwrap()
    }

    /// Asserts that the call with this `number` began at `time`, or just after it.
    #[track_caller]
    fn assert_called_at(&self, number: usize, time: Timestamp) {
        let calls = self.calls();
        let is_in_time = calls.get(number).is_some_and(|at| (time..time + secs(2)).contains(at));
        assert!(is_in_time, "call {number} was due at {time:?}: {calls:?}");
    }

    /// Throttles renewals until the lease is lost.
    async fn lose_lease(&self) {
        let throttle = |_: &_, change: &Change| match is_renewal(change) {
            true => WriteFault::Throttle,
            false => WriteFault::Pass,
        };
        self.scene.table.fail(throttle);
        sleep(secs(8)).await;
        self.scene.table.fail(|_, _| WriteFault::Pass);
    }

    fn lose_first_reply(&self, is_wanted: fn(&Change) -> bool) {
        let was_lost = AtomicBool::new(false);
        self.scene.table.fail(move |_, change| {
            match is_wanted(change) && !was_lost.swap(true, Ordering::SeqCst) {
                true => WriteFault::LoseReply(Duration::from_millis(100)),
                false => WriteFault::Pass,
            }
        });
    }

    fn count_writes(&self, is_wanted: fn(&Change) -> bool) -> usize {
        self.scene.table.writes(&self.shard()).into_iter().filter(is_wanted).count()
    }
}

#[seeded::test]
async fn new_owner_renews_until_the_timeout_has_passed_since_the_expiry() {
    for lanes in [1, 10] {
        let log = Warnings::listen_from(tracing::Level::INFO);
        let target = Target::new();
        let expiry = target.crash().await;
        let subscription = subscription().parallelization_factor(lanes.try_into().unwrap());
        let summary = target.serve(subscription, sleep(secs(40))).await;

        target.assert_called_at(0, expiry + WAIT);
        assert_eq!((summary.records, summary.lost), (1, 0));
        assert_eq!(target.count_writes(is_acquisition), 1);
        assert_eq!(target.expiry().await, None);
        assert_eq!(log.text().matches("waiting_for_earlier_call").count(), 1);
        assert!(!log.text().contains("WARN"), "{}", log.text());
    }
}

#[seeded::test]
async fn ordinary_hand_over_neither_waits_nor_writes_more() {
    let mut writes = Vec::new();
    for is_function in [true, false] {
        let target = Target { is_function, ..Target::new() };
        target.catch_up().await;
        assert_eq!(target.expiry().await, None);

        target.scene.put(&target.shard(), ["b"]);
        let released_at = target.now();
        target.catch_up().await;
        target.assert_called_at(1, released_at);
        writes.push(target.count_writes(|_| true));
    }
    assert_eq!(writes[0], writes[1]);
}

#[seeded::test]
async fn rust_handler_and_transactions_do_not_wait() {
    for (is_function, subscription) in
        [(false, subscription()), (true, subscription().transaction_tables(["totals"]))]
    {
        let target = Target { is_function, ..Target::new() }.hanging(|_| true);
        let expiry = target.crash().await;
        target.serve(subscription, sleep(secs(13))).await;

        target.assert_called_at(0, expiry);
        assert_eq!(target.expiry().await, None, "the dropped call writes nothing");
    }
}

#[seeded::test]
async fn lost_reply_to_an_acquisition_adds_no_wait() {
    for has_crashed in [false, true] {
        let target = Target::new();
        let due = if has_crashed { target.crash().await + WAIT } else { target.now() };
        target.lose_first_reply(is_acquisition);
        target.serve(subscription(), sleep(secs(60))).await;

        assert_eq!(target.count_writes(is_acquisition), 2);
        let first = target.calls()[0];
        assert!((due..due + secs(5)).contains(&first), "{first:?}, {due:?}");
    }
}

#[seeded::test]
async fn run_that_lost_its_idle_lease_does_not_wait() {
    let target = Target::new();
    let meanwhile = async {
        sleep(secs(7)).await;
        target.lose_lease().await;
        target.scene.put(&target.shard(), ["b"]);
        let put_at = target.now();
        sleep(secs(30)).await;
        target.assert_called_at(1, put_at);
    };
    assert_eq!(target.serve(subscription(), meanwhile).await.lost, 1);
}

#[seeded::test]
async fn run_that_lost_its_lease_during_a_call_waits() {
    let target = Target::new().hanging(|_| true);
    let meanwhile = async {
        sleep(secs(1)).await;
        let expiry = target.expiry().await.unwrap();
        target.lose_lease().await;
        sleep(secs(30)).await;
        target.assert_called_at(1, expiry + WAIT - Duration::from_millis(100));
    };
    assert_eq!(target.serve(subscription(), meanwhile).await.lost, 1);
}

#[seeded::test]
async fn release_with_an_unanswered_call_leaves_the_expiry() {
    for loses_reply in [false, true] {
        let target = Target::new();
        if loses_reply {
            target.lose_first_reply(is_release);
        }
        assert_eq!(target.hanging(|_| true).serve(subscription(), sleep(secs(1))).await.lost, 0);

        let row = target.scene.table.row(&target.shard()).await;
        let expiry = row.expiry.unwrap();
        assert_eq!(row.owner, None);
        assert!(expiry > target.now() + secs(2), "it allows for clock skew");

        target.serve(subscription(), sleep(secs(40))).await;
        target.assert_called_at(1, expiry + WAIT);
        assert_eq!(target.expiry().await, None);
    }
}

#[seeded::test]
async fn unanswered_final_call_is_repeated_only_after_the_timeout() {
    let target = Target::new().hanging(|batch| batch.is_empty());
    let Scene { stream, clock, .. } = &*target.scene;
    // The window of a closed shard ends at once.
    stream.split(&target.shard());
    let broker = Broker::new(stream.clone(), MemoryLeaseStore::with_clock(clock.clone()))
        .clock(clock.clone())
        .subscribe(subscription().tumbling_window(secs(10)), target.clone());

    let stop = CancellationToken::new();
    let stopping = async {
        sleep(secs(5)).await;
        stop.cancel();
    };
    let run = broker.run(Run::until_stopped().stopped_by(stop.clone()));
    tokio::join!(biased; run, stopping).0.unwrap();
    let expiry = target.now() + Duration::from_millis(2_500);
    assert_eq!(target.calls().len(), 2);

    timeout(secs(30), broker.run(Run::until_stopped())).await.unwrap_err();
    target.assert_called_at(2, expiry + WAIT);
}

#[seeded::test]
async fn short_runs_share_one_wait_and_succeed() {
    let target = Target::new();
    let expiry = target.crash().await;
    sleep(secs(11)).await;
    for _ in 0..3 {
        target.serve(subscription(), sleep(secs(3))).await;
        assert_eq!(target.expiry().await, Some(expiry));
    }
    // These runs are shorter than the timeout.
    for _ in 0..2 {
        target.broker().run(Run::lasting(secs(4))).await.unwrap();
    }
    assert_eq!((target.calls().len(), target.expiry().await), (0, Some(expiry)));

    target.catch_up().await;
    target.assert_called_at(0, expiry + WAIT);
}

#[seeded::test]
async fn early_exit_does_not_take_the_wait_for_idleness() {
    let target = Target::new();
    let expiry = target.crash().await;
    sleep(secs(11)).await;
    let summary = target.broker().run(Run::lasting(secs(120)).idle_exit(secs(5))).await.unwrap();
    assert_eq!(summary.records, 1);
    target.assert_called_at(0, expiry + WAIT);
}

#[seeded::test]
async fn claim_during_the_wait_is_granted_and_the_claimant_waits() {
    let scene = Arc::new(Scene::new(2));
    let target = Target { scene: scene.clone(), ..Target::new() };
    for shard in scene.stream.shards() {
        scene.put(&shard, ["a"]);
        scene.table.hold_as_stranger(&shard).await;
    }
    let expiry = target.now() + LEASE_DURATION;
    let second = async {
        sleep(secs(12)).await;
        assert_eq!(target.serve(subscription(), sleep(secs(30))).await.records, 1);
    };
    assert_eq!(target.serve(subscription(), second).await.records, 1);
    target.assert_called_at(0, expiry + WAIT);
    target.assert_called_at(1, expiry + WAIT);
}

/// The last owner may start calls until its next renewal.
#[seeded::test]
async fn wait_after_a_forced_release_counts_from_the_expiry() {
    let target = Target::new();
    let expiry = target.crash().await;
    let release = Change { owner: Edit::Remove, ..Change::default() };
    target.scene.table.edit_held_row(&target.shard(), release).await;
    target.catch_up().await;
    target.assert_called_at(0, expiry + WAIT);
}

#[seeded::test]
async fn descendants_wait_for_a_shard_that_was_skipped_during_a_call() {
    for generations in [1, 2] {
        let target = Target::new();
        let Scene { stream, table, .. } = &*target.scene;
        let mut shard = target.shard();
        let expiry = target.crash().await;
        let end = || Change { checkpoint: Edit::Set(Checkpoint::ShardEnd), ..Change::default() };
        table.edit_held_row(&shard, Change { owner: Edit::Remove, ..end() }).await;
        [shard, _] = stream.split(&shard);
        if generations == 2 {
            table.edit(&shard, Change { counter: Edit::Set(1), ..end() }).await;
            [shard, _] = stream.split(&shard);
        }
        target.scene.put(&shard, ["a"]);

        assert_eq!(target.catch_up().await.records, 1);
        target.assert_called_at(0, expiry + WAIT);
    }
}

#[seeded::test]
async fn children_of_a_finished_shard_do_not_wait() {
    let target = Target::new();
    let [child, _] = target.scene.stream.split(&target.shard());
    target.scene.put(&child, ["a"]);
    let began = Instant::now();
    assert_eq!(target.catch_up().await.records, 2);
    assert!(began.elapsed() < secs(10), "{:?}", began.elapsed());
}

/// Recovery records a call in the row before it makes it.
#[seeded::test]
async fn release_during_the_wait_passes_the_crash_on() {
    let target = Target::new().hanging(|_| true);
    target.crash().await;
    target.serve(subscription(), sleep(secs(15))).await;

    timeout(secs(20), target.broker().run(Run::until_stopped())).await.unwrap_err();
    let attempts = target.scene.table.row(&target.shard()).await.progress().attempts;
    assert_eq!((target.calls().len(), attempts.map(|it| it.unended)), (1, Some(1)));
}

#[seeded::test]
async fn replay_after_a_crash_waits_and_starts_no_recovery() {
    let target = Target::new().hanging(|_| true);
    let expiry = target.crash().await;
    let start_at = Edit::Set(Timestamp::from_secs(0));
    let reset = Change { owner: Edit::Remove, start_at, since: Edit::Remove, ..Change::default() };
    target.scene.table.edit_held_row(&target.shard(), reset).await;

    timeout(secs(35), target.broker().run(Run::until_stopped())).await.unwrap_err();
    target.assert_called_at(0, expiry + WAIT);
    let attempts = target.scene.table.row(&target.shard()).await.progress().attempts;
    assert_eq!(attempts.unwrap_or_default().unended, 0);
}

#[seeded::test]
async fn lanes_count_no_crash_after_a_release_during_a_call() {
    let target = Target::new();
    let with_lanes = || subscription().parallelization_factor(10.try_into().unwrap());
    // Positions need a checkpoint.
    target.serve(with_lanes(), sleep(secs(1))).await;
    target.scene.put(&target.shard(), ["b"]);
    target.hanging(|_| true).serve(with_lanes(), sleep(secs(1))).await;
    assert!(target.expiry().await.is_some());

    target.serve(with_lanes(), sleep(secs(30))).await;
    assert_eq!(target.calls().len(), 3);
    let lanes = target.scene.table.attribute(&target.shard(), "lanes").await;
    assert!(!matches!(&lanes, Some(Value::Map(it)) if it.contains_key("crashes")), "{lanes:?}");
}
