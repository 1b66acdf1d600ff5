//! Warns if lanes or parking, which go by the partition key, meet KPL aggregates that are not unpacked.
//!
//! An aggregate's own key says nothing about its user records: the KPL gives each the key `a`, and other producers that
//! of its first user record.

use std::sync::atomic::Ordering;

use crate::engine::context::Context;
use crate::record::{Record, kpl};

/// Logs the first aggregate of a run that is delivered whole under one of those settings.
pub(super) fn warn_if_keys_matter(context: &Context, records: &[Record]) {
    let has_lanes = context.read.lanes.get() > 1;
    let parks_keys = context.read.failure.parks;
    let warned = &context.counters.warned_of_aggregate;
    if context.deaggregate || !(has_lanes || parks_keys) || warned.load(Ordering::Relaxed) {
        return;
    }
    let Some(aggregate) = records.iter().find(|record| kpl::is_aggregate(record)) else { return };
    if warned.swap(true, Ordering::Relaxed) {
        return;
    }

    let effects = [
        has_lanes
            .then_some("with ParallelizationFactor, a key's records can be handled out of order"),
        parks_keys.then_some(
            "with ParkFailingKeys, one bad record can send all later aggregates to the destination",
        ),
    ];
    // Unpacked records have other keys than the parked aggregates, and would overtake them.
    let repair =
        "; if `leasehold parked` lists keys, pause first, and repair them before you resume";
    let repair = if parks_keys { context.tool_advice(repair) } else { "" };
    tracing::warn!(
        event = "aggregate_keys_ignored", sequence = %aggregate.sequence,
        "KPL aggregates are delivered whole, so their records' keys are ignored: {}; set Deaggregate=true \
         (LEASEHOLD_DEAGGREGATE){repair}",
        Vec::from_iter(effects.into_iter().flatten()).join(", and ")
    );
}
