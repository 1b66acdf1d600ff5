//! Paces the calls whose quota applies to the whole account.
//!
//! `DescribeStreamSummary` is limited to 20 calls a second for all streams of an account in a region
//! (<https://docs.aws.amazon.com/kinesis/latest/APIReference/API_DescribeStreamSummary.html>). The
//! other calls of a reader are limited by stream (`ListShards`, 1,000 a second) or by shard, and need
//! none of this. Without it, a run would describe all its streams at once and retry each independently,
//! which would throttle the account's other readers too.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::source::{SourceError, SourceErrorKind};
use crate::util::backoff::{Backoff, Waits};
use crate::util::sync::lock;

/// The interval between calls. It allows half of the account's rate limit, which other runs share.
const INTERVAL: Duration = Duration::from_millis(100);

/// How far ahead of schedule a call may start after an idle period. This allows a burst of five, which keeps a function
/// with few streams fast.
const EARLY: Duration = INTERVAL.saturating_mul(4);

/// The first and the longest wait of all callers after a throttled call.
const RETRY: Waits = Waits { first: Duration::from_millis(500), max: Duration::from_secs(5) };

/// The rate limiter's schedule. A turn is permission to make one call.
#[derive(Debug)]
struct Turns {
    /// When the next turn is due, if they come evenly.
    due: Instant,
    /// No turn comes before this.
    blocked_until: Instant,
    /// When the throttling was noticed.
    blocked_at: Option<Instant>,
    backoff: Backoff,
}

impl Turns {
    fn new(now: Instant) -> Self {
        let backoff = Backoff::between(RETRY);
        Self { due: now, blocked_until: now, blocked_at: None, backoff }
    }

    /// When the next turn comes.
    fn next(&self) -> Instant {
        self.due.checked_sub(EARLY).unwrap_or(self.due).max(self.blocked_until)
    }

    /// Uses the turn at `now`.
    fn take(&mut self, now: Instant) {
        self.due = self.due.max(now) + INTERVAL;
    }

    /// A call that was sent at `sent` was throttled: all callers wait, and then continue without a burst.
    /// Calls that were in flight together count once.
    fn refused(&mut self, sent: Instant, now: Instant) {
        if self.blocked_at.is_some_and(|blocked_at| sent < blocked_at) {
            return;
        }
        self.blocked_at = Some(now);
        self.blocked_until = now + self.backoff.next();
        self.due = self.due.max(self.blocked_until + EARLY);
    }

    /// A call that was sent at `sent` was answered.
    fn answered(&mut self, sent: Instant) {
        if self.blocked_at.is_some_and(|blocked_at| sent >= blocked_at) {
            self.blocked_at = None;
            self.backoff.reset();
        }
    }
}

/// The pace of the calls with an account-wide limit, for all streams of all runs that read from one source.
pub(in crate::source) struct AccountPace {
    turns: Mutex<Turns>,
    /// The callers that wait for a turn, in order.
    queue: tokio::sync::Mutex<()>,
}

impl AccountPace {
    pub(in crate::source) fn new() -> Self {
        Self { turns: Mutex::new(Turns::new(Instant::now())), queue: tokio::sync::Mutex::default() }
    }

    fn turns(&self) -> MutexGuard<'_, Turns> {
        // A panic under the lock cannot leave the schedule inconsistent.
        lock(&self.turns)
    }

    /// Waits for a turn, and returns when it came. Cancel-safe.
    async fn turn(&self) -> Instant {
        let _first = self.queue.lock().await;
        loop {
            let now = Instant::now();
            let next = {
                let mut turns = self.turns();
                let next = turns.next();
                if next <= now {
                    turns.take(now);
                    return now;
                }
                next
            };
            // A throttled call may postpone it meanwhile.
            sleep_until(next).await;
        }
    }

    /// Makes a call when its turn comes.
    pub(in crate::source) async fn call<T>(
        &self,
        call: impl Future<Output = Result<T, SourceError>>,
    ) -> Result<T, SourceError> {
        let sent = self.turn().await;
        let answer = call.await;
        match &answer {
            Err(error) if error.kind() == SourceErrorKind::Throttled => {
                self.turns().refused(sent, Instant::now());
            }
            Ok(_) => self.turns().answered(sent),
            Err(_) => {}
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When each of `n` turns comes, in milliseconds after `now`.
    fn times(turns: &mut Turns, now: Instant, n: usize) -> Vec<u128> {
        let mut at = now;
        let mut one = || {
            at = turns.next().max(at);
            turns.take(at);
            (at - now).as_millis()
        };
        (0..n).map(|_| one()).collect()
    }

    #[seeded::test]
    async fn turns_are_even_after_a_short_burst() {
        let now = Instant::now();
        let mut turns = Turns::new(now);
        assert_eq!(times(&mut turns, now, 8), [0, 0, 0, 0, 0, 100, 200, 300]);
        let later = now + Duration::from_secs(60);
        assert_eq!(times(&mut turns, later, 7), [0, 0, 0, 0, 0, 100, 200], "none are saved up");
    }

    #[seeded::test]
    async fn concurrent_throttles_delay_all_callers_once() {
        let now = Instant::now();
        let mut turns = Turns::new(now);
        times(&mut turns, now, 5);
        let refused_at = now + Duration::from_millis(20);
        turns.refused(now, refused_at);
        let next = turns.next();
        assert!(
            next >= refused_at + RETRY.first / 2 && next <= refused_at + RETRY.first,
            "{:?}",
            next - refused_at
        );
        turns.refused(now, refused_at + Duration::from_millis(1));
        assert_eq!(turns.next(), next);
        let after = times(&mut turns, next, 3);
        assert_eq!(after, [0, 100, 200], "one by one");

        turns.refused(next, next);
        assert!(turns.next() >= next + RETRY.first, "and longer each time");
        let again = turns.next();
        turns.answered(again);
        turns.refused(again, again);
        assert!(turns.next() <= again + RETRY.first, "until one is answered");
    }
}
