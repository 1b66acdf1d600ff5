//! A readers-writer lock over the handler calls of a process, so that a suspect call can run alone.
//!
//! If a suspect call crashes alone, no other batch is blamed.
//!
//! Every wait has a timeout, because a call may never end. No permit is handed from one task to another, as tokio's
//! locks do, because the receiver may have no thread to run on.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::engine::timing::ISOLATION_TIMEOUT;
use crate::lease::LEASE_DURATION;
use crate::util::sync::lock;

/// The lock. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Isolation(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Not a `watch` channel, which wakes tasks in a random order: simulated histories must be repeatable.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    /// The live tickets by number, with their time of issue.
    tickets: BTreeMap<(Role, u64), Instant>,
    issued: u64,
    /// Whether a call runs alone, or waits to. No other may start.
    is_exclusive: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Running,
    /// A suspect call that must come before others. A long call would otherwise crash with it every time.
    Reserved,
}

impl Isolation {
    /// Makes other calls wait until the ticket is dropped.
    pub(super) fn reserve(&self) -> Ticket {
        self.issue(&mut lock(&self.0.state), Role::Reserved)
    }

    /// Whether a call runs alone, or waits to.
    pub(crate) fn is_exclusive(&self) -> bool {
        lock(&self.0.state).is_exclusive
    }

    /// Waits until a call may start beside others. It waits for reservations for at most `max_wait`.
    pub(crate) async fn shared(&self, max_wait: Duration) -> CallSlot {
        // The call goes ahead even if a reservation remains, since the suspect call may never come.
        self.wait_until_none(Role::Reserved, max_wait).await;

        let issue = |state: &mut State| {
            if state.is_exclusive { None } else { Some(self.issue(state, Role::Running)) }
        };
        CallSlot { _ticket: self.wait_for(issue).await, alone: None }
    }

    /// Waits until a call may start alone. Returns `None`, and bars no call, if a running one does not end in time.
    pub(crate) async fn exclusive(&self) -> Option<CallSlot> {
        // New calls are barred first, or the running ones might never all have ended.
        let exclude = |state: &mut State| {
            if state.is_exclusive {
                return None;
            }
            state.is_exclusive = true;
            Some(Exclusion(self.clone()))
        };
        let exclusion = self.wait_for(exclude).await;
        let others_have_ended = self.wait_until_none(Role::Running, ISOLATION_TIMEOUT).await;
        if !others_have_ended {
            return None;
        }

        // The exclusion ends with the call, or after a timeout. It is kept in a task, because the call may block its
        // thread. The call is noted in its shard's lease row beforehand as a possible crash, and `LEASE_DURATION` is
        // extra time for that note to be taken back.
        let ended = CancellationToken::new();
        let alone = Some(ended.clone().drop_guard());
        tokio::spawn(async move {
            let _ = timeout(ISOLATION_TIMEOUT + LEASE_DURATION, ended.cancelled()).await;
            drop(exclusion);
        });
        Some(CallSlot { _ticket: self.issue(&mut lock(&self.0.state), Role::Running), alone })
    }

    fn issue(&self, state: &mut State, role: Role) -> Ticket {
        state.issued += 1;
        state.tickets.insert((role, state.issued), Instant::now());
        Ticket { isolation: self.clone(), key: (role, state.issued) }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut lock(&self.0.state));
        self.0.changed.notify_waiters();
    }

    /// Repeats `attempt` after each change of the state, until it returns a value.
    async fn wait_for<T>(&self, attempt: impl Fn(&mut State) -> Option<T>) -> T {
        loop {
            // Before the attempt, so that a change right after it is not missed.
            let changed = self.0.changed.notified();
            if let Some(result) = attempt(&mut lock(&self.0.state)) {
                return result;
            }
            changed.await;
        }
    }

    /// Waits until no ticket has this role, and returns `true`. Returns `false` once those that are left are older than
    /// `max_wait`. Their age counts, and not this wait, so that a hanging call does not delay each later one again.
    async fn wait_until_none(&self, role: Role, max_wait: Duration) -> bool {
        let newest = || {
            let state = lock(&self.0.state);
            state.tickets.range((role, 0)..=(role, u64::MAX)).next_back().map(|(_, issued)| *issued)
        };
        let Some(newest_at_start) = newest() else { return true };

        loop {
            let changed = self.0.changed.notified();
            let Some(issued) = newest() else { return true };
            // Tickets that are issued meanwhile do not prolong the wait.
            let until = issued.min(newest_at_start) + max_wait;
            if until <= Instant::now() {
                return false;
            }
            let _ = timeout_at(until, changed).await;
        }
    }
}

