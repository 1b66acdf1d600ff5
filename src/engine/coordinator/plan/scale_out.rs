//! How a relay grows to several runs while one is strained, and shrinks again (§strain-recruits, §one-run-again).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::tally::{Other, Tally};
use super::{Candidate, Situation};
use crate::lease::OwnerId;

/// A working run adds another's shards to its own only if both together used at most this much CPU, in percent.
/// Each run has costs of its own, so one needs less than their sum.
pub(crate) const ROOM_PERCENT: u64 = 95;

/// A free shard that a working run might acquire is left to it for this many grace periods. A standby waits one more
/// if an earlier stream may elect the successor, so that the same run gets both.
const ELECTION_GRACES: u32 = 2;

/// After this many, any run that is not strained acquires it.
const LEFTOVER_GRACES: u32 = 5;

/// What a plan needs to know of its run in order to scale out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scale {
    pub(crate) max_runs: usize,
    /// Its measured CPU use, plus that of its predecessors, which the measurement does not show yet.
    pub(crate) cpu_percent: u64,
    pub(crate) is_strained: bool,
    /// The runs whose shards it has just begun to acquire.
    pub(crate) predecessors: BTreeSet<OwnerId>,
    /// The other runs that work on its other streams.
    pub(crate) elsewhere: BTreeSet<OwnerId>,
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
        let load = candidate.state.load.as_ref().filter(|_| candidate.state.held_at.is_some());
        load.map(|load| Self { owner: Some(&load.owner), cpu_percent: load.cpu_percent })
            .unwrap_or_default()
    }

    /// Whether a run that uses `cpu_percent` has room for this owner's load.
    fn fits_beside(self, cpu_percent: u64) -> bool {
        self.owner.is_none() || cpu_percent + self.cpu_percent <= ROOM_PERCENT
    }
}

