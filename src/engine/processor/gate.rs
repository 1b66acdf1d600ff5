//! A gate for a shard's processors: once it is shut, none of them is polled again.
//!
//! Handlers may block their threads. A task cannot be joined if its handler blocks, or if other shards' handlers block
//! every thread. The first is still working on its shard, which must not be released. The second can be barred from
//! running again, which makes a release safe.

use std::future::poll_fn;
use std::mem::DropGuard;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::Poll;

use crate::util::sync::lock;

/// Lets the processors of one shard work until it is shut.
#[derive(Debug, Default)]
pub(crate) struct Gate(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of processors being polled.
    polling: usize,
    is_shut: bool,
}

impl Gate {
    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics while it holds the lock.
        lock(&self.0)
    }

    /// Polls `work` while the gate is open. Returns `None` if the gate was shut before `work` finished.
    pub(crate) async fn admit<T>(&self, mut work: Pin<&mut impl Future<Output = T>>) -> Option<T> {
        let admitted = poll_fn(|context| match self.enter() {
            Some(_inside) => work.as_mut().poll(context).map(Some),
            None => Poll::Ready(None),
        });
        admitted.await
    }

    /// Counts a processor as being polled until the result is dropped, which also covers a panic.
    fn enter(&self) -> Option<impl Drop> {
        let mut state = self.state();
        if state.is_shut {
            return None;
        }
        state.polling += 1;
        Some(DropGuard::new(self, |gate| gate.state().polling -= 1))
    }

    /// Shuts the gate unless a processor is being polled, and so may be blocking its thread. Returns whether it is
    /// shut.
    pub(crate) fn shut_if_idle(&self) -> bool {
        let mut state = self.state();
        if state.polling == 0 {
            state.is_shut = true;
        }
        state.is_shut
    }

    /// Shuts the gate. Returns whether a processor is still being polled.
    pub(crate) fn shut(&self) -> bool {
        let mut state = self.state();
        state.is_shut = true;
        state.polling > 0
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use tokio::sync::oneshot;

    use super::*;
    use crate::util::panics::catch_panic;

    #[tokio::test]
    async fn a_waiting_task_is_never_polled_after_the_gate_shuts() {
        let gate = Arc::new(Gate::default());
        let (go_on, waits) = oneshot::channel::<()>();
        let guarded = gate.clone();
        let work = tokio::spawn(async move { guarded.admit(pin!(waits)).await });
        tokio::task::yield_now().await;
        assert!(gate.shut_if_idle());
        go_on.send(()).unwrap();
        assert_eq!(work.await.unwrap(), None, "it may have gone on otherwise");
    }

    #[tokio::test]
    async fn a_task_being_polled_keeps_the_gate_open() {
        let gate = Gate::default();
        let seen = gate.admit(pin!(async { gate.shut_if_idle() })).await;
        assert_eq!(seen, Some(false));
        assert!(
            catch_panic("it", gate.admit(pin!(async { panic!("inside") })))
                .await
                .map(|_: Option<()>| ())
                .is_err()
        );
        assert!(gate.shut_if_idle(), "whoever panicked has left");
    }
}
