//! The command line.

use std::path::PathBuf;

use clap::{Parser, value_parser};
use serde::Serialize;

use crate::Result;
use crate::scene::{self, Handler, Scene};
use crate::schedule::Story;
use crate::stream::LARGEST_RECORD;

/// Benchmarks release builds of the function under Lambda's CPU and memory limits.
///
/// Exits with 1 if the current build skips, reorders or alters a record, and with 2 if the benchmark cannot run.
#[derive(Debug, Parser)]
#[command(name = "leasehold-capacity")]
pub struct Args {
    /// Scenes or sweeps to run, or `all`. Without one, the flags below modify 16 full shards for `lambda:`.
    pub scenes: Vec<String>,
    /// Instead of scenes, run the current build as a relay with short ticks. Exits with 1 if a target is missed.
    #[arg(long, value_delimiter = ',', requires = "current", conflicts_with = "scenes")]
    pub schedule: Vec<Story>,
    /// Instead of scenes, run this build of examples/archive beside `count`, and beside the earlier build that
    /// --baseline then names. Exits with 1 if a target is missed.
    #[arg(long, value_name = "PATH", requires = "current", conflicts_with_all = ["scenes", "schedule"])]
    pub archive: Option<PathBuf>,
    /// List the scenes and exit.
    #[arg(long)]
    pub list: bool,
    /// The release binary of the last release.
    #[arg(long, value_name = "PATH", required_unless_present_any = ["current", "list"])]
    pub baseline: Option<PathBuf>,
    /// The release binary to compare with the baseline.
    #[arg(long, value_name = "PATH")]
    pub current: Option<PathBuf>,
    /// The template that defines the current build's environment.
    #[arg(long, value_name = "FILE", default_value = "template.yaml")]
    pub template: PathBuf,
    /// Set a variable of the current build; an empty value removes it.
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    pub env: Vec<(String, String)>,
    /// Set a variable of the baseline; an empty value removes it.
    #[arg(long, value_name = "NAME=VALUE", value_parser = variable)]
    pub baseline_env: Vec<(String, String)>,
    /// The number of scenes to run at once. At 128 MB, two builds and their stand-ins need about a third of a core.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u32).range(1..))]
    pub jobs: u32,
    /// Run each scene this many times, and print the medians.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(1..), conflicts_with = "log")]
    pub pairs: u8,

    /// The invocation's timeout.
    #[arg(long, help_heading = "Scene", value_parser = value_parser!(u64).range(3..=1800))]
    seconds: Option<u64>,
    /// The memory size, which also sets the CPU share.
    #[arg(long, help_heading = "Scene", value_name = "MB", value_parser = value_parser!(u32).range(128..=10240))]
    memory: Option<u32>,
    /// The number of shards.
    #[arg(long, help_heading = "Scene", value_parser = value_parser!(u32).range(1..=100_000))]
    shards: Option<u32>,
    /// Records per second and shard.
    #[arg(long, help_heading = "Scene", value_parser = rate)]
    rate: Option<f64>,
    /// Records per shard at the start.
    #[arg(long, help_heading = "Scene", value_parser = value_parser!(u64).range(..=1_000_000_000))]
    backlog: Option<u64>,
    /// A repeating pattern of record sizes in bytes, such as `1000` or `200,480000x16`.
    #[arg(long, help_heading = "Scene", value_delimiter = ',', value_parser = size_run)]
    size: Vec<(usize, u16)>,
    /// The parallelization factor.
    #[arg(long, help_heading = "Scene", value_parser = value_parser!(u8).range(1..=10))]
    lanes: Option<u8>,
    /// The function's handler.
    #[arg(long, help_heading = "Scene")]
    handler: Option<Handler>,

    /// Write all figures as JSON.
    #[arg(long, help_heading = "Output", value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Keep the functions' logs in this directory.
    #[arg(long, help_heading = "Output", value_name = "DIR")]
    pub log: Option<PathBuf>,

    #[command(flatten, next_help_heading = "Platform")]
    pub platform: Platform,
}

