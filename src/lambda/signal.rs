//! Shuts the process down on SIGTERM or SIGINT.
//!
//! Container hosts, terminals and Lambda (if an extension is installed) send one of these before they kill the process.
//! The first signal stops the current run as its deadline would: the shards are released and the reply is sent. Then
//! the process exits normally. A second signal ends it immediately, unless it repeats the first within 100 ms.
//!
//! Lambda waits at most 500 ms, but sends no signal during an invocation ("Understanding the Lambda execution
//! environment lifecycle"), so no lease is held then.

use std::future::pending;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::util::signals::Signals;

/// Whether a shutdown was requested, and whether an invocation is in progress.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    stop: CancellationToken,
    busy: watch::Sender<bool>,
}

impl Shutdown {
    /// The token that stops the current run.
    pub(super) fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    pub(super) fn invocation_started(&self) {
        self.busy.send_replace(true);
    }

    /// Records that the reply was sent. During a shutdown it never returns, because the runtime would then fetch
    /// another invocation and have to serve it.
    pub(super) async fn replied(&self) {
        self.busy.send_replace(false);
        if self.stop.is_cancelled() {
            pending().await
        }
    }

    async fn idle(&self) {
        // It cannot fail, because `self` holds the sender.
        let _ = self.busy.subscribe().wait_for(|busy| !busy).await;
    }
}

/// Runs `serving` until a signal has arrived and no invocation is in progress.
pub(super) async fn until_signal<E>(
    shutdown: &Shutdown,
    mut signals: Signals,
    serving: impl Future<Output = Result<(), E>>,
) -> Result<(), E> {
    tokio::pin!(serving);
    let signal = tokio::select! {
        biased;
        result = &mut serving => return result,
        signal = signals.next() => signal,
    };
    tracing::info!(
        event = "shutdown_requested",
        signal = signal.name,
        "the process was told to end; releasing shards and shutting down"
    );
    shutdown.stop.cancel();
    tokio::select! {
        biased;
        () = shutdown.idle() => {}
        result = &mut serving => return result,
        signal = signals.next() => signal.exit(),
    }
    // The caller may have more work to do. Listening for signals has disabled their default action, so a second one
    // needs this task.
    tokio::spawn(async move { signals.next().await.exit() });
    Ok(())
}
