//! A cache of the shards that are listed as closed (§ends-where-closed).
//!
//! A listing that is older than a reply may not show the closure yet. All shards that need a newer one share it.

use std::collections::BTreeSet;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::stream::{KinesisApi, SourceError, StreamName};

/// What the readers of a stream know of closed shards.
#[derive(Debug, Default)]
pub(in crate::stream) struct ClosedShards(Mutex<LastListing>);

#[derive(Debug, Default)]
struct LastListing {
    /// When the newest listing was asked for.
    asked: Option<Instant>,
    closed: BTreeSet<String>,
}

impl ClosedShards {
    /// Whether the listing shows that the shard is closed, after a reply that came at `since`. One that
    /// lacks the shard does not. May be dropped at any await.
    pub(in crate::stream) async fn contains(
        &self,
        shard: &str,
        since: Instant,
        (source, stream): (&dyn KinesisApi, &StreamName),
    ) -> Result<bool, SourceError> {
        // Held while the listing is asked for: who comes meanwhile waits for that one.
        let mut listed = self.0.lock().await;
        // What is closed stays so.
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
