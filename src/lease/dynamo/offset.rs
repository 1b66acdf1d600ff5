//! Estimates the offset between this host's clock and the service's.

use crate::aws::DateSeen;
use crate::time::Moment;

/// A `Date` header is truncated to the second.
const DATE_RESOLUTION_MS: i64 = 1_000;

/// A smaller drift between the wall clock and the monotonic clock does not count as a clock step,
/// because the process may be descheduled between reading the two.
const PARTED_MS: i64 = 500;

/// Bounds on the service's clock minus this host's (§table-clock).
///
/// Each reply gives a range: Date − received ≤ offset < Date + 1 s − sent. The estimate is the
/// intersection of these ranges. If it becomes empty, a clock was stepped, and only the newest
/// reply is kept.
///
/// A step of this host's wall clock between replies shows as drift from the monotonic clock. The
/// next reply then replaces the old bounds, and until it arrives, time follows the monotonic clock.
/// This avoids writing an expiry in the past, or overestimating the age of a lease, claim or
/// record. A forward jump may instead mean that the machine was suspended and its monotonic clock
/// stopped. Only the service can distinguish the two, so it must be asked before the next write.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ServerOffset(Option<LearntOffset>);

#[derive(Clone, Copy, Debug)]
struct LearntOffset {
    bounds: Bounds,
    /// When the newest reply came.
    at: Moment,
}

/// `low` ≤ offset ≤ `high`, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    low: i64,
    high: i64,
}

impl Bounds {
    /// The bounds from one reply, relative to the host's clock on receipt. The clock may have been
    /// stepped since the request was sent.
    fn of(seen: &DateSeen) -> Self {
        let date = seen.date.as_millis();
        let received = seen.received.wall();
        let sent = received - seen.sent.until(&seen.received);
        let low = date.saturating_sub(received.as_millis());
        let high = date.saturating_add(DATE_RESOLUTION_MS - 1).saturating_sub(sent.as_millis());
        Self { low, high }
    }

    fn intersect(self, other: Self) -> Option<Self> {
        let both = Self { low: self.low.max(other.low), high: self.high.min(other.high) };
        (both.low <= both.high).then_some(both)
    }
}

impl LearntOffset {
    /// How far the wall clock has advanced beyond the monotonic clock, or zero if the delay between
    /// reading them could explain it.
    fn parted_ms(&self, now: &Moment) -> i64 {
        let parted = self.at.parted_ms(now);
        if parted.abs() >= PARTED_MS { parted } else { 0 }
    }
}

impl ServerOffset {
    /// Updates the bounds from a reply.
    pub(super) fn learn(&mut self, seen: DateSeen) {
        let newest = Bounds::of(&seen);
        let valid = self.0.filter(|known| known.parted_ms(&seen.received) == 0);
        let both = valid.and_then(|known| known.bounds.intersect(newest));
        self.0 = Some(LearntOffset { bounds: both.unwrap_or(newest), at: seen.received });
    }

    /// Whether any reply has come yet.
    pub(super) fn is_known(&self) -> bool {
        self.0.is_some()
    }

    /// The milliseconds to add to this host's wall clock: the smallest correction that brings it
    /// within the bounds, plus the reversal of any step since the last reply.
    pub(super) fn correction_ms(&self, now: &Moment) -> i64 {
        let Some(known) = self.0 else { return 0 };
        0_i64.clamp(known.bounds.low, known.bounds.high).saturating_sub(known.parted_ms(now))
    }

