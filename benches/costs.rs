//! What a run costs for each shard of a stream, in instructions, as valgrind counts them: on any machine
//! the same, whatever else it does. `make costs`.
//!
//! A run in this process reads a stream in memory from the horizon to the tips, on a paused clock; each call
//! to the table takes a while, so that things happen one after the other. What it costs to set the scene is
//! counted alone and taken off. The figures of one kind of stream must be the same, however many shards it has.

#[path = "../tests/support/mod.rs"]
mod support;

use std::process::Command;
use std::time::Duration;

use leasehold::{Position, Run};
use support::Scene;

/// How much more or less than the first figure another one may be.
const OFF: f64 = 0.2;

/// Shards that are open where many are listed.
const OPEN: usize = 8;

/// What is read, and how many shards there are: open ones that are read to the tip; open ones that are held for
/// half a minute; listed ones, of which few are open, that are read to the tip.
const SCENES: [(&str, &[usize]); 3] = [
    ("open", &[250, 1_000, 4_000, 8_000]),
    ("held", &[250, 1_000, 4_000]),
    ("listed", &[128, 500, 1_000, 2_000]),
];

fn main() {
    // cargo adds `--bench` to what it is given.
    let arguments: Vec<_> = std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    match &arguments[..] {
        [what, shards, part] => play(what, shards.parse().expect("a number"), part == "run"),
        chosen => measure(chosen),
    }
}

/// Counts all scenes, or those that are chosen, and prints what each shard costs.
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
            let holds = (each / first - 1.0).abs() <= OFF;
            println!("{what:8} {shards:>7} {each:>24.0}   {first:.0} ± {:.0} %", OFF * 100.0);
            good &= holds;
        }
    }
    assert!(good, "what a shard costs depends on how many there are");
}

/// The instructions of a process of its own that plays this.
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
    collected.and_then(|count| count.trim().parse().ok()).expect("valgrind tells what it counted")
}

/// Sets a scene, and lets a run read it, if that `is_run`.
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
            // One that is closed has its record.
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

/// A stream whose shards were merged and split again, two after the other two, until it listed so many, of
/// which few are open.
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
