//! How the first tick of a changed deployment replaces the function's earlier runs (§new-deployment-takes-over).
//!
//! Superseded runs may have lost their permissions, so a tick claims their shards instead of waiting for them to end.

use std::sync::Arc;

use super::tally::Tally;
use super::{Relay, Sharing, Situation};
use crate::lease::{OwnerId, RENEWAL_INTERVAL};

/// A run's part in a change of deployment. Its streams share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    /// The tick that has superseded this run.
    pub(crate) superseded_by: Option<OwnerId>,
    /// The first run that this one has claimed shards from. In a relay that scales out, it is the only one.
    pub(crate) taking_over_from: Option<OwnerId>,
}

impl Tally<'_> {
    /// The tick that has superseded this run: one that it knew of, or that holds or claims one of these shards.
    pub(super) fn superseded_by(&self, situation: &Situation<'_>) -> Option<OwnerId> {
        let in_rows = || self.owners.keys().copied().find(|owner| owner.supersedes(situation.me));
        situation.succession.superseded_by.as_ref().or_else(in_rows).cloned()
    }

    /// Chooses the shards to claim from the runs that this one supersedes. A run `may_take_over` only shortly after its
    /// start. It skips owners that have recently denied a claim, and shards that are already claimed or that back off.
    pub(super) fn choose_take_over_claims(
        &self,
        situation: &Situation<'_>,
    ) -> Vec<(Arc<str>, OwnerId)> {
        let now = situation.now;
        // An owner sees a claim at its next renewal, and this run must have time left after that.
        if !situation.may_take_over || !situation.leaves_useful_time(now + RENEWAL_INTERVAL) {
            return Vec::new();
        }

        let mut superseded: Vec<_> = (self.owners.iter())
            .filter(|(owner, other)| {
                situation.me.supersedes(owner)
                    && !other.claimable.is_empty()
                    && !situation.denials.is_backing_off(owner, other.unclaimed, now)
            })
            .collect();
        // The run that ends first needs a successor first.
        superseded.sort_by_key(|(_, other)| other.release.map(|release| release.at));

        // In a relay one run reads all shards. With a `scale` it may have grown to several, because one had too little
        // CPU. So this tick replaces only one, the same in all its plans and streams. Later ticks replace the others.
        if let Sharing::Relay(Relay { scale: Some(_), .. }) = &situation.sharing {
            match &situation.succession.taking_over_from {
                Some(chosen) => superseded.retain(|(owner, _)| **owner == chosen),
                None => superseded.truncate(1),
            }
        }

        // Free shards come first. A claim beyond the room that they leave would free a shard that nobody acquires.
        let own_shards = self.held_or_pending + self.handing_over + self.leases_claimed_by_me;
        let free_shards = self.free_claimed_by_me.len() + self.free.len();
        let max_shards = situation.max_shards.unwrap_or(usize::MAX);
        let room = max_shards.saturating_sub(own_shards + free_shards);

        let claims = superseded.into_iter().flat_map(|(owner, other)| {
            other.claimable.iter().map(|shard| ((*shard).clone(), (*owner).clone()))
        });
        claims.take(room).collect()
    }
}
