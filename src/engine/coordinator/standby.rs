//! The permanent standby: one idle run stays, in case an owner stops without a crash event (§one-standby).
//!
//! The run that holds the claim on the stream's own row is that standby. The claim is advisory: at worst two runs stay,
//! or none until the next scheduled run.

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
    Eligible,
    /// It has the place, and must renew its claim at this time.
    Holding { renew_at: Instant },
    /// It is near its end, and has left the place to a later run. It still waits, so that there is no gap.
    Retiring,
    /// Another run has the place, or none is wanted.
    Off,
}

impl Standby {
    pub(super) fn new(context: &Context) -> Self {
        if context.run.keeps_standby { Self::Eligible } else { Self::Off }
    }

    /// Whether the run stays although it has no shard.
    pub(super) fn keeps_run_alive(self) -> bool {
        matches!(self, Self::Holding { .. } | Self::Retiring)
    }

    pub(super) fn renew_at(self) -> Option<Instant> {
        if let Self::Holding { renew_at } = self { Some(renew_at) } else { None }
    }

    /// Applies for the place if `Eligible`, or renews it if `Holding`, and returns the new state. The run must be idle.
    pub(super) async fn claim(self, context: &Context) -> Self {
        let run = &context.run;
        let now = Instant::now();
        let is_renewal = self.keeps_run_alive();

        // The next standby must be in place before this run ends. For that, this claim has to expire and a new run has
        // to start, which happens within `run.relay`.
        let overlap = run.scaled(run.relay.unwrap_or(Duration::ZERO) + CLAIM_DURATION, 2);
        if context.stop_at().is_some_and(|stop_at| stop_at <= now + overlap) {
            return if is_renewal { Self::Retiring } else { Self::Off };
        }

        let claim =
            Claim { by: context.owner.clone(), until: context.store.now() + CLAIM_DURATION };
        let key = context.stream_key();
        let write = claim_stream(&*context.store, &key, &claim, is_renewal);
        match catch_store_panic(write).await {
            // Another run has the place.
            Ok(false) => return Self::Off,
            Ok(true) if is_renewal => {}
            Ok(true) => tracing::info!(
                event = "standing_by",
                "this run stays as the standby, and acquires any lease that expires"
            ),
            // The lease table's trouble may cost the working run its leases, so this is no time to leave.
            Err(error) if is_renewal => {
                tracing::debug!(%error, "failed to renew the standby's claim")
            }
            Err(error) => {
                tracing::warn!(event = "standby_failed", %error, "this run could not become the standby; the next one tries again");
                return Self::Off;
            }
        }
        Self::Holding { renew_at: now + RENEWAL_INTERVAL }
    }
}
