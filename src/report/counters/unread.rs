//! The shards that no run is reading, kept for the next report (§unread-shards).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use tokio::time::Instant;

use super::LAG_VALID_FOR;
use crate::util::sync::lock;

/// When all rows were last scanned, and which shards were unread.
type LastScan = Option<(Instant, BTreeSet<Arc<str>>)>;

#[derive(Debug, Default)]
pub(crate) struct UnreadShards(Mutex<LastScan>);

impl UnreadShards {
    /// Records the result of a full scan.
    pub(crate) fn record_scan(&self, shards: BTreeSet<Arc<str>>) {
        *lock(&self.0) = Some((Instant::now(), shards));
    }

    /// Records that the shard was acquired after the scan.
    pub(crate) fn remove(&self, shard: &str) {
        if let Some((_, shards)) = &mut *lock(&self.0) {
            shards.remove(shard);
        }
    }

    /// The number of unread shards, or `None` without a recent scan.
    pub(crate) fn count(&self) -> Option<u64> {
        let scan = lock(&self.0);
        let (at, shards) = scan.as_ref()?;
        (at.elapsed() <= LAG_VALID_FOR).then_some(shards.len() as u64)
    }
}
