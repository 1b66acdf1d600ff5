//! Wall-clock timestamps, as used by the lease table and Kinesis, and the clocks that supply them.
//!
//! The crate's logic never reads the time from `std::time`. It uses a [`Clock`], which a test can move, or tokio's
//! [`Instant`], which a test can pause.

mod parse;

pub use parse::InvalidTime;
pub(crate) use parse::parse_age;

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use tokio::time::{Instant, sleep_until, timeout};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The length of a scheduled run. A run's local decisions expire after this, so a service behaves like successive runs.
pub(crate) const SCHEDULED: Duration = Duration::from_secs(900);

/// Sleeps until `time`, or forever if it is `None`.
pub(crate) async fn at(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Awaits `work`, and calls `remind` with the elapsed time after each of `waits`.
pub(crate) async fn with_reminders<T>(
    work: impl Future<Output = T>,
    waits: impl Iterator<Item = Duration>,
    remind: impl Fn(Duration),
) -> T {
    let mut work = pin!(work);
    let began = Instant::now();
    for wait in waits {
        if let Ok(output) = timeout(wait, &mut work).await {
            return output;
        }
        remind(began.elapsed());
    }
    work.await
}

/// A point in time, in whole milliseconds since the Unix epoch: the unit of `lease_expiry`.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The time `millis` milliseconds after the Unix epoch (before it, if negative).
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis)
    }

    /// The time `secs` seconds after the Unix epoch.
    pub const fn from_secs(secs: i64) -> Self {
        Self(secs.saturating_mul(1000))
    }

    /// Milliseconds since the Unix epoch.
    pub const fn as_millis(self) -> i64 {
        self.0
    }

    /// The time from `earlier` to `self`, or zero if `self` is not later.
    pub fn since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// This time moved by `offset_ms` milliseconds, which may be negative.
    pub const fn shifted(self, offset_ms: i64) -> Self {
        Self(self.0.saturating_add(offset_ms))
    }

    /// This time, rounded down to a multiple of `length`. A length of zero leaves it as it is.
    pub(crate) fn rounded_down(self, length: Duration) -> Self {
        let millis = i64::try_from(length.as_millis()).unwrap_or(i64::MAX).max(1);
        self.shifted(-self.0.rem_euclid(millis))
    }
}

impl std::ops::Add<Duration> for Timestamp {
    type Output = Timestamp;

    fn add(self, rhs: Duration) -> Timestamp {
        self.shifted(i64::try_from(rhs.as_millis()).unwrap_or(i64::MAX))
    }
}

impl std::ops::Sub<Duration> for Timestamp {
    type Output = Timestamp;

    fn sub(self, rhs: Duration) -> Timestamp {
        self.shifted(-i64::try_from(rhs.as_millis()).unwrap_or(i64::MAX))
    }
}

impl fmt::Display for Timestamp {
    /// Formats the time as RFC 3339 in UTC, to the millisecond.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // This text is part of stored keys, so it must never change. `jiff::Timestamp` would not do: it ends a day
        // before the year 9999 does.
        match EPOCH.checked_add(SignedDuration::from_millis(self.0)) {
            Ok(time) if time.year() >= 1 => write!(f, "{time}Z"),
            _ => write!(f, "{} ms after 1970", self.0),
        }
    }
}

/// A source of time: the process's wall clock and monotonic clock.
///
/// Either can mislead: the wall clock can be set or stepped, and the monotonic clock may stop while the machine is
/// suspended. Code that must tolerate both uses the two together.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Reads the wall clock.
    fn wall(&self) -> Timestamp;

    /// Reads the monotonic clock. Timers use tokio's clock, and this differs from it only in tests that stop it.
    fn monotonic(&self) -> Instant {
        Instant::now()
    }
}

/// The clocks of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn wall(&self) -> Timestamp {
        let now = std::time::SystemTime::now();
        let millis = match now.duration_since(std::time::UNIX_EPOCH) {
            Ok(after) => i64::try_from(after.as_millis()).unwrap_or(i64::MAX),
            Err(before) => -i64::try_from(before.duration().as_millis()).unwrap_or(i64::MAX),
        };
        Timestamp::from_millis(millis)
    }
}

/// A point in time, recorded on both clocks.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Moment {
    wall: Timestamp,
    monotonic: Instant,
}

impl Moment {
    /// Reads both the wall clock and the monotonic clock of `clock`.
    pub fn now(clock: &dyn Clock) -> Self {
        Self { wall: clock.wall(), monotonic: clock.monotonic() }
    }

    /// The time elapsed since this moment, by whichever clock has advanced more, because suspending the machine may
    /// have stopped one of them (§fenced-before-taken).
    pub fn elapsed(&self, clock: &dyn Clock) -> Duration {
        self.until(&Self::now(clock))
    }

