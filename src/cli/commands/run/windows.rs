//! Finds the tumbling windows that a run leaves open, whose results its user is probably waiting for.

use std::fmt;

use crate::broker::Broker;
use crate::cli::output::text::count;
use crate::engine::tumbling::schedule::GRACE;
use crate::lease::{LeaseKey, rows};
use crate::report::summary::{Reason, ShardSummary, Summary};
use crate::time::Timestamp;

pub(super) struct OpenWindows {
    count: usize,
    /// When the last of them can close without a later record.
    close_at: Timestamp,
}

impl OpenWindows {
    /// Those of a run that has ended for lack of records. They are only advice, so unreadable rows count as having none.
    pub(super) async fn after(broker: &Broker, summary: &Summary) -> Option<Self> {
        // The tool gives all streams the same settings.
        let read = &broker.subscriptions().next()?.read;
        if !read.tumbling.is_on() || !matches!(summary.reason, Reason::CaughtUp | Reason::Idle) {
            return None;
        }
        let key =
            |it: &ShardSummary| LeaseKey::shard(read.namespace.as_deref(), &it.stream, &it.shard);
        let keys: Vec<_> = summary.shards.iter().map(key).collect();
        let rows = rows::read_full(broker.store(), &keys).await.ok()?;
        let ends: Vec<_> = (rows.iter().flatten().flatten())
            .filter_map(|row| row.extras.window.current()?.open.as_ref())
            .map(|(end, _)| *end)
            .collect();
        Some(Self { count: ends.len(), close_at: *ends.iter().max()? + GRACE })
    }
}

impl fmt::Display for OpenWindows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let windows = count(self.count, "window");
        let are = if self.count == 1 { "is" } else { "are" };
        // Repeating the command need not help: without a lease table, an age then lies after these records.
        write!(f, "{windows} {are} still open, and can close after {}", self.close_at)
    }
}
