//! Relays of real processes under Lambda's limits, with short ticks: recovery from a crash, and scaling out.

mod relay;
mod trouble;

use std::time::Duration;

use clap::ValueEnum;
use tokio::time::sleep;

use self::relay::{RUN, Relay, Sample, TICK};
use self::trouble::Trouble;
use crate::Result;
use crate::benchmark::Benchmark;
use crate::scene::{Scene, Surge};

const SHARDS: usize = 32;

/// What happens to a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Story {
    /// SIGKILL, and the recovery event a second later (30 s).
    Crash,
    /// Three times one run's capacity for ten ticks (up to 11 min).
    Surge,
    /// A record on which the target always fails (2 min).
    Poison,
    /// A target that takes a second for each batch (2 min).
    SlowTarget,
    /// A shard whose reads are all throttled (2 min).
    Throttled,
    /// 1,000 quiet shards (2 min).
    Quiet,
    /// Three runs of ten lanes, whose lead over a slow hot key fills the read-ahead (5 min).
    Lead,
    /// The same with records of 30 bytes, of which the lead holds many more (5 min).
    SmallLead,
}

/// What a story showed, and whether that meets its target.
struct Finding(String, bool);

/// Plays the selected stories. Returns whether all met their targets.
pub async fn play_all(benchmark: &Benchmark) -> Result<bool> {
    let mut has_met_all = true;
    for &story in &benchmark.args.schedule {
        let Finding(text, is_met) = play(story, benchmark).await?;
        println!("{} {story:?}: {text}", if is_met { "ok    " } else { "MISSED" });
        has_met_all &= is_met;
    }
    Ok(has_met_all)
}

async fn play(story: Story, benchmark: &Benchmark) -> Result<Finding> {
    let name = format!("{story:?}");
    let (scene, trouble) = match story {
        Story::Crash => (Scene::new(name, SHARDS, 20.0), None),
        Story::Surge => (surging(name, benchmark).await?, None),
        Story::Poison => (Scene::new(name, 4, 200.0), Some(Trouble::Poison)),
        Story::SlowTarget => (Scene::new(name, 4, 200.0), Some(Trouble::SlowTarget)),
        Story::Throttled => (Scene::new(name, 4, 200.0), Some(Trouble::Throttled)),
        Story::Quiet => (Scene::new(name, 1000, 0.2), None),
        Story::Lead => (with_hot_key(name, 1000), Some(Trouble::SlowKey)),
        Story::SmallLead => (with_hot_key(name, 30), Some(Trouble::SlowKey)),
    };
    let mut relay = Relay::start(benchmark, scene, trouble).await?;
    let Finding(text, is_met) = match story {
        Story::Crash => crash(&mut relay).await?,
        Story::Surge => surge(&mut relay).await?,
        Story::Quiet => quiet(&mut relay).await?,
        Story::Lead | Story::SmallLead => lead(&mut relay).await?,
        Story::Poison | Story::SlowTarget | Story::Throttled => lagging(&mut relay).await?,
    };
    relay.warnings()?.iter().for_each(|warning| println!("  {story:?} logged: {warning}"));
    let (records, repeats, violations) = relay.deliveries();
    let text = format!("{text}; {records} records, {repeats} repeated, {violations} skipped");
    Ok(Finding(text, is_met && violations == 0 && (repeats == 0 || story == Story::Crash)))
}