    /// Whether the wall clock has jumped ahead of the monotonic clock since the last reply.
    pub(super) fn is_suspect(&self, now: &Moment) -> bool {
        self.0.is_some_and(|known| known.parted_ms(now) > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;
    use crate::time::{Clock, Timestamp};
    use tokio::time::Instant;

    /// This host: `mono_ms` by its monotonic clock, `wall_ms` by its wall clock.
    #[derive(Clone, Copy, Debug)]
    struct Host {
        epoch: Instant,
        mono_ms: i64,
        wall_ms: i64,
    }

    impl Clock for Host {
        fn wall(&self) -> Timestamp {
            Timestamp::from_millis(self.wall_ms)
        }

        fn monotonic(&self) -> Instant {
            self.epoch + Duration::from_millis(u64::try_from(self.mono_ms).unwrap())
        }
    }

    impl Host {
        fn new() -> Self {
            Self { epoch: Instant::now(), mono_ms: 0, wall_ms: 1_700_000_050_400 }
        }

        fn now(&self) -> Moment {
            Moment::now(self)
        }

        fn goes_on(&mut self, by_ms: i64) {
            self.mono_ms += by_ms;
            self.wall_ms += by_ms;
        }

        /// Simulates a call of `took_ms`, which a service whose clock is `offset_ms` ahead answers
        /// after `after_ms`. The host's clock is stepped forward by `by_ms` before the reply
        /// arrives.
        fn asks(&mut self, after_ms: i64, took_ms: i64, offset_ms: i64, by_ms: i64) -> DateSeen {
            let sent = self.now();
            let answered = self.wall_ms + after_ms + offset_ms;
            self.goes_on(took_ms);
            self.wall_ms += by_ms;
            let date = Timestamp::from_secs(answered.div_euclid(1_000));
            DateSeen { sent, date, received: self.now() }
        }
    }

    #[test]
    fn no_correction_without_evidence_of_skew() {
        let mut host = Host::new();
        let mut offset = ServerOffset::default();
        assert_eq!((offset.correction_ms(&host.now()), offset.is_known()), (0, false));
        offset.learn(host.asks(5, 10, 0, 0));
        assert_eq!((offset.correction_ms(&host.now()), offset.is_known()), (0, true));
        assert!(!offset.is_suspect(&host.now()));
    }

    #[test]
    fn skew_of_a_minute_is_corrected_to_a_second() {
        for offset_ms in [60_000, -60_000] {
            let mut host = Host::new();
            let mut offset = ServerOffset::default();
            offset.learn(host.asks(5, 10, offset_ms, 0));
            let correction = offset.correction_ms(&host.now());
            assert!((correction - offset_ms).abs() <= 1_010, "{correction} for {offset_ms}");
        }
    }

    #[test]
    fn further_replies_narrow_the_bounds() {
        let mut host = Host::new();
        let mut offset = ServerOffset::default();
        for _ in 0..10 {
            offset.learn(host.asks(5, 10, 60_000, 0));
            host.goes_on(1_090);
        }
        let correction = offset.correction_ms(&host.now());
        assert!((59_850..=60_000).contains(&correction), "{correction}");
    }

    /// Whether or not the host is right to begin with.
    #[test]
    fn backward_step_is_corrected_immediately() {
        for offset_ms in [0, 60_000, -60_000] {
            let mut host = Host::new();
            let mut offset = ServerOffset::default();
            offset.learn(host.asks(5, 10, offset_ms, 0));
            host.goes_on(2_000);
            let before = offset.correction_ms(&host.now());
            for back_ms in [500, 11_000, 3_600_000] {
                let set = Host { wall_ms: host.wall_ms - back_ms, ..host };
                assert_eq!(offset.correction_ms(&set.now()), before + back_ms);
                assert!(!offset.is_suspect(&set.now()));
            }
        }
    }

    #[test]
    fn forward_step_requires_asking_the_service() {
        let mut host = Host::new();
        let mut offset = ServerOffset::default();
        offset.learn(host.asks(5, 10, 0, 0));
        host.goes_on(2_000);
        let mut set_ahead = Host { wall_ms: host.wall_ms + 30_000, ..host };
        assert_eq!(offset.correction_ms(&set_ahead.now()), -30_000);
        assert!(offset.is_suspect(&set_ahead.now()));
        let mut of_that = offset;
        of_that.learn(set_ahead.asks(5, 10, -30_000, 0));
        let correction = of_that.correction_ms(&set_ahead.now());
        assert!((-30_010..=-29_000).contains(&correction), "{correction}");
        assert!(!of_that.is_suspect(&set_ahead.now()));

        // The machine was suspended: its monotonic clock stood still, and its wall clock is right.
        let mut thawed = set_ahead;
        offset.learn(thawed.asks(5, 10, 0, 0));
        assert_eq!(offset.correction_ms(&thawed.now()), 0);
        assert!(!offset.is_suspect(&thawed.now()));
    }

    /// Includes steps smaller than the bounds' width, which an intersection alone would miss.
    #[test]
    fn clock_step_discards_earlier_bounds() {
        for by_ms in [-900, 900, -60_000, 60_000] {
            let mut host = Host::new();
            let mut offset = ServerOffset::default();
            for _ in 0..10 {
                offset.learn(host.asks(5, 10, 60_000, 0));
                host.goes_on(1_090);
            }
            host.wall_ms += by_ms;
            let seen = host.asks(5, 10, 60_000 - by_ms, 0);
            offset.learn(seen);
            assert_eq!(offset.0.unwrap().bounds, Bounds::of(&seen), "{by_ms}");
        }
    }

    #[test]
    fn backward_step_during_a_call_uses_the_new_clock() {
        let mut host = Host::new();
        let mut offset = ServerOffset::default();
        offset.learn(host.asks(5, 10, 0, -30_000));
        let correction = offset.correction_ms(&host.now());
        assert!((29_000..=30_010).contains(&correction), "{correction}");
    }

    /// A pause between reading the two clocks looks like drift.
    #[test]
    fn scheduling_delay_is_not_a_clock_step() {
        let mut host = Host::new();
        let mut offset = ServerOffset::default();
        offset.learn(host.asks(5, 10, 0, 0));
        let late = Host { wall_ms: host.wall_ms - 400, ..host };
        assert_eq!(offset.correction_ms(&late.now()), 0);
        let early = Host { wall_ms: host.wall_ms + 400, ..host };
        assert!(!offset.is_suspect(&early.now()));
    }

    prop_compose! {
        fn calls()(
            calls in prop::collection::vec((0..10_000_i64, 0..2_000_i64, 0..2_000_i64), 1..20),
        ) -> Vec<(i64, i64, i64)> {
            calls.into_iter().map(|(pause, a, b)| (pause, a.min(b), a.max(b))).collect()
        }
    }

    proptest! {
            #[test]
            fn bounds_always_contain_the_true_offset(calls in calls(), offset in -100_000..100_000_i64) {
    let mut host = Host::new();
    let mut known = ServerOffset::default();
                for (pause, after, took) in calls {
                    host.goes_on(pause);
                    known.learn(host.asks(after, took, offset, 0));
                    let bounds = known.0.unwrap().bounds;
                    prop_assert!(bounds.low <= offset && offset <= bounds.high);
                    prop_assert!(known.correction_ms(&host.now()).abs() <= offset.abs());
                }
            }

            /// The host's clock is stepped at arbitrary times, including during calls.
            #[test]
            fn error_stays_within_the_newest_replys_bounds(
                calls in prop::collection::vec(
                    (0..10_000_i64, 0..2_000_i64, 0..2_000_i64, -20_000..20_000_i64, -20_000..20_000_i64),
                    1..20,
                ),
                first in -5_000..5_000_i64,
            ) {
    let mut host = Host::new();
    let mut known = ServerOffset::default();
    let mut offset = first;
                for (pause, a, b, before, during) in calls {
                    host.goes_on(pause);
                    host.wall_ms += before;
                    offset -= before;
                    let took = a.max(b);
                    known.learn(host.asks(a.min(b), took, offset, during));
                    offset -= during;
                    let width = took + during.max(0) + DATE_RESOLUTION_MS;
                    let error = (known.correction_ms(&host.now()) - offset).abs();
                    prop_assert!(error <= width, "{error} > {width}");
                }
            }
        }
}
