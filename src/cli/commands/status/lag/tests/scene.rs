//! Producers, a reader with a stack's parameters, and an operator who keeps running `status`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_sdk_dynamodb::types::{AttributeValue, Put, TransactWriteItem};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::source::TroubledSource;
use super::{millis, secs};
use crate::broker::Broker;
use crate::cli::commands::status::lag::LagDiagnosis;
use crate::cli::commands::status::problems::{Circumstances, ProblemKind, problems};
use crate::cli::commands::status::reader::{DeployedSettings, Reader};
use crate::cli::operator::StreamContext;
use crate::cli::operator::status::{ShardStatus, StreamStatus};
use crate::cli::operator::survey::Survey;
use crate::engine::capacity::{Capacity, MB_PER_VCPU};
use crate::engine::testing::SharedTable;
use crate::handler::{Batch, Handled, Handler, HandlerError};
use crate::lease::{Attributes, LeaseKey, LeaseStore, MemoryLeaseStore};
use crate::record::SequenceNumber;
use crate::record::position::Position;
use crate::report::summary::Summary;
use crate::source::{MemoryStream, StreamName};
use crate::subscription::Subscription;
use crate::subscription::run::Run;
use crate::time::{TestClock, Timestamp};
use crate::util::sync::lock;

/// The time between two records of a producer, which thus writes ten a second.
const RECORD_INTERVAL: Duration = Duration::from_millis(100);

/// The time between two runs of `status`.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The parameters of the reader's stack.
#[derive(Clone, Debug)]
pub(super) struct Stack {
    pub(super) lanes: usize,
    pub(super) batch_size: usize,
    pub(super) batching_window: Duration,
    pub(super) memory_mb: u32,
    pub(super) read_share: f64,
    pub(super) has_fan_out: bool,
    pub(super) has_transactions: bool,
    pub(super) handler_timeout: Duration,
    /// Whether the handler is a function of its own, which gets whole KPL aggregates.
    pub(super) has_handler_function: bool,
}

impl Default for Stack {
    fn default() -> Self {
        Self {
            lanes: 1,
            batch_size: 10,
            batching_window: Duration::ZERO,
            memory_mb: 128,
            read_share: 1.0,
            has_fan_out: false,
            has_transactions: false,
            handler_timeout: secs(3),
            has_handler_function: false,
        }
    }
}

impl Stack {
    /// Applies a `Name=value` that `status` has printed.
    pub(super) fn set(&mut self, parameter: &str) {
        let (name, value) = parameter.split_once('=').unwrap();
        match name {
            "ParallelizationFactor" => self.lanes = value.parse().unwrap(),
            "BatchSize" => self.batch_size = value.parse().unwrap(),
            "MaximumBatchingWindowInSeconds" => self.batching_window = secs(value.parse().unwrap()),
            "MemorySize" => self.memory_mb = value.parse().unwrap(),
            "ReadShare" => self.read_share = value.parse().unwrap(),
            "EnhancedFanOut" => self.has_fan_out = value.parse().unwrap(),
            _ => panic!("the stack has no parameter {name}"),
        }
    }

    fn subscription(&self) -> Subscription {
        let mut subscription = Subscription::new("orders")
            .start_at(Position::TrimHorizon)
            .parallelization_factor(NonZeroUsize::new(self.lanes).unwrap())
            .batch_size(self.batch_size)
            .batching_window(self.batching_window)
            .read_share(self.read_share)
            .bisect_batch_on_error(true);
        if self.has_fan_out {
            subscription = subscription.consumer("reader");
        }
        if self.has_transactions {
            subscription = subscription.transaction_tables(["totals"]);
        }
        subscription
    }

    /// What `status --function` knows of it.
    fn reader(&self) -> Reader {
        let deployed =
            DeployedSettings { lanes: self.lanes as u64, batch_size: self.batch_size as u64 };
        Reader {
            deployed: Some(deployed),
            batching_window: self.batching_window,
            handler_timeout: Some(self.handler_timeout),
            limits_its_reads: self.read_share < 1.0,
            has_transactions: self.has_transactions,
            allows_lanes: !self.has_transactions,
            allows_fan_out: !self.has_fan_out,
            ..Reader::default()
        }
    }
}

/// What one `status` has shown.
pub(super) struct Seen {
    pub(super) shards: Vec<ShardStatus>,
    /// The kinds of all problems.
    pub(super) kinds: Vec<ProblemKind>,
    /// The lines of the lag's problem, and its diagnosis. Both are empty without one.
    pub(super) text: String,
    pub(super) diagnosis: LagDiagnosis,
}

impl Seen {
    pub(super) fn lag(&self) -> Duration {
        millis(self.shards.iter().filter_map(|shard| shard.lag_ms).max().unwrap().unsigned_abs())
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paces = Vec::from_iter(self.shards.iter().map(|shard| shard.pace));
        write!(f, "{:?}\n{}\n{paces:?}", self.kinds, self.text)
    }
}

type Work = Arc<dyn Fn(Batch) -> BoxFuture<'static, Result<(), HandlerError>> + Send + Sync>;

