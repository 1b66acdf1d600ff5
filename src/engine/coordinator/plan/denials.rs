//! Claims that were made and not granted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Ownership, ShardState};
use crate::engine::timing::CLAIM_BACKOFF;
use crate::lease::OwnerId;
use crate::time::Timestamp;

/// What this run has asked for, and who has denied it.
///
/// An owner judges a claim by what it sees when it is asked. Asked again at once, it would see the same: two
/// writes and a look of all rows for nothing, five times a second.
#[derive(Debug, Default)]
pub(crate) struct Denials {
    /// Shards that were asked for and not answered yet, and whom this run has asked.
    asked: BTreeMap<Arc<str>, OwnerId>,
    denied: BTreeMap<OwnerId, Denial>,
}

#[derive(Clone, Copy, Debug)]
struct Denial {
    wait: Duration,
    until: Timestamp,
    /// How many shards it held.
    holdings: Option<usize>,
}

impl Denials {
    /// How many claims and owners it remembers.
    pub(crate) fn len(&self) -> usize {
        self.asked.len() + self.denied.len()
    }

    /// A claim of the shard stands in its row.
    pub(crate) fn asks(&mut self, shard: Arc<str>, holder: OwnerId) {
        self.asked.insert(shard, holder);
    }

    /// Whether the owner is left alone, which `holds` so many shards: not if it has got more since.
    pub(super) fn hold(&self, owner: &OwnerId, holds: usize, now: Timestamp) -> bool {
        self.denied.get(owner).is_some_and(|denial| {
            now < denial.until && denial.holdings.is_none_or(|holdings| holds <= holdings)
        })
    }

    /// A plan saw these owners, with so many shards each.
    pub(crate) fn saw(&mut self, others: &[(OwnerId, usize)]) {
        for (owner, holds) in others {
            if let Some(denial) = self.denied.get_mut(owner) {
                denial.holdings.get_or_insert(*holds);
            }
        }
    }

    /// Takes note of what the rows say to the claims that are out.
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
            let longer = |denial: &Denial| (denial.wait * 2).min(CLAIM_BACKOFF.1);
            let wait = self.denied.get(&owner).map_or(CLAIM_BACKOFF.0, longer);
            self.denied.insert(owner, Denial { wait, until: now + wait, holdings: None });
        }
        self.denied.retain(|_, denial| now < denial.until + CLAIM_BACKOFF.1);
    }
}

/// What a row says to a claim.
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
        // Removed, or run out without an answer.
        Some(_) => ClaimAnswer::Denied,
    }
}
