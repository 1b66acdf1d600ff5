//! The expired shards that could have held records which this reader wanted (§gap-is-wanted).

use std::sync::Arc;

use super::ShardTable;
use crate::engine::context::Context;
use crate::engine::gap::WantedFrom;
use crate::source::StreamFacts;

impl ShardTable {
    /// Since when the records of an expired shard were wanted, if it is unfinished and that is past the retention.
    fn loss(&self, context: &Context, shard: &str) -> Option<WantedFrom> {
        let stream = self.stream.as_ref()?;
        let state = self.get(shard).filter(|_| !self.is_done(shard))?;
        let from =
            WantedFrom::of(state.row()?, state.reset_at, context.read.start_at, stream.opened_at);
        from.is_past(stream.retention(), stream.now(None)).then_some(from)
    }

    /// The lost shards that no run has gone past.
    pub(super) fn newly_lost(&self, context: &Context) -> Vec<Arc<str>> {
        let mut shards = self.marks.newly_expired();
        shards.retain(|shard| self.loss(context, shard).is_some());
        shards
    }

    /// The loss in a parent of a shard that may be read. Each of its unfinished parents has expired.
    pub(crate) fn lost_parent(&self, context: &Context, shard: &str) -> Option<WantedFrom> {
        let unlisted = self.lineage.parents(shard).filter(|id| !self.lineage.is_listed(id));
        unlisted.filter_map(|parent| self.loss(context, parent)).next()
    }
}