/// How often each record has been handled.
type Counts = Arc<Mutex<BTreeMap<SequenceNumber, u32>>>;

struct SceneHandler {
    stack: Stack,
    work: Arc<Mutex<Work>>,
    cpu_per_record: Duration,
    cpu_used: Arc<Mutex<Duration>>,
    counts: Counts,
}

impl SceneHandler {
    /// Takes as long as the function's share of a CPU needs for one record.
    async fn use_cpu(&self) {
        sleep(self.cpu_per_record * MB_PER_VCPU / self.stack.memory_mb).await;
        *lock(&self.cpu_used) += self.cpu_per_record;
    }
}

impl Handler for SceneHandler {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        if !self.cpu_per_record.is_zero() {
            for _ in 0..batch.len() {
                self.use_cpu().await;
            }
        }
        let work = lock(&self.work).clone();
        let result = work(batch.clone()).await;

        let done = if result.is_ok() { batch.len() } else { batch.done() };
        for record in &batch[..done] {
            *lock(&self.counts).entry(record.sequence.clone()).or_default() += 1;
        }
        result?;
        if !batch.is_transactional() {
            return Ok(Handled::All);
        }
        let put = Put::builder().table_name("totals").item("id", AttributeValue::S("all".into()));
        let action = TransactWriteItem::builder().put(put.build().unwrap()).build();
        Ok(Handled::Commit(vec![action].into()))
    }

    fn function_arn(&self, _: &str) -> Option<String> {
        let arn = "arn:aws:lambda:us-east-1:000000000000:function:handler";
        self.stack.has_handler_function.then(|| arn.to_owned())
    }

    fn time(&self) -> Option<Duration> {
        self.stack.has_handler_function.then_some(self.stack.handler_timeout)
    }

    fn deaggregate(&self) -> bool {
        !self.stack.has_handler_function
    }
}

/// A run that is under way.
struct Running {
    stop: CancellationToken,
    task: JoinHandle<Summary>,
}

pub(super) struct Scene {
    /// Takes effect with the next run.
    pub(super) stack: Stack,
    pub(super) source: TroubledSource,
    /// The CPU time that the handler needs for a record. It has only one lane.
    pub(super) cpu_per_record: Duration,
    pub(super) commit_time: Duration,
    /// The option `--max-lag`.
    pub(super) max_lag: Duration,
    pub(super) table: Arc<MemoryLeaseStore>,
    clock: Arc<TestClock>,
    stream: MemoryStream,
    context: StreamContext,
    work: Arc<Mutex<Work>>,
    producers: CancellationToken,
    sent: Arc<Mutex<BTreeSet<SequenceNumber>>>,
    counts: Counts,
    run: Option<Running>,
}

impl Scene {
    /// Has no producer and no run yet. Its handler takes no time.
    pub(super) fn new(shards: usize, stack: Stack) -> Self {
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let name: StreamName = "orders".parse().unwrap();
        let stream = MemoryStream::new(name.clone(), shards, clock.clone());
        let table = Arc::new(MemoryLeaseStore::with_clock(clock.clone()));
        let context = StreamContext {
            store: table.clone(),
            scan: table.clone(),
            source: Arc::new(stream.clone()),
            stream: name,
            namespace: None,
            is_previous: false,
            is_transactional: stack.has_transactions,
            target_timeout: None,
        };
        let work: Work = Arc::new(|_: Batch| async { Ok(()) }.boxed());
        Self {
            stack,
            source: TroubledSource::new(stream.clone()),
            cpu_per_record: Duration::ZERO,
            commit_time: Duration::ZERO,
            max_lag: secs(300),
            table,
            clock,
            stream,
            context,
            work: Arc::new(Mutex::new(work)),
            producers: CancellationToken::new(),
            sent: Arc::default(),
            counts: Arc::default(),
            run: None,
        }
    }

    /// One shard with many keys, whose producer has been writing for `seconds`.
    pub(super) async fn behind_by(seconds: u64, stack: Stack) -> Self {
        let scene = Self::new(1, stack);
        scene.produce(0, 200);
        sleep(secs(seconds)).await;
        scene
    }

    /// Replaces the handler's code, at once.
    pub(super) fn handle_with<F>(&self, work: impl Fn(Batch) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        *lock(&self.work) = Arc::new(move |batch: Batch| work(batch).boxed());
    }

    /// Makes each call take a `fixed` time, and some more for each record.
    pub(super) fn take_time(&self, fixed: Duration, per_record: Duration) {
        self.handle_with(move |batch| sleep(fixed + per_record * batch.len() as u32).map(Ok));
    }

    /// Starts a producer that cycles through so many `keys`.
    pub(super) fn produce(&self, shard: usize, keys: usize) {
        self.produce_with(shard, move |number| (format!("key {}", number % keys), Bytes::new()));
    }