async fn crash(relay: &mut Relay<'_>) -> Result<Finding> {
    relay.tick().await?;
    relay.kill_all();
    let killed_at = relay.now();
    sleep(Duration::from_secs(1)).await;
    relay.invoke(r#"{"recover": true}"#).await?;
    let before = relay.positions();
    let is_stuck = |now: Vec<u64>| now.iter().zip(&before).any(|(now, before)| now == before);
    while is_stuck(relay.positions()) && relay.now() < killed_at + 2 * TICK {
        sleep(Duration::from_millis(50)).await;
    }
    let took = (relay.now() - killed_at).as_secs_f64();
    Ok(Finding(format!("every shard delivers again {took:.1} s after the kill"), took <= 15.0))
}

const TICKS_BEFORE: u32 = 2;
const SURGE_TICKS: u32 = 10;

/// Measures one run's capacity, and returns traffic that steps from a fifth of it to three times it.
async fn surging(name: String, benchmark: &Benchmark) -> Result<Scene> {
    let overload = Scene::new("Capacity", SHARDS, 1000.0);
    let mut relay = Relay::start(benchmark, overload, None).await?;
    relay.invoke("{}").await?;
    sleep(TICK / 2).await;
    let before = relay.deliveries().0;
    sleep(TICK).await;
    let capacity = (relay.deliveries().0 - before) as f64 / TICK.as_secs_f64();
    println!("  one run delivers {capacity:.0} records/s");
    let mut scene = Scene::new(name, SHARDS, capacity / 5.0 / SHARDS as f64);
    let at = |ticks: u32| (TICK * ticks).as_secs_f64();
    let during = at(TICKS_BEFORE)..at(TICKS_BEFORE + SURGE_TICKS);
    scene.traffic.surge = Some(Surge { during, factor: 15.0 });
    Ok(scene)
}

async fn surge(relay: &mut Relay<'_>) -> Result<Finding> {
    relay.ticks(TICKS_BEFORE).await?;
    let surge = relay.ticks(SURGE_TICKS).await?;
    let falls = surge.windows(2).position(|pair| pair[1].backlog < pair[0].backlog);
    let falls = falls.map(|index| index + 2);
    let (calm_at, mut is_one) = (relay.now(), false);
    while !is_one && relay.now() + TICK <= calm_at + 2 * RUN + TICK / 2 {
        is_one = relay.tick().await?.working == 1;
    }
    let text = format!(
        "the backlog falls {}, with up to {} runs; {} {} s after the surge",
        falls.map_or("never".to_owned(), |tick| format!("in tick {tick}")),
        most_working(&surge),
        if is_one { "one run again" } else { "still several runs" },
        (relay.now() - calm_at).as_secs(),
    );
    Ok(Finding(text, is_one && falls.is_some_and(|tick| tick <= 6)))
}

async fn lagging(relay: &mut Relay<'_>) -> Result<Finding> {
    let samples = relay.ticks(6).await?;
    let (working, lag) = (most_working(&samples), samples[5].lag_secs);
    let text = format!("at most {working} working run, with a lag of {lag} s");
    Ok(Finding(text, working == 1 && lag > 30))
}

async fn quiet(relay: &mut Relay<'_>) -> Result<Finding> {
    let samples = relay.ticks(6).await?;
    let unread = relay.positions().iter().filter(|records| **records == 0).count();
    let (working, lag) = (most_working(&samples), samples[5].lag_secs);
    let text = format!("{unread} shards unread, with {working} runs and a lag of {lag} s");
    Ok(Finding(text, unread == 0))
}

fn with_hot_key(name: String, record_size: usize) -> Scene {
    let mut scene = Scene { lanes: 10, ..Scene::new(name, 1, 0.0) };
    scene.traffic.backlog = 2_000_000;
    scene.traffic.sizes = vec![record_size];
    scene.traffic.has_hot_key = true;
    scene
}

/// A run that exceeds its memory is killed, which is an error.
async fn lead(relay: &mut Relay<'_>) -> Result<Finding> {
    let mut runs = Vec::new();
    let mut has_kept_leases = true;
    for _ in 0..3 {
        let (summary, peak_bytes) = relay.run_alone(Duration::from_secs(100)).await?;
        let lead = relay.deliveries().0 - relay.positions()[0];
        let lost = &summary["lost"];
        has_kept_leases &= *lost == 0;
        runs.push(format!(
            "a lead of {lead} records in {} MiB, {lost} lost leases",
            peak_bytes >> 20
        ));
    }
    Ok(Finding(runs.join("; "), has_kept_leases))
}

fn most_working(samples: &[Sample]) -> usize {
    samples.iter().map(|sample| sample.working).max().unwrap_or(0)
}
