//! The warnings and errors that follow from the shard table.

use std::sync::Arc;

use super::ShardTable;
use crate::engine::context::Context;
use crate::engine::coordinator::shard::{LineageWarning, Ownership, ShardState};
use crate::engine::failure::Operation;
use crate::engine::gap;
use crate::engine::run_settings::RunSettings;
use crate::lease::{StoreError, StoreErrorKind};
use crate::report::problem::{Cause, Problem};
use crate::time::Timestamp;

const UNLISTED: &str = "ListShards omits a shard that is unfinished and cannot have expired yet, so its \
     children are waiting; if it will not come back, set its row's checkpoint to SHARD_END";

impl ShardTable {
    /// Refreshes the table. Then warns once of each shard that expired with wanted records unread (`Expired`), that has
    /// no row but a started descendant (`PresumedFinished`), or that blocks its children because listings omit it
    /// although it cannot have expired (`Unlisted`).
    pub(super) fn log_warnings(&mut self, context: &Context) {
        self.refresh(context.store.now());
        let expired =
            self.newly_lost(context).into_iter().map(|shard| (shard, LineageWarning::Expired));
        let presumed = self
            .marks
            .presumed_done()
            .map(|shard| (shard.clone(), LineageWarning::PresumedFinished));
        let unlisted = self
            .marks
            .missing_blockers()
            .into_iter()
            .map(|shard| (shard, LineageWarning::Unlisted));

        for (shard, warning) in expired.chain(presumed).chain(unlisted) {
            let Some(state) = self.states.get_mut(&shard) else { continue };
            // A shard that has just left the listing may have been finished since its row was read, so the warning
            // waits for the next read, which clears `has_left_listing`.
            let is_unsure = warning == LineageWarning::Expired && state.has_left_listing;
            let is_repeat = state.warning == Some(warning);
            // No other warning replaces that of an expiry, or the same gap could be counted twice.
            let has_expired = state.warning == Some(LineageWarning::Expired);
            if is_unsure || is_repeat || has_expired {
                continue;
            }
            state.warning = Some(warning);
            // The marks depend on whether a shard was presumed finished.
            self.changed.insert(shard.clone());

            match warning {
                // Its children fail on the gap, or an operator has accepted it by resetting them.
                LineageWarning::Expired if self.is_left_to_children(context, &shard) => {}
                LineageWarning::Expired => {
                    let checkpoint = self.row(&shard).and_then(|row| row.checkpoint.as_ref());
                    gap::report_expired_shard(context, &shard, checkpoint);
                }
                LineageWarning::PresumedFinished => tracing::warn!(
                    event = "shard_presumed_finished", %shard,
                    "a shard without a row counts as finished, because its children have been started; \
                     unless its row was deleted after it finished, its records are lost to this application"
                ),
                LineageWarning::Unlisted => {
                    tracing::warn!(event = "parent_unlisted", %shard, "{UNLISTED}")
                }
            }
        }
    }

    /// The shards that this run failed to acquire, and those whose rows it needed but kept failing to read. The run
    /// must have shut down.
    pub(crate) fn unavailable(
        &self,
        run: &RunSettings,
    ) -> impl Iterator<Item = (Arc<str>, Problem)> {
        self.states.iter().filter_map(move |(shard, state)| {
            Some((shard.clone(), self.why_unavailable(shard, state, run)?))
        })
    }

    /// What kept the run, which has shut down, from starting a shard. `None` if nothing did, or if another run has
    /// since held or finished the shard, which clears `acquire_failure`.
    fn why_unavailable(
        &self,
        shard: &str,
        state: &ShardState,
        run: &RunSettings,
    ) -> Option<Problem> {
        // A row is not needed while its shard waits for a parent, or once the shard is excluded: its row is invalid,
        // or this run is done with it. That does not depend on the time, so any time can be passed.
        let is_excluded = state.eligibility(Timestamp::default()).is_excluded();
        let is_relevant =
            self.readable().contains(shard) || self.lineage.dangling_parents().contains(shard);
        // One failed read may be chance, so only a lasting failure counts.
        if is_relevant
            && !is_excluded
            && let Some(problem) = state.read_failure.lasting(Operation::RowRead, run)
        {
            return Some(problem.clone());
        }

        // The shutdown has abandoned this acquisition.
        if state.ownership == Ownership::Acquiring {
            let text = "the lease table did not answer in time";
            return Some(StoreError::new(StoreErrorKind::Unavailable, text).into());
        }
        state.acquire_failure.problem().cloned()
    }

    /// The shards that no run can read: those with invalid rows, and unlisted parents.
    pub(crate) fn needing_repair(&self) -> impl Iterator<Item = (Arc<str>, Problem)> {
        let known = self.states.iter().filter(|(shard, _)| self.is_known(shard));
        let invalid =
            known.filter_map(|(shard, state)| Some((shard.clone(), state.invalid_row()?.clone())));
        let unlisted = self.marks.missing_blockers().into_iter();
        invalid.chain(unlisted.map(|shard| (shard, Problem::new(Cause::ParentMissing, UNLISTED))))
    }

    /// The readable shards on which a run has failed, and that none has retried since.
    pub(crate) fn failed_elsewhere(
        &self,
        now: Timestamp,
    ) -> impl Iterator<Item = (&Arc<str>, Problem)> {
        self.readable().iter().filter_map(move |shard| {
            let why = &self.get(shard)?.stored_failure(now)?.why;
            let text = format!("a run has failed on it, and it has not been retried yet: {why}");
            Some((shard, Problem::new(Cause::FailedBefore, text)))
        })
    }
}
