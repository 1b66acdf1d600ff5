//! Compares two releases of the function on one stream.
//!
//! Prints the median ratio, and as a control that of the old release against itself.

use std::time::Duration;

use leasehold_testkit::World;

use super::{Cost, drain, median, reading};

/// The cost and cold start of the old release, the new one, and the old one again.
type Turn = [(Cost, Duration); 3];

pub async fn compare(world: &World, records: u64, pairs: usize, old: &str, new: &str) {
    let mut turns: Vec<Turn> = Vec::new();
    for turn in 0..pairs {
        let mut costs = Turn::default();
        // Rotate the order, so that going first favours neither.
        for step in 0..3 {
            let place = (turn + step) % 3;
            let binary = [old, new, old][place];
            let namespace = format!("turn-{turn}-{place}");
            let function = reading(world, binary, "count", &namespace).spawn().await;
            let cold = function.cold_start().await;
            costs[place] = (drain(&function, records).await, cold);
        }
        turns.push(costs);
        println!("turn {} of {pairs}", turn + 1);
    }
    println!("\n{:28} {:>10} {:>10} {:>8} {:>9}   must", "", "old", "new", "ratio", "control");
    let row = |what: &str, measure: &dyn Fn(&(Cost, Duration)) -> f64, must: &str| {
        let of = |place: usize| median(turns.iter().map(|turn| measure(&turn[place])));
        let against_old = |place: usize| {
            median(turns.iter().map(|turn| measure(&turn[place]) / measure(&turn[0])))
        };
        let (ratio, control) = (against_old(1), against_old(2));
        println!("{what:28} {:>10.2} {:>10.2} {ratio:>8.3} {control:>9.3}   {must}", of(0), of(1));
    };
    row("records/s, in thousands", &|(cost, _)| cost.per_second() / 1e3, ">= 1.0");
    row("CPU s per million records", &|(cost, _)| cost.cpu_per_million(), "<= 1.0");
    row("peak memory, MiB", &|(cost, _)| cost.peak_mib(), "<= 1.0");
    row("exec to first poll, ms", &|(_, cold)| cold.as_secs_f64() * 1e3, "<= 1.0");
}
