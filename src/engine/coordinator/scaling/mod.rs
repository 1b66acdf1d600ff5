//! Keeps what scaling out depends on: whether this run is strained, and what its streams know of other runs.
//!
//! A strained run's renewals store its load in the rows, and later runs then claim some of its shards.

mod advice;
mod strain;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use self::advice::Advice;
use self::strain::{LagSample, StrainMeter};
use super::plan::{Candidate, Plan, Scale};
use super::workers::Workers;
use crate::engine::context::Context;
use crate::engine::timing::{INHERITANCE, LONGEST_RUN, STRAIN_CHECK};
use crate::lease::OwnerId;
use crate::time::Timestamp;
use crate::util::sync::lock;

/// What a run's streams know of other runs. They share one CPU quota and one limit on runs.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    /// The runs whose shards this one has just acquired: when, and their CPU use.
    predecessors: BTreeMap<OwnerId, (Timestamp, u64)>,
    /// For each stream, the other runs that work on it.
    working: BTreeMap<String, BTreeSet<OwnerId>>,
}

pub(super) struct Scaling {
    context: Arc<Context>,
    max_runs: usize,
    peers: Arc<Mutex<Peers>>,
    meter: StrainMeter,
    advice: Advice,
    /// When to judge next whether the run is strained.
    pub(super) check_at: Instant,
}

impl Scaling {
    /// `None` if the run does not scale out.
    pub(super) fn new(context: &Arc<Context>, peers: Arc<Mutex<Peers>>) -> Option<Self> {
        Some(Self {
            max_runs: context.run.max_runs?,
            context: context.clone(),
            peers,
            meter: StrainMeter::new(context.run.usual.unwrap_or(LONGEST_RUN)),
            advice: Advice::default(),
            check_at: Instant::now(),
        })
    }

    /// Judges whether the run is strained, if that is due or its shards have changed since the meter's last verdict.
    /// The meter leaves the result in `counters.needed_percent`, where renewals find it.
    pub(super) fn update_strain(&mut self, workers: &Workers) {
        let context = &self.context;
        let at = Instant::now();
        let shards = || workers.held().map(|shard| &shard.id);
        if at < self.check_at && self.meter.covers(shards()) {
            return;
        }
        self.check_at = at + STRAIN_CHECK;

        let lags = workers.held().map(|shard| {
            // More CPU would not help a shard that is blocked by a failing batch. The meter ignores a lag of `None`.
            let lag =
                if shard.lease.is_blocked() { None } else { context.counters.lags.of(&shard.id) };
            (shard.id.clone(), lag)
        });
        let sample = LagSample { at, lags: lags.collect() };
        let cpu_percent = context.capacity.cpu_percent();

        // The share of its quota that the run would need is set only while it is strained.
        let mut needed = lock(&context.counters.needed_percent);
        let was_strained = needed.is_some();
        self.meter.update(sample, cpu_percent, &mut needed);
        if !was_strained && let Some(needed_percent) = *needed {
            tracing::info!(
                event = "run_strained",
                needed_percent,
                "this run uses its CPU quota, and falls behind or catches up too slowly; later runs may claim some \
                 of its shards"
            );
        }
    }

    /// Notes the runs whose shards this one has just acquired, and forgets them after `INHERITANCE`. Until then,
    /// `scale` adds their CPU use to this run's. The `candidates` are the stream's readable shards and this run's.
    pub(super) fn update_predecessors(&self, candidates: &[Candidate<'_>]) {
        let now = self.context.store.now();
        let mut peers = lock(&self.peers);
        // Scans of the lease table skip the shards that this run holds, so their states still show the last owner's
        // load, and in `free_since` when this run first saw the lease free.
        for Candidate { state, .. } in candidates.iter().filter(|shard| shard.state.is_held()) {
            if let Some((load, since)) = state.load.as_ref().zip(state.free_since)
                && load.owner != self.context.owner
                && now < since + INHERITANCE
            {
                peers.predecessors.insert(load.owner.clone(), (since, load.cpu_percent));
            }
        }
        peers.predecessors.retain(|_, (since, _)| now < *since + INHERITANCE);
    }

    /// The input to a plan. [`Self::update_predecessors`] must have just been called.
    pub(super) fn scale(&self) -> Scale {
        let context = &self.context;
        let peers = lock(&self.peers);
        // The measured CPU use does not show the shards that were just acquired, so their last owners' use is added.
        let inherited: u64 = peers.predecessors.values().map(|(_, percent)| percent).sum();
        let others = peers.working.iter().filter(|(stream, _)| *stream != context.stream.name());
        Scale {
            max_runs: self.max_runs,
            cpu_percent: context.capacity.cpu_percent().unwrap_or(0) + inherited,
            is_strained: lock(&context.counters.needed_percent).is_some(),
            predecessors: peers.predecessors.keys().cloned().collect(),
            runs_on_other_streams: others.flat_map(|(_, owners)| owners).cloned().collect(),
        }
    }

    /// Notes who else works on the stream, and warns if more memory would be the better way to read it.
    pub(super) fn note_plan(&mut self, plan: &Plan, candidates: &[Candidate<'_>]) {
        let working = plan.other_owners.iter().filter(|(_, leases)| *leases > 0);
        let working: BTreeSet<_> = working.map(|(owner, _)| owner.clone()).collect();
        if working.is_empty() {
            self.advice.note_single_run();
        } else {
            self.advice.warn_if_due(&self.context, self.max_runs, candidates);
        }
        lock(&self.peers).working.insert(self.context.stream.name().to_owned(), working);
    }
}

impl Drop for Scaling {
    fn drop(&mut self) {
        lock(&self.peers).working.remove(self.context.stream.name());
    }
}

#[cfg(test)]
mod tests;
