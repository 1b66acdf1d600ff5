//! Backs off from owners that have denied this run's claims.

use std::collections::BTreeMap;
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
    asked: BTreeMap<Arc<str>, OwnerId>,
    denied: BTreeMap<OwnerId, Denial>,
}

#[derive(Clone, Copy, Debug)]
struct Denial {
    wait: Duration,
    until: Timestamp,
    /// The number of shards that the owner held in the first plan after the denial.
    holdings: Option<usize>,
}

impl Denials {
    /// The number of stored claims and denials.
    pub(crate) fn len(&self) -> usize {
        self.asked.len() + self.denied.len()
    }

    /// Records that this run's claim was written to the shard's row.
    pub(crate) fn asks(&mut self, shard: Arc<str>, holder: OwnerId) {
        self.asked.insert(shard, holder);
    }

    /// Whether to refrain from claiming from this owner. The backoff does not apply if it now `holds` more shards than
    /// at the denial.
    pub(super) fn hold(&self, owner: &OwnerId, holds: usize, now: Timestamp) -> bool {
        self.denied.get(owner).is_some_and(|denial| {
            now < denial.until && denial.holdings.is_none_or(|holdings| holds <= holdings)
        })
    }

    /// Records each owner's shard count from a plan, if its denial has none yet.
    pub(crate) fn saw(&mut self, others: &[(OwnerId, usize)]) {
        for (owner, holds) in others {
            if let Some(denial) = self.denied.get_mut(owner) {
                denial.holdings.get_or_insert(*holds);
            }
        }
    }

    /// Resolves the pending claims from the rows last read, and updates the backoffs.
    pub(crate) fn judge<'a>(
        &mut self,
        me: &OwnerId,
        now: Timestamp,
        state: impl Fn(&str) -> Option<&'a ShardState>,
    ) {
        let mut denied = Vec::new();
        let mut granted = Vec::new();
        self.asked.retain(|shard, holder| {
            match state(shard).map(|state| answer(state, holder, me, now)) {
                Some(ClaimAnswer::None) => true,
                Some(ClaimAnswer::Denied) => {
                    denied.push(holder.clone());
                    false
                }
                Some(ClaimAnswer::Granted) => {
                    granted.push(holder.clone());
                    false
                }
                None => false,
            }
        });
        denied.sort_unstable();
        denied.dedup();
        for owner in granted {
            self.denied.remove(&owner);
        }
        for owner in denied {
            let longer = |denial: &Denial| (denial.wait * 2).min(CLAIM_BACKOFF.max);
            let wait = self.denied.get(&owner).map_or(CLAIM_BACKOFF.first, longer);
            self.denied.insert(owner, Denial { wait, until: now + wait, holdings: None });
        }
        self.denied.retain(|_, denial| now < denial.until + CLAIM_BACKOFF.max);
    }
}

/// The outcome of a claim, as shown by its row.
enum ClaimAnswer {
    None,
    Granted,
    Denied,
}

fn answer(state: &ShardState, holder: &OwnerId, me: &OwnerId, now: Timestamp) -> ClaimAnswer {
    if state.ownership == Ownership::Claiming {
        return ClaimAnswer::None;
    }
    let Some((at, row)) = state.last_read() else { return ClaimAnswer::None };
    let still_held = row.as_ref().filter(|row| row.is_live(*at) && row.is_owned_by(holder));
    match still_held {
        None => ClaimAnswer::Granted,
        Some(row) if row.live_claim(now).is_some_and(|claim| claim.by == *me) => ClaimAnswer::None,
        // The claim was removed, or expired unanswered.
        Some(_) => ClaimAnswer::Denied,
    }
}
