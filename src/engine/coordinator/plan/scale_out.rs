//! How a relay grows to several runs while one is strained, and shrinks again (§strain-recruits, §one-run-again).
//!
//! A relay grows when a tick claims shards from a strained run. Every working run is billed, so it shrinks again:
//! released shards go to a working run with CPU to spare, and only otherwise to a standby.
//!
//! Runs do not talk to each other. They rank themselves by how many grace periods each leaves a free shard to the
//! others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::tally::{Donor, OtherOwner, Tally};
use super::{Candidate, Relay, Situation};
use crate::lease::OwnerId;

/// A working run adds another's shards to its own only if both together used at most this much CPU, in percent.
/// Each run has costs of its own, so one needs less than their sum.
pub(crate) const ROOM_PERCENT: u64 = 95;

/// A free shard that a working run might acquire is left to it for this many grace periods. A standby waits one more
/// if an earlier stream may elect the successor, so that the same run gets both.
const ELECTION_GRACES: u32 = 2;

/// After this many grace periods, any run that is not strained acquires a free shard.
const LEFTOVER_GRACES: u32 = 5;

/// What a plan needs to know of its run in order to scale out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scale {
    /// The most runs that may work at once, over all streams.
    pub(crate) max_runs: usize,
    /// Its measured CPU use, plus that of its predecessors, which the measurement does not show yet.
    pub(crate) cpu_percent: u64,
    pub(crate) is_strained: bool,
    /// The runs whose shards it has just begun to acquire.
    pub(crate) predecessors: BTreeSet<OwnerId>,
    /// The other runs that work on its other streams.
    pub(crate) runs_on_other_streams: BTreeSet<OwnerId>,
}

/// Who held a free shard when this run last saw it held, and that run's CPU use. Other free shards count as one group
/// without an owner: the load in their rows may be old, and no run is waiting for them.
#[derive(Clone, Copy, Default)]
struct LastOwner<'a> {
    owner: Option<&'a OwnerId>,
    cpu_percent: u64,
}

impl<'a> LastOwner<'a> {
    fn of(candidate: &Candidate<'a>) -> Self {
        let was_seen_held = candidate.state.held_at.is_some();
        match &candidate.state.load {
            Some(load) if was_seen_held => {
                Self { owner: Some(&load.owner), cpu_percent: load.cpu_percent }
            }
            _ => Self::default(),
        }
    }

    /// Whether a run that uses `cpu_percent` has room for this owner's load.
    fn fits_beside(self, cpu_percent: u64) -> bool {
        self.owner.is_none() || cpu_percent + self.cpu_percent <= ROOM_PERCENT
    }
}

