//! One trial's stream, its runs, and the records that they deliver.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use leasehold_testkit::World;
use leasehold_testkit::function::Function;
use leasehold_testkit::producer::{Amount, Producer, Put};
use leasehold_testkit::proxy::Call;
use leasehold_testkit::runtime::{Invocation, Outcome};
use serde::Deserialize;
use tokio::task::JoinHandle;
use tokio::time::{Duration, sleep};

use crate::processes::{self, TABLE, Write, millis, now_ms, writes};

/// The fields of a `jsonl` line that the benchmarks need.
#[derive(Clone, Debug, Deserialize)]
pub struct Line {
    pub invocation: String,
    /// When it was written.
    pub at: i64,
}

/// A run in a process of its own.
pub struct Running {
    pub function: Function,
    pub outcome: JoinHandle<Outcome>,
}

/// A stream and its output file.
pub struct Scene {
    pub world: Arc<World>,
    pub stream: String,
    output: PathBuf,
    settings: Vec<(&'static str, String)>,
    producing: Option<JoinHandle<Put>>,
}

impl Scene {
    /// Creates a stream of `n` shards. The lease table must exist, and `folder` must outlive the
    /// scene.
    pub async fn new(world: &Arc<World>, folder: &tempfile::TempDir, name: &str, n: usize) -> Self {
        world.kinesis.create_stream(name, n).await;
        Self {
            world: world.clone(),
            stream: name.to_owned(),
            output: folder.path().join(name),
            settings: Vec::new(),
            producing: None,
        }
    }

    pub fn setting(mut self, name: &'static str, value: &str) -> Self {
        self.settings.push((name, value.to_owned()));
        self
    }

    /// Starts putting records at an even rate.
    pub fn produce(&mut self, per_second: u64, time: Duration) {
        let mut producer = Producer::new(self.world.kinesis.client(), &self.stream);
        self.producing =
            Some(tokio::spawn(
                async move { producer.put_at_rate(per_second, Amount::For(time)).await },
            ));
    }

    /// Starts a run whose output lines have the invocation `id`.
    pub async fn start(&self, id: &str, within: Duration) -> Running {
        let function = self
            .world
            .function(processes::binary(), &self.stream, TABLE)
            .env("LEASEHOLD_HANDLER", format!("jsonl:{}", self.output.display()))
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .envs(self.settings.iter().cloned())
            .spawn()
            .await;
        let invocation = Invocation::default().within(within).request_id(id);
        let outcome = tokio::spawn(function.invoke(invocation));
        Running { function, outcome }
    }

    /// The output so far.
    pub fn lines(&self) -> Vec<Line> {
        let text = std::fs::read(&self.output).unwrap_or_default();
        let lines = text.split(|byte| *byte == b'\n');
        lines.filter_map(|line| serde_json::from_slice(line).ok()).collect()
    }

    /// Waits for the first matching line, and returns its time.
    pub async fn first(&self, wanted: impl Fn(&Line) -> bool) -> i64 {
        loop {
            let lines = self.lines();
            match lines.iter().filter(|line| wanted(line)).map(|line| line.at).min() {
                Some(at) => return at,
                None => sleep(millis(20)).await,
            }
        }
    }

    /// The writes to this stream's rows.
    pub fn writes(&self) -> Vec<Write> {
        writes(&self.log())
    }

    /// The calls that wrote to this stream's rows.
    pub fn log(&self) -> Vec<Call> {
        let prefix = format!("{}:", self.stream);
        let mut log = self.world.dynamo_proxy.log();
        let is_ours = |key: &str| key.starts_with(&prefix);
        log.retain(|call| call.body["Key"]["lease_key"]["S"].as_str().is_some_and(is_ours));
        log
    }
}

/// Stops the producer, whose stream may be about to disappear.
impl Drop for Scene {
    fn drop(&mut self) {
        if let Some(producing) = &self.producing {
            producing.abort();
        }
    }
}

/// Converts an instant to epoch milliseconds.
pub fn epoch_ms(at: Instant) -> i64 {
    now_ms() - i64::try_from(at.elapsed().as_millis()).expect("the time fits an i64")
}
