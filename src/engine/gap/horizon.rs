//! How far back a stream still has records.

use std::time::Duration;

use tokio::time::Instant;

use crate::lease::Retention;
use crate::time::Timestamp;

/// The age of the oldest records that a stream can have.
///
/// That is normally the retention period. Raising the period restores nothing, so the reach then grows with time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Horizon {
    period: Duration,
    /// The reach when the stream was described, which may exceed the period.
    reach: Duration,
    described: Instant,
    /// The arrival time of a record that was read although it was thought to have expired.
    survivor: Option<Timestamp>,
}

impl Horizon {
    /// The horizon of a stream that has just been described, at `now` by its clock.
    pub(crate) fn new(retention: Retention, now: Timestamp) -> Self {
        let period = retention.lasts;
        let reach = now.since(retention.gone);
        Self { period, reach, described: Instant::now(), survivor: None }
    }

    pub(crate) fn reach(&self) -> Duration {
        self.period.min(self.reach.saturating_add(self.described.elapsed()))
    }

    /// Extends the reach to a record that was read at `now`. If no run saw the retention being raised, that may have
    /// happened earlier than assumed.
    pub(crate) fn include(&mut self, arrived_at: Timestamp, now: Timestamp) {
        let age = now.since(arrived_at);
        if self.reach() < age.min(self.period) {
            self.reach = age.saturating_sub(self.described.elapsed());
            self.survivor = Some(arrived_at);
        }
    }

    /// The arrival time of a record that proves the stored retention too short.
    pub(crate) fn survivor(&self) -> Option<Timestamp> {
        self.survivor
    }
}