impl Scale {
    /// Chooses the free shards to acquire.
    pub(super) fn choose<'a>(
        &self,
        tally: &Tally<'a>,
        situation: &Situation<'_>,
        grace: Duration,
    ) -> Vec<Candidate<'a>> {
        let is_due = |candidate: &Candidate<'_>, wait: Duration| {
            wait.is_zero()
                || candidate.state.free_since.is_some_and(|since| since + wait <= situation.now)
        };
        let free = tally.free.iter().copied();
        if tally.held > 0 || situation.works_on_another_stream() {
            return free
                .filter(|shard| is_due(shard, self.worker_wait(shard, tally, situation, grace)))
                .collect();
        }
        // Of the standbys, the one that wins this shard acquires the rest of its last owner's shards.
        let elects = |shard: &Candidate<'_>| {
            let wait = self.election_wait(shard, tally, situation, grace);
            tally.mine == 0 && wait.is_some_and(|wait| is_due(shard, wait))
        };
        let first = free.clone().filter(elects).map(|candidate| candidate.shard).min();
        free.filter(|free| Some(free.shard) == first || is_due(free, grace * LEFTOVER_GRACES))
            .collect()
    }

    /// How long a working run leaves a free shard to others.
    fn worker_wait(
        &self,
        shard: &Candidate<'_>,
        tally: &Tally<'_>,
        situation: &Situation<'_>,
        grace: Duration,
    ) -> Duration {
        let last = LastOwner::of(shard);
        let is_ours = last
            .owner
            .is_some_and(|owner| owner == situation.me || self.predecessors.contains(owner));
        if is_ours || self.staying(tally, last.owner) + 1 >= self.max_runs {
            Duration::ZERO
        } else if self.is_strained {
            // A tick comes within this time. If even that run has not acquired the shard, nobody else will.
            situation.relay.unwrap_or_default()
        } else if last.fits_beside(self.cpu_percent) {
            Duration::ZERO
        } else {
            grace * LEFTOVER_GRACES
        }
    }

    /// How long a standby waits before it tries to succeed a free shard's last owner. `None` if that owner has a
    /// successor, or may not get one.
    fn election_wait(
        &self,
        shard: &Candidate<'_>,
        tally: &Tally<'_>,
        situation: &Situation<'_>,
        grace: Duration,
    ) -> Option<Duration> {
        let last = LastOwner::of(shard);
        // A run that holds all it may acquires nothing, whatever the limit on runs.
        let open = || tally.owners.iter().filter(|(_, other)| !situation.is_full(other.has));
        let is_capped = self.staying(tally, last.owner) >= self.max_runs;
        if open().any(|(owner, other)| {
            other.succeeds(last.owner) || (is_capped && Some(*owner) != last.owner)
        }) {
            return None;
        }
        let may_take = |(owner, other): (&&OwnerId, &Other<'_>)| match Some(*owner) == last.owner {
            // It has released only this shard, after a failure, and will retry it.
            true => other.counts(situation.now),
            false => !other.is_strained() && last.fits_beside(other.cpu_percent()),
        };
        let waits = situation.elsewhere.decides || open().any(may_take);
        let graces = ELECTION_GRACES + u32::from(situation.elsewhere.follows);
        Some(if waits { grace * graces } else { Duration::ZERO })
    }

    /// The number of other working runs, without one that is `leaving` and its successor.
    fn staying(&self, tally: &Tally<'_>, leaving: Option<&OwnerId>) -> usize {
        let here = tally.owners.iter().map(|(owner, other)| (*owner, other.succeeds(leaving)));
        let elsewhere = self.elsewhere.iter().filter(|owner| !tally.owners.contains_key(owner));
        here.chain(elsewhere.map(|owner| (owner, false)))
            .filter(|(owner, succeeds)| Some(*owner) != leaving && !succeeds)
            .count()
    }

    /// Chooses the shards that a run without any claims: an equal share of those of the strained runs. It claims
    /// them all at once, because a run is no longer strained once it has handed one over.
    pub(super) fn claims(
        &self,
        tally: &Tally<'_>,
        situation: &Situation<'_>,
    ) -> Vec<(Arc<str>, OwnerId)> {
        let is_recruiting = tally.owners.values().any(|other| other.has > other.holds);
        let is_busy = tally.mine + tally.claimed + tally.promised.len() > 0
            || (situation.works_on_another_stream() && self.cpu_percent > ROOM_PERCENT / 2);
        if is_busy || is_recruiting || self.staying(tally, None) >= self.max_runs {
            return Vec::new();
        }
        let now = situation.now;
        let mut strained: BTreeMap<&OwnerId, (usize, _)> = (tally.owners.iter())
            .filter(|(owner, other)| {
                other.is_strained()
                    && other.may_be_claimed_from(now)
                    && !situation.denials.hold(owner, other.holds, now)
            })
            .map(|(owner, other)| (*owner, (other.holds, other.claimable.iter())))
            .collect();
        let mut claims = Vec::new();
        while claims.len() < situation.max_shards.unwrap_or(usize::MAX)
            && let Some((owner, (holds, shards))) = (strained.iter_mut())
                .filter(|(_, (holds, shards))| *holds >= claims.len() + 2 && shards.len() > 0)
                .max_by_key(|(_, (holds, _))| *holds)
        {
            claims.extend(shards.next().map(|shard| ((*shard).clone(), (*owner).clone())));
            *holds -= 1;
        }
        claims
    }

    /// The `claimants` that an owner may hand shards to without exceeding the limit on runs. Newcomers are admitted in
    /// the order of their ids, so that all owners choose the same ones.
    pub(super) fn admitted<'a>(
        &self,
        tally: &Tally<'a>,
        claimants: impl Iterator<Item = &'a OwnerId>,
    ) -> BTreeSet<OwnerId> {
        let works = tally.owners.iter().filter(|(_, other)| other.works).map(|(owner, _)| *owner);
        let working: BTreeSet<_> = works.chain(&self.elsewhere).collect();
        let all: BTreeSet<&OwnerId> = tally.owners.keys().copied().chain(claimants).collect();
        let places = self.max_runs.saturating_sub(working.len() + 1);
        let newcomers = all.difference(&working).take(places);
        newcomers.chain(&working).map(|owner| (*owner).clone()).collect()
    }
}
