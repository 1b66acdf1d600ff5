//! Keeps what scaling out depends on: whether this run is strained, and what its streams know of other runs.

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

/// The scaling state of one session.
pub(super) struct Scaling {
    context: Arc<Context>,
    max_runs: usize,
    peers: Arc<Mutex<Peers>>,
    meter: StrainMeter,
    advice: Advice,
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

    /// Judges whether the run is strained, if that is due or its shards have changed. Renewals publish the result.
    pub(super) fn check(&mut self, workers: &Workers) {
        let context = &self.context;
        let at = Instant::now();
        let shards = || workers.held().map(|shard| &shard.id);
        if at < self.check_at && self.meter.is_about(shards()) {
            return;
        }
        self.check_at = at + STRAIN_CHECK;
        let lags = workers.held().map(|shard| {
            // More CPU would not help a blocked shard.
            let lag = context.counters.lags.of(&shard.id).filter(|_| !shard.lease.is_blocked());
            (shard.id.clone(), lag)
        });
        let sample = LagSample { at, lags: lags.collect() };
        let cpu_percent = context.capacity.cpu_percent();
        let mut needed = lock(&context.counters.needed_percent);
        let before = *needed;
        self.meter.judge(sample, cpu_percent, &mut needed);
        if let (None, Some(needed_percent)) = (before, *needed) {
            tracing::info!(
                event = "run_strained",
                needed_percent,
                "this run uses its CPU quota, and falls behind or catches up too slowly; later runs may claim some \
                 of its shards"
            );
        }
    }

    /// The input to a plan over these candidates.
    pub(super) fn scale(&self, candidates: &[Candidate<'_>]) -> Scale {
        let context = &self.context;
        let now = self.context.store.now();
        let mut peers = lock(&self.peers);
        for Candidate { state, .. } in candidates.iter().filter(|shard| shard.state.is_held()) {
            if let Some((load, since)) = state.load.as_ref().zip(state.free_since)
                && load.owner != context.owner
                && now < since + INHERITANCE
            {
                peers.predecessors.insert(load.owner.clone(), (since, load.cpu_percent));
            }
        }
        peers.predecessors.retain(|_, (since, _)| now < *since + INHERITANCE);
        let inherited: u64 = peers.predecessors.values().map(|(_, percent)| percent).sum();
        let others = peers.working.iter().filter(|(stream, _)| *stream != context.stream.name());
        Scale {
            max_runs: self.max_runs,
            cpu_percent: context.capacity.cpu_percent().unwrap_or(0) + inherited,
            is_strained: lock(&context.counters.needed_percent).is_some(),
            predecessors: peers.predecessors.keys().cloned().collect(),
            elsewhere: others.flat_map(|(_, owners)| owners).cloned().collect(),
        }
    }

    /// Notes who else works on the stream, and warns if more memory would be the better way to read it.
    pub(super) fn note_plan(&mut self, plan: &Plan, candidates: &[Candidate<'_>]) {
        let working = plan.others.iter().filter(|(_, holds)| *holds > 0);
        let working: BTreeSet<_> = working.map(|(owner, _)| owner.clone()).collect();
        match working.is_empty() {
            true => self.advice.note_single_run(),
            false => self.advice.review(&self.context, self.max_runs, candidates),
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
