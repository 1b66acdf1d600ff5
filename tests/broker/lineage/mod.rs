//! Unusual cases of shard lineage (§parents-first) and stream identity (§same-stream), and the cost
//! of an idle run (§quiet-costs-little). `tests/broker/sharing_rules.rs` has the ordinary cases.

mod any_listing;
mod ends;
mod identity;
mod idle;
mod listings;
mod reshards;
mod retention;

use std::time::Duration;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
