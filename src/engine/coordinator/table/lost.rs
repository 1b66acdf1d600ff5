//! The expired shards that could have held records which this reader wanted (§gap-is-wanted).

use std::sync::Arc;

use super::ShardTable;
use crate::engine::context::Context;
use crate::engine::gap::WantedFrom;
use crate::engine::timing::MIN_RETENTION;
use crate::lease::Row;
use crate::record::position::OnGap;
use crate::source::StreamFacts;

impl ShardTable {
    /// Since when the records of an expired shard were wanted, if it is unfinished and that is past the retention.
    fn loss(&self, context: &Context, shard: &str) -> Option<WantedFrom> {
        let stream = self.stream.as_ref()?;
        let state = self.get(shard).filter(|_| !self.is_done(shard))?;
        let row = state.row()?;
        let from = WantedFrom::of(row, state.reset_at, context.read.start_at, stream.opened_at);
        // A shard that existed at its position and is gone disproves a longer retention, which may have been raised since.
        let retention = row.done_to().map(|_| MIN_RETENTION).or(stream.retention());
        from.is_past(retention, stream.now(None)).then_some(from)
    }

    /// The lost shards that no run has gone past.
    pub(super) fn newly_lost(&self, context: &Context) -> Vec<Arc<str>> {
        let mut shards = self.marks.newly_expired();
        shards.retain(|shard| self.loss(context, shard).is_some());
        shards
    }

    /// Whether the children of a lost shard decide about its gap. Their rows show that only until they are read.
    pub(super) fn is_left_to_children(&self, context: &Context, shard: &str) -> bool {
        // A reset has accepted the loss, or the child is wanted from the same time.
        let reports_itself = |child: &str| match self.row(child) {
            Some(row) if row.checkpoint.is_some() => false,
            row => row.is_some_and(Row::is_newly_reset) || context.read.on_gap == OnGap::Fail,
        };
        let mut children = self.lineage.children(shard).peekable();
        children.peek().is_some() && children.all(reports_itself)
    }

    /// The loss in a parent of a shard that may be read. Each of its unfinished parents has expired.
    pub(crate) fn lost_parent(&self, context: &Context, shard: &str) -> Option<WantedFrom> {
        let unlisted = self.lineage.parents(shard).filter(|id| !self.lineage.is_listed(id));
        unlisted.filter_map(|parent| self.loss(context, parent)).next()
    }
}
