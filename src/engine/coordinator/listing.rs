//! Schedules the listings of a stream's shards (§listed-when-due).
//!
//! A shard is *unresolved* if the last listing must be incomplete about it: it has ended but its children are missing,
//! or it is unfinished and missing itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

use crate::engine::timing::{LISTING_INTERVAL, LISTING_RETRY};

/// The maximum number of listings sent in quick succession for the same unresolved shards.
const MAX_ATTEMPTS: u32 = 6;

/// The schedule for listing shards.
///
/// Shards are listed about once a minute, and immediately when a shard ends whose children are unknown. One listing
/// covers any number of ended shards. A listing can lag behind a reshard, so it is retried for a while.
#[derive(Debug)]
pub(crate) struct ListingSchedule {
    /// When the next periodic listing is due.
    periodic_at: Instant,
    /// When the last listing was sent.
    sent_at: Instant,
    /// The shards that were unresolved at that time.
    unresolved_at_send: BTreeSet<Arc<str>>,
    /// The number of listings sent for those shards.
    attempts: u32,
}

impl ListingSchedule {
    /// Creates a schedule whose first listing is due immediately.
    pub(crate) fn new(now: Instant) -> Self {
        Self { periodic_at: now, sent_at: now, unresolved_at_send: BTreeSet::new(), attempts: 0 }
    }

    /// When the last listing was sent.
    pub(crate) fn sent_at(&self) -> Instant {
        self.sent_at
    }

    /// Brings the next periodic listing forward to `now`.
    pub(crate) fn make_due(&mut self, now: Instant) {
        self.periodic_at = now;
    }

    /// When the next listing is due, given the shards that are `unresolved` now.
    pub(crate) fn due_at(&self, unresolved: &BTreeSet<Arc<str>>) -> Instant {
        if self.has_new(unresolved) {
            // This time has passed, so the listing is due at once.
            self.sent_at
        } else if self.may_resolve(unresolved) {
            let backoff = LISTING_RETRY * 2u32.saturating_pow(self.attempts - 1);
            self.periodic_at.min(self.sent_at + backoff)
        } else {
            self.periodic_at
        }
    }

    /// Whether one of these shards has become unresolved since the last listing was sent.
    fn has_new(&self, unresolved: &BTreeSet<Arc<str>>) -> bool {
        !unresolved.is_subset(&self.unresolved_at_send)
    }

    /// Whether an upcoming listing may resolve these shards. A run does not exit while this is true.
    pub(crate) fn may_resolve(&self, unresolved: &BTreeSet<Arc<str>>) -> bool {
        self.has_new(unresolved) || (!unresolved.is_empty() && self.attempts < MAX_ATTEMPTS)
    }

    /// Records that a listing is being sent. `jitter`, from 0 to 1, keeps runs from listing simultaneously.
    pub(crate) fn note_sent(&mut self, now: Instant, unresolved: BTreeSet<Arc<str>>, jitter: f64) {
        if self.has_new(&unresolved) {
            self.attempts = 0;
        }
        self.attempts += 1;
        self.sent_at = now;
        self.unresolved_at_send = unresolved;
        self.periodic_at = now + LISTING_INTERVAL.mul_f64(0.9 + 0.1 * jitter);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn ids(shards: &[&str]) -> BTreeSet<Arc<str>> {
        shards.iter().map(|shard| Arc::from(*shard)).collect()
    }

    #[seeded::test]
    async fn listings_come_about_once_a_minute() {
        let now = Instant::now();
        let mut listing = ListingSchedule::new(now);
        assert_eq!(listing.due_at(&ids(&[])), now);
        for (jitter, millis) in [(0.0, 54_000), (0.5, 57_000), (1.0, 60_000)] {
            listing.note_sent(now, ids(&[]), jitter);
            assert_eq!(listing.due_at(&ids(&[])), now + Duration::from_millis(millis));
            assert!(!listing.may_resolve(&ids(&[])));
        }
    }

    #[seeded::test]
    async fn an_unresolved_shard_is_listed_at_once_and_then_with_backoff() {
        let start = Instant::now();
        let mut listing = ListingSchedule::new(start);
        listing.note_sent(start, ids(&[]), 1.0);
        let mut waits = Vec::new();
        while listing.may_resolve(&ids(&["a"])) {
            let now = listing.due_at(&ids(&["a"])).max(start);
            waits.push((now - start).as_millis());
            listing.note_sent(now, ids(&["a"]), 1.0);
        }
        assert_eq!(waits, [0, 200, 600, 1_400, 3_000, 6_200]);
        assert_eq!(listing.due_at(&ids(&["a"])), start + Duration::from_millis(66_200));

        assert!(listing.may_resolve(&ids(&["a", "b"])), "another shard starts the retries again");
        assert!(listing.due_at(&ids(&["a", "b"])) <= start + Duration::from_millis(6_200));
        listing.note_sent(start + Duration::from_secs(10), ids(&["a", "b"]), 1.0);
        assert!(listing.may_resolve(&ids(&["b"])), "a shard that remains unresolved does not");
        assert_eq!(listing.due_at(&ids(&["b"])), start + Duration::from_millis(10_200));
    }
}
