//! Exactly-once writes when shards share an item, under the testkit's model of DynamoDB's conflicts.
//!
//! Each scene is measured with the function binary in `SHARD_PROCESSOR`, with an earlier release's if `OLD_PROCESSOR`
//! names one, and most with a handler that sends the same writes as plain `UpdateItem`s. Every measurement with
//! transactions fails unless the totals are exact. The arguments are the seconds per measurement, and parts of the
//! scenes' names.

mod handler;
#[path = "../../tests/support/processes.rs"]
mod processes;
mod trial;

use std::time::Duration;

use handler::Workload;
use processes::{millis, secs};
use trial::{Backlogs, Figures, Reader, Scene, Traffic};

fn scenes() -> [Scene; 11] {
    let backlog = |name, workload, processes, call| Scene {
        name,
        workload,
        call,
        slowdown: Duration::ZERO,
        processes,
        traffic: Traffic::Backlog(16),
        settings: &[("LEASEHOLD_BATCH_SIZE", "4")],
    };
    let live = |name, settings| Scene {
        traffic: Traffic::Live,
        settings,
        ..backlog(name, Workload::PerKey, 1, Duration::ZERO)
    };
    let putting = |name, workload| Scene {
        traffic: Traffic::Backlog(48),
        ..backlog(name, workload, 1, millis(20))
    };
    let windowed =
        &[("LEASEHOLD_BATCH_SIZE", "1000"), ("LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS", "5")];
    [
        backlog("counter, one process", Workload::Counter, 1, Duration::ZERO),
        backlog("counter, four processes", Workload::Counter, 4, Duration::ZERO),
        backlog("version, one process", Workload::Version, 1, millis(20)),
        backlog("version, four processes", Workload::Version, 4, millis(20)),
        backlog("disjoint", Workload::PerShard, 1, millis(20)),
        live("live, default batches", &[]),
        live("live, window of 5 s", windowed),
        Scene {
            slowdown: millis(280),
            traffic: Traffic::Backlog(64),
            ..backlog("sparse overlaps", Workload::Sparse, 1, Duration::ZERO)
        },
        putting("puts, conditional", Workload::PutVersion),
        putting("puts, unconditional", Workload::PutLatest),
        Scene {
            // More would only queue at the stand-in, which writes one action at a time.
            traffic: Traffic::Backlog(2),
            settings: &[("LEASEHOLD_BATCH_SIZE", "1000")],
            ..backlog("varying records", Workload::Varying, 1, Duration::ZERO)
        },
    ]
}

#[tokio::main]
async fn main() {
    let arguments = std::env::args().skip(1).filter(|argument| !argument.starts_with('-'));
    let (numbers, names): (Vec<_>, Vec<_>) = arguments.partition(|it| it.parse::<u64>().is_ok());
    let time = secs(numbers.first().and_then(|number| number.parse().ok()).unwrap_or(20));
    let is_wanted =
        |scene: &Scene| names.is_empty() || names.iter().any(|name| scene.name.contains(name));
    let new = processes::binary();
    let old = std::env::var("OLD_PROCESSOR").ok();
    let mut backlogs = Backlogs::default();
    for scene in scenes().into_iter().filter(is_wanted) {
        println!("\n{}", scene.name);
        println!(
            "        records/s  of old  commits/s  actions/commit  cancelled/commit  longest wait  blocked  given up  \
             write units/record  CPU"
        );
        let mut measure = async |binary, is_transactional| {
            scene.measure(&mut backlogs, Reader { binary, is_transactional }, time).await
        };
        let mut old_rate = None;
        if let Some(old) = &old {
            let figures = measure(old, true).await;
            print_row("old", &figures, None);
            old_rate = Some(figures.records_per_second);
        }
        print_row("new", &measure(&new, true).await, old_rate);
        if scene.workload.has_plain_form() {
            print_row("plain", &measure(&new, false).await, None);
        }
    }
}

fn print_row(name: &str, figures: &Figures, old_rate: Option<f64>) {
    let Figures { records_per_second, blocked, given_up, units_per_record, cpu_percent, .. } =
        figures;
    let shown = |value: Option<f64>, unit| value.map_or("-".into(), |it| format!("{it:.2}{unit}"));
    let ratio = shown(old_rate.map(|old| records_per_second / old), "");
    let commits = shown(figures.commits_per_second, "");
    let actions = shown(figures.actions_per_commit, "");
    let cancelled = shown(figures.cancellations_per_commit, "");
    let wait = shown(figures.longest_wait.map(|wait| wait.as_secs_f64()), " s");
    println!(
        "  {name:5} {records_per_second:9.1} {ratio:>7} {commits:>10} {actions:>15} {cancelled:>17} {wait:>13} \
         {blocked:8} {given_up:9} {units_per_record:19.2} {cpu_percent:3.0}%"
    );
}