/// How Lambda and the services behave.
#[derive(Debug, clap::Args, Serialize)]
pub struct Platform {
    /// Do not limit the CPU.
    #[arg(long)]
    pub unthrottled: bool,
    /// The percentage of Lambda's CPU share that a scene's function gets, to imitate a slower host.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u8).range(1..=100), conflicts_with = "unthrottled")]
    pub cpu_percent: u8,
    /// Do not kill a function that exceeds its memory size, to see its peak.
    #[arg(long)]
    pub no_kill: bool,
    /// The highest HTTP version that Kinesis and Lambda offer. DynamoDB always uses HTTP/1.1.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(1..=2))]
    pub http: u8,
    /// Concurrent streams on one HTTP/2 connection to Kinesis.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    pub kinesis_streams: u32,
    /// The duration of the target function, in addition to 2 to 6 ms of latency.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u64).range(..=900_000))]
    pub target_ms: u64,
    /// The seed of the latencies.
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

impl Args {
    /// The selected scenes, modified and repeated as the flags say.
    pub fn selected_scenes(&self) -> Result<Vec<Scene>> {
        let mut scenes = scene::all();
        let selects = |name: &String, scene: &Scene| name == "all" || scene.matches(name);
        if let Some(name) = self.scenes.iter().find(|name| !scenes.iter().any(|s| selects(name, s)))
        {
            return Err(format!("there is no scene `{name}`; see --list").into());
        }
        scenes.retain(|scene| self.scenes.iter().any(|name| selects(name, scene)));
        if scenes.is_empty() {
            scenes.push(Scene::new("custom", 16, 1000.0));
        }
        scenes.iter_mut().for_each(|scene| self.modify(scene));
        Ok(scenes.into_iter().flat_map(|scene| vec![scene; self.pairs.into()]).collect())
    }

    fn modify(&self, scene: &mut Scene) {
        scene.seconds = self.seconds.unwrap_or(scene.seconds);
        scene.memory_mb = self.memory.unwrap_or(scene.memory_mb);
        scene.handler = self.handler.unwrap_or(scene.handler);
        scene.lanes = self.lanes.unwrap_or(scene.lanes);
        let traffic = &mut scene.traffic;
        traffic.shards = self.shards.map_or(traffic.shards, |shards| shards as usize);
        traffic.rate = self.rate.unwrap_or(traffic.rate);
        traffic.backlog = self.backlog.unwrap_or(traffic.backlog);
        if !self.size.is_empty() {
            traffic.sizes =
                self.size.iter().flat_map(|&(size, count)| vec![size; count.into()]).collect();
        }
    }
}

fn variable(text: &str) -> Result<(String, String)> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

fn rate(text: &str) -> Result<f64> {
    let rate = text.parse().ok().filter(|rate| (0.0..=1e6).contains(rate));
    Ok(rate.ok_or("expected a number from 0 to 1000000")?)
}

fn size_run(text: &str) -> Result<(usize, u16)> {
    let (size, count) = text.split_once('x').unwrap_or((text, "1"));
    let (size, count) = (size.parse()?, count.parse()?);
    if size > LARGEST_RECORD || count == 0 {
        return Err(
            format!("expected up to {LARGEST_RECORD} bytes and a count of at least 1").into()
        );
    }
    Ok((size, count))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenes(line: &str) -> Result<Vec<Scene>> {
        Args::try_parse_from(format!("capacity --current x {line}").split(' '))?.selected_scenes()
    }

    #[test]
    fn flags_modify_every_step_of_a_sweep() {
        let scenes = scenes("spike --size 1,2x3").unwrap();
        assert_eq!(scenes.len(), 3);
        assert!(scenes.iter().all(|scene| scene.traffic.sizes == [1, 2, 2, 2]));
    }

    #[test]
    fn invalid_input_is_rejected() {
        for line in ["nothing", "--size 1x0", "--size 10485761", "--rate NaN", "--env A"] {
            assert!(scenes(line).is_err(), "{line}");
        }
    }
}
