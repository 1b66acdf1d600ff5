//! Common wake-up times for the timers of all shards.
//!
//! A call that wakes an idle process runs on cold caches, and costs several times as much CPU as one in a series. So
//! polls and renewals that are due at about the same time start together.

use std::time::Duration;

use tokio::time::Instant;

/// The grid that timers are moved to. The default leaves them as they are.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ticks(Option<Instant>);

impl Ticks {
    pub(crate) fn from_now() -> Self {
        Self(Some(Instant::now()))
    }

    /// The last multiple of `period` that is not after `time`.
    pub(crate) fn before(self, time: Instant, period: Duration) -> Instant {
        let Some(origin) = self.0 else { return time };
        let past = time.saturating_duration_since(origin).as_nanos() % period.as_nanos().max(1);
        time - Duration::from_nanos(past as u64)
    }

    /// The multiple of `period` that is nearest to `time`.
    pub(crate) fn nearest(self, time: Instant, period: Duration) -> Instant {
        if self.0.is_some() { self.before(time + period / 2, period) } else { time }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[seeded::test]
    async fn a_timer_that_fires_late_keeps_its_interval() {
        let ticks = Ticks::from_now();
        let origin = Instant::now();
        let ms = Duration::from_millis;
        assert_eq!(ticks.before(origin + ms(3_999), ms(1_000)), origin + ms(3_000));
        assert_eq!(ticks.nearest(origin + ms(1_499), ms(1_000)), origin + ms(1_000));
        assert_eq!(ticks.nearest(origin + ms(1_500), ms(1_000)), origin + ms(2_000));
        assert_eq!(Ticks::default().nearest(origin + ms(7), ms(1_000)), origin + ms(7));
    }
}
