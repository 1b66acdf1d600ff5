//! Tells a pause from an outage. A log shows only when runs found a stream paused, not when the pause began or ended.

use std::collections::HashMap;

use super::event::HoldingEnd;
use super::model::{Period, Timeline, merge};

/// How far a pause is taken to reach beyond a run that saw it: two ticks of the default schedule.
const REACH_MS: i64 = 120_000;

/// A run has found its stream paused.
pub(super) struct Sighting {
    pub(super) at: i64,
    pub(super) run: usize,
}

/// Marks the pauses in each time between two holdings that has a sighting. Those of each stream must be in order.
pub(super) fn add_pauses(timeline: &mut Timeline, sightings: &HashMap<String, Vec<Sighting>>) {
    let Timeline { runs, lanes, period, .. } = timeline;
    for (key, lane) in lanes {
        let Some(sightings) = sightings.get(&key.stream) else { continue };
        let mut next_take = period.to;
        for held in lane.iter_mut().rev() {
            let gap = Period { from: held.period.to, to: next_take };
            next_take = held.period.from;
            if held.is_approximate || held.end == HoldingEnd::Finished {
                continue;
            }
            // The owner logs the pause before it releases the shard.
            let later = &sightings[sightings.partition_point(|seen| seen.at < held.period.from)..];
            // A run that stays logs a pause once, however long it lasts.
            let pauses = later.iter().take_while(|seen| seen.at <= gap.to).map(|seen| Period {
                from: (seen.at - REACH_MS).max(gap.from),
                to: (runs[seen.run].period.to.max(seen.at) + REACH_MS).min(gap.to),
            });
            held.pauses_after = pauses.filter(|pause| pause.millis() > 0).collect();
            merge(&mut held.pauses_after);
        }
    }
}
