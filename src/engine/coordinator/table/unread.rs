//! Finds the shards that no run reads (§unread-shards). For the metrics only.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ShardTable;
use crate::engine::coordinator::shard::ShardState;
use crate::engine::run_settings::RunSettings;
use crate::engine::timing::TWO_TICKS;
use crate::time::Timestamp;

impl ShardTable {
    /// The shards that are ready to be read, but have long had no reader. It must directly follow a scan of all rows.
    /// No reader was expected before `opened_at`, when the stream was first opened.
    pub(crate) fn without_reader(
        &self,
        run: &RunSettings,
        opened_at: Timestamp,
        now: Timestamp,
    ) -> BTreeSet<Arc<str>> {
        let needs_reader = |state: &ShardState| {
            // A run that only catches up releases each shard for good once it has, and marks it as excluded. A shard
            // with an invalid row is excluded too, but does lack a reader.
            let has_caught_up = run.stop_when_caught_up
                && state.eligibility(now).is_excluded()
                && state.invalid_row().is_none();
            // A row that could not be read may well have an owner (§unknown-is-not-absent).
            !state.is_held() && !has_caught_up && !state.is_unreadable()
        };

        // A shard may be without a reader until the next scheduled run. That starts within two ticks of a schedule of
        // every minute, or within `run.relay`.
        let tolerated = TWO_TICKS.max(run.relay.unwrap_or_default());
        let is_overdue = |shard: &str| {
            // A child could not be read before its parents ended.
            let family = self.lineage.parents(shard).chain([shard]);
            let times = family.filter_map(|shard| last_activity(self.get(shard)?, now));
            now.since(times.fold(opened_at, Timestamp::max)) >= tolerated
        };

        let is_unread =
            |shard: &&Arc<str>| self.get(shard).is_some_and(needs_reader) && is_overdue(shard);
        self.readable().iter().filter(is_unread).cloned().collect()
    }
}

/// The latest time at which the shard is known to have had a reader. Under a live lease that is in the future.
///
/// A row does not say when it was released, but that was after every time in it.
fn last_activity(state: &ShardState, now: Timestamp) -> Option<Timestamp> {
    let Some(row) = state.row() else { return state.held_at };
    let read_at = row
        .resume
        .as_ref()
        .and_then(|resume| resume.value.iterator.as_ref())
        .map(|issued| issued.at);
    let retry_at = row.failed_with().map(|failure| failure.again_at);
    let times = [row.expiry, read_at, retry_at, row.done_to()].into_iter().flatten();
    // A later time comes from a wrong clock or a manual edit, and would hide the shard until then.
    let plausible = times.filter(|at| *at <= now + TWO_TICKS);
    plausible.chain(state.held_at).max()
}
