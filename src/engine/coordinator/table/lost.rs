//! The *lost* shards: expired ones that could have held records which this reader wanted (§gap-is-wanted).

use std::sync::Arc;

use super::ShardTable;
use crate::engine::context::Context;
use crate::engine::gap::WantedFrom;
use crate::engine::timing::MIN_RETENTION;
use crate::lease::Row;
use crate::record::position::OnGap;
use crate::source::StreamFacts;

impl ShardTable {
    /// The time from which this reader wanted the records of `shard`, if some may have expired unread. `None` means no
    /// loss is known: the shard is done or has no row, or the stream is not open. The shard must have expired.
    fn loss(&self, context: &Context, shard: &str) -> Option<WantedFrom> {
        let stream = self.stream.as_ref()?;
        if self.is_done(shard) {
            return None;
        }
        let state = self.get(shard)?;
        let row = state.row()?;
        let from = WantedFrom::of(row, state.reset_at, context.read.start_at, stream.opened_at);

        // If the row has a time up to which its records are done, the shard existed then and has expired since. The
        // stream's retention may have been raised afterwards and would hide that, so the shortest possible one is used.
        let retention =
            if row.done_to().is_some() { Some(MIN_RETENTION) } else { stream.retention() };
        // An unknown time or retention counts as a loss.
        from.may_have_expired(retention, stream.now(None)).then_some(from)
    }

    /// The lost shards that have no started descendant, and so have not been reported by an earlier run.
    pub(super) fn newly_lost(&self, context: &Context) -> Vec<Arc<str>> {
        let mut shards = self.marks.newly_expired();
        shards.retain(|shard| self.loss(context, shard).is_some());
        shards
    }

    /// Whether a lost shard needs no report of its own, because it has children and each of them decides about its gap.
    pub(super) fn is_left_to_children(&self, context: &Context, shard: &str) -> bool {
        let decides_about_gap = |child: &str| match self.row(child) {
            // A child decides only when it starts.
            Some(row) if row.checkpoint.is_some() => false,
            // An operator's reset has accepted the loss, or the child will fail on it.
            row => row.is_some_and(Row::is_newly_reset) || context.read.on_gap == OnGap::Fail,
        };
        let mut children = self.lineage.children(shard).peekable();
        children.peek().is_some() && children.all(decides_about_gap)
    }

    /// The loss in a parent of this shard, if there is one. The shard must be readable, so that each of its unfinished
    /// parents has expired.
    pub(crate) fn lost_parent(&self, context: &Context, shard: &str) -> Option<WantedFrom> {
        let unlisted = self.lineage.parents(shard).filter(|id| !self.lineage.is_listed(id));
        unlisted.filter_map(|parent| self.loss(context, parent)).next()
    }
}
