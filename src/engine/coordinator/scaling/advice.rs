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
    /// Decides whether to warn now. `is_first`: whether this run holds the first shard.
    fn judge(
        &mut self,
        loads: &[&OwnerLoad],
        max_runs: usize,
        lasting: Duration,
        is_first: bool,
    ) -> Option<ScaledOut> {
        let needed = |load: &&OwnerLoad| load.needed_percent.unwrap_or(load.cpu_percent);
        let runs = loads.len();
        let percent = loads.iter().map(needed).sum();
        if runs < 2 || percent <= ROOM_PERCENT {
            self.scaled_since = None;
            return None;
        }
        let lasts = self.scaled_since.get_or_insert_with(Instant::now).elapsed() >= lasting;
        let is_capped = runs >= max_runs && loads.iter().any(|load| load.is_strained());
        let warns = (lasts || is_capped) && is_first && !self.has_warned;
        self.has_warned |= warns;
        warns.then_some(ScaledOut { runs, percent, is_capped })
    }

    /// Notes that no other run works on the stream.
    pub(super) fn note_single_run(&mut self) {
        self.scaled_since = None;
    }

    /// Warns if that is due, by the loads in the rows of these shards.
    pub(super) fn review(&mut self, context: &Context, max_runs: usize, shards: &[Candidate<'_>]) {
        let Some(own) = context.load() else { return };
        let first = shards.iter().min_by_key(|candidate| candidate.shard);
        let is_first = first.is_some_and(|first| first.state.is_held());
        let lasting = context.run.scaled(LASTING_SCALE_OUT, 3);
        let Some(ScaledOut { runs, percent, is_capped }) =
            self.judge(&loads(&own, shards), max_runs, lasting, is_first)
        else {
            return;
        };
        let Some((needed_mb, remedy)) = context.capacity.advice_for(percent) else { return };
        let state = match is_capped {
            true => "as many as LEASEHOLD_MAX_RUNS (MaxRuns) allows, and it is still behind",
            false => "because one has too little CPU",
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

/// The load of each working run.
fn loads<'a>(own: &'a OwnerLoad, shards: &[Candidate<'a>]) -> Vec<&'a OwnerLoad> {
    let of_owner = |candidate: &Candidate<'a>| {
        let state = candidate.state;
        let (at, row) = state.last_read().filter(|_| !state.is_held())?;
        let row = row.as_ref().filter(|row| row.is_live(*at))?;
        state.load.as_ref().filter(|load| row.is_owned_by(&load.owner))
    };
    let loads = shards.iter().filter_map(of_owner).chain([own]);
    loads.map(|load| (&load.owner, load)).collect::<BTreeMap<_, _>>().into_values().collect()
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
            warnings.extend(Some(minute).zip(advice.judge(loads, 3, LASTING_SCALE_OUT, is_first)));
            tokio::time::advance(Duration::from_secs(60)).await;
        }
        warnings
    }

    #[seeded::test]
    async fn one_run_warns_once_of_a_lasting_scale_out_and_at_once_at_the_limit() {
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
