//! Selects which matching calls a rule applies to.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

/// The window of a shard's rate limit.
const SECOND: Duration = Duration::from_secs(1);

/// When a rule fires.
#[derive(Clone, Debug)]
pub(super) enum Schedule {
    Always,
    First(u64),
    Nth(u64),
    Every(u64),
    /// Each shard goes through the pattern by itself.
    Pattern(Vec<bool>),
    /// On calls beyond this many per second and shard.
    Over(usize),
}

/// The state of a schedule.
#[derive(Debug, Default)]
pub(super) struct Seen {
    calls: u64,
    /// Per shard: the position in the pattern.
    positions: HashMap<Option<String>, usize>,
    /// Per shard: when the calls of the last second were let through.
    passed: HashMap<String, VecDeque<Instant>>,
}

impl Schedule {
    /// Whether it needs to know the shard of a call.
    pub(super) fn by_shard(&self) -> bool {
        matches!(self, Self::Pattern(_) | Self::Over(_))
    }

    /// Counts a call and returns whether the rule applies to it.
    pub(super) fn fires(&self, seen: &mut Seen, shard: Option<&str>, now: Instant) -> bool {
        let index = seen.calls;
        seen.calls += 1;
        match self {
            Self::Always => true,
            Self::First(n) => index < *n,
            Self::Nth(n) => index + 1 == *n,
            Self::Every(n) => *n > 0 && (index + 1).is_multiple_of(*n),
            Self::Pattern(pattern) => {
                let position = seen.positions.entry(shard.map(str::to_owned)).or_default();
                let at = position.checked_rem(pattern.len());
                *position += 1;
                at.is_some_and(|at| pattern[at])
            }
            // A call with an unknown shard is never throttled.
            Self::Over(limit) => shard.is_some_and(|shard| seen.is_over(shard, *limit, now)),
        }
    }
}

impl Seen {
    /// A throttled call does not count, as in Kinesis.
    fn is_over(&mut self, shard: &str, limit: usize, now: Instant) -> bool {
        if !self.passed.contains_key(shard) {
            self.passed.insert(shard.to_owned(), VecDeque::new());
        }
        let passed = self.passed.get_mut(shard).expect("just inserted");
        while passed.front().is_some_and(|at| now.duration_since(*at) >= SECOND) {
            passed.pop_front();
        }
        let over = passed.len() >= limit;
        if !over {
            passed.push_back(now);
        }
        over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fired(schedule: Schedule, calls: usize) -> Vec<bool> {
        let mut seen = Seen::default();
        (0..calls).map(|_| schedule.fires(&mut seen, None, Instant::now())).collect()
    }

    #[test]
    fn schedules_fire_on_the_expected_calls() {
        let (y, n) = (true, false);
        assert_eq!(fired(Schedule::Always, 2), [y, y]);
        assert_eq!(fired(Schedule::First(2), 4), [y, y, n, n]);
        assert_eq!(fired(Schedule::Nth(3), 4), [n, n, y, n]);
        assert_eq!(fired(Schedule::Every(2), 5), [n, y, n, y, n]);
        assert_eq!(fired(Schedule::Pattern(vec![y, n, n]), 5), [y, n, n, y, n]);
        assert_eq!(fired(Schedule::Pattern(vec![]), 1), [n]);
    }

    #[test]
    fn pattern_repeats_for_each_shard() {
        let schedule = Schedule::Pattern(vec![true, false]);
        let mut seen = Seen::default();
        let fires = |shard| schedule.fires(&mut seen, Some(shard), Instant::now());
        assert_eq!(["a", "b", "a", "b"].map(fires), [true, true, false, false]);
    }

    #[test]
    fn rate_limit_is_a_sliding_window_per_shard() {
        let schedule = Schedule::Over(2);
        let mut seen = Seen::default();
        let start = Instant::now();
        let mut refused = |shard, ms| {
            let now = start + Duration::from_millis(ms);
            schedule.fires(&mut seen, Some(shard), now)
        };
        assert_eq!([0, 500, 999].map(|ms| refused("a", ms)), [false, false, true]);
        assert!(!refused("b", 999));
        // The first call has left the window and the second has not. The throttled call never
        // counted.
        assert_eq!([1000, 1001, 1500].map(|ms| refused("a", ms)), [false, true, false]);
    }
}
