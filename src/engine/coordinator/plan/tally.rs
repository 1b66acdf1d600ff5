//! Counts a stream's leases from its rows: who holds which, which are free, and which may be claimed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Candidate, Eligibility, Ownership, ShardState, Situation, TAKES};
use crate::engine::timing::{
    ACQUIRE_ROUND, FREE_GRACE, OWNERS_SETTLED, RETRY_IMMINENT, RUN_ENDING,
};
use crate::lease::load::OwnerLoad;
use crate::lease::{Claim, OwnerId, Row};
use crate::time::Timestamp;

/// Another owner, as seen in the rows.
#[derive(Debug, Default)]
pub(super) struct Other<'a> {
    /// The number of its unclaimed leases, plus the claims it has made.
    pub(super) has: usize,
    /// The number of its leases that no run has claimed.
    pub(super) holds: usize,
    /// When it releases its shards. `Some(None)` means never; `None` means that it has claims but holds no lease.
    pub(super) ends: Option<Option<Timestamp>>,
    /// The shards that may be claimed from it.
    pub(super) claimable: Vec<&'a Arc<str>>,
    /// Whether it holds a lease, or this run is handing one over to it.
    pub(super) works: bool,
    /// The loads in its rows: its own, or the previous owner's in a row that it has not renewed yet.
    own_loads: Vec<&'a OwnerLoad>,
    inherited: BTreeMap<&'a OwnerId, u64>,
}

impl Other<'_> {
    /// Whether it counts towards `k`. An owner that is about to exit does not.
    pub(super) fn counts(&self, now: Timestamp) -> bool {
        !matches!(self.ends, Some(Some(at)) if at <= now + RUN_ENDING)
    }

    pub(super) fn may_be_claimed_from(&self, now: Timestamp) -> bool {
        self.ends.is_some() && self.counts(now) && !self.claimable.is_empty()
    }

    /// Whether all its rows say so. One that does not is newer, or will be the first to show a change.
    pub(super) fn is_strained(&self) -> bool {
        !self.own_loads.is_empty() && self.own_loads.iter().all(|load| load.is_strained())
    }

    /// Its CPU use, including that of the runs that it is succeeding.
    pub(super) fn cpu_percent(&self) -> u64 {
        let own = self.own_loads.iter().map(|load| load.cpu_percent).max();
        own.unwrap_or(0) + self.inherited.values().sum::<u64>()
    }

    /// Whether it has just acquired a shard of that owner.
    pub(super) fn succeeds(&self, owner: Option<&OwnerId>) -> bool {
        owner.is_some_and(|owner| self.inherited.contains_key(owner))
    }
}

/// Whether a shard is backing off after a failure, and its retry is not imminent.
fn is_in_long_backoff(eligibility: &Eligibility, now: Timestamp) -> bool {
    matches!(eligibility, Eligibility::Backoff { until, .. } if *until > now + RETRY_IMMINENT)
}

/// Whether an idle run waits for a free shard. During a long backoff, only the run that last failed on the shard waits.
/// In a relay no run does, because the next run to start retries it (§failed-shards-rest).
fn is_waited_for(eligibility: &Eligibility, situation: &Situation<'_>) -> bool {
    match eligibility {
        Eligibility::Backoff { until, is_own }
            if is_in_long_backoff(eligibility, situation.now) =>
        {
            *is_own && situation.relay.is_none() && situation.leaves_enough(*until)
        }
        other => !other.is_excluded(),
    }
}

/// The distribution of one stream's leases among their owners (§fair-share).
#[derive(Debug, Default)]
pub(super) struct Tally<'a> {
    /// The number of unfinished shards to share, excluding those of foreign owners.
    pub(super) n: usize,
    /// The number of shards that this run holds, is acquiring or is claiming, excluding those it is handing over.
    pub(super) mine: usize,
    /// How many of those it holds.
    pub(super) held: usize,
    /// The number of shards that this run is handing over.
    pub(super) given: usize,
    /// The number of other owners' leases that this run has claimed.
    pub(super) claimed: usize,
    /// The owners other than this run.
    pub(super) owners: BTreeMap<&'a OwnerId, Other<'a>>,
    /// Free shards that this run has claimed.
    pub(super) promised: Vec<Candidate<'a>>,
    /// The remaining free shards, in the order to attempt them.
    pub(super) free: Vec<Candidate<'a>>,
    /// The number of free shards that other runs have claimed.
    pub(super) reserved: usize,
    /// The live leases of other owners.
    live: Vec<(&'a ShardState, &'a Row)>,
    /// Whether some shard's state is still unknown, or a shard may become available shortly.
    unsettled: bool,
}

