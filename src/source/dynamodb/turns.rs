//! Shares one listing among the shards that end together. `DescribeStream` allows only ten calls a second.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::source::{Shard, SourceError};

/// Lets one caller at a time list a stream's shards, so that those who waited share the result.
#[derive(Debug, Default)]
pub(super) struct ListingTurns {
    /// How many full listings have begun.
    begun: AtomicU64,
    last: tokio::sync::Mutex<Option<NumberedListing>>,
}

#[derive(Debug)]
struct NumberedListing {
    number: u64,
    result: Result<Vec<Shard>, SourceError>,
}

/// A caller's turn at listing.
pub(super) struct Turn<'a> {
    begun: &'a AtomicU64,
    last: tokio::sync::MutexGuard<'a, Option<NumberedListing>>,
    /// How many listings had begun when the caller asked.
    asked_after: u64,
}

impl ListingTurns {
    pub(super) async fn wait(&self) -> Turn<'_> {
        let asked_after = self.begun.load(Ordering::SeqCst);
        Turn { begun: &self.begun, last: self.last.lock().await, asked_after }
    }
}

impl Turn<'_> {
    /// The result of a listing that began after the caller asked.
    pub(super) fn shared(&self) -> Option<&Result<Vec<Shard>, SourceError>> {
        self.last.as_ref().filter(|last| last.number > self.asked_after).map(|last| &last.result)
    }

    pub(super) async fn share_or(
        mut self,
        listing: impl Future<Output = Result<Vec<Shard>, SourceError>>,
    ) -> Result<Vec<Shard>, SourceError> {
        if let Some(result) = self.shared() {
            return result.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let result = listing.await;
        *self.last = Some(NumberedListing { number, result: result.clone() });
        result
    }
}