/// Keeps other calls from starting until it is dropped.
struct Exclusion(Isolation);

impl Drop for Exclusion {
    fn drop(&mut self) {
        self.0.change(|state| state.is_exclusive = false);
    }
}

/// The permission to run a call, until it is dropped.
#[derive(Debug)]
pub(crate) struct CallSlot {
    _ticket: Ticket,
    alone: Option<DropGuard>,
}

impl CallSlot {
    pub(crate) fn is_alone(&self) -> bool {
        self.alone.is_some()
    }
}

/// Registers a running call or a reservation, until it is dropped.
#[derive(Debug)]
pub(super) struct Ticket {
    isolation: Isolation,
    key: (Role, u64),
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.isolation.change(|state| {
            state.tickets.remove(&self.key);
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

    #[seeded::test]
    async fn an_exclusive_call_runs_alone() {
        let isolation = Isolation::default();
        let one = isolation.shared(ISOLATION_TIMEOUT).await;
        let other = isolation.shared(ISOLATION_TIMEOUT).await;
        assert!(isolation.exclusive().now_or_never().is_none());
        drop((one, other));
        let last = isolation.exclusive().await.unwrap();
        assert!(isolation.shared(ISOLATION_TIMEOUT).now_or_never().is_none());
        drop(last);
        yield_now().await;
        assert!(isolation.shared(ISOLATION_TIMEOUT).now_or_never().is_some());
    }

    /// The timeouts of the calls that wait for it do not add up.
    #[seeded::test]
    async fn a_hanging_call_is_waited_for_only_once() {
        let isolation = Isolation::default();
        let began = Instant::now();
        let _endless = isolation.shared(ISOLATION_TIMEOUT).await;
        let calls = (0..16).map(|_| async {
            assert!(isolation.exclusive().await.is_none(), "that one is running");
            let _slot = isolation.shared(ISOLATION_TIMEOUT).await;
            sleep(CALL).await;
        });
        join_all(calls).await;
        // Each call that starts is another one for the rest to wait for.
        assert!(began.elapsed() <= ISOLATION_TIMEOUT + 16 * CALL, "{:?}", began.elapsed());
    }

    #[seeded::test]
    async fn a_reservation_is_waited_for_with_a_timeout() {
        let isolation = Isolation::default();
        let began = Instant::now();
        let first = isolation.reserve();
        assert!(isolation.shared(ISOLATION_TIMEOUT).now_or_never().is_none());
        let last = isolation.exclusive().now_or_never().flatten().unwrap();
        drop((first, last));
        yield_now().await;
        assert!(isolation.shared(ISOLATION_TIMEOUT).now_or_never().is_some());
        let _never_comes = isolation.reserve();
        let _slot = isolation.shared(ISOLATION_TIMEOUT).await;
        assert_eq!(began.elapsed(), ISOLATION_TIMEOUT);
    }

    #[seeded::test]
    async fn the_exclusion_of_a_hanging_call_times_out() {
        let isolation = Isolation::default();
        let began = Instant::now();
        let _endless = isolation.exclusive().await.unwrap();
        let _slot = isolation.shared(ISOLATION_TIMEOUT).await;
        assert_eq!(began.elapsed(), ISOLATION_TIMEOUT + LEASE_DURATION);
        assert!(isolation.exclusive().await.is_none(), "both are running");
    }

    /// All other calls wait meanwhile.
    #[seeded::test]
    async fn an_ended_call_does_not_extend_the_wait_for_a_hanging_one() {
        let isolation = Isolation::default();
        let began = Instant::now();
        let _endless = isolation.shared(ISOLATION_TIMEOUT).await;
        sleep(ISOLATION_TIMEOUT - 2 * CALL).await;
        let short = isolation.shared(ISOLATION_TIMEOUT).await;
        let (alone, ()) = tokio::join!(isolation.exclusive(), sleep(CALL).map(|()| drop(short)));
        assert!(alone.is_none());
        assert_eq!(began.elapsed(), ISOLATION_TIMEOUT);
    }
}