/// An owner that shards may be claimed from, as it would stand after the claims chosen so far.
struct Donor<'a> {
    owner: &'a OwnerId,
    has: usize,
    shards: std::slice::Iter<'a, &'a Arc<str>>,
}

impl<'a> Tally<'a> {
    pub(super) fn of(situation: &Situation<'a>) -> Self {
        let mut tally = Self::default();
        for candidate in situation.candidates {
            tally.count(situation, *candidate);
        }
        tally
    }

    fn count(&mut self, situation: &Situation<'a>, candidate: Candidate<'a>) {
        let state = candidate.state;
        let now = situation.now;
        let me = situation.me;
        match &state.ownership {
            Ownership::None => {}
            Ownership::Acquiring | Ownership::Claiming | Ownership::Held => {
                self.n += 1;
                self.mine += 1;
                self.held += usize::from(state.is_held());
                return;
            }
            Ownership::HandingOver(claimant) => {
                self.n += 1;
                self.given += 1;
                let claimant = self.owners.entry(claimant).or_default();
                claimant.has += 1;
                claimant.works = true;
                return;
            }
        }
        let Some((seen_at, row)) = state.last_read() else {
            self.n += 1;
            self.unsettled |= is_waited_for(&state.eligibility(now), situation);
            return;
        };
        let row = row.as_ref();
        let claim = row.and_then(|row| row.live_claim(now));
        // Liveness is judged at the time of the read: a read before the expiry cannot show that the lease was not
        // renewed.
        match row.filter(|row| row.is_live(*seen_at) && !row.is_owned_by(me)) {
            Some(row) => self.count_live(candidate, row, claim, situation),
            None => self.count_free(candidate, claim, situation),
        }
    }

    /// Counts another owner's live lease. A claimed lease counts for its claimant.
    fn count_live(
        &mut self,
        candidate: Candidate<'a>,
        row: &'a Row,
        claim: Option<&'a Claim>,
        situation: &Situation<'_>,
    ) {
        let now = situation.now;
        let me = situation.me;
        let eligibility = candidate.state.eligibility(now);
        if !eligibility.is_excluded() {
            self.live.push((candidate.state, row));
        }
        let Some(plan) = row.announcement() else { return };
        self.n += 1;
        let owner = self.owners.entry(&plan.owner).or_default();
        owner.ends = Some(plan.at);
        owner.works = true;
        match &candidate.state.load {
            Some(load) if load.owner == plan.owner => owner.own_loads.push(load),
            Some(load) => drop(owner.inherited.insert(&load.owner, load.cpu_percent)),
            None => {}
        }
        match claim {
            None => {
                owner.has += 1;
                owner.holds += 1;
                if eligibility == Eligibility::Ready {
                    owner.claimable.push(candidate.shard);
                }
            }
            Some(claim) if claim.by == *me => self.claimed += 1,
            Some(claim) => self.owners.entry(&claim.by).or_default().has += 1,
        }
    }

    fn count_free(
        &mut self,
        candidate: Candidate<'a>,
        claim: Option<&'a Claim>,
        situation: &Situation<'_>,
    ) {
        let eligibility = candidate.state.eligibility(situation.now);
        // Shares are computed over the shards that can be read.
        self.n += usize::from(!is_in_long_backoff(&eligibility, situation.now));
        match claim {
            Some(claim) if claim.by != *situation.me => {
                self.owners.entry(&claim.by).or_default().has += 1;
                self.reserved += 1;
                self.unsettled = true;
            }
            _ if eligibility.is_excluded() => {}
            _ => {
                self.unsettled |= is_waited_for(&eligibility, situation);
                if matches!(eligibility, Eligibility::Backoff { .. }) {
                    return;
                }
                let list = if claim.is_some() { &mut self.promised } else { &mut self.free };
                list.push(candidate);
            }
        }
    }

