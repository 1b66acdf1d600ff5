//! The permanent standby: one idle run stays, in case an owner stops without a crash event (§one-standby).
//!
//! Which run that is, is a claim on the stream's own row. It is advisory: at worst two runs stay, or none for a tick.

use std::time::Duration;

use tokio::time::Instant;

use super::acquire::catch_store_panic;
use crate::engine::context::Context;
use crate::lease::rows::claim_stream;
use crate::lease::{CLAIM_DURATION, Claim, RENEWAL_INTERVAL};

/// This run's part as a stream's permanent standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standby {
    /// It applies for the place once it has nothing else to wait for.
    Unasked,
    Holding {
        renew_at: Instant,
    },
    /// It is near its end, and has left the place to a later run. It still waits, so that there is no gap.
    Retiring,
    /// Another run has the place, or none is wanted.
    No,
}

impl Standby {
    pub(super) fn new(context: &Context) -> Self {
        if context.run.keeps_standby { Self::Unasked } else { Self::No }
    }

    /// Whether the run stays although it has no shard.
    pub(super) fn stays(self) -> bool {
        matches!(self, Self::Holding { .. } | Self::Retiring)
    }

    pub(super) fn renew_at(self) -> Option<Instant> {
        if let Self::Holding { renew_at } = self { Some(renew_at) } else { None }
    }

    /// Applies for the place, or renews it, and returns the new state.
    pub(super) async fn claim(self, context: &Context) -> Self {
        let run = &context.run;
        let now = Instant::now();
        // A tick comes within the relay's time.
        let overlap = run.scaled(run.relay.unwrap_or(Duration::ZERO) + CLAIM_DURATION, 2);
        if run.stop_at.is_some_and(|stop_at| stop_at <= now + overlap) {
            return if self.stays() { Self::Retiring } else { Self::No };
        }
        let claim =
            Claim { by: context.owner.clone(), until: context.store.now() + CLAIM_DURATION };
        let key = context.stream_key();
        let write = claim_stream(&*context.store, &key, &claim, self.stays());
        match catch_store_panic(write).await {
            Ok(false) => return Self::No,
            Ok(true) if self.stays() => {}
            Ok(true) => tracing::info!(
                event = "standing_by",
                "this run stays as the standby, and acquires any lease that expires"
            ),
            // The table's trouble may cost the owner its leases, so this is no time to leave.
            Err(error) if self.stays() => {
                tracing::debug!(%error, "failed to renew the standby's claim")
            }
            Err(error) => {
                tracing::warn!(event = "standby_failed", %error, "this run could not become the standby; the next one tries again");
                return Self::No;
            }
        }
        Self::Holding { renew_at: now + RENEWAL_INTERVAL }
    }
}
