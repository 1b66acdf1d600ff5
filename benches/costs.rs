//! The instructions that a run spends per shard, counted by valgrind and so independent of the
//! machine's load. Run with `make bench NAME=costs`.
//!
//! A run reads a stream in memory from the horizon to the tip, on a paused clock. Table calls have
//! latency, so that events do not all coincide. The cost of the setup is counted separately and
//! subtracted. The cost per shard must not depend on the number of shards.

#[path = "../tests/support/mod.rs"]
mod support;

use std::process::Command;
use std::time::Duration;

use leasehold::{Position, Run};
use support::Scene;

/// The allowed relative deviation from a scenario's first figure.
const TOLERANCE: f64 = 0.2;

/// The number of open shards in the `listed` scenario.
const OPEN: usize = 8;

/// The scenarios and their shard counts: open shards read to the tip, open shards held for 30 s,
/// and many listed shards of which few are open.
const SCENES: [(&str, &[usize]); 3] = [
    ("open", &[250, 1_000, 4_000, 8_000]),
    ("held", &[250, 1_000, 4_000]),
    ("listed", &[128, 500, 1_000, 2_000]),
];

fn main() {
    // Ignore the `--bench` that cargo appends.
    let arguments: Vec<_> = std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    match &arguments[..] {
        [what, shards, part] => play(what, shards.parse().expect("a number"), part == "run"),
        chosen => measure(chosen),
    }
}

/// Measures the chosen scenarios, or all, and prints the cost per shard.
fn measure(chosen: &[String]) {
    let mut good = true;
    println!("{:8} {:>7} {:>24}   must", "", "shards", "instructions per shard");
    for (what, sizes) in SCENES {
        if !chosen.is_empty() && !chosen.iter().any(|name| name == what) {
            continue;
        }
        let mut first = None;
        for shards in sizes {
            let each = (count(what, *shards, "run") - count(what, *shards, "set")) / *shards as f64;
            let first = *first.get_or_insert(each);
            let holds = (each / first - 1.0).abs() <= TOLERANCE;
            println!("{what:8} {shards:>7} {each:>24.0}   {first:.0} ± {:.0} %", TOLERANCE * 100.0);
            good &= holds;
        }
    }
    assert!(good, "the cost per shard depends on the number of shards");
}

/// Counts the instructions of a child process that runs this scenario.
fn count(what: &str, shards: usize, part: &str) -> f64 {
    let this = std::env::current_exe().expect("this program has a path");
    let played = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(this)
        .args([what, &shards.to_string(), part])
        .output()
        .expect("valgrind can be started (Debian's package valgrind)");
    let stderr = String::from_utf8_lossy(&played.stderr).into_owned();
    assert!(played.status.success(), "{stderr}");
    let collected = stderr.lines().find_map(|line| line.split("Collected :").nth(1));
    collected.and_then(|count| count.trim().parse().ok()).expect("valgrind prints its count")
}

/// Sets up a scenario and, if `is_run`, reads it.
fn play(what: &str, shards: usize, is_run: bool) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let mut scene = if what == "listed" { resharded(shards) } else { Scene::new(shards) };
        scene.table = scene.table.with_latency(1);
        let listed = scene.stream.shards();
        for shard in &listed {
            // This does nothing for a closed shard, which already has its record.
            scene.stream.put(shard, "key", "data");
        }
        if is_run {
            let run = match what {
                "held" => Run::lasting(Duration::from_secs(30)),
                _ => Run::lasting(Duration::from_secs(3_600)).stop_when_caught_up(true),
            };
            let summary = scene.noting(Position::TrimHorizon).run(run).await;
            assert_eq!(summary.expect("it succeeds").records as usize, listed.len());
        }
    });
}

/// A stream whose neighbouring shards were merged and split in turn until it lists about `shards`.
fn resharded(shards: usize) -> Scene {
    let scene = Scene::new(OPEN);
    let mut open = scene.stream.shards();
    let put = |shard: &str| scene.stream.put(shard, "key", "data");
    for at in (0..OPEN - 1).cycle().take((shards - OPEN) / 3) {
        let pair = &mut open[at..at + 2];
        pair.iter().for_each(|shard| drop(put(shard)));
        let merged = scene.stream.merge(&pair[0], &pair[1]);
        put(&merged);
        pair.clone_from_slice(&scene.stream.split(&merged));
    }
    scene
}
