//! Starts a process for each tick, as the schedule does, against one set of stand-ins.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tokio::time::sleep;

use super::trouble::{Trouble, TroubledKinesis, TroubledTarget};
use crate::Result;
use crate::benchmark::Benchmark;
use crate::function::cpu_quota;
use crate::function::invocation::Invocation;
use crate::function::logs::Log;
use crate::function::process::{Limits, Process};
use crate::scene::Scene;
use crate::services::server::Server;
use crate::stand_ins::StandIns;
use crate::stream::Position;
use crate::timeline::Timeline;
use crate::trial;

/// The template's schedule, shortened.
pub const TICK: Duration = Duration::from_secs(20);
pub const RUN: Duration = Duration::from_secs(180);
const RELAY_MS: &str = "45000";

/// The state of the relay at the end of a tick.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub working: usize,
    /// Records that exist and have not been delivered.
    pub backlog: u64,
    /// The age of the oldest of those.
    pub lag_secs: i64,
}

struct Run {
    process: Process,
    invocation: Invocation,
    kinesis: Arc<TroubledKinesis>,
    _servers: [Server; 2],
}

pub struct Relay<'a> {
    benchmark: &'a Benchmark,
    scene: Scene,
    trouble: Option<Trouble>,
    timeline: Timeline,
    stand_ins: StandIns,
    directory: TempDir,
    invocations: Vec<Run>,
    logs: Vec<PathBuf>,
}

impl<'a> Relay<'a> {
    pub async fn start(
        benchmark: &'a Benchmark,
        mut scene: Scene,
        trouble: Option<Trouble>,
    ) -> Result<Self> {
        scene.variables.push(("LEASEHOLD_RELAY_MS", RELAY_MS));
        let (certificates, directory) = (&benchmark.certificates, tempfile::tempdir()?);
        fs::write(directory.path().join("authority.pem"), &certificates.authority_pem)?;
        let timeline = Timeline::start(RUN, Duration::ZERO);
        let platform = &benchmark.args.platform;
        let stand_ins = StandIns::start(&scene, &timeline, platform, certificates).await?;
        let (invocations, logs) = (Vec::new(), Vec::new());
        Ok(Self { benchmark, scene, trouble, timeline, stand_ins, directory, invocations, logs })
    }

    pub fn now(&self) -> Duration {
        self.timeline.now()
    }

    /// Starts an invocation in a new process.
    pub async fn invoke(&mut self, event: &str) -> Result<()> {
        self.invoke_for(RUN, event).await
    }

    async fn invoke_for(&mut self, length: Duration, event: &str) -> Result<()> {
        let Benchmark { args, certificates, current, .. } = self.benchmark;
        let build = current.as_ref().ok_or("a schedule needs --current")?;
        let mut timeline = self.timeline.clone();
        timeline.deadline = self.now() + length;
        let invocation = Invocation::queue(timeline, event).await;
        let (kinesis, trouble) = (Arc::clone(&self.stand_ins.kinesis), self.trouble);
        let kinesis = Arc::new(TroubledKinesis { kinesis, trouble, has_read: false.into() });
        let target = Arc::new(TroubledTarget(Arc::clone(&self.stand_ins.target), trouble));
        let servers = [
            Server::tls(Arc::clone(&kinesis), certificates, Some(args.platform.kinesis_streams))?,
            Server::tls(target, certificates, Some(128))?,
        ];

        let name = format!("{}.{:02}.log", self.scene.name, self.logs.len());
        let log = args.log.as_deref().unwrap_or(self.directory.path()).join(name);
        let mut command = trial::command(&build.binary, &log)?;
        command
            .envs(trial::variables(build, &self.scene))
            .envs(self.stand_ins.endpoints())
            .env("SSL_CERT_FILE", self.directory.path().join("authority.pem"))
            .env("AWS_LAMBDA_RUNTIME_API", invocation.address().to_string())
            .env("AWS_ENDPOINT_URL_KINESIS", format!("https://{}", servers[0].address))
            .env("AWS_ENDPOINT_URL_LAMBDA", format!("https://{}", servers[1].address));
        let limits = Limits {
            cores: Some(cpu_quota::cores(self.scene.memory_mb)),
            memory_bytes: Some(u64::from(self.scene.memory_mb) << 20),
        };
        let process = Process::spawn(command, limits, Arc::clone(&invocation.started))?;
        self.invocations.push(Run { process, invocation, kinesis, _servers: servers });
        self.logs.push(log);
        Ok(())
    }

    /// Plays one invocation of this `length` to its end, alone. Returns its summary and its peak memory.
    pub async fn run_alone(&mut self, length: Duration) -> Result<(Value, u64)> {
        self.invoke_for(length, "{}").await?;
        sleep(length).await;
        let run = self.invocations.pop().ok_or("no invocation was started")?;
        let usage = run.process.usage();
        let summary = run.invocation.outcome.get().and_then(|outcome| outcome.summary.clone());
        let failure = || format!("a run of {} failed: {:?}", self.scene.name, usage.end);
        Ok((summary.ok_or_else(failure)?, usage.peak_bytes))
    }

    /// Starts an invocation, and waits until the next is due.
    pub async fn tick(&mut self) -> Result<Sample> {
        self.invoke("{}").await?;
        sleep(TICK).await;
        if let Some(end) = self.invocations.iter().find_map(|run| run.process.usage().end) {
            return Err(format!("a process of {} ended: {end:?}", self.scene.name).into());
        }
        self.invocations.retain(|run| run.invocation.outcome.get().is_none());
        let (traffic, now, positions) = (&self.scene.traffic, self.now(), self.positions());
        let next = || (0..).zip(&positions).map(|(shard, &index)| Position { shard, index });
        let oldest_ms = next().map(|at| traffic.arrival_ms(at)).min().unwrap_or(0);
        let is_working = |run: &&Run| run.kinesis.has_read.load(Ordering::Relaxed);
        let sample = Sample {
            working: self.invocations.iter().filter(is_working).count(),
            backlog: next()
                .map(|at| traffic.available(at.shard, now).saturating_sub(at.index))
                .sum(),
            lag_secs: (now.as_millis() as i64 - oldest_ms).max(0) / 1000,
        };
        eprintln!("{} at {} s: {sample:?}", self.scene.name, now.as_secs());
        Ok(sample)
    }

    pub async fn ticks(&mut self, ticks: u32) -> Result<Vec<Sample>> {
        let mut samples = Vec::new();
        for _ in 0..ticks {
            samples.push(self.tick().await?);
        }
        Ok(samples)
    }

    /// Sends SIGKILL to every process.
    pub fn kill_all(&mut self) {
        self.invocations.clear();
    }

    /// For each shard, how many of its records have been delivered.
    pub fn positions(&self) -> Vec<u64> {
        self.stand_ins.target.deliveries().next.clone()
    }

    /// The distinct records delivered, the repeats, and the violations.
    pub fn deliveries(&self) -> (u64, u64, u64) {
        let deliveries = self.stand_ins.target.deliveries();
        (deliveries.records, deliveries.repeats, deliveries.violations)
    }

    /// The distinct warnings and errors of all invocations.
    pub fn warnings(&self) -> Result<BTreeSet<String>> {
        let logs: Vec<_> = self.logs.iter().map(fs::read_to_string).collect::<Result<_, _>>()?;
        let warnings = Log::parse(&logs.join("\n")).warnings.into_iter();
        Ok(warnings.map(|warning| format!("{} × {}", warning.count, warning.message)).collect())
    }
}
