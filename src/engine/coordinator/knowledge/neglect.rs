//! Which shards nobody reads (§unread-shards). Pure, and for the metrics alone: no plan goes by it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::super::plan::{Involvement, View};
use super::Knowledge;
use crate::engine::context::RunSettings;
use crate::lease::Row;
use crate::time::Timestamp;

/// Two ticks of a schedule of every minute. A relay is told how far apart its ticks may lie.
const TWO_TICKS: Duration = Duration::from_secs(120);

impl Knowledge {
    /// The shards that could be read and have long been without a reader, straight from a look at all rows.
    /// Nobody was expected before the stream was `opened_at`.
    pub(crate) fn neglected(
        &self,
        run: &RunSettings,
        opened_at: Timestamp,
        now: Timestamp,
    ) -> BTreeSet<Arc<str>> {
        let tolerated = TWO_TICKS.max(run.relay.unwrap_or_default());
        let is_neglected = |shard: &&Arc<str>| {
            // A child cannot be read before its parents end.
            let family = self.lineage.parents(shard).chain([&***shard]);
            let signs = family.filter_map(|shard| last_sign(self.views.get(shard)?, now));
            now.since(signs.fold(opened_at, Timestamp::max)) >= tolerated
        };
        let wants_a_reader = |shard: &&Arc<str>| {
            self.views.get(*shard).is_some_and(|view| {
                let is_held = matches!(view.ours, Involvement::Held | Involvement::Giving(_));
                let has_caught_up = view.barred && run.stop_when_caught_up;
                // §unknown-is-not-absent
                !is_held && !has_caught_up && view.unread.is_none()
            })
        };
        self.marks.open().iter().filter(wants_a_reader).filter(is_neglected).cloned().collect()
    }
}

/// The latest time at which the shard is known to have had a reader. Under a live lease that lies ahead.
fn last_sign(view: &View, now: Timestamp) -> Option<Timestamp> {
    view.held_at.max(view.row().and_then(|row| newest_time(row, now)))
}

/// A row does not say when it was released, but that was after all that it tells of.
fn newest_time(row: &Row, now: Timestamp) -> Option<Timestamp> {
    let resume = row.resume.as_ref().map(|resume| &resume.value);
    let read_at = resume.and_then(|resume| resume.iterator.as_ref()).map(|issued| issued.at);
    let tried_at = row.failed_with().map(|failure| failure.again_at);
    let times = [row.expiry, read_at, tried_at, row.done_to()].into_iter().flatten();
    // A later one comes from a wrong clock or a manual edit, and would hide the shard until then.
    times.filter(|at| *at <= now + TWO_TICKS).max()
}