    /// The other owners that count towards the shares, and how many shards each holds.
    pub(super) fn others(&self, now: Timestamp) -> impl Iterator<Item = (&'a OwnerId, usize)> {
        let counts = self.owners.iter().filter(move |(_, other)| other.counts(now));
        counts.map(|(owner, other)| (*owner, other.holds))
    }

    /// Whether another run works on the stream and can acquire free shards, because it is below the shard limit.
    pub(super) fn is_others(&self, situation: &Situation<'_>) -> bool {
        self.others(situation.now).any(|(_, holds)| !situation.is_full(holds))
    }

    /// The number of owners that share the stream, including this run.
    fn k(&self, now: Timestamp) -> usize {
        self.others(now).count() + 1
    }

    /// Chooses the free shards to acquire, beginning with those that this run claimed.
    pub(super) fn choose(&self, situation: &Situation<'_>) -> Vec<Arc<str>> {
        // The successor in a relay acquires every shard, which takes a while if there are a thousand.
        let takes = if situation.relay.is_some() { self.n / TAKES } else { 0 };
        let grace = FREE_GRACE + ACQUIRE_ROUND * takes as u32;
        let free = match &situation.scale {
            Some(scale) => scale.choose(self, situation, grace),
            None => self.choose_by_share(situation, grace),
        };
        // A shard being handed over is still held until its current batch ends.
        let max_shards = situation.max_shards.unwrap_or(usize::MAX);
        let room = max_shards.saturating_sub(self.mine + self.given);
        let chosen = self.promised.iter().chain(&free);
        chosen.take(room).map(|candidate| candidate.shard.clone()).collect()
    }

    /// The free shards up to this run's share, and any that have stayed free for the grace period.
    fn choose_by_share(&self, situation: &Situation<'_>, grace: Duration) -> Vec<Candidate<'a>> {
        let has = self.mine + self.claimed + self.promised.len();
        let share = match situation.relay {
            None => self.n.div_ceil(self.k(situation.now)),
            Some(_) if self.mine > 0 || situation.works_on_another_stream() => self.n,
            Some(_) => 0,
        };
        let room = share.saturating_sub(has).min(self.free.len());
        let (within, beyond) = self.free.split_at(room);
        let first = self.relay_election_shard(situation);
        let is_due = |candidate: &&Candidate<'_>| {
            let leftover = |since| since + grace <= situation.now;
            first == Some(candidate.shard) || candidate.state.free_since.is_some_and(leftover)
        };
        within.iter().chain(beyond.iter().filter(is_due)).copied().collect()
    }

