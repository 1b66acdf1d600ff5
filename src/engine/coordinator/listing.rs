//! Schedules the listings of a stream's shards (§listed-when-due).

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
pub(crate) struct Listing {
    /// When the next periodic listing is due.
    regular: Instant,
    /// When the last listing was sent.
    sent: Instant,
    /// The shards that were unresolved at that time.
    asked: BTreeSet<Arc<str>>,
    /// The number of listings sent for those shards.
    attempts: u32,
}

impl Listing {
    /// Creates a schedule whose first listing is due immediately.
    pub(crate) fn new(now: Instant) -> Self {
        Self { regular: now, sent: now, asked: BTreeSet::new(), attempts: 0 }
    }

    /// When the last listing was sent.
    pub(crate) fn sent(&self) -> Instant {
        self.sent
    }

    /// When the next listing is due. `questions` holds the shards that the last listing left unresolved.
    pub(crate) fn due(&self, questions: &BTreeSet<Arc<str>>) -> Instant {
        if !questions.is_subset(&self.asked) {
            self.sent
        } else if self.expects(questions) {
            self.regular.min(self.sent + LISTING_RETRY * 2u32.saturating_pow(self.attempts - 1))
        } else {
            self.regular
        }
    }

    /// Whether an upcoming listing may resolve these shards. A run does not exit while this is true.
    pub(crate) fn expects(&self, questions: &BTreeSet<Arc<str>>) -> bool {
        let is_new = !questions.is_subset(&self.asked);
        is_new || (!questions.is_empty() && self.attempts < MAX_ATTEMPTS)
    }

    /// Records that a listing is being sent. `chance`, from 0 to 1, adds jitter so that runs do not list
    /// simultaneously.
    pub(crate) fn send(&mut self, now: Instant, questions: BTreeSet<Arc<str>>, chance: f64) {
        if !questions.is_subset(&self.asked) {
            self.attempts = 0;
        }
        self.attempts += 1;
        self.sent = now;
        self.asked = questions;
        self.regular = now + LISTING_INTERVAL.mul_f64(0.9 + 0.1 * chance);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn about(shards: &[&str]) -> BTreeSet<Arc<str>> {
        shards.iter().map(|shard| Arc::from(*shard)).collect()
    }

    #[seeded::test]
    async fn listings_come_about_once_a_minute() {
        let now = Instant::now();
        let mut listing = Listing::new(now);
        assert_eq!(listing.due(&about(&[])), now);
        for (chance, millis) in [(0.0, 54_000), (0.5, 57_000), (1.0, 60_000)] {
            listing.send(now, about(&[]), chance);
            assert_eq!(listing.due(&about(&[])), now + Duration::from_millis(millis));
            assert!(!listing.expects(&about(&[])));
        }
    }

    #[seeded::test]
    async fn a_new_question_is_asked_at_once_and_again_for_a_while() {
        let start = Instant::now();
        let mut listing = Listing::new(start);
        listing.send(start, about(&[]), 1.0);
        let mut waits = Vec::new();
        while listing.expects(&about(&["a"])) {
            let now = listing.due(&about(&["a"])).max(start);
            waits.push((now - start).as_millis());
            listing.send(now, about(&["a"]), 1.0);
        }
        assert_eq!(waits, [0, 200, 600, 1_400, 3_000, 6_200]);
        assert_eq!(listing.due(&about(&["a"])), start + Duration::from_millis(66_200));

        assert!(listing.expects(&about(&["a", "b"])), "another one is a new question");
        assert!(listing.due(&about(&["a", "b"])) <= start + Duration::from_millis(6_200));
        listing.send(start + Duration::from_secs(10), about(&["a", "b"]), 1.0);
        assert!(listing.expects(&about(&["b"])), "and what is left of it is the same one");
        assert_eq!(listing.due(&about(&["b"])), start + Duration::from_millis(10_200));
    }
}
