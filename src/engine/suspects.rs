//! The calls that are at work, of all shards and runs: a process may die of any of them (§counted-ahead).
//!
//! A death counts against every call for what follows an expired lease that is at work then, and it comes of one call,
//! of these or of others. So a call that may be the last for its records has no other beside it: they are not given up
//! for what others hold. Where it is known of records that they were at work at a death, they go first: a call that
//! takes minutes would else be at work whenever their turn comes, and die with them.

use std::collections::BTreeMap;
use std::mem::replace;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The longest that a call keeps others waiting: it may take as long as a run lasts, or never end.
pub(crate) const LONGEST: Duration = Duration::from_secs(300);

/// By then it is stored that it is not counted any more.
const STORED: Duration = Duration::from_secs(10);

/// The calls that are at work.
///
/// Nothing is handed from one task to another: who would get it may be unable to run, as a handler blocks its thread.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suspects(Arc<SharedSuspects>);

#[derive(Debug, Default)]
struct SharedSuspects {
    state: Mutex<SuspectState>,
    /// A call has ended, or others may begin again. Listen before looking at the state, or that may be missed.
    /// Not a `watch` channel: that wakes tasks in a random order, and a simulated history could not be replayed.
    freed: Notify,
}

/// Since when each of them is so.
type Calls = BTreeMap<u64, Instant>;

#[derive(Debug, Default)]
struct SuspectState {
    at_work: Calls,
    /// They are to come before others.
    first: Calls,
    /// Whether one is to be alone, or is: nobody else begins.
    is_shut: bool,
    /// The number of the next call.
    next: u64,
}

impl SuspectState {
    fn list(&mut self, which: fn(&mut Self) -> &mut Calls) -> u64 {
        let number = self.next;
        self.next += 1;
        which(self).insert(number, Instant::now());
        number
    }

    /// Lists a call as at work, if one may begin.
    fn begin(&mut self) -> Option<u64> {
        (!self.is_shut).then(|| self.list(|state| &mut state.at_work))
    }
}

impl Suspects {
    fn state(&self) -> MutexGuard<'_, SuspectState> {
        // Nothing panics while it holds the lock.
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a change that others may be waiting for.
    fn free(&self, change: impl FnOnce(&mut SuspectState)) {
        change(&mut self.state());
        self.0.freed.notify_waiters();
    }

    /// Repeats an attempt after each such change, until it succeeds.
    async fn wait_for<T>(&self, attempt: fn(&mut SuspectState) -> Option<T>) -> T {
        loop {
            let freed = self.0.freed.notified();
            if let Some(result) = attempt(&mut self.state()) {
                return result;
            }
            freed.await;
        }
    }

    /// A call that is to be alone comes soon, and goes before others until what is returned is dropped.
    pub(crate) fn first(&self) -> Suspect {
        let number = self.state().list(|state| &mut state.first);
        Suspect { suspects: self.clone(), number }
    }

    /// Whether somebody waits to be alone, or is.
    pub(crate) fn are_shut_out(&self) -> bool {
        self.state().is_shut
    }

    /// Waits until a call may begin: at once, unless one is to be alone. It has so much `patience` with those that are
    /// to come first.
    pub(crate) async fn turn(&self, patience: Duration) -> Turn {
        self.none(|state| &state.first, patience).await;
        let number = self.wait_for(SuspectState::begin).await;
        let at_work = Suspect { suspects: self.clone(), number };
        Turn { is_alone: false, _at_work: at_work, _ended: None }
    }

    /// Waits until no call is at work; `None`: one does not end.
    pub(crate) async fn alone(&self) -> Option<Alone> {
        self.wait_for(|state| (!replace(&mut state.is_shut, true)).then_some(())).await;
        let alone = Alone(self.clone());
        self.none(|state| &state.at_work, LONGEST).await.then_some(alone)
    }

    /// Waits until there are none of these, and for none for longer than that; says whether there are none.
    async fn none(&self, which: fn(&SuspectState) -> &Calls, longest: Duration) -> bool {
        let newest = || which(&self.state()).last_key_value().map(|(_, since)| *since);
        let Some(at_first) = newest() else { return true };
        loop {
            let freed = self.0.freed.notified();
            let Some(since) = newest() else { return true };
            // Where the newest ends, what is left is old sooner. What comes meanwhile does not prolong the wait.
            let until = since.min(at_first) + longest;
            if until <= Instant::now() {
                return false;
            }
            let _ = timeout_at(until, freed).await;
        }
    }
}

