//! Runs `examples/archive` on full shards of JSON through one whole window, beside the last release's, `count` and
//! compression alone.

mod audit;
mod compression;
mod trial;

use std::path::Path;
use std::time::{Duration, SystemTime};

use tokio::time::sleep;

use self::trial::{Figures, Setup};
use crate::Result;
use crate::benchmark::Benchmark;

/// The settings that docs/archive.md advises.
const MEMORY_MB: u32 = 256;
const WINDOW: Duration = Duration::from_secs(300);
const BATCH_SIZE: usize = 3000;

/// A trial starts this long before a window, and goes on after its end until the joins and the catch-up are over.
const LEAD: Duration = Duration::from_secs(2);
const LENGTH: Duration = Duration::from_secs(360);

/// The most that the peak memory may grow if objects are five times as large.
const MEMORY_GROWTH: f64 = 1.25;

type Row = (&'static str, usize, fn(&Figures) -> f64);

const ROWS: &[Row] = &[
    ("offered records/s", 0, |f| f.offered_per_second),
    ("records/s", 0, |f| f.records_per_second),
    ("age when read, p99 (s)", 1, |f| f.age_p99_seconds),
    ("backlog at the end (s)", 1, |f| f.backlog_seconds),
    ("lost leases", 0, |f| f.lost_leases as f64),
    ("objects", 0, |f| f.audit.objects as f64),
    ("largest object (MB)", 1, |f| f.audit.largest as f64 / 1e6),
    ("objects not written in time", 0, |f| f.audit.late as f64),
    ("wrong objects", 0, |f| f.audit.wrong as f64),
    ("last join after its window (s)", 1, |f| f.audit.longest_delay.as_secs_f64()),
    ("S3 writes per shard and window", 1, |f| f.writes_per_shard),
    ("S3 reads per shard and window", 1, |f| f.reads_per_shard),
    ("peak memory (MiB)", 1, |f| f.peak_mib),
    ("CPU (% of quota)", 1, |f| f.cpu_percent_of_quota),
    ("CPU (s per GB)", 2, |f| f.cpu_seconds_per_gb),
    ("stand-in delay (ms)", 1, |f| f.stand_in_delay_ms),
];

/// Runs all trials at the same time, and prints their figures. Returns whether the archive met its targets.
pub async fn compare(benchmark: &Benchmark, archive: &Path) -> Result<bool> {
    let counter = &benchmark.current.as_ref().ok_or("--archive needs --current")?.binary;
    let baseline = benchmark.args.baseline.as_deref().ok_or("--archive needs --baseline")?;
    let setup = |name, binary, shards, window| Setup { name, binary, shards, window };
    let setups = [
        setup("count-8", counter, 8, None),
        setup("archive-4", archive, 4, Some(WINDOW)),
        setup("baseline-4", baseline, 4, Some(WINDOW)),
        setup("archive-4-60s", archive, 4, Some(WINDOW / 5)),
    ];
    crate::stream::prepare_orders();
    wait_for_a_window().await?;

    let run = |index: usize| trial::run(benchmark, &setups[index]);
    let (count, four, old, small, compression) =
        tokio::try_join!(run(0), run(1), run(2), run(3), compression::measure(WINDOW))?;
    // The audits take both cores, so they wait for the end of all trials.
    let figures = [count.audit()?, four.audit()?, old.audit()?, small.audit()?];
    print_table(&setups, &figures);

    let [count, four, _, small] = &figures;
    let floor = count.cpu_seconds_per_gb + compression.cpu_seconds_per_gb;
    println!(
        "compression alone: {:.2} s per GB, to 1/{:.1}; the archive takes {:.2} times count plus that",
        compression.cpu_seconds_per_gb,
        compression.ratio,
        four.cpu_seconds_per_gb / floor,
    );
    let targets = [
        ("keeps up with 4 shards", four.keeps_up()),
        ("objects have tens of MB", four.audit.largest > 20_000_000),
        ("objects are exact", figures.iter().all(|it| it.audit.wrong == 0)),
        ("no lease is lost", figures.iter().all(|it| it.lost_leases == 0)),
        ("memory does not grow with objects", four.peak_mib <= small.peak_mib * MEMORY_GROWTH),
    ];
    for (target, is_met) in targets {
        println!("{} {target}", if is_met { "ok    " } else { "MISSED" });
    }
    Ok(targets.iter().all(|&(_, is_met)| is_met))
}

/// Windows start at multiples of their length.
async fn wait_for_a_window() -> Result<()> {
    let now = SystemTime::UNIX_EPOCH.elapsed()?;
    let into_window = (now + LEAD).as_secs_f64() % WINDOW.as_secs_f64();
    let wait = WINDOW - Duration::from_secs_f64(into_window);
    eprintln!("waiting {} s for a window's start, and then {} s", wait.as_secs(), LENGTH.as_secs());
    sleep(wait).await;
    Ok(())
}

fn print_table(setups: &[Setup], figures: &[Figures]) {
    let line = |label: &str, cells: Vec<String>| {
        println!("{label:<32}{}", String::from_iter(cells.iter().map(|it| format!("{it:>16}"))));
    };
    line("", setups.iter().map(|setup| setup.name.to_owned()).collect());
    line("outcome", figures.iter().map(|it| it.outcome.clone()).collect());
    for &(label, decimals, value) in ROWS {
        line(label, figures.iter().map(|it| format!("{:.decimals$}", value(it))).collect());
    }
    for (setup, figures) in setups.iter().zip(figures) {
        for warning in &figures.warnings {
            println!("{}: {} x {} {}", setup.name, warning.count, warning.message, warning.example);
        }
    }
}
