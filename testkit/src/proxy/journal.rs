//! Counts the calls through the proxy, and logs them on request.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use serde_json::Value;
use tokio::sync::watch;

use crate::wait::within;

/// One call in the log.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Call {
    /// `GetRecords`, `UpdateItem`, `Invoke`, …
    pub operation: String,
    /// The call's shard, if the proxy can determine it.
    pub shard: Option<String>,
    /// The request's body.
    pub body: Value,
    /// When it arrived.
    pub at: Instant,
    /// The reply's status. `None` if the call was dropped, is still waiting, or was abandoned by
    /// the client.
    pub status: Option<u16>,
}

/// The index of a logged call, for adding its status later.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry(u64);

#[derive(Debug, Default)]
pub(super) struct Journal {
    state: Mutex<State>,
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    counts: BTreeMap<String, u64>,
    recording: bool,
    /// The number of calls removed from `calls`, and so the index of its first entry.
    taken: u64,
    calls: Vec<Call>,
}

impl Journal {
    /// Counts a call, and logs it if recording is on.
    pub(super) fn arrived(
        &self,
        operation: &str,
        describe: impl FnOnce() -> Call,
    ) -> Option<Entry> {
        // Parse outside the lock, since the body may be large.
        let recording = self.state.lock().expect("not poisoned").recording;
        let call = recording.then(describe);
        let entry = {
            let mut state = self.state.lock().expect("not poisoned");
            match state.counts.get_mut(operation) {
                Some(count) => *count += 1,
                None => drop(state.counts.insert(operation.to_owned(), 1)),
            }
            call.map(|call| {
                state.calls.push(call);
                Entry(state.taken + state.calls.len() as u64 - 1)
            })
        };
        self.touch();
        entry
    }

    pub(super) fn answered(&self, entry: Entry, status: u16) {
        let mut state = self.state.lock().expect("not poisoned");
        let Some(index) = entry.0.checked_sub(state.taken) else { return };
        if let Some(call) = state.calls.get_mut(index as usize) {
            call.status = Some(status);
        }
    }

    pub(super) fn record(&self, on: bool) {
        self.state.lock().expect("not poisoned").recording = on;
    }

    pub(super) fn counts(&self) -> BTreeMap<String, u64> {
        self.state.lock().expect("not poisoned").counts.clone()
    }

    pub(super) fn count(&self, operation: &str) -> u64 {
        self.state.lock().expect("not poisoned").counts.get(operation).copied().unwrap_or(0)
    }

    pub(super) fn reset(&self) {
        self.state.lock().expect("not poisoned").counts.clear();
    }

    pub(super) fn log(&self) -> Vec<Call> {
        self.state.lock().expect("not poisoned").calls.clone()
    }

    pub(super) fn take(&self) -> Vec<Call> {
        let mut state = self.state.lock().expect("not poisoned");
        state.taken += state.calls.len() as u64;
        std::mem::take(&mut state.calls)
    }

    /// Wakes the callers of [`Journal::until`].
    pub(super) fn touch(&self) {
        self.changed.send_replace(());
    }

    /// Waits until `done`, which is checked after every call and every rule hit.
    pub(super) async fn until(&self, done: impl Fn() -> bool) {
        let mut changed = self.changed.subscribe();
        let waiting = async {
            while !done() {
                // The sender lives as long as `self`.
                let _ = changed.changed().await;
            }
        };
        within("calls at the proxy", waiting).await;
    }
}