    /// Starts a producer. `record` gives the key and the payload of each, by its number.
    pub(super) fn produce_with(
        &self,
        shard: usize,
        record: impl Fn(usize) -> (String, Bytes) + Send + 'static,
    ) {
        let stream = self.stream.clone();
        let sent = self.sent.clone();
        let shard = stream.shards().remove(shard);
        let producing = async move {
            for number in 0..usize::MAX {
                let (key, data) = record(number);
                lock(&sent).insert(stream.put(&shard, &key, data).unwrap());
                sleep(RECORD_INTERVAL).await;
            }
        };
        tokio::spawn(self.producers.clone().run_until_cancelled_owned(producing));
    }

    /// Puts so many records into the first shard at once.
    pub(super) fn burst(&self, records: usize) {
        let shard = self.stream.shards().remove(0);
        for number in 0..records {
            let sequence = self.stream.put(&shard, &format!("key {number}"), Bytes::new());
            lock(&self.sent).insert(sequence.unwrap());
        }
    }

    pub(super) fn stop_producers(&mut self) {
        std::mem::take(&mut self.producers).cancel();
    }

    /// Starts a run with the stack's present parameters, once any earlier run has released its shards.
    pub(super) async fn deploy(&mut self) {
        self.end_run().await;
        let commit_time = self.commit_time;
        let table = SharedTable::new(self.table.clone(), || async {});
        let table = table.with_transactions(move |_| sleep(commit_time).map(Ok));
        let cpu_used = Arc::<Mutex<Duration>>::default();
        let handler = SceneHandler {
            stack: self.stack.clone(),
            work: self.work.clone(),
            cpu_per_record: self.cpu_per_record,
            cpu_used: cpu_used.clone(),
            counts: self.counts.clone(),
        };
        let capacity =
            Capacity::measured_by(self.stack.memory_mb, Box::new(move || *lock(&cpu_used)));
        let broker = Broker::new(self.source.clone(), table)
            .clock(self.clock.clone())
            .with_capacity(capacity)
            .subscribe(self.stack.subscription(), handler);

        // The margin lets the slowest call of these tests finish.
        let stop = CancellationToken::new();
        let run = Run::lasting(secs(3_600)).margin(secs(60)).stopped_by(stop.clone());
        let task = tokio::spawn(async move {
            match broker.run(run).await {
                Ok(summary) => summary,
                // A run fails if it is stopped while its calls or reads keep failing.
                Err(crate::Error::Failed { summary, .. }) => *summary,
                Err(error) => panic!("{error}"),
            }
        });
        self.run = Some(Running { stop, task });
    }

    /// Stops the run, if there is one, and asserts that it has lost no lease.
    pub(super) async fn end_run(&mut self) {
        let Some(Running { stop, task }) = self.run.take() else { return };
        stop.cancel();
        assert_eq!(task.await.unwrap().lost, 0);
    }

    pub(super) async fn status(&self) -> Seen {
        let survey = Survey::read(&self.context).await.unwrap();
        let status = StreamStatus::of(&self.context, &survey);
        let known = Circumstances {
            max_lag: self.max_lag,
            reader: self.stack.reader(),
            ..Circumstances::default()
        };
        let problems = problems(&status, &known);
        let lag = problems.iter().find(|problem| problem.kind == ProblemKind::Lag);
        Seen {
            shards: status.shards,
            kinds: problems.iter().map(|problem| problem.kind).collect(),
            text: lag.map(|problem| problem.lines.join("\n")).unwrap_or_default(),
            diagnosis: lag.and_then(|problem| problem.lag.clone()).unwrap_or_default(),
        }
    }

    /// Runs `status` once, after so many `seconds`.
    pub(super) async fn status_after(&self, seconds: u64) -> Seen {
        sleep(secs(seconds)).await;
        self.status().await
    }

    /// Keeps running `status` for so many `seconds`.
    pub(super) async fn watch(&self, seconds: u64) -> Vec<Seen> {
        let mut all = Vec::new();
        for _ in 0..seconds / STATUS_INTERVAL.as_secs() {
            sleep(STATUS_INTERVAL).await;
            all.push(self.status().await);
        }
        all
    }

    /// The first shard's key in the lease table.
    pub(super) fn key(&self) -> LeaseKey {
        LeaseKey::shard(None, "orders", &self.stream.shards()[0])
    }

    /// The first shard's row, as it is stored.
    pub(super) async fn row(&self) -> Attributes {
        self.table.read(&[self.key()]).await.unwrap().remove(0).unwrap().unwrap()
    }

    /// Stops the producers, lets the run finish with a fast handler, and asserts that it has had every record once.
    pub(super) async fn assert_all_arrive_once(mut self) {
        self.stop_producers();
        self.take_time(Duration::ZERO, Duration::ZERO);
        let sent = lock(&self.sent).clone();
        for _ in 0..900 {
            if lock(&self.counts).len() == sent.len() {
                break;
            }
            sleep(secs(1)).await;
        }
        self.end_run().await;

        let counts = lock(&self.counts);
        let missing = sent.iter().filter(|sequence| !counts.contains_key(*sequence)).count();
        let repeated = counts.values().filter(|count| **count > 1).count();
        assert_eq!((missing, repeated), (0, 0), "missing and repeated, of {}", sent.len());
    }
}
