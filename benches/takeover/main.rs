//! Measures take-over, fairness and 1,000 shards on real processes. Run `make bench NAME=takeover`, or choose
//! parts with `make bench NAME=takeover ARGS="takeover fairness scale"`.
//!
//! The processes and stand-ins share this machine, so any other load affects the figures.

mod fairness;
mod gaps;
#[path = "../../tests/support/processes.rs"]
mod processes;
mod report;
mod scale;
mod scene;

use report::Report;

#[tokio::main]
async fn main() {
    // Ignore the `--bench` that cargo appends.
    let chosen: Vec<_> = std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    let wants = |part: &str| chosen.is_empty() || chosen.iter().any(|name| name == part);
    let mut report = Report::default();
    if wants("takeover") {
        gaps::measure(&mut report).await;
    }
    if wants("fairness") {
        fairness::measure(&mut report).await;
    }
    if wants("scale") {
        scale::measure(&mut report).await;
    }
    report.print();
}
