//! How the first tick of a changed deployment replaces the function's earlier runs (§new-deployment-takes-over).

use std::sync::Arc;

use super::Situation;
use super::tally::Tally;
use crate::lease::{OwnerId, RENEWAL_INTERVAL};

/// A run's part in a change of deployment. Its streams share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    /// The tick that has superseded this run.
    pub(crate) successor: Option<OwnerId>,
    /// The first run that this one has claimed shards from. In a relay that scales out, it is the only one.
    pub(crate) predecessor: Option<OwnerId>,
}

impl Tally<'_> {
    /// The tick that has superseded this run: one that it knew of, or that holds or claims one of these shards.
    pub(super) fn successor(&self, situation: &Situation<'_>) -> Option<OwnerId> {
        let seen = || self.owners.keys().copied().find(|owner| owner.supersedes(situation.me));
        situation.succession.successor.as_ref().or_else(seen).cloned()
    }

    /// The shards to claim from the runs that this one supersedes.
    pub(super) fn take_over(&self, situation: &Situation<'_>) -> Vec<(Arc<str>, OwnerId)> {
        let now = situation.now;
        // An owner sees a claim at its next renewal.
        if !situation.is_starting || !situation.leaves_enough(now + RENEWAL_INTERVAL) {
            return Vec::new();
        }
        let mut earlier: Vec<_> = (self.owners.iter())
            .filter(|(owner, other)| {
                situation.me.supersedes(owner)
                    && !other.claimable.is_empty()
                    && !situation.denials.hold(owner, other.holds, now)
            })
            .collect();
        // The run that ends first needs a successor first.
        earlier.sort_by_key(|(_, other)| other.ends);
        // The others hold what one run had too little CPU for, and are left to later ticks.
        match (&situation.scale, &situation.succession.predecessor) {
            (Some(_), Some(only)) => earlier.retain(|(owner, _)| **owner == only),
            (Some(_), None) => earlier.truncate(1),
            (None, _) => {}
        }
        // Free shards come first. A claim beyond the room that they leave would free a shard that nobody acquires.
        let has = self.mine + self.given + self.claimed + self.promised.len() + self.free.len();
        let room = situation.max_shards.unwrap_or(usize::MAX).saturating_sub(has);
        let claims = earlier.into_iter().flat_map(|(owner, other)| {
            other.claimable.iter().map(|shard| ((*shard).clone(), (*owner).clone()))
        });
        claims.take(room).collect()
    }
}
