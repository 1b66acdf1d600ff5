//! The test fixture: the mock services, the function and peer processes, and the records that they have handled.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use leasehold_testkit::World;
use leasehold_testkit::audit::Audit;
use leasehold_testkit::client;
use leasehold_testkit::deliveries::{Delivery, Log};
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::producer::{Amount, Producer, Put};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::PATIENCE;
use serde_json::json;
use tempfile::TempDir;
use tokio::task::JoinHandle;

pub const STREAM: &str = "orders";
pub const TABLE: &str = "leases";

const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The implementation that handled a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Function,
    Peer,
}

impl Side {
    pub fn of(delivery: &Delivery) -> Self {
        if delivery.invocation.starts_with("peer-") { Self::Peer } else { Self::Function }
    }
}

pub fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A stream and a lease table, and the file that both sides append to.
pub struct Scene {
    pub world: World,
    folder: TempDir,
}

impl Scene {
    /// Creates a scene in which every shard already has a checkpoint. Without one, the peer would start a root shard at
    /// its tip.
    pub async fn begin(shards: usize) -> (Self, Producer, Put) {
        let world = World::start().await;
        world.kinesis.create_stream(STREAM, shards).await;
        world.dynamo.create_lease_table(TABLE).await;
        let scene = Self { world, folder: tempfile::tempdir().expect("a folder") };
        let mut producer = Producer::new(scene.world.kinesis.client(), STREAM);
        let put = producer.put(400).await;
        scene.catch_up().await;
        for shard in scene.world.kinesis.shard_ids(STREAM).await {
            assert!(scene.checkpoint(&shard).await.is_some(), "{shard} was not begun");
        }
        (scene, producer, put)
    }

    pub fn output(&self) -> PathBuf {
        self.folder.path().join("out.jsonl")
    }

    /// Starts the function's process without invoking it.
    pub async fn function(&self) -> Function {
        self.function_builder().spawn().await
    }

    pub fn function_builder(&self) -> Builder {
        let binary = std::env::var_os("SHARD_PROCESSOR");
        let binary = binary.expect(
            "SHARD_PROCESSOR names the function's binary: `make interop` builds it and sets that",
        );
        let function = self.world.function(binary, STREAM, TABLE);
        let handler = format!("jsonl:{}", self.output().display());
        function.env("LEASEHOLD_HANDLER", handler).env("LEASEHOLD_START_AT", "trim_horizon")
    }

    /// Starts the peer's process. It bypasses the proxies, so a test can inject faults into only the function's calls.
    pub async fn peer(&self) -> Function {
        self.peer_at(&self.world.dynamo.url()).await
    }

    /// Starts the peer's process with this endpoint for the lease table.
    pub async fn peer_at(&self, dynamo: &str) -> Function {
        Function::builder(env!("CARGO_BIN_EXE_peer"))
            .envs(client::env())
            .env("AWS_ENDPOINT_URL_KINESIS", self.world.kinesis.url())
            .env("AWS_ENDPOINT_URL_DYNAMODB", dynamo)
            .env("PEER_STREAM", STREAM)
            .env("PEER_TABLE", TABLE)
            .env("PEER_OUTPUT", self.output().display().to_string())
            .spawn()
            .await
    }

    /// Runs the function until it has acquired all shards and caught up.
    pub async fn catch_up(&self) {
        let function = self.function().await;
        let event = Invocation::new(json!({"stop_when_caught_up": true}));
        let summary = function.invoke(event).await;
        let summary = summary.unwrap_or_else(|error| panic!("{error}\n{}", function.output()));
        assert_eq!(summary["reason"], "caught_up", "{summary:#}");
    }

    pub async fn checkpoint(&self, shard: &str) -> Option<String> {
        let row = self.world.dynamo.row(TABLE, &format!("{STREAM}:{shard}")).await?;
        Some(row.get("checkpoint")?.as_s().expect("a string").clone())
    }