    /// The shard that elects the successor in a relay. The standby run that acquires it acquires the rest too, and the
    /// other standbys exit (§one-successor).
    fn relay_election_shard(&self, situation: &Situation<'_>) -> Option<&'a Arc<str>> {
        let is_next = self.mine == 0 && !situation.elsewhere.decides && !self.is_others(situation);
        let free = self.free.iter().map(|candidate| candidate.shard);
        free.min().filter(|_| situation.relay.is_some() && is_next)
    }

    /// Chooses the shards to claim (§claims-never-force), given that `taking` free shards are being acquired.
    pub(super) fn claims(
        &self,
        situation: &Situation<'_>,
        taking: usize,
    ) -> Vec<(Arc<str>, OwnerId)> {
        let now = situation.now;
        let ends_soon = situation.stop_at.is_some_and(|at| at <= now + RUN_ENDING);
        let left_free = taking < self.free.len() + self.promised.len();
        if situation.catches_up || !situation.fresh || ends_soon || left_free {
            return Vec::new();
        }
        if situation.relay.is_some() {
            let scale = situation.scale.as_ref().filter(|_| taking == 0);
            return scale.map(|scale| scale.claims(self, situation)).unwrap_or_default();
        }
        let k = self.k(now);
        let min_share = self.n / k;
        let max_share = self.n.div_ceil(k);
        // Exceed the minimum share only once the owners are stable, because one more owner could make that too many.
        let is_settled = situation.same_since + OWNERS_SETTLED <= now;
        let before = self.mine + self.claimed + taking;
        let cap = situation.max_shards.unwrap_or(usize::MAX);
        let mut others: Vec<_> = self
            .owners
            .iter()
            .filter(|(owner, other)| {
                other.may_be_claimed_from(now) && !situation.denials.hold(owner, other.holds, now)
            })
            .map(|(owner, other)| Donor { owner, has: other.has, shards: other.claimable.iter() })
            .collect();
        let mut claims = Vec::new();
        // Claim at most as many as this run already has, so that new runs see each other before they overshoot.
        for has in before..before + before.max(1) {
            others.retain(|other| other.shards.len() > 0);
            let Some(Donor { owner, has: theirs, shards }) =
                others.iter_mut().max_by_key(|other| other.has)
            else {
                break;
            };
            let goal = if *theirs > max_share && is_settled { max_share } else { min_share };
            if has >= goal.min(cap) || *theirs < has + 2 {
                break;
            }
            if let Some(shard) = shards.next() {
                claims.push(((*shard).clone(), (*owner).clone()));
            }
            *theirs -= 1;
        }
        claims
    }

    /// Whether a run that holds no lease has a reason to wait (§worth-the-wait).
    pub(super) fn is_worth_waiting(&self, situation: &Situation<'_>) -> bool {
        let now = situation.now;
        if situation.recovers {
            let is_unrenewed =
                |(state, row): &(&ShardState, &Row)| row.expiry <= state.first_expiry;
            return self.unsettled || self.claimed > 0 || self.live.iter().any(is_unrenewed);
        }
        situation.stays
            || self.unsettled
            || self.claimed > 0
            || self.has_a_share_coming(situation)
            || self.live.iter().any(|(state, row)| match row.announcement() {
                Some(plan) if state.foreign_expiry.is_none() => plan.at.is_some_and(|at| {
                    let soon = situation.relay.is_none_or(|ahead| at <= now + ahead);
                    soon && situation.leaves_enough(at)
                }),
                // A lease that announces nothing is waited for once: until the expiry first seen.
                _ => state.foreign_expiry.is_some_and(|first| {
                    row.expiry.is_some_and(|expiry| expiry <= first)
                        && situation.leaves_enough(first)
                }),
            })
    }

    /// Whether this run has claimed a shard that it does not hold yet.
    pub(super) fn has_claims_out(&self, situation: &Situation<'_>) -> bool {
        let is_out = |candidate: &Candidate<'_>| candidate.state.ownership == Ownership::Claiming;
        self.claimed > 0 || situation.candidates.iter().any(is_out)
    }

    /// Whether this run has less than the minimum share, and may claim more.
    pub(super) fn is_short(&self, situation: &Situation<'_>) -> bool {
        let now = situation.now;
        let min_share = self.n / self.k(now);
        let has = self.mine + self.claimed;
        // As in `claims`, skip an owner that would be left with fewer shards than this run.
        let may_ask = self.owners.iter().any(|(owner, other)| {
            other.may_be_claimed_from(now)
                && other.has >= has + 2
                && !situation.denials.hold(owner, other.holds, now)
        });
        has < min_share && may_ask && self.has_a_share_coming(situation)
    }

    /// Whether there are enough shards for this run to get one by claiming.
    fn has_a_share_coming(&self, situation: &Situation<'_>) -> bool {
        let now = situation.now;
        let enough_left = situation.stop_at.is_none_or(|at| at > now + RUN_ENDING);
        let claimable = self.owners.values().any(|owner| owner.may_be_claimed_from(now));
        let asks = situation.relay.is_none() && !situation.catches_up;
        asks && enough_left && claimable && self.n / self.k(now) >= 1
    }
}
