//! One run: the real broker on its own runtime. Its clock stops while it is frozen and jumps when
//! it thaws, as a process's does.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use leasehold::config::Config;
use leasehold::destination::{DestinationError, DestinationErrorKind, FailedBatch};
use leasehold::lease::{
    Attributes, Change, Condition, LeaseKey, LeaseStore, OwnerId, StoreError, StoreErrorKind,
    Update,
};
use leasehold::lease::{CancelReason, Cancellation, Transacted, Transaction};
use leasehold::stream::{
    KinesisApi, Page, Shard, SourceError, SourceErrorKind, Start, StreamDescription, StreamName,
};
use leasehold::time::{Clock, Timestamp};
use leasehold::{
    Batch, Broker, Destination, Handled, Handler, HandlerError, Position, Record, Run,
    SequenceNumber, Subscription, each,
};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::Instant;

use crate::world::{EFFECTS, EPOCH, RETRIES, ReplyFaults, Shared, World, lock};

/// How often a run's ready tasks are polled in a step.
const POLLS: usize = 12;

/// The timeout of calls in the histories in which some hang. Some slow calls exceed it too.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The rates of network faults, in percent.
#[derive(Clone, Copy, Debug)]
pub struct NetworkFaults {
    pub lost: u32,
    pub refused: u32,
    pub slow: u32,
    /// Whether rejections omit the row, and transaction tokens expire at once.
    pub terse: bool,
}

/// How a call failed.
enum Lost {
    Refused,
    NoReply,
}

/// A run's connection to the services.
#[derive(Clone)]
struct Connection {
    world: Shared,
    run: usize,
    network: NetworkFaults,
    reply_faults: ReplyFaults,
    /// The error in this host's estimate of the service's clock.
    offset_ms: i64,
    local: Local,
}

impl Connection {
    async fn call<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut World) -> T + Send + 'static,
    ) -> Result<T, Lost> {
        let (reply, answer) = oneshot::channel();
        {
            let mut world = lock(&self.world);
            let roll = |world: &mut World, percent| world.rng.u32(0..100) < percent;
            if roll(&mut world, self.network.refused) {
                return Err(Lost::Refused);
            }
            let slow = roll(&mut world, self.network.slow);
            let there = if slow { world.rng.u64(500..4_000) } else { world.rng.u64(5..40) };
            let back = world.rng.u64(5..40);
            let lost = roll(&mut world, self.network.lost);
            let arrives = world.rng.bool();
            world.later(there, move |world| {
                if lost && !arrives {
                    return;
                }
                let result = act(world);
                if !lost {
                    world.later(back, move |_| drop(reply.send(result)));
                }
            });
        }
        answer.await.map_err(|_| Lost::NoReply)
    }

    fn now(&self) -> Timestamp {
        self.local.now().shifted(self.offset_ms)
    }
}

/// A run's own clock.
#[derive(Clone, Debug)]
struct Local {
    began: Instant,
    at: Timestamp,
    skew_ms: i64,
}

impl Local {
    fn now(&self) -> Timestamp {
        self.at + self.began.elapsed()
    }
}

impl Clock for Local {
    fn wall(&self) -> Timestamp {
        self.now().shifted(self.skew_ms)
    }
}

fn store_error(lost: Lost) -> StoreError {
    match lost {
        Lost::Refused => StoreError::new(StoreErrorKind::Throttled, "throttled"),
        Lost::NoReply => StoreError::new(StoreErrorKind::Unavailable, "no reply"),
    }
}

fn source_error(lost: Lost) -> SourceError {
    match lost {
        Lost::Refused => SourceError::new(SourceErrorKind::Throttled, "throttled"),
        Lost::NoReply => SourceError::new(SourceErrorKind::Unavailable, "no reply"),
    }
}

#[async_trait]
impl LeaseStore for Connection {
    fn now(&self) -> Timestamp {
        Connection::now(self)
    }

    async fn read(
        &self,
        keys: &[LeaseKey],
    ) -> Result<Vec<Result<Option<Attributes>, StoreError>>, StoreError> {
        let keys = keys.to_vec();
        let rows = self.call(move |world| world.read(&keys)).await.map_err(store_error)?;
        Ok(rows.into_iter().map(Ok).collect())
    }

    async fn update(
        &self,
        key: &LeaseKey,
        condition: &Condition,
        change: &Change,
    ) -> Result<Update, StoreError> {
        lock(&self.world).check_request(self.run, key, condition);
        let update = self.call({
            let (run, key, condition, change) =
                (self.run, key.clone(), condition.clone(), change.clone());
            move |world| {
                let is_free = !world.conflicts.is_held(key.as_str());
                is_free.then(|| world.update(run, &key, &condition, &change))
            }
        });
        let reply =
            match update.await.and_then(|it| it.ok_or(Lost::Refused)).map_err(store_error)? {
                Update::Refused(_) if self.network.terse => Update::Refused(None),
                reply => reply,
            };
        lock(&self.world).note_reply(self.run, key, condition, &reply);
        Ok(reply)
    }

    fn transaction_table(&self) -> Option<&str> {
        Some("leases")
    }

