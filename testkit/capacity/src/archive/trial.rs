//! One invocation of the archive, or of `count`, on shards of JSON.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::audit::{self, Audit};
use super::{BATCH_SIZE, LENGTH, MEMORY_MB, WINDOW};
use crate::benchmark::Benchmark;
use crate::function::logs::Warning;
use crate::scene::{Handler, Payload, Scene};
use crate::services::s3::S3;
use crate::services::server::Server;
use crate::stand_ins::StandIns;
use crate::timeline::Timeline;
use crate::trial::{self, Build};
use crate::{Result, orders};

/// The template's.
const MARGIN: Duration = Duration::from_secs(5);
/// A reader that keeps up has handled all but the last few batches.
const MOST_BACKLOG_SECONDS: f64 = 10.0;

pub struct Setup<'a> {
    pub name: &'static str,
    pub binary: &'a Path,
    pub shards: usize,
    /// `None` for `count`.
    pub window: Option<Duration>,
}

/// Rates cover the last 300 s before the margin: one window's worth of batches and joins.
pub struct Figures {
    pub outcome: String,
    pub offered_per_second: f64,
    /// Those read from Kinesis. The reader reads only a batch ahead of its handler.
    pub records_per_second: f64,
    pub age_p99_seconds: f64,
    /// The records after the last checkpoints, as seconds of traffic.
    pub backlog_seconds: f64,
    pub lost_leases: u64,
    pub writes_per_shard: f64,
    pub reads_per_shard: f64,
    pub peak_mib: f64,
    pub cpu_percent_of_quota: f64,
    pub cpu_seconds_per_gb: f64,
    pub stand_in_delay_ms: f64,
    pub warnings: Vec<Warning>,
    pub audit: Audit,
}

impl Figures {
    pub fn keeps_up(&self) -> bool {
        self.outcome == "ok"
            && self.lost_leases == 0
            && self.audit.late == 0
            && self.backlog_seconds <= MOST_BACKLOG_SECONDS
    }
}

/// A trial that has ended, and whose objects are still to be checked.
pub struct Ended {
    figures: Figures,
    scene: Scene,
    timeline: Timeline,
    window: Option<Duration>,
    s3: Arc<S3>,
}

impl Ended {
    pub fn audit(mut self) -> Result<Figures> {
        if let Some(window) = self.window {
            self.figures.audit =
                audit::audit(&self.s3.state(), &self.scene.traffic, &self.timeline, window)?;
        }
        Ok(self.figures)
    }
}

pub async fn run(benchmark: &Benchmark, setup: &Setup<'_>) -> Result<Ended> {
    let Benchmark { args, certificates, .. } = benchmark;
    let scene = scene(setup);
    let mut timeline = Timeline::start(LENGTH, MARGIN);
    timeline.window.start = timeline.window.end - WINDOW;
    let stand_ins = StandIns::start(&scene, &timeline, &args.platform, certificates).await?;
    let s3 = Arc::new(S3::new(timeline.clone(), args.platform.seed));
    let s3_server = Server::tls(Arc::clone(&s3), certificates, None)?;

    let build = build(benchmark, setup, &s3_server)?;
    let common =
        trial::run_against(&stand_ins, &timeline, &build, &scene, args, certificates).await?;

    let shards = setup.shards as f64;
    let records_per_second = stand_ins.kinesis.state().steady_served as f64 / WINDOW.as_secs_f64();
    let gb_per_second = records_per_second * orders::BYTES as f64 / 1e9;
    let arrived = common.offered_per_second * timeline.window.end.as_secs_f64();
    let steady_writes = s3.state().steady_writes;
    let steady_reads = s3.state().steady_reads;
    let figures = Figures {
        offered_per_second: common.offered_per_second,
        records_per_second,
        age_p99_seconds: common.age_p99_ms.map_or(f64::NAN, |ms| ms as f64 / 1000.0),
        backlog_seconds: (arrived - common.records as f64).max(0.0) / common.offered_per_second,
        lost_leases: common.lost_leases.unwrap_or(setup.shards as u64),
        writes_per_shard: steady_writes as f64 / shards,
        reads_per_shard: steady_reads as f64 / shards,
        peak_mib: common.peak_mib,
        cpu_percent_of_quota: common.cpu_percent_of_quota,
        cpu_seconds_per_gb: common.cpu_ms_per_shard_second * shards / 1000.0 / gb_per_second,
        stand_in_delay_ms: common.stand_in_delay_ms,
        outcome: common.outcome,
        warnings: common.warnings,
        audit: Audit::default(),
    };
    Ok(Ended { figures, scene, timeline, window: setup.window, s3 })
}

/// Like `count`, the archive invokes no target, so its progress is that of its checkpoints.
fn scene(setup: &Setup) -> Scene {
    let mut scene = Scene::new(setup.name, setup.shards, 1000.0);
    scene.handler = Handler::Count;
    scene.memory_mb = MEMORY_MB;
    scene.traffic.sizes = vec![orders::BYTES];
    scene.traffic.payload = Payload::Orders;
    scene
}

fn build(benchmark: &Benchmark, setup: &Setup, s3: &Server) -> Result<Build> {
    let current = benchmark.current.as_ref().ok_or("--archive needs --current")?;
    let mut variables = vec![
        ("LEASEHOLD_BATCH_SIZE", BATCH_SIZE.to_string()),
        ("LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS", "30".to_owned()),
    ];
    if let Some(window) = setup.window {
        variables.extend([
            ("ARCHIVE_BUCKET", "archive".to_owned()),
            ("AWS_ENDPOINT_URL_S3", format!("https://{}", s3.address)),
            ("LEASEHOLD_HANDLER", String::new()),
            ("LEASEHOLD_TARGET_TIMEOUT_MS", "120000".to_owned()),
            ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", window.as_secs().to_string()),
        ]);
    }
    let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value));
    Ok(Build {
        name: current.name,
        binary: setup.binary.to_owned(),
        defaults: current.defaults.clone(),
        overrides: variables.chain(current.overrides.clone()).collect(),
    })
}
