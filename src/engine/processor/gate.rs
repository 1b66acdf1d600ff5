//! The gate in front of a shard's processors: once it is shut, none of them does anything more.
//!
//! Handlers run on threads that they may block. A task whose handler blocks its thread cannot be joined, and
//! nor can one that finds no thread, because the handlers of other shards block them all. The first is at
//! work on its shard still, which must not be given back; the second never will be again.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

/// Lets the processors of one shard work until it is shut.
#[derive(Debug, Default)]
pub(crate) struct Gate(Mutex<GateState>);

#[derive(Debug, Default)]
struct GateState {
    /// How many are being polled now.
    inside: usize,
    is_shut: bool,
}

impl Gate {
    fn state(&self) -> MutexGuard<'_, GateState> {
        // Nothing panics while it holds the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets `work` go on as long as the gate is open; `None`: it was shut before the work had ended.
    pub(crate) async fn admit<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let admitted = poll_fn(|context| match self.enter() {
            Some(_inside) => work.as_mut().poll(context).map(Some),
            None => Poll::Ready(None),
        });
        admitted.await
    }

    fn enter(&self) -> Option<Inside<'_>> {
        let mut state = self.state();
        if state.is_shut {
            return None;
        }
        state.inside += 1;
        Some(Inside(self))
    }

    /// Shuts the gate unless somebody is inside: then one of them may block its thread.
    pub(crate) fn shut_if_nobody_is_inside(&self) -> bool {
        let mut state = self.state();
        state.is_shut |= state.inside == 0;
        state.is_shut
    }

    /// Shuts the gate; says whether somebody is inside still.
    pub(crate) fn shut(&self) -> bool {
        let mut state = self.state();
        state.is_shut = true;
        state.inside > 0
    }
}

/// Somebody is inside, until this is dropped: a panic leaves too.
struct Inside<'a>(&'a Gate);

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        self.0.state().inside -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::oneshot;

    use super::*;
    use crate::panics::catch_panic;

    #[tokio::test]
    async fn what_waits_is_shut_out_for_good() {
        let gate = Arc::new(Gate::default());
        let (go_on, waits) = oneshot::channel::<()>();
        let guarded = gate.clone();
        let work = tokio::spawn(async move { guarded.admit(waits).await });
        tokio::task::yield_now().await;
        assert!(gate.shut_if_nobody_is_inside());
        go_on.send(()).unwrap();
        assert_eq!(work.await.unwrap(), None, "it may have gone on otherwise");
    }

    #[tokio::test]
    async fn whoever_is_inside_holds_the_gate_open() {
        let gate = Gate::default();
        let seen = gate.admit(async { gate.shut_if_nobody_is_inside() }).await;
        assert_eq!(seen, Some(false));
        assert!(
            catch_panic("it", gate.admit(async { panic!("inside") }))
                .await
                .map(|_: Option<()>| ())
                .is_err()
        );
        assert!(gate.shut_if_nobody_is_inside(), "whoever panicked has left");
    }
}