    async fn transact(&self, transaction: &Transaction) -> Result<Transacted, StoreError> {
        lock(&self.world).check_request(self.run, &transaction.key, &transaction.condition);
        let (run, transaction, knows_tokens) = (self.run, transaction.clone(), !self.network.terse);
        match self.call(move |world| world.transact(run, &transaction, knows_tokens)).await {
            Err(Lost::Refused) => {
                Ok(Transacted::Cancelled(Cancellation::new(CancelReason::Conflict, "conflict")))
            }
            answer => answer.map_err(store_error),
        }
    }
}

#[async_trait]
impl KinesisApi for Connection {
    async fn describe(&self, _: &StreamName) -> Result<StreamDescription, SourceError> {
        let description = self.call(|world| world.describe()).await.map_err(source_error)?;
        Ok(lock(&self.world).corrupt_description(description, self.reply_faults))
    }

    async fn list_shards(&self, _: &StreamName) -> Result<Vec<Shard>, SourceError> {
        let shards = self.call(|world| world.list()).await.map_err(source_error)?;
        Ok(lock(&self.world).corrupt_listing(self.run, shards, self.reply_faults))
    }

    async fn iterator(
        &self,
        _: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError> {
        let (shard, start) = (shard.to_owned(), start.clone());
        self.call(move |world| world.iterator(&shard, &start)).await.map_err(source_error)
    }

    async fn records(&self, _: &StreamName, at: &str, _: u32) -> Result<Page, SourceError> {
        let asked = at.to_owned();
        let page = self.call(move |world| world.page(&asked)).await.map_err(source_error)?;
        Ok(lock(&self.world).corrupt_page(self.run, at, page, self.reply_faults))
    }
}

/// A run's handler, which reports its calls to the world, takes a random time, and sometimes fails.
struct Worker {
    world: Shared,
    run: usize,
    owner: String,
    failing: u32,
    /// Whether it is affected by the target's outages, by invalid records and by hanging calls.
    refuses: bool,
    lanes: usize,
}

impl Worker {
    /// This handler inside `each`, which calls it with one record at a time.
    fn per_record(self, is_transactional: bool) -> impl Handler {
        let worker = Arc::new(self);
        each(move |record: Record| {
            let worker = worker.clone();
            let shard = lock(&worker.world).shard_of(&record);
            let batch = Batch::of_records([record]).shard(&shard).transactional(is_transactional);
            async move { worker.handle(batch.build()).await }
        })
    }
}

/// A run's on-failure destination, which sometimes fails.
struct FlakyDestination {
    world: Shared,
    has_retry_limit: bool,
}

impl Destination for FlakyDestination {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let mut world = lock(&self.world);
        world.check_given_up(batch, self.has_retry_limit);
        if world.rng.u32(0..100) < 30 {
            return Err(DestinationError::new(DestinationErrorKind::Unavailable, "down"));
        }
        let numbers: Vec<_> = batch.records.iter().map(|record| record.sequence.clone()).collect();
        world.given_up(&batch.shard, &numbers);
        Ok(())
    }
}

/// Reports the end of a handler call when it is dropped.
struct Call {
    world: Shared,
    run: usize,
    shard: String,
    done: Vec<SequenceNumber>,
    refused: Vec<SequenceNumber>,
}

impl Drop for Call {
    fn drop(&mut self) {
        let mut world = lock(&self.world);
        world.refused(&self.shard, &self.refused);
        world.handled(self.run, &self.shard, &self.done);
    }
}

impl Handler for Worker {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let numbers: Vec<_> = batch.iter().map(|record| record.sequence.clone()).collect();
        let workload = lock(&self.world).workload;
        let (time, fate, writes) = {
            let mut world = lock(&self.world);
            world.deliver(self.run, &self.owner, batch.shard(), &numbers, self.lanes);
            let slow = world.rng.u32(0..100) < 4;
            let time = if slow { world.rng.u64(3_000..12_000) } else { world.rng.u64(20..800) };
            (
                if workload.is_per_record { time / 3 } else { time },
                world.rng.u32(0..100),
                batch.is_transactional().then(|| world.writes_of(&numbers)),
            )
        };
        let mut call = Call {
            world: self.world.clone(),
            run: self.run,
            shard: batch.shard().to_owned(),
            done: Vec::new(),
            refused: Vec::new(),
        };
        if workload.hangs && self.refuses && fate >= 96 {
            lock(&self.world).log(format!("run {}: a call hangs in {}", self.run, batch.shard()));
            // After a freeze, both timers are due at once. The second wait leaves the broker time to drop the call.
            tokio::time::sleep(CALL_TIMEOUT).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            lock(&self.world)
                .violated("every-call-ends", format!("run {}, {}", self.run, batch.shard()));
        }
        tokio::time::sleep(Duration::from_millis(time)).await;
        let is_down = {
            let world = lock(&self.world);
            self.refuses && world.now < world.down_until
        };
        let part = if batch.is_transactional() { 0 } else { numbers.len() / 2 };
        if is_down {
            // The target may have failed in the middle of the batch.
            let part = if fate < 20 { part } else { 0 };
            call.done = numbers[..part].to_vec();
            call.refused = numbers[part..].to_vec();
            batch.done_to(part);
            return Err(HandlerError::unavailable("the target is not there"));
        }
        if self.refuses && batch.iter().any(|record| workload.is_invalid(record)) {
            return Err(HandlerError::invalid("the record is invalid"));
        }
        if fate < self.failing {
            call.done = numbers[..part].to_vec();
            batch.done_to(part);
            assert!(fate % 3 != 0, "the handler panics");
            return if fate % 3 == 1 {
                Ok(Handled::Failed(vec![numbers[part].clone()]))
            } else {
                Err(HandlerError::new("the handler fails"))
            };
        }
        let oversized = lock(&self.world).oversized_writes(self.run, numbers.len());
        if let Some(writes) = oversized {
            // No attempt may be counted for this call, which `given-up-by-the-policy` then checks.
            call.refused = numbers;
            return Ok(Handled::Commit(writes));
        }
        if let Some(writes) = writes {
            return Ok(Handled::Commit(writes));
        }
        call.done = numbers;
        Ok(Handled::All)
    }
}

