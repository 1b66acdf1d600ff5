//! Removes the draft if a signal ends the tool, since it holds payloads.

use std::io::{self, Write, stderr};
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::editor::DraftFile;
use crate::cli::operator::{Exit, ToolError};
use crate::util::signals::{Signal, Signals};

/// Until the guard is dropped, a signal removes the draft unless it was edited, and then ends the process.
pub(super) async fn exit_on_signal(draft: Arc<DraftFile>) -> Result<DropGuard, ToolError> {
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
                exit(&draft, signal);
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

fn exit(draft: &DraftFile, signal: Signal) -> ! {
    if let Some(kept) = draft.keep_if_edited() {
        // `progress` would wait for the answer to an open question.
        let _ = writeln!(stderr(), "\nleasehold: {}: your text is kept in {kept:?}", signal.name);
    }
    signal.exit()
}