    /// How many milliseconds more the wall clock has advanced than the monotonic clock, from this moment to `other`.
    /// Negative if it was set back; positive if it was set ahead or the machine was suspended.
    #[cfg(feature = "dynamodb-lease")]
    pub(crate) fn parted_ms(&self, other: &Self) -> i64 {
        let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let wall = other.wall.as_millis().saturating_sub(self.wall.as_millis());
        let forward = other.monotonic.saturating_duration_since(self.monotonic);
        let back = self.monotonic.saturating_duration_since(other.monotonic);
        wall.saturating_sub(millis(forward)).saturating_add(millis(back))
    }

    /// The time from this moment to `later`, by whichever clock has advanced more.
    pub(crate) fn until(&self, later: &Self) -> Duration {
        let monotonic = later.monotonic.saturating_duration_since(self.monotonic);
        monotonic.max(later.wall.since(self.wall))
    }

    /// This moment on the wall clock.
    pub(crate) fn wall(&self) -> Timestamp {
        self.wall
    }

    /// This moment on the monotonic clock.
    pub fn monotonic(&self) -> Instant {
        self.monotonic
    }
}

/// A clock for tests. Its wall clock follows tokio's pausable clock from a chosen start, and can be skewed by any
/// amount at any time. Its monotonic clock can be stopped.
#[cfg(any(test, feature = "test-util"))]
#[derive(Debug)]
pub struct TestClock {
    epoch: Instant,
    start: Timestamp,
    skew_ms: std::sync::atomic::AtomicI64,
    stopped: std::sync::Mutex<Option<Instant>>,
}

#[cfg(any(test, feature = "test-util"))]
impl TestClock {
    /// Creates a clock whose current time is `start`.
    pub fn starting_at(start: Timestamp) -> Arc<Self> {
        Arc::new(Self {
            epoch: Instant::now(),
            start,
            skew_ms: std::sync::atomic::AtomicI64::new(0),
            stopped: std::sync::Mutex::new(None),
        })
    }

    /// Skews the wall clock by `skew_ms` milliseconds. A positive value puts it ahead.
    pub fn skew(&self, skew_ms: i64) {
        self.skew_ms.store(skew_ms, std::sync::atomic::Ordering::SeqCst);
    }

    /// Stops the monotonic clock, as suspending a machine does, or lets it follow the true time again.
    pub fn stop_monotonic(&self, stop: bool) {
        if let Ok(mut stopped) = self.stopped.lock() {
            *stopped = stop.then(Instant::now);
        }
    }
}

#[cfg(any(test, feature = "test-util"))]
impl Clock for TestClock {
    fn wall(&self) -> Timestamp {
        let skew = self.skew_ms.load(std::sync::atomic::Ordering::SeqCst);
        (self.start + self.epoch.elapsed()).shifted(skew)
    }

    fn monotonic(&self) -> Instant {
        let stopped = self.stopped.lock().ok().and_then(|at| *at);
        stopped.unwrap_or_else(Instant::now)
    }
}

/// A shared clock.
pub type SharedClock = Arc<dyn Clock>;

#[cfg(test)]
mod tests {
    use super::*;

    #[seeded::test]
    async fn elapsed_time_follows_the_clock_that_advanced_more() {
        let clock = TestClock::starting_at(Timestamp::from_secs(1_000));
        let then = Moment::now(&*clock);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(then.elapsed(&*clock), Duration::from_secs(2));
        clock.skew(-60_000);
        assert_eq!(then.elapsed(&*clock), Duration::from_secs(2), "a wall clock set back");
        clock.skew(5_000);
        assert_eq!(then.elapsed(&*clock), Duration::from_secs(7), "a wall clock ahead");
        clock.skew(0);
        clock.stop_monotonic(true);
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(then.elapsed(&*clock), Duration::from_secs(5), "a stopped monotonic clock");
    }

    #[test]
    fn times_are_formatted_as_rfc_3339() {
        assert_eq!(Timestamp::from_millis(1_500).to_string(), "1970-01-01T00:00:01.5Z");
        assert_eq!(Timestamp::from_millis(10).since(Timestamp::from_millis(20)), Duration::ZERO);
    }

    #[test]
    fn only_the_years_1_to_9999_are_formatted_as_dates() {
        for (millis, text) in [
            (i64::MIN, "-9223372036854775808 ms after 1970"),
            (-62_135_596_800_001, "-62135596800001 ms after 1970"),
            (-62_135_596_800_000, "0001-01-01T00:00:00Z"),
            (-1, "1969-12-31T23:59:59.999Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
            (253_402_300_800_000, "253402300800000 ms after 1970"),
            (i64::MAX, "9223372036854775807 ms after 1970"),
        ] {
            assert_eq!(Timestamp::from_millis(millis).to_string(), text);
        }
    }

    proptest::proptest! {
        /// Covers all years that the SDK can format, and some beyond.
        #[test]
        fn formatting_matches_the_sdk(millis in -70_000_000_000_000_i64..260_000_000_000_000) {
            let time = aws_smithy_types::DateTime::from_millis(millis);
            let shown = time.fmt(aws_smithy_types::date_time::Format::DateTime);
            let shown = shown.unwrap_or_else(|_| format!("{millis} ms after 1970"));
            proptest::prop_assert_eq!(Timestamp::from_millis(millis).to_string(), shown);
        }
    }
}