impl Scale {
    /// Chooses the unclaimed free shards to acquire. A run is working if it holds a shard of any of its streams.
    pub(super) fn choose_free_shards<'a>(
        &self,
        tally: &Tally<'a>,
        situation: &Situation<'_>,
        relay: &Relay,
        grace: Duration,
    ) -> Vec<Candidate<'a>> {
        let has_been_free_for = |candidate: &Candidate<'_>, wait: Duration| {
            wait.is_zero()
                || candidate.state.free_since.is_some_and(|since| since + wait <= situation.now)
        };
        let free = tally.free.iter().copied();

        let is_working = tally.held > 0 || relay.other_streams.has_worker;
        if is_working {
            let wait = |shard: &Candidate<'_>| {
                self.working_run_wait(shard, tally, situation, relay, grace)
            };
            return free.filter(|shard| has_been_free_for(shard, wait(shard))).collect();
        }

        // If each standby took what it could, they would split the stream, and all be billed. So they race for one
        // shard, the first by name, and the winner takes the rest of its last owner's shards.
        let may_race_for = |shard: &Candidate<'_>| {
            let wait = self.standby_wait(shard, tally, situation, relay, grace);
            wait.is_some_and(|wait| has_been_free_for(shard, wait))
        };
        let raced_for = if tally.held_or_pending == 0 {
            free.clone().filter(may_race_for).map(|candidate| candidate.shard).min()
        } else {
            // An acquisition or a claim of this run is in flight, and may make it a working run.
            None
        };

        // No shard may starve, so a standby also takes what no run has wanted for long.
        let is_leftover = |shard: &Candidate<'_>| has_been_free_for(shard, grace * LEFTOVER_GRACES);
        free.filter(|candidate| Some(candidate.shard) == raced_for || is_leftover(candidate))
            .collect()
    }

    /// How long this run, which is working, leaves a free shard to others.
    fn working_run_wait(
        &self,
        shard: &Candidate<'_>,
        tally: &Tally<'_>,
        situation: &Situation<'_>,
        relay: &Relay,
        grace: Duration,
    ) -> Duration {
        let last = LastOwner::of(shard);
        // A run retries its own shard first, and the winner of a race takes the rest of that owner's shards.
        let is_ours = last
            .owner
            .is_some_and(|owner| owner == situation.me || self.predecessors.contains(owner));
        // At the limit on runs, which includes this one, no standby may take the shard.
        let is_at_run_limit = self.other_runs_without(tally, last.owner) + 1 >= self.max_runs;

        if is_ours || is_at_run_limit {
            Duration::ZERO
        } else if self.is_strained {
            // A new run starts within this time. If even that run has not acquired the shard, nobody else will.
            relay.horizon
        } else if last.fits_beside(self.cpu_percent) {
            // This is how the relay shrinks.
            Duration::ZERO
        } else {
            // Both loads together are too much for one run, so a standby should get the shard.
            grace * LEFTOVER_GRACES
        }
    }

    /// How long this run, a standby, waits before it tries to succeed a free shard's last owner. `None` if that owner
    /// has a successor, or may not get one.
    fn standby_wait(
        &self,
        shard: &Candidate<'_>,
        tally: &Tally<'_>,
        situation: &Situation<'_>,
        relay: &Relay,
        grace: Duration,
    ) -> Option<Duration> {
        let last = LastOwner::of(shard);
        // Only runs below the shard limit matter. If all are full, a standby is needed whatever the limit on runs.
        let runs_with_room =
            || tally.owners.iter().filter(|(_, other)| !situation.is_full(other.after_claims));

        // An owner's successor is the run that has just acquired one of its shards.
        let has_successor = runs_with_room().any(|(_, other)| other.is_successor_of(last.owner));
        let is_at_run_limit = self.other_runs_without(tally, last.owner) >= self.max_runs;
        let has_other_taker = runs_with_room().any(|(owner, _)| Some(*owner) != last.owner);
        if has_successor || (is_at_run_limit && has_other_taker) {
            return None;
        }

        let may_acquire = |(owner, other): (&&OwnerId, &OtherOwner<'_>)| {
            if Some(*owner) == last.owner {
                // Unless it is about to exit, it has released only this shard, after a failure, and will retry it.
                other.has_share(situation.now)
            } else {
                !other.is_strained() && last.fits_beside(other.cpu_percent())
            }
        };
        // Another stream decides the successor if other runs work on it, or if it was subscribed earlier and is
        // active, which means that this run has a shard to read, acquire or wait for there.
        let others_go_first =
            relay.other_streams.decides_successor || runs_with_room().any(may_acquire);

        if !others_go_first {
            Some(Duration::ZERO)
        } else if relay.other_streams.has_earlier_active_stream {
            // The race on the earlier stream must be decided first, so that its winner gets this stream too.
            Some(grace * (ELECTION_GRACES + 1))
        } else {
            Some(grace * ELECTION_GRACES)
        }
    }

    /// The number of other runs on all of this run's streams, without one that is `leaving` and its successor.
    fn other_runs_without(&self, tally: &Tally<'_>, leaving: Option<&OwnerId>) -> usize {
        let on_this_stream = (tally.owners.iter())
            .filter(|(_, other)| !other.is_successor_of(leaving))
            .map(|(owner, _)| *owner);
        let only_on_other_streams =
            self.runs_on_other_streams.iter().filter(|owner| !tally.owners.contains_key(owner));
        on_this_stream.chain(only_on_other_streams).filter(|owner| Some(*owner) != leaving).count()
    }

    /// Chooses the shards that a run without any claims: an equal share of those of the strained runs. It claims
    /// them all at once, because a run is no longer strained once it has handed one over.
    pub(super) fn choose_claims(
        &self,
        tally: &Tally<'_>,
        situation: &Situation<'_>,
        relay: &Relay,
    ) -> Vec<(Arc<str>, OwnerId)> {
        let own_shards =
            tally.held_or_pending + tally.leases_claimed_by_me + tally.free_claimed_by_me.len();
        // A run's streams share one CPU quota, so a run that is busy on another would be no help here.
        let is_busy_elsewhere =
            relay.other_streams.has_worker && self.cpu_percent > ROOM_PERCENT / 2;
        // The relay grows by one run at a time, and a run with a claim outstanding is joining.
        let is_another_run_joining =
            tally.owners.values().any(|other| other.after_claims > other.unclaimed);
        let is_at_run_limit = self.other_runs_without(tally, None) >= self.max_runs;
        if own_shards > 0 || is_busy_elsewhere || is_another_run_joining || is_at_run_limit {
            return Vec::new();
        }

        // Skip owners that are about to exit, have no shard that this run may claim, or have recently denied a claim.
        let now = situation.now;
        let mut donors: Vec<_> = (tally.owners.iter())
            .filter(|(owner, other)| {
                other.is_strained()
                    && other.may_be_claimed_from(now)
                    && !situation.denials.is_backing_off(owner, other.unclaimed, now)
            })
            .map(|(owner, other)| Donor {
                owner,
                shard_count: other.unclaimed,
                claimable: other.claimable.iter(),
            })
            .collect();

        // Each claim goes to the donor with the most shards, as long as that keeps at least as many as this run gets.
        let mut claims = Vec::new();
        while claims.len() < situation.max_shards.unwrap_or(usize::MAX) {
            let able = (donors.iter_mut())
                .filter(|donor| donor.shard_count >= claims.len() + 2 && donor.claimable.len() > 0);
            let Some(donor) = able.max_by_key(|donor| donor.shard_count) else { break };
            if let Some(shard) = donor.claimable.next() {
                claims.push(((*shard).clone(), donor.owner.clone()));
            }
            donor.shard_count -= 1;
        }
        claims
    }

    /// The runs that this owner may hand shards to without exceeding the limit on runs: those that already work, and as
    /// many newcomers from the rows and the `claimants` as there are places left. A run works if it holds a lease,
    /// or this run is handing one over to it.
    pub(super) fn admitted<'a>(
        &self,
        tally: &Tally<'a>,
        claimants: impl Iterator<Item = &'a OwnerId>,
    ) -> BTreeSet<OwnerId> {
        let working_here =
            tally.owners.iter().filter(|(_, other)| other.is_working).map(|(owner, _)| *owner);
        let working: BTreeSet<_> = working_here.chain(&self.runs_on_other_streams).collect();
        // This run has a place too.
        let places = self.max_runs.saturating_sub(working.len() + 1);

        // Newcomers are admitted in the order of their ids, so that all owners choose the same ones.
        let all: BTreeSet<&OwnerId> = tally.owners.keys().copied().chain(claimants).collect();
        let newcomers = all.difference(&working).take(places);
        newcomers.chain(&working).map(|owner| (*owner).clone()).collect()
    }
}
