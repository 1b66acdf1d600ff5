//! A lease in hand, as its reader, its handler and its keeper see it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::watermark::{Reached, Watermark};
use crate::engine::renewal::watermark::Mark;
use crate::lease::{Attempts, FENCE_AFTER, ShardFailure, Standing};
use crate::position::Window;
use crate::record::Record;
use crate::time::{Moment, SharedClock, Timestamp};

/// What the keeper, the reader and the processor of one shard share.
pub(crate) struct Tenure {
    clock: SharedClock,
    wanted: CancellationToken,
    state: Mutex<TenureState>,
    /// Tells the keeper that a write is asked for before the next renewal is due.
    write_now: Notify,
    /// A write was applied. Not a `watch` channel: that wakes the lanes in a random order.
    written: Notify,
}

struct TenureState {
    /// When the last write that was applied, and gave the lease its expiry, was sent.
    renewed: Moment,
    lost: bool,
    watermark: Watermark,
    /// What the work on the shard has failed with.
    failure: Option<ShardFailure>,
    /// How many writes were asked for, and the newest of them that was applied.
    asked: u64,
    stored: u64,
}

impl Tenure {
    /// A lease whose acquire was sent at `taken`; work on it ends with `cancel`, or when it is lost.
    pub(crate) fn new(
        clock: SharedClock,
        taken: Moment,
        cancel: &CancellationToken,
        watermark: Watermark,
    ) -> Self {
        let state = TenureState {
            renewed: taken,
            lost: false,
            watermark,
            failure: None,
            asked: 0,
            stored: 0,
        };
        Self {
            clock,
            wanted: cancel.child_token(),
            state: Mutex::new(state),
            write_now: Notify::new(),
            written: Notify::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, TenureState> {
        // Nothing panics while it holds the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cancelled when work on the shard is no longer wanted.
    pub(crate) fn wanted(&self) -> &CancellationToken {
        &self.wanted
    }

    /// Whether work may go on: the lease is not lost, and the fence has not been reached. Asked before
    /// each hand-over to the handler: a thawed process finds out here, before any timer has fired.
    pub(crate) fn may_work(&self) -> bool {
        !self.wanted.is_cancelled() && !self.is_lost() && self.until_fence() > Duration::ZERO
    }

    /// Whether the lease is lost.
    pub(crate) fn is_lost(&self) -> bool {
        self.state().lost
    }

    /// The lease is lost: everything that works on the shard stops at once.
    pub(crate) fn lose(&self) {
        self.state().lost = true;
        self.wanted.cancel();
    }

    /// A renewal that was sent at `sent` was applied.
    pub(crate) fn renewed(&self, sent: Moment) {
        self.state().renewed = sent;
    }

    /// When the last applied renewal was sent, on the monotonic clock.
    pub(crate) fn renewed_at(&self) -> Instant {
        self.state().renewed.monotonic()
    }

    /// The time left until the owner must fence itself.
    pub(crate) fn until_fence(&self) -> Duration {
        let renewed = self.state().renewed;
        FENCE_AFTER.saturating_sub(renewed.elapsed(&*self.clock))
    }

    /// These items are done.
    pub(crate) fn done<'a>(&self, items: impl Iterator<Item = (Mark, &'a Record)>) {
        self.state().watermark.done(items);
    }

    /// The reader has got here.
    pub(crate) fn reached(&self, reached: Reached) {
        self.state().watermark.reached(reached);
    }

    /// A page begins with a record that arrived at this time; the next item to come has this number.
    pub(crate) fn begins_with(&self, index: u64, arrived_at: Timestamp) {
        self.state().watermark.begins_with(index, arrived_at);
    }

    /// Records are lost in front of the item of this number, the next one to come.
    pub(crate) fn lack(&self, index: u64) {
        self.state().watermark.lack(index);
    }

    /// A record was left out that lies in front of the item of this number.
    pub(crate) fn leave_out(&self, index: u64) {
        self.state().watermark.leave_out(index);
    }

    /// The partition keys that are parked.
    pub(crate) fn parked(&self) -> Arc<BTreeSet<String>> {
        self.state().watermark.parked()
    }

    /// These items are given up, and so done; what comes later of these keys waits for them. Both are
    /// stored together. Nothing is changed where more than `most` keys would be parked.
    pub(crate) fn given_up<'a>(
        &self,
        items: impl Iterator<Item = (Mark, &'a Record)>,
        keys: &BTreeSet<String>,
        most: usize,
    ) -> bool {
        let mut state = self.state();
        let has_parked = keys.is_empty() || state.watermark.park(keys.clone(), most);
        if has_parked {
            state.watermark.done(items);
        }
        has_parked
    }

    /// The row shows these keys, in the reply to a write of `written`.
    pub(crate) fn row_parks(&self, written: &BTreeSet<String>, row: &BTreeSet<String>) {
        self.state().watermark.row_parks(written, row);
    }

    /// The failed tries of what begins with the item of this number.
    pub(crate) fn attempts(&self, index: u64) -> Attempts {
        self.state().watermark.attempts(index)
    }

    /// Sets the failed tries of what begins with the item of this number.
    pub(crate) fn tried(&self, index: u64, attempts: Attempts) {
        self.state().watermark.tried(index, attempts);
    }

    /// There is no time left to begin what waits, `now`; when that was so first.
    pub(crate) fn leave(&self, now: Timestamp) -> Timestamp {
        self.state().watermark.leave(now)
    }

    /// The shard is closed and everything in it is done.
    pub(crate) fn finish(&self) {
        self.state().watermark.finish();
    }

    /// All is done that this read wants, unless the shards that follow have more of it.
    pub(crate) fn has_read(&self, window: Window, goes_on: bool) {
        self.state().watermark.has_read(window, goes_on);
    }

    /// The work on the shard has failed, and ends before its time.
    pub(crate) fn failed(&self, failure: ShardFailure) {
        self.state().failure = Some(failure);
    }

    /// How far the shard is done, and how many of the writes that were asked for this answers.
    pub(crate) fn standing(&self) -> (Standing, u64) {
        let state = self.state();
        let standing = state.watermark.standing();
        (Standing { failure: state.failure.clone(), ..standing }, state.asked)
    }

    /// Has the standing stored now, and waits until it is.
    pub(crate) async fn stored(&self) {
        let asked = {
            let mut state = self.state();
            state.asked += 1;
            state.asked
        };
        self.write_now.notify_one();
        loop {
            // First, so that a write right after the check is not missed.
            let written = self.written.notified();
            if self.state().stored >= asked {
                return;
            }
            written.await;
        }
    }

    /// Waits until a write is asked for.
    pub(crate) async fn write_asked(&self) {
        self.write_now.notified().await;
    }

    /// A write was applied that answers so many of those that were asked for.
    pub(crate) fn wrote(&self, asked: u64) {
        self.state().stored = asked;
        self.written.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::TestClock;

    #[tokio::test(start_paused = true)]
    async fn work_ends_at_the_fence_by_either_clock() {
        let clock = TestClock::starting_at(Timestamp::from_secs(1));
        let held = Tenure::new(
            clock.clone(),
            Moment::now(&*clock),
            &CancellationToken::new(),
            Watermark::default(),
        );
        tokio::time::advance(Duration::from_millis(7_499)).await;
        assert!(held.may_work());
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(!held.may_work(), "7.5 s after the send of the last renewal");

        held.renewed(Moment::now(&*clock));
        assert!(held.may_work());
        clock.stop_monotonic(true);
        tokio::time::advance(Duration::from_secs(8)).await;
        assert!(!held.may_work(), "the monotonic clock stood still, the wall clock did not");
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_lease_stays_lost() {
        let clock = TestClock::starting_at(Timestamp::from_secs(1));
        let run = CancellationToken::new();
        let held = Tenure::new(clock.clone(), Moment::now(&*clock), &run, Watermark::default());
        held.lose();
        held.renewed(Moment::now(&*clock));
        assert!(!held.may_work() && held.wanted().is_cancelled());
        assert!(!run.is_cancelled(), "other shards go on");
    }
}
