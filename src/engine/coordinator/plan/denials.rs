//! Backs off from owners that have denied this run's claims.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::{Ownership, ShardState};
use crate::engine::timing::CLAIM_BACKOFF;
use crate::lease::OwnerId;
use crate::time::Timestamp;

/// This run's pending claims, and the owners that denied earlier ones.
///
/// An owner decides a claim from its current view of the rows, so an immediate retry would be denied too. Without a
/// backoff, that would waste two writes and a full scan five times a second.
#[derive(Debug, Default)]
pub(crate) struct Denials {
    /// The shards with a pending claim, and their owners.
    pending: BTreeMap<Arc<str>, OwnerId>,
    denied: BTreeMap<OwnerId, Denial>,
}

#[derive(Clone, Copy, Debug)]
struct Denial {
    /// The length of this backoff. The owner's next denial doubles it.
    wait: Duration,
    until: Timestamp,
    /// The number of unclaimed shards that the owner held in the first plan after the denial. `None` until that plan.
    holdings: Option<usize>,
}

impl Denials {
    pub(crate) fn len(&self) -> usize {
        self.pending.len() + self.denied.len()
    }

    /// Records that this run's claim was written to the shard's row.
    pub(crate) fn record_claim(&mut self, shard: Arc<str>, holder: OwnerId) {
        self.pending.insert(shard, holder);
    }

    /// Whether to refrain from claiming from this owner. The backoff does not apply if its `holdings` have grown since
    /// the denial, because it may now have a shard to spare.
    pub(super) fn is_backing_off(&self, owner: &OwnerId, holdings: usize, now: Timestamp) -> bool {
        self.denied.get(owner).is_some_and(|denial| {
            now < denial.until && denial.holdings.is_none_or(|at_denial| holdings <= at_denial)
        })
    }

    /// Records each owner's shard count from a plan, if its denial has none yet.
    pub(crate) fn record_holdings(&mut self, owners: &[(OwnerId, usize)]) {
        for (owner, holdings) in owners {
            if let Some(denial) = self.denied.get_mut(owner) {
                denial.holdings.get_or_insert(*holdings);
            }
        }
    }

    /// Resolves the pending claims from the rows last read, and updates the backoffs.
    pub(crate) fn resolve_claims<'a>(
        &mut self,
        me: &OwnerId,
        now: Timestamp,
        state_of: impl Fn(&str) -> Option<&'a ShardState>,
    ) {
        // Sets, so that several denials of one owner double its backoff only once.
        let mut denied_by = BTreeSet::new();
        let mut granted_by = BTreeSet::new();
        for (shard, holder) in std::mem::take(&mut self.pending) {
            // A shard without a state has left the stream.
            let Some(state) = state_of(&shard) else { continue };
            match answer(state, &holder, me, now) {
                ClaimAnswer::Pending => _ = self.pending.insert(shard, holder),
                ClaimAnswer::Denied => _ = denied_by.insert(holder),
                ClaimAnswer::Granted => _ = granted_by.insert(holder),
            }
        }

        // Grants come first: an owner that granted one claim and denied another gets the shortest backoff.
        for owner in granted_by {
            self.denied.remove(&owner);
        }
        for owner in denied_by {
            let doubled = |denial: &Denial| (denial.wait * 2).min(CLAIM_BACKOFF.max);
            let wait = self.denied.get(&owner).map_or(CLAIM_BACKOFF.first, doubled);
            self.denied.insert(owner, Denial { wait, until: now + wait, holdings: None });
        }

        // A denial is kept beyond its backoff, so that the next one can double it.
        self.denied.retain(|_, denial| now < denial.until + CLAIM_BACKOFF.max);
    }
}

enum ClaimAnswer {
    Pending,
    Granted,
    Denied,
}

/// What the shard's last row shows of the claim that this run made on `holder`.
fn answer(state: &ShardState, holder: &OwnerId, me: &OwnerId, now: Timestamp) -> ClaimAnswer {
    // While the claim's write is in flight (`Claiming`), the last row predates it and would look like a denial.
    if state.ownership == Ownership::Claiming {
        return ClaimAnswer::Pending;
    }
    // Nothing is known if the last read has failed or is outdated. A `row` of `None` was read, and does not exist.
    let Some((read_at, row)) = state.last_read() else { return ClaimAnswer::Pending };

    let still_held = row.as_ref().filter(|row| row.is_live(*read_at) && row.is_owned_by(holder));
    match still_held {
        // Even if the lease has expired or gone to a third run, the holder has not refused it.
        None => ClaimAnswer::Granted,
        Some(row) if row.live_claim(now).is_some_and(|claim| claim.by == *me) => {
            ClaimAnswer::Pending
        }
        // The claim was removed, or expired unanswered.
        Some(_) => ClaimAnswer::Denied,
    }
}