/// The timeout has a variable, but no builder method.
fn with_call_timeout(stream: &str) -> Subscription {
    let timeout = CALL_TIMEOUT.as_millis().to_string();
    let variables = [("LEASEHOLD_STREAMS", stream), ("LEASEHOLD_TARGET_TIMEOUT_MS", &timeout)];
    Config::from_vars(variables.map(|(name, value)| (name.to_owned(), value.to_owned())))
        .unwrap()
        .subscriptions
        .remove(0)
}

/// A live run.
pub struct Node {
    pub run: usize,
    runtime: Runtime,
    task: JoinHandle<Result<leasehold::Summary, leasehold::Error>>,
    /// The simulated time to which its clock has been advanced.
    local: u64,
}

/// A run's settings and faults.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub network: NetworkFaults,
    pub reply_faults: ReplyFaults,
    pub lasting_ms: u64,
    pub start_at: Position,
    pub failing: u32,
    /// How many batches of a shard are handled at once.
    pub lanes: NonZeroUsize,
    /// Whether a batch that keeps failing is given up.
    pub gives_up: bool,
    pub is_transactional: bool,
    pub offset_ms: i64,
    pub skew_ms: i64,
    pub caught_up: bool,
    pub seed: u64,
}

impl Node {
    pub fn start(world: &Shared, run: usize, setup: Setup) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let now = lock(world).now;
        let stream = lock(world).stream_name();
        let owner = format!("run-{run}");
        let (world, owner_id) = (world.clone(), OwnerId::from(owner.as_str()));
        let task = runtime.block_on(async move {
            let at = EPOCH.shifted(now as i64);
            let local = Local { began: Instant::now(), at, skew_ms: setup.skew_ms };
            let clock = Arc::new(local.clone());
            let Setup { network, reply_faults, offset_ms, .. } = setup;
            let connection =
                Connection { world: world.clone(), run, network, reply_faults, offset_ms, local };
            let letters =
                FlakyDestination { world: world.clone(), has_retry_limit: setup.gives_up };
            let workload = lock(&world).workload;
            let lanes = setup.lanes;
            let (failing, refuses) = (setup.failing, !setup.caught_up);
            let worker = Worker { world, run, owner, failing, refuses, lanes: lanes.get() };
            let subscription =
                if workload.hangs { with_call_timeout(stream) } else { Subscription::new(stream) };
            let subscription = subscription
                .start_at(setup.start_at)
                .batch_size(7)
                .parallelization_factor(lanes)
                .poll(Duration::from_millis(300));
            let subscription = match setup.gives_up {
                true => subscription
                    .maximum_retry_attempts(RETRIES)
                    .bisect_batch_on_error(setup.seed.is_multiple_of(2))
                    .on_failure(letters),
                false if workload.has_destination => subscription.on_failure(letters),
                false => subscription,
            };
            let subscription = match setup.is_transactional {
                true => subscription.transaction_tables([EFFECTS]),
                false => subscription,
            };
            let broker = Broker::new(connection.clone(), connection).clock(clock);
            let broker = match workload.is_per_record {
                true => broker.subscribe(subscription, worker.per_record(setup.is_transactional)),
                false => broker.subscribe(subscription, worker),
            };
            let run = Run::lasting(Duration::from_millis(setup.lasting_ms))
                .owner(owner_id)
                .seed(setup.seed)
                .stop_when_caught_up(setup.caught_up);
            let reading = async move { broker.run(run).await };
            (tokio::spawn(reading),)
        });
        let (task,) = task;
        Self { run, runtime, task, local: now }
    }

    /// Runs until the simulated time `to`. Returns whether the run has ended.
    pub fn step(&mut self, to: u64) -> bool {
        let by = Duration::from_millis(to - self.local);
        self.local = to;
        self.runtime.block_on(async {
            tokio::time::advance(by).await;
            for _ in 0..POLLS {
                yield_now().await;
            }
        });
        self.task.is_finished()
    }
}