    /// Waits until the shard is marked as finished.
    pub async fn shard_end(&self, shard: &str, by: &Function) {
        let start = Instant::now();
        while self.checkpoint(shard).await.as_deref() != Some("SHARD_END") {
            assert!(start.elapsed() < PATIENCE, "{shard} is not finished\n{}", by.output());
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until every record in `put` has been handled by either side.
    pub async fn all_handled(&self, put: &Put, by: &Function) {
        let start = Instant::now();
        loop {
            let audit = self.audit(put);
            if audit.lost.is_empty() {
                return;
            }
            assert!(start.elapsed() < PATIENCE, "{audit:#}\n{}", by.output());
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub fn log(&self) -> Log {
        Log::read(&self.output()).expect("the output")
    }

    pub fn audit(&self, put: &Put) -> Audit {
        Audit::of(put, &[self.log()])
    }

    /// Follows the output file from its current end.
    pub fn tail(&self) -> Tail {
        let path = self.output();
        let at = std::fs::metadata(&path).map_or(0, |file| file.len());
        Tail { path, at }
    }
}

/// The `invocation` value that the peer writes on each of its output lines.
pub fn signature(peer: &Function) -> String {
    format!("peer-{}", peer.pid())
}

/// Incrementally reads the output file that both sides write to.
pub struct Tail {
    path: PathBuf,
    at: u64,
}

/// How long an instance took to handle its first record, and to handle a record from every expected shard.
pub struct TakeOver {
    pub first: Duration,
    pub all: Duration,
}

impl fmt::Display for TakeOver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, all) = (self.first.as_secs_f64(), self.all.as_secs_f64());
        write!(f, "first record after {first:.1} s, of every shard after {all:.1} s")
    }
}

impl Tail {
    /// Returns the deliveries in the complete lines appended since the last call.
    pub fn next(&mut self) -> Vec<Delivery> {
        let mut text = Vec::new();
        let read = |path: &Path, at: u64, text: &mut Vec<u8>| -> std::io::Result<()> {
            let mut file = File::open(path)?;
            file.seek(SeekFrom::Start(at))?;
            file.read_to_end(text).map(drop)
        };
        read(&self.path, self.at, &mut text).expect("the output");
        let whole = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        self.at += whole as u64;
        Log::parse(&text[..whole]).deliveries
    }

    /// Waits until the instance named `signed` has handled records from `shards` different shards.
    pub async fn worked(
        &mut self,
        signed: &str,
        shards: usize,
        since: Instant,
        by: &Function,
    ) -> TakeOver {
        let mut seen = BTreeSet::new();
        let mut first = None;
        while seen.len() < shards {
            for delivery in self.next() {
                if delivery.invocation == signed {
                    first.get_or_insert_with(|| since.elapsed());
                    seen.insert(delivery.shard);
                }
            }
            let waited = since.elapsed();
            assert!(waited < PATIENCE, "{signed} worked on {seen:?} only\n{}", by.output());
            tokio::time::sleep(LOOK_EVERY).await;
        }
        TakeOver { first: first.unwrap_or_default(), all: since.elapsed() }
    }

    /// Collects the shards that each side works on during `time`, and waits longer if needed to see `count` shards.
    pub async fn shards(
        &mut self,
        time: Duration,
        count: usize,
    ) -> BTreeMap<Side, BTreeSet<String>> {
        self.next();
        let start = Instant::now();
        let mut shards = BTreeMap::<Side, BTreeSet<String>>::new();
        while start.elapsed() < time || shards.values().flatten().count() < count {
            assert!(start.elapsed() < PATIENCE, "work on {shards:?} only");
            tokio::time::sleep(LOOK_EVERY).await;
            for delivery in self.next() {
                shards.entry(Side::of(&delivery)).or_default().insert(delivery.shard);
            }
        }
        shards
    }
}

/// Counts the handovers across all shards. Returns the number to the peer, then the number to the function.
pub fn hand_overs(log: &Log) -> (usize, usize) {
    let mut last = BTreeMap::new();
    let (mut to_peer, mut to_function) = (0, 0);
    for delivery in &log.deliveries {
        let side = Side::of(delivery);
        match last.insert(delivery.shard.as_str(), side) {
            Some(Side::Function) if side == Side::Peer => to_peer += 1,
            Some(Side::Peer) if side == Side::Function => to_function += 1,
            _ => {}
        }
    }
    (to_peer, to_function)
}

/// For each instance, in order of appearance: its name, the records it handled, and how many of those were duplicates.
pub fn repeats(log: &Log) -> Vec<(String, usize, usize)> {
    let mut seen = HashSet::new();
    let mut instances: Vec<(String, usize, usize)> = Vec::new();
    for delivery in &log.deliveries {
        let again = !seen.insert((&delivery.shard, &delivery.sequence));
        let known = instances.iter().position(|(name, ..)| *name == delivery.invocation);
        let at = known.unwrap_or_else(|| {
            instances.push((delivery.invocation.clone(), 0, 0));
            instances.len() - 1
        });
        instances[at].1 += 1;
        instances[at].2 += usize::from(again);
    }
    instances
}

/// A producer that puts records at a given rate until it is stopped and a minimum duration has passed.
pub struct Load {
    stop: Arc<AtomicBool>,
    task: JoinHandle<(Put, Producer)>,
}

impl Load {
    pub fn start(mut producer: Producer, rate: u64, at_least: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut put = Put::default();
            let start = Instant::now();
            while !stopped.load(Ordering::Relaxed) || start.elapsed() < at_least {
                put += producer.put_at_rate(rate, Amount::For(seconds(1))).await;
            }
            (put, producer)
        });
        Self { stop, task }
    }

    /// Stops the load. Returns the records that were put, and the producer for reuse.
    pub async fn stop(self) -> (Put, Producer) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the producer")
    }
}
