//! Lets a signal end the tool while it waits for the operator. Once anything has listened for a signal, that signal no
//! longer ends the process by itself.

use std::io;

use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::cli::operator::{Exit, ToolError};
use crate::util::signals::{Signal, Signals};

/// Until the guard is dropped, a signal runs `clean_up`, and then ends the process.
pub(super) async fn exit_on_signal(
    clean_up: impl FnOnce(&Signal) + Send + 'static,
) -> Result<DropGuard, ToolError> {
    let done = CancellationToken::new();
    let guard = done.clone().drop_guard();
    let (started, has_started) = oneshot::channel();

    // It needs its own thread, because a question blocks the command's.
    std::thread::spawn(move || match listen() {
        Ok((runtime, mut signals)) => {
            let _ = started.send(Ok(()));
            let signal = runtime.block_on(done.run_until_cancelled(signals.next()));
            // If both have happened, the signal is for the delivery, which ends gracefully.
            if let Some(signal) = signal
                && !done.is_cancelled()
            {
                clean_up(&signal);
                signal.exit();
            }
        }
        Err(error) => drop(started.send(Err(error))),
    });
    match has_started.await.unwrap_or_else(|closed| Err(io::Error::other(closed))) {
        Ok(()) => Ok(guard),
        Err(error) => {
            Err(ToolError::new(Exit::Failed, format!("cannot listen for signals: {error}")))
        }
    }
}

fn listen() -> io::Result<(tokio::runtime::Runtime, Signals)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let signals = runtime.block_on(async { Signals::listen_with_hangup() })?;
    Ok((runtime, signals))
}
