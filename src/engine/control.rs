//! The coordinator's signals to a worker and its renewal task.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// How the coordinator answers a claim on a worker's shard.
#[derive(Clone, Debug)]
pub(super) struct Control {
    pub(super) release: CancellationToken,
    deny: Arc<Notify>,
}

impl Control {
    /// The shard is also released when `stop` is cancelled.
    pub(super) fn new(stop: &CancellationToken) -> Self {
        Self { release: stop.child_token(), deny: Arc::default() }
    }

    /// Has the worker finish its batch and release the shard.
    pub(super) fn grant(&self) {
        self.release.cancel();
    }

    /// Has the worker remove the claim at once.
    pub(super) fn deny(&self) {
        self.deny.notify_one();
    }

    pub(super) fn is_releasing(&self) -> bool {
        self.release.is_cancelled()
    }

    pub(super) async fn denied(&self) {
        self.deny.notified().await;
    }
}