/// No other call begins until this is dropped.
pub(crate) struct Alone(Suspects);

impl Drop for Alone {
    fn drop(&mut self) {
        self.0.free(|state| state.is_shut = false);
    }
}

impl Alone {
    /// The call begins. If it lasts for too long, others may begin beside it.
    pub(crate) fn turn(self) -> Turn {
        let suspects = self.0.clone();
        let number = suspects.state().list(|state| &mut state.at_work);
        let ended = CancellationToken::new();
        let over = ended.clone();
        // By a task, as the call may block its thread. It has begun by then: the call is counted before.
        tokio::spawn(async move {
            let _ = timeout(LONGEST + STORED, over.cancelled()).await;
            drop(self);
        });
        let at_work = Suspect { suspects, number };
        Turn { is_alone: true, _at_work: at_work, _ended: Some(ended.drop_guard()) }
    }
}

/// A call is at work until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    /// Whether no other is: it may be the last for its records.
    pub(crate) is_alone: bool,
    _at_work: Suspect,
    _ended: Option<DropGuard>,
}

/// Stands among such calls until this is dropped.
#[derive(Debug)]
pub(crate) struct Suspect {
    suspects: Suspects,
    number: u64,
}

impl Drop for Suspect {
    fn drop(&mut self) {
        self.suspects.free(|state| {
            state.at_work.remove(&self.number);
            state.first.remove(&self.number);
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use tokio::task::yield_now;
    use tokio::time::sleep;

    use super::*;

    const CALL: Duration = Duration::from_secs(25);

    #[tokio::test(start_paused = true)]
    async fn what_may_be_the_last_call_has_no_other_beside_it() {
        let suspects = Suspects::default();
        let (one, other) = (suspects.turn(LONGEST).await, suspects.turn(LONGEST).await);
        assert!(suspects.alone().now_or_never().is_none());
        drop((one, other));
        let last = suspects.alone().await.unwrap().turn();
        assert!(suspects.turn(LONGEST).now_or_never().is_none());
        drop(last);
        yield_now().await;
        assert!(suspects.turn(LONGEST).now_or_never().is_some());
    }

    /// However many wait for it, and for each other.
    #[tokio::test(start_paused = true)]
    async fn a_call_that_does_not_end_is_waited_for_once() {
        let suspects = Suspects::default();
        let began = Instant::now();
        let _endless = suspects.turn(LONGEST).await;
        let calls = (0..16).map(|_| async {
            assert!(suspects.alone().await.is_none(), "that one is at work");
            let _turn = suspects.turn(LONGEST).await;
            sleep(CALL).await;
        });
        join_all(calls).await;
        // Each that begins is another one to wait for.
        assert!(began.elapsed() <= LONGEST + 16 * CALL, "{:?}", began.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_to_come_first_is_waited_for_and_not_for_ever() {
        let suspects = Suspects::default();
        let began = Instant::now();
        let first = suspects.first();
        assert!(suspects.turn(LONGEST).now_or_never().is_none());
        let last = suspects.alone().now_or_never().flatten().unwrap().turn();
        drop((first, last));
        yield_now().await;
        assert!(suspects.turn(LONGEST).now_or_never().is_some());
        let _never_comes = suspects.first();
        let _turn = suspects.turn(LONGEST).await;
        assert_eq!(began.elapsed(), LONGEST);
    }

    #[tokio::test(start_paused = true)]
    async fn others_begin_beside_a_call_that_does_not_end() {
        let suspects = Suspects::default();
        let began = Instant::now();
        let _endless = suspects.alone().await.unwrap().turn();
        let _turn = suspects.turn(LONGEST).await;
        assert_eq!(began.elapsed(), LONGEST + STORED);
        assert!(suspects.alone().await.is_none(), "both are at work");
    }

    /// All other calls wait meanwhile.
    #[tokio::test(start_paused = true)]
    async fn a_call_that_has_ended_does_not_prolong_the_wait_for_one_that_hangs() {
        let suspects = Suspects::default();
        let began = Instant::now();
        let _endless = suspects.turn(LONGEST).await;
        sleep(LONGEST - 2 * CALL).await;
        let short = suspects.turn(LONGEST).await;
        let (alone, ()) = tokio::join!(suspects.alone(), sleep(CALL).map(|()| drop(short)));
        assert!(alone.is_none());
        assert_eq!(began.elapsed(), LONGEST);
    }
}
