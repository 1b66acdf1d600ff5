//! How long a run of a relay waits with empty hands.

use std::future::pending;

use tokio::time::timeout;

use super::super::company::Activity;
use crate::engine::context::RunSettings;
use crate::lease::LEASE_DURATION;

/// Returns when a run of a relay has worked on no stream for longer than any stands by for a release, and for
/// the lease of an owner that has died just before. Whatever it waits for, a service or a row that does not
/// answer, another run has been started since to wait for it: a tick a minute would else make fifteen of
/// them (§no-crowd). A run without an end waits on.
pub(super) async fn patience(run: &RunSettings, mut work: Activity) {
    let Some(ahead) = run.relay.filter(|_| run.total.is_some()) else { return pending().await };
    while work.is(false).await {
        let longest = ahead.saturating_add(2 * LEASE_DURATION);
        if timeout(longest, work.is(true)).await.is_err() {
            return;
        }
    }
    pending().await
}
