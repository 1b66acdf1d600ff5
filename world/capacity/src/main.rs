//! Benchmarks the function as it is deployed: with Lambda's CPU share and memory size, over TLS, and within Kinesis's
//! read quota.
//!
//! A [`scene`] describes a workload. A [`trial`] runs one build in it, as a [`function`] that calls stand-in
//! [`services`], and yields [`figures`]. The trials of both builds run at the same time, and a [`report`] compares them.

mod ages;
mod args;
mod checkpoints;
mod figures;
mod function;
mod report;
mod scene;
mod services;
mod stand_ins;
mod stream;
mod timeline;
mod trial;

use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::args::Args;
use crate::function::environment;
use crate::report::Comparison;
use crate::scene::Scene;
use crate::services::tls::Certificates;
use crate::trial::Build;

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

#[tokio::main]
async fn main() -> ExitCode {
    // Returning shuts down the runtime, which drops the trials and so kills their functions.
    let result = tokio::select! {
        biased;
        result = interrupted() => result,
        result = run(Args::parse()) => result,
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}

async fn interrupted() -> Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = interrupt.recv() => Err("interrupted".into()),
        _ = terminate.recv() => Err("terminated".into()),
    }
}

async fn run(args: Args) -> Result<ExitCode> {
    if args.list {
        for scene in scene::all() {
            println!("{:<18}{}", scene.name, report::describe(&scene));
        }
        return Ok(ExitCode::SUCCESS);
    }
    if !cfg!(target_os = "linux") {
        return Err(
            "this benchmark needs Linux to measure another process's CPU time and memory".into()
        );
    }
    let scenes = args.selected_scenes()?;
    let benchmark = Arc::new(Benchmark::new(args)?);
    let comparisons = benchmark.compare_all(scenes).await?;
    if let Some(path) = &benchmark.args.json {
        write(path, &serde_json::to_string_pretty(&comparisons)?)?;
    }
    let mut code = ExitCode::SUCCESS;
    for Comparison { scene, current, .. } in &comparisons {
        if current.as_ref().is_some_and(|figures| figures.violations > 0) {
            eprintln!(
                "error: the current build skipped, reordered or altered records in {}",
                scene.name
            );
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

fn write(path: &Path, text: &str) -> Result<()> {
    Ok(fs::write(path, text)
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?)
}

/// What all scenes share.
struct Benchmark {
    args: Args,
    certificates: Certificates,
    baseline: Option<Build>,
    current: Option<Build>,
}

impl Benchmark {
    fn new(args: Args) -> Result<Self> {
        let baseline = args.baseline.clone().map(|binary| {
            let (defaults, overrides) = (environment::baseline(), args.baseline_env.clone());
            Build { name: "baseline", binary, defaults, overrides }
        });
        let current = args.current.clone().map(|binary| -> Result<Build> {
            let template = fs::read_to_string(&args.template).map_err(|error| {
                format!("cannot read {}: {error}; set --template", args.template.display())
            })?;
            let defaults = environment::from_template(&template)?;
            Ok(Build { name: "current", binary, defaults, overrides: args.env.clone() })
        });
        let current = current.transpose()?;
        if let Some(directory) = &args.log {
            fs::create_dir_all(directory)?;
        }
        stream::prepare_payloads();
        Ok(Self { args, certificates: Certificates::generate()?, baseline, current })
    }

    /// Runs `--jobs` scenes at a time and prints each table when its scene ends.
    async fn compare_all(self: &Arc<Self>, scenes: Vec<Scene>) -> Result<Vec<Comparison>> {
        let mut waiting = scenes.into_iter().enumerate();
        let (mut running, mut done) = (JoinSet::new(), Vec::new());
        loop {
            for (order, scene) in waiting.by_ref().take(self.args.jobs as usize - running.len()) {
                let benchmark = Arc::clone(self);
                running.spawn(async move { (order, benchmark.compare(scene).await) });
            }
            let Some(finished) = running.join_next().await else { break };
            let (order, comparison) = finished?;
            let comparison = comparison?;
            println!("{comparison}");
            done.push((order, comparison));
        }
        done.sort_by_key(|&(order, _)| order);
        Ok(done.into_iter().map(|(_, comparison)| comparison).collect())
    }

    async fn compare(&self, scene: Scene) -> Result<Comparison> {
        let (baseline, current) = tokio::try_join!(
            self.measure(self.baseline.as_ref(), &scene),
            self.measure(self.current.as_ref(), &scene)
        )?;
        Ok(Comparison::new(scene, baseline, current))
    }

    async fn measure(
        &self,
        build: Option<&Build>,
        scene: &Scene,
    ) -> Result<Option<figures::Figures>> {
        let Some(build) = build else { return Ok(None) };
        trial::run(build, scene, &self.args, &self.certificates).await.map(Some)
    }
}
