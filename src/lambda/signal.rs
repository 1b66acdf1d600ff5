//! What ends the process: SIGTERM and SIGINT.
//!
//! A container's host, a terminal and Lambda itself (where an extension is there) send one of them, and
//! kill the process some time later. The first one ends the run that is under way as its deadline does:
//! shards are given back, and the reply goes out. Then, or at once where nothing is under way, the
//! process ends well. The second one ends it where it stands.
//!
//! Lambda waits for 500 ms at most, and sends none while an invocation is under way ("Understanding the
//! Lambda execution environment lifecycle"): there is nothing to give back by then.

use std::future::pending;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::signals::Signals;

/// Whether the process is to end, and whether an invocation is under way.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    stop: CancellationToken,
    busy: watch::Sender<bool>,
}

impl Shutdown {
    /// Ends the run that is under way.
    pub(super) fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    /// An invocation has come.
    pub(super) fn begun(&self) {
        self.busy.send_replace(true);
    }

    /// Its reply is out. Comes back only if another may come: the runtime asks for it then, and whoever
    /// is given one must serve it.
    pub(super) async fn replied(&self) {
        self.busy.send_replace(false);
        if self.stop.is_cancelled() {
            pending().await
        }
    }

    async fn idle(&self) {
        // The sender is ours: it is there.
        let _ = self.busy.subscribe().wait_for(|busy| !busy).await;
    }
}

/// Lets `serving` go on until a signal comes and nothing is under way.
pub(super) async fn until_signal<E>(
    ending: &Shutdown,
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
    ending.stop.cancel();
    tokio::select! {
        biased;
        () = ending.idle() => {}
        result = &mut serving => return result,
        signal = signals.next() => signal.exit(),
    }
    // Whoever called may have something left to do. The system's own way to end a process is not there
    // any more, once signals are listened for.
    tokio::spawn(async move { signals.next().await.exit() });
    Ok(())
}
