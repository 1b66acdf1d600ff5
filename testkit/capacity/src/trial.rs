//! One invocation of one build in one scene, against stand-ins of its own.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::args::Args;
use crate::figures::{Figures, Observation};
use crate::function::cpu_quota;
use crate::function::environment::Variables;
use crate::function::logs::Log;
use crate::function::process::{Limits, Process};
use crate::scene::{Handler, Scene};
use crate::services::dynamo::{TABLE, TOTALS};
use crate::services::kinesis::{changes, fan_out};
use crate::services::tls::Certificates;
use crate::stand_ins::StandIns;
use crate::timeline::Timeline;
use crate::{Result, stream};

/// How long a function may run past its deadline. Lambda would kill it at once, but its summary is worth having.
const OVERRUN: Duration = Duration::from_secs(15);

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// A binary under test.
pub struct Build {
    pub name: &'static str,
    pub binary: PathBuf,
    /// The variables of its template.
    pub defaults: Variables,
    /// Variables from the command line; an empty value removes one.
    pub overrides: Vec<(String, String)>,
}

pub async fn run(
    build: &Build,
    scene: &Scene,
    args: &Args,
    certificates: &Certificates,
) -> Result<Figures> {
    let margin = variables(build, scene).get("LEASEHOLD_MARGIN_MS").and_then(|ms| ms.parse().ok());
    let margin = margin.map_or(Duration::MAX, Duration::from_millis);
    let timeline = Timeline::start(Duration::from_secs(scene.seconds), margin);
    let stand_ins = StandIns::start(scene, &timeline, &args.platform, certificates).await?;
    run_against(&stand_ins, &timeline, build, scene, args, certificates).await
}

/// Like [`run`], with stand-ins that the caller has started.
pub async fn run_against(
    stand_ins: &StandIns,
    timeline: &Timeline,
    build: &Build,
    scene: &Scene,
    args: &Args,
    certificates: &Certificates,
) -> Result<Figures> {
    let directory = tempfile::tempdir()?;
    let authority = directory.path().join("authority.pem");
    fs::write(&authority, &certificates.authority_pem)?;
    let log_name = format!("{}.{}.log", scene.name.replace('/', "-"), build.name);
    let log = args.log.as_deref().unwrap_or(directory.path()).join(log_name);

    let mut command = command(&build.binary, &log)?;
    command
        .envs(variables(build, scene))
        .envs(stand_ins.endpoints())
        .env("SSL_CERT_FILE", &authority);
    let cores = cpu_quota::cores(scene.memory_mb) * f64::from(args.platform.cpu_percent) / 100.0;
    let limits = Limits {
        cores: (!args.platform.unthrottled).then_some(cores),
        memory_bytes: (!args.platform.no_kill).then_some(u64::from(scene.memory_mb) << 20),
    };
    let process = Process::spawn(command, limits, Arc::clone(&stand_ins.invocation.started))
        .map_err(|error| format!("cannot run {}: {error}", build.binary.display()))?;
    eprintln!("{}: {} has pid {}", scene.name, build.name, process.pid);

    let observation = observe(process, stand_ins, timeline).await;
    let log = Log::parse(&String::from_utf8_lossy(&fs::read(log)?));
    let leases = stand_ins.dynamo.leases().await?;
    Ok(Figures::collect(scene, timeline, stand_ins, &observation, log, &leases))
}

/// Waits for the end of the invocation, and samples the function's CPU time at both ends of the steady state.
async fn observe(process: Process, stand_ins: &StandIns, timeline: &Timeline) -> Observation {
    let (mut at_start, mut at_end) = (None, None);
    let (mut delay, mut samples) = (Duration::ZERO, 0);
    loop {
        let due = timeline.now() + SAMPLE_INTERVAL;
        sleep(SAMPLE_INTERVAL).await;
        let (now, usage) = (timeline.now(), process.usage());
        delay += now.saturating_sub(due);
        samples += 1;
        if now >= timeline.window.start {
            at_start.get_or_insert(usage.cpu);
        }
        if now >= timeline.window.end {
            at_end.get_or_insert(usage.cpu);
        }
        let has_ended = usage.end.is_some() || stand_ins.invocation.outcome.get().is_some();
        if has_ended || now > timeline.deadline + OVERRUN {
            let usage = process.finish();
            let steady_cpu = at_end.unwrap_or(usage.cpu) - at_start.unwrap_or(usage.cpu);
            return Observation { usage, steady_cpu, timer_delay: delay / samples };
        }
    }
}

pub fn command(binary: &Path, log: &Path) -> Result<Command> {
    let log =
        File::create(log).map_err(|error| format!("cannot create {}: {error}", log.display()))?;
    let mut command = Command::new(binary);
    command.env_clear().stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(command)
}

pub fn variables(build: &Build, scene: &Scene) -> Variables {
    let (memory, lanes) = (scene.memory_mb.to_string(), scene.lanes.to_string());
    // Every call carries the token, so it has about the length of a real one.
    let token = "fake".repeat(250);
    let fixed = [
        ("AWS_ACCESS_KEY_ID", "fake"),
        ("AWS_SECRET_ACCESS_KEY", "fake"),
        ("AWS_SESSION_TOKEN", &token),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_REGION", "us-east-1"),
        ("AWS_LAMBDA_FUNCTION_NAME", "shard-processor"),
        ("AWS_LAMBDA_FUNCTION_VERSION", "$LATEST"),
        ("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", &memory),
        ("AWS_LAMBDA_INITIALIZATION_TYPE", "on-demand"),
        ("AWS_LAMBDA_LOG_FORMAT", "JSON"),
        ("AWS_LAMBDA_LOG_GROUP_NAME", "/aws/lambda/shard-processor"),
        ("AWS_LAMBDA_LOG_STREAM_NAME", "capacity"),
        ("LEASEHOLD_STREAMS", if scene.is_table { changes::STREAM_ARN } else { stream::NAME }),
        ("LEASEHOLD_TABLE", TABLE),
        ("LEASEHOLD_HANDLER", scene.handler.setting()),
        ("LEASEHOLD_PARALLELIZATION_FACTOR", &lanes),
        // The stream starts with the trial. Reading it from its first record lets the target detect every gap.
        ("LEASEHOLD_START_AT", "trim_horizon"),
    ];
    let mut variables = build.defaults.clone();
    variables.extend(
        fixed.iter().chain(&scene.variables).map(|&(name, value)| (name.into(), value.into())),
    );
    if scene.handler == Handler::Lambda {
        let timeout = scene.slow_calls.timeout_ms().to_string();
        variables.insert("LEASEHOLD_TARGET_TIMEOUT_MS".into(), timeout);
    }
    if scene.fan_out {
        variables.insert("LEASEHOLD_CONSUMER".into(), fan_out::CONSUMER.into());
    }
    if scene.is_transactional {
        variables.insert("LEASEHOLD_TRANSACTION_TABLES".into(), TOTALS.into());
    }
    variables.extend(build.overrides.iter().cloned());
    variables.retain(|_, value| !value.is_empty());
    variables
}
