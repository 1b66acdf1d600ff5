//! Keeps the clock of a runtime running while code of a user's blocks one of its threads: a handler, say.
//!
//! Of the threads of a runtime one waits for timers and sockets, and the others sleep until they are woken.
//! Where that one comes upon a single thing to do it does it itself and wakes nobody; if that is a handler
//! that blocks its thread, nobody waits for timers any more, and the other handlers wait for it. Something that
//! comes from outside to be done wakes a thread that sleeps, which then waits for timers in its place.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;

/// How often a sleeping thread is woken.
const EVERY: Duration = Duration::from_millis(100);

/// Wakes the runtime now and then, until it is dropped.
#[derive(Debug)]
pub(crate) struct Awake {
    /// Nothing is ever sent: that it is gone ends the thread.
    _until_dropped: Option<Sender<()>>,
}

impl Awake {
    /// Begins. A runtime with one thread has nobody to wake.
    pub(crate) fn keep(runtime: Handle) -> Self {
        if runtime.metrics().num_workers() == 1 {
            return Self { _until_dropped: None };
        }
        let (sender, dropped) = channel::<()>();
        let waking = move || {
            while dropped.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout) {
                drop(runtime.spawn(std::future::ready(())));
            }
        };
        let begun = thread::Builder::new().name("leasehold-awake".to_owned()).spawn(waking);
        // Without it a handler that never blocks its thread is served as well as ever.
        Self { _until_dropped: begun.is_ok().then_some(sender) }
    }
}
