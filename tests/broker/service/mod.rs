//! Runs that last for months, whose local decisions must expire (§as-the-next-run).
//!
//! | Module | Contents |
//! |---|---|
//! | `reopening` | Streams that are paused or fail while others continue |
//! | `handlers` | Handlers that return `NotStarted` |
//! | `expired` | Records that fail until they are past the retention |
//! | `rows` | Rows that fail, or that an operator reopens |
//! | `month` | A service under random faults (`FULL_SIZE=1 DAYS=30` for a month) |
//! | `relay` | Two streams in a relay |
//! | `instances` | Helper: a service's instances |
//! | `troubles` | Helper: the random faults |
//! | `streams` | Helper: two streams that can be made to fail |

mod expired;
mod handlers;
mod instances;
mod month;
mod relay;
mod reopening;
mod rows;
pub mod streams;
mod troubles;

use std::time::Duration;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

const MINUTE: Duration = Duration::from_secs(60);
