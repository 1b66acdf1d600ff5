//! Starts a shard's calls only when no earlier call can still be running (§calls-never-overlap).
//!
//! A function's call goes on without its caller, and could write after the calls that follow it. So a lease that ends
//! during a call keeps its `lease_expiry` in the row, even if it is released. No call starts before the function's
//! timeout has passed since then.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::held_shard::HeldShard;
use crate::time::Timestamp;

impl HeldShard {
    /// How long a call can go on writing without its lease. A transaction's call writes nothing itself.
    fn call_outlasts_lease(&self) -> Option<Duration> {
        let writes = self.has_remote_handler && !self.context.read.transactions.is_on();
        self.context.declared_call_time.filter(|_| writes)
    }

    /// How much longer a call under an earlier lease may be running.
    fn earlier_calls_last(&self) -> Option<Duration> {
        let end = self.earlier_expiry? + self.call_outlasts_lease()?;
        Some(end.since(self.context.store.now())).filter(|left| !left.is_zero())
    }

    pub(super) async fn wait_for_earlier_calls(&self) {
        let Some(wait) = self.earlier_calls_last() else { return };
        tracing::info!(
            event = "waiting_for_earlier_call",
            wait_ms = wait.as_millis() as u64,
            "a call under the previous lease may still be running; reading starts after the handler's timeout"
        );
        sleep(wait).await;
    }

    /// The expiry from which the next lease must wait, if a call may still be running. Work on the shard must have ended.
    pub(super) fn expiry_to_leave(&self) -> Option<Timestamp> {
        match self.unanswered_calls.load(Ordering::SeqCst) {
            0 => self.earlier_calls_last().and(self.earlier_expiry),
            _ => self.call_outlasts_lease().map(|_| self.context.store.now()),
        }
    }
}
