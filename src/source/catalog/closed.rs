//! A cache of the shards that are listed as closed (§ends-where-closed).
//!
//! A listing that is older than a reply may not show the closure yet. All shards that need a newer one share it.

use std::collections::BTreeSet;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::source::{KinesisApi, SourceError, StreamName};

/// The cache, shared by all readers of a stream.
#[derive(Debug, Default)]
pub(in crate::source) struct ClosedShards(Mutex<LastListing>);

#[derive(Debug, Default)]
struct LastListing {
    /// When the newest listing was requested.
    asked: Option<Instant>,
    closed: BTreeSet<String>,
}

impl ClosedShards {
    /// Whether the listing shows that the shard is closed, for a reply received at `since`. A shard
    /// missing from the listing does not count as closed. Cancellation safe.
    pub(in crate::source) async fn contains(
        &self,
        shard: &str,
        since: Instant,
        source: &dyn KinesisApi,
        stream: &StreamName,
    ) -> Result<bool, SourceError> {
        // The lock is held during the request, so that concurrent callers wait for the same listing.
        let mut listed = self.0.lock().await;
        // A closed shard never reopens.
        if listed.closed.contains(shard) {
            return Ok(true);
        }
        if listed.asked.is_none_or(|asked| asked < since) {
            let asked = Instant::now();
            let shards = source.list_shards(stream).await?;
            let closed = shards.into_iter().filter(|shard| shard.closed).map(|shard| shard.id);
            *listed = LastListing { asked: Some(asked), closed: closed.collect() };
        }
        Ok(listed.closed.contains(shard))
    }
}
