//! Measures hand-overs and take-overs on real processes. Run `make bench NAME=takeover`.
//!
//! The processes and stand-ins share this machine, so any other load affects the figures.

mod gaps;
#[path = "../../tests/support/processes.rs"]
mod processes;
mod report;
mod scene;

use report::Report;

#[tokio::main]
async fn main() {
    let mut report = Report::default();
    gaps::measure(&mut report).await;
    report.print();
}
