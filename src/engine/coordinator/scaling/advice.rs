//! The warning for a stream that stays scaled out or reaches the limit on runs: more memory buys the same CPU.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::engine::context::Context;
use crate::engine::coordinator::plan::{Candidate, ROOM_PERCENT};
use crate::engine::timing::LASTING_SCALE_OUT;
use crate::lease::load::OwnerLoad;

/// Warns once. Only the run that holds the stream's first shard does, so that runs do not repeat each other.
#[derive(Debug, Default)]
pub(super) struct Advice {
    scaled_since: Option<Instant>,
    has_warned: bool,
}

/// The working runs of a stream that one run could not read.
#[derive(Debug, PartialEq, Eq)]
struct ScaledOut {
    runs: usize,
    /// The CPU that they need together, in percent of one quota.
    percent: u64,
    /// Whether a run is strained and no more may help.
    is_capped: bool,
}

impl Advice {
    /// Returns the warning if it is due now, given the `loads` of all working runs, and counts it as given. It is due
    /// once the scale-out is `lasting`, or at once if it has reached `max_runs` and that is not enough.
    fn take_due_warning(
        &mut self,
        loads: &[&OwnerLoad],
        max_runs: usize,
        lasting: Duration,
        holds_first_shard: bool,
    ) -> Option<ScaledOut> {
        let needed = |load: &&OwnerLoad| load.needed_percent.unwrap_or(load.cpu_percent);
        let runs = loads.len();
        let percent = loads.iter().map(needed).sum();
        // If all loads fit into one run, whose limit is `ROOM_PERCENT`, the stream is about to return to one.
        if runs < 2 || percent <= ROOM_PERCENT {
            self.scaled_since = None;
            return None;
        }

        let scaled_since = *self.scaled_since.get_or_insert_with(Instant::now);
        let has_lasted = scaled_since.elapsed() >= lasting;
        let is_capped = runs >= max_runs && loads.iter().any(|load| load.is_strained());
        if !(has_lasted || is_capped) || !holds_first_shard || self.has_warned {
            return None;
        }
        self.has_warned = true;
        Some(ScaledOut { runs, percent, is_capped })
    }

    pub(super) fn note_single_run(&mut self) {
        self.scaled_since = None;
    }

    /// Warns if that is due, by the loads in the rows of `shards`, which are all readable shards, whoever holds them.
    pub(super) fn warn_if_due(
        &mut self,
        context: &Context,
        max_runs: usize,
        shards: &[Candidate<'_>],
    ) {
        // Without a CPU quota there is no load, and more memory would buy nothing.
        let Some(own) = context.load() else { return };
        let first = shards.iter().min_by_key(|candidate| candidate.shard);
        let holds_first_shard = first.is_some_and(|first| first.state.is_held());
        // At most a third of the run, so that a short one can warn too.
        let lasting = context.run.scaled(LASTING_SCALE_OUT, 3);
        let warning =
            self.take_due_warning(&loads(&own, shards), max_runs, lasting, holds_first_shard);
        let Some(ScaledOut { runs, percent, is_capped }) = warning else { return };

        let Some((needed_mb, remedy)) = context.capacity.advice_for(percent) else { return };
        let state = if is_capped {
            "as many as LEASEHOLD_MAX_RUNS (MaxRuns) allows, and it is still behind"
        } else {
            "because one has too little CPU"
        };
        tracing::warn!(
            event = "scaled_out",
            runs,
            is_capped,
            needed_mb,
            "{runs} runs are reading the stream, {state}; {remedy}, which buys CPU at the same price"
        );
    }
}

/// One load for each working run: this run's `own`, and those in the rows of the others' live leases. A shard's state
/// has the row and the load that were last read, and when; for a shard that this run holds, they are outdated.
fn loads<'a>(own: &'a OwnerLoad, shards: &[Candidate<'a>]) -> Vec<&'a OwnerLoad> {
    let of_other_owner = |candidate: &Candidate<'a>| {
        let state = candidate.state;
        if state.is_held() {
            return None;
        }
        let (at, row) = state.last_read()?;
        let row = row.as_ref().filter(|row| row.is_live(*at))?;
        // Until an owner's first renewal, the row has the load of the previous one.
        state.load.as_ref().filter(|load| row.is_owned_by(&load.owner))
    };
    let loads = shards.iter().filter_map(of_other_owner).chain([own]);
    let by_owner: BTreeMap<_, _> = loads.map(|load| (&load.owner, load)).collect();
    by_owner.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(cpu_percent: u64, needed_percent: Option<u64>) -> OwnerLoad {
        OwnerLoad { owner: "run".into(), cpu_percent, needed_percent }
    }

    /// The warnings of ten minutes, and the minute of each.
    async fn warnings(loads: &[&OwnerLoad], is_first: bool) -> Vec<(u64, ScaledOut)> {
        let mut advice = Advice::default();
        let mut warnings = Vec::new();
        for minute in 0..10 {
            warnings.extend(Some(minute).zip(advice.take_due_warning(
                loads,
                3,
                LASTING_SCALE_OUT,
                is_first,
            )));
            tokio::time::advance(Duration::from_secs(60)).await;
        }
        warnings
    }

    #[seeded::test]
    async fn a_lasting_or_capped_scale_out_is_warned_of_once() {
        let busy = load(70, None);
        let strained = load(100, Some(250));
        let idle = load(20, None);
        let lasting = ScaledOut { runs: 2, percent: 140, is_capped: false };
        assert_eq!(warnings(&[&busy, &busy], true).await, [(5, lasting)]);
        let capped = ScaledOut { runs: 3, percent: 390, is_capped: true };
        assert_eq!(warnings(&[&busy, &busy, &strained], true).await, [(0, capped)]);
        assert_eq!(warnings(&[&busy, &busy], false).await, []);
        assert_eq!(warnings(&[&busy, &idle], true).await, [], "about to shrink");
        assert_eq!(warnings(&[&strained], true).await, []);
    }
}
