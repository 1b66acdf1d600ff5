//! How far back a stream still has records.

use std::time::Duration;

use tokio::time::Instant;

use crate::lease::Retention;
use crate::time::Timestamp;

/// The age of the oldest records that a stream can have.
///
/// That is normally the retention period. Raising the period restores nothing, so the age then grows with time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Horizon {
    period: Duration,
    /// The reach when the stream was described, which may exceed the period.
    initial_reach: Duration,
    described_at: Instant,
    /// The arrival time of a record that was read although it was thought to have expired.
    arrival_beyond_reach: Option<Timestamp>,
}

impl Horizon {
    /// The horizon of a stream that has just been described, at `now` by its clock.
    pub(crate) fn new(retention: Retention, now: Timestamp) -> Self {
        let period = retention.lasts;
        let initial_reach = now.since(retention.gone);
        Self { period, initial_reach, described_at: Instant::now(), arrival_beyond_reach: None }
    }

    pub(crate) fn reach(&self) -> Duration {
        self.period.min(self.initial_reach.saturating_add(self.described_at.elapsed()))
    }

    /// Extends the reach to a record that was read at `now`. If no run saw the retention being raised, that may have
    /// happened earlier than assumed.
    pub(crate) fn extend_to(&mut self, arrived_at: Timestamp, now: Timestamp) {
        let age = now.since(arrived_at);
        if self.reach() < age.min(self.period) {
            self.initial_reach = age.saturating_sub(self.described_at.elapsed());
            self.arrival_beyond_reach = Some(arrived_at);
        }
    }

    /// The arrival time of a record that proves the stored retention too short.
    pub(crate) fn arrival_beyond_reach(&self) -> Option<Timestamp> {
        self.arrival_beyond_reach
    }
}
