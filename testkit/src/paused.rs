//! Real sockets and threads in a test on the paused clock.
//!
//! A paused clock jumps to the next timer whenever its runtime is idle, so a call to a real server
//! would time out at once. On the real clock, it times out if the machine stalls. Both guards here
//! rely on tokio not moving the clock while one of the runtime's blocking tasks is running.

use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::wait::PATIENCE;

/// Shorter than a scheduler's time slice, so that the clock does not outrun a starved thread.
const STEP: Duration = Duration::from_millis(2);

/// Holds the paused clock still until it is dropped, so that no timeout fires and no sleep ends.
///
/// The clock moves again after [`PATIENCE`] of real time, and a test that hangs then times out.
#[derive(Debug)]
#[must_use = "the clock moves again when this is dropped"]
pub struct HeldClock(Sender<()>);

impl HeldClock {
    /// Holds the clock of the current runtime.
    pub fn start() -> Self {
        let (release, released) = channel();
        spawn_blocking(move || released.recv_timeout(PATIENCE));
        Self(release)
    }

    /// Lets the clock move again.
    pub fn release(&self) {
        // An error means that it moves already.
        let _ = self.0.send(());
    }
}

/// Moves the paused clock in small steps until it is dropped, for a test that needs its timers.
///
/// The clock is never faster than real time, and stands still while the test's thread is stalled.
/// It jumps again after [`PATIENCE`] of real time, and a test that hangs then times out.
#[derive(Debug)]
#[must_use = "the clock jumps again when this is dropped"]
pub struct PacedClock {
    _steps: AbortOnDropHandle<()>,
}

impl PacedClock {
    /// Moves the paused clock of the current runtime far ahead, and paces it from there. Call this first.
    pub async fn start() -> Self {
        // The threads of other runtimes see the real clock, which gains on a paced one. Without this
        // lead, a handler there would soon find every lease too old to work on, however fresh it is.
        sleep(2 * PATIENCE).await;

        let end = Instant::now() + PATIENCE;
        let steps = tokio::spawn(async move {
            while Instant::now() < end && spawn_blocking(|| thread::sleep(STEP)).await.is_ok() {
                sleep(STEP).await;
            }
        });
        Self { _steps: AbortOnDropHandle::new(steps) }
    }
}
