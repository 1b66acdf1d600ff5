//! Diagnoses of real runs, on a stream and a table in memory and a clock that is paused. Only `remedies` has made-up
//! figures.

mod bottlenecks;
mod remedies;
mod scene;
mod source;
mod trends;

use std::time::Duration;

fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn millis(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}
