//! The shares of a stream, as its rows tell: what is whose, what is free, and what may be asked for.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Candidate, Eligibility, Ownership, ShardState, Situation, TAKES};
use crate::engine::timing::{
    ACQUIRE_ROUND, FREE_GRACE, OWNERS_SETTLED, RETRY_IMMINENT, RUN_ENDING,
};
use crate::lease::{Claim, OwnerId, Row};
use crate::time::Timestamp;

/// Another owner, as far as its rows tell.
#[derive(Debug, Default)]
struct Other<'a> {
    /// Its holdings and claims.
    has: usize,
    /// Its holdings that nobody has claimed.
    holds: usize,
    /// When it gives its shards back: `None` inside: never; `None`: it holds none, but claims.
    ends: Option<Option<Timestamp>>,
    /// What may be claimed from it.
    claimable: Vec<&'a Arc<str>>,
}

impl Other<'_> {
    /// Whether it counts in `k`: not if it ends soon.
    fn counts(&self, now: Timestamp) -> bool {
        !matches!(self.ends, Some(Some(at)) if at <= now + RUN_ENDING)
    }

    fn may_be_claimed_from(&self, now: Timestamp) -> bool {
        self.ends.is_some() && self.counts(now) && !self.claimable.is_empty()
    }
}

/// Whether a shard has failed, and its retry is not imminent.
fn is_resting(eligibility: &Eligibility, now: Timestamp) -> bool {
    matches!(eligibility, Eligibility::Backoff { until, .. } if *until > now + RETRY_IMMINENT)
}

/// Whether an idle run waits for a free shard. Only the run that last failed on a resting shard waits for it, and none
/// in a relay, where the next run to start retries it (§failed-shards-rest).
fn is_waited_for(eligibility: &Eligibility, situation: &Situation<'_>) -> bool {
    match eligibility {
        Eligibility::Backoff { until, is_own } if is_resting(eligibility, situation.now) => {
            *is_own && situation.relay.is_none() && situation.leaves_enough(*until)
        }
        other => !other.is_excluded(),
    }
}

/// The shares of one stream (§fair-share).
#[derive(Debug, Default)]
pub(super) struct Tally<'a> {
    /// Unfinished rows without those of foreign owners.
    pub(super) n: usize,
    /// What this run holds or is taking or claiming, but not what it is giving.
    pub(super) mine: usize,
    /// What it is giving.
    pub(super) given: usize,
    /// Rows of others that it has claimed.
    claimed: usize,
    /// The others.
    owners: BTreeMap<&'a OwnerId, Other<'a>>,
    /// Free rows that this run has claimed.
    pub(super) promised: Vec<Candidate<'a>>,
    /// Other free rows, in the order in which they are to be tried.
    free: Vec<Candidate<'a>>,
    /// Live leases of others.
    live: Vec<(&'a ShardState, &'a Row)>,
    /// Something is not known yet, or may be taken a little later.
    unsettled: bool,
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
        let (state, now, me) = (candidate.state, situation.now, situation.me);
        match &state.ownership {
            Ownership::None => {}
            Ownership::Acquiring | Ownership::Claiming | Ownership::Held => {
                (self.n, self.mine) = (self.n + 1, self.mine + 1);
                return;
            }
            Ownership::HandingOver(claimant) => {
                (self.n, self.given) = (self.n + 1, self.given + 1);
                self.owners.entry(claimant).or_default().has += 1;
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
        // A look that was made before the expiry is no proof that the lease was not renewed.
        match row.filter(|row| row.is_live(*seen_at) && !row.is_owned_by(me)) {
            Some(row) => self.count_live(candidate, row, claim, situation),
            None => self.count_free(candidate, claim, situation),
        }
    }

    /// A claimed row counts for its claimant.
    fn count_live(
        &mut self,
        candidate: Candidate<'a>,
        row: &'a Row,
        claim: Option<&'a Claim>,
        situation: &Situation<'_>,
    ) {
        let (now, me) = (situation.now, situation.me);
        let eligibility = candidate.state.eligibility(now);
        if !eligibility.is_excluded() {
            self.live.push((candidate.state, row));
        }
        let Some(plan) = row.announcement() else { return };
        self.n += 1;
        let owner = self.owners.entry(&plan.owner).or_default();
        owner.ends = Some(plan.at);
        match claim {
            None => {
                (owner.has, owner.holds) = (owner.has + 1, owner.holds + 1);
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
        // Shares are of what can be read.
        self.n += usize::from(!is_resting(&eligibility, situation.now));
        match claim {
            Some(claim) if claim.by != *situation.me => {
                self.owners.entry(&claim.by).or_default().has += 1;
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

    /// The other owners that share, and how many shards each holds.
    pub(super) fn others(&self, now: Timestamp) -> impl Iterator<Item = (&'a OwnerId, usize)> {
        let counts = self.owners.iter().filter(move |(_, other)| other.counts(now));
        counts.map(|(owner, other)| (*owner, other.holds))
    }

    /// Whether another run works on the stream and may take what is free: not if it holds all that it may.
    pub(super) fn is_others(&self, situation: &Situation<'_>) -> bool {
        let is_full = |holds| situation.max_shards.is_some_and(|most| holds >= most);
        self.others(situation.now).any(|(_, holds)| !is_full(holds))
    }

    /// How many owners share.
    fn k(&self, now: Timestamp) -> usize {
        self.others(now).count() + 1
    }

    /// The free rows to take: those that were claimed, up to this run's share of the others at once,
    /// and what nobody has taken for a while.
    pub(super) fn choose(&self, situation: &Situation<'_>) -> Vec<Arc<str>> {
        let has = self.mine + self.claimed + self.promised.len();
        let share = match situation.relay {
            None => self.n.div_ceil(self.k(situation.now)),
            Some(_) if self.mine > 0 || situation.inherits() => self.n,
            Some(_) => 0,
        };
        let room = share.saturating_sub(has).min(self.free.len());
        let (within, beyond) = self.free.split_at(room);
        let first = self.first_of_a_relay(situation);
        // The heir of a relay takes all: it needs a while for a thousand.
        let takes = if situation.relay.is_some() { self.n / TAKES } else { 0 };
        let grace = FREE_GRACE + ACQUIRE_ROUND * takes as u32;
        let is_due = |candidate: &&Candidate<'_>| {
            let leftover = |since| since + grace <= situation.now;
            first == Some(candidate.shard) || candidate.state.free_since.is_some_and(leftover)
        };
        // What is being given is held until the batch at hand has ended.
        let most = situation.max_shards.unwrap_or(usize::MAX);
        let most = most.saturating_sub(self.mine + self.given);
        let chosen = self.promised.iter().chain(within).chain(beyond.iter().filter(is_due));
        chosen.take(most).map(|candidate| candidate.shard.clone()).collect()
    }

    /// The shard that decides who is next in a relay: of several runs that stand by, whoever takes it takes
    /// the others too, and the rest leave (§one-heir).
    fn first_of_a_relay(&self, situation: &Situation<'_>) -> Option<&'a Arc<str>> {
        let is_next = self.mine == 0 && !situation.elsewhere.decides && !self.is_others(situation);
        let free = self.free.iter().map(|candidate| candidate.shard);
        free.min().filter(|_| situation.relay.is_some() && is_next)
    }

    /// The rows to ask for (§claims-never-force), where `taking` free ones are being taken.
    pub(super) fn claims(
        &self,
        situation: &Situation<'_>,
        taking: usize,
    ) -> Vec<(Arc<str>, OwnerId)> {
        let now = situation.now;
        let ends_soon = situation.stop_at.is_some_and(|at| at <= now + RUN_ENDING);
        let left_free = taking < self.free.len() + self.promised.len();
        let asks = situation.relay.is_none() && !situation.catches_up;
        if !asks || !situation.fresh || ends_soon || left_free {
            return Vec::new();
        }
        let k = self.k(now);
        let (least, most) = (self.n / k, self.n.div_ceil(k));
        // What goes beyond the least share may be too much as soon as one more owner is seen.
        let is_settled = situation.same_since + OWNERS_SETTLED <= now;
        let mut has = self.mine + self.claimed + taking;
        let cap = situation.max_shards.unwrap_or(usize::MAX);
        let mut others: Vec<(usize, &OwnerId, std::slice::Iter<'_, &Arc<str>>)> = self
            .owners
            .iter()
            .filter(|(owner, other)| {
                other.may_be_claimed_from(now) && !situation.denials.hold(owner, other.holds, now)
            })
            .map(|(owner, other)| (other.has, *owner, other.claimable.iter()))
            .collect();
        let mut claims = Vec::new();
        // At most as many as it has: newcomers see each other before they overshoot.
        for _ in 0..has.max(1) {
            others.retain(|(_, _, shards)| shards.len() > 0);
            let Some((theirs, owner, shards)) = others.iter_mut().max_by_key(|other| other.0)
            else {
                break;
            };
            let goal = if *theirs > most && is_settled { most } else { least };
            if has >= goal.min(cap) || *theirs < has + 2 {
                break;
            }
            if let Some(shard) = shards.next() {
                claims.push(((*shard).clone(), (*owner).clone()));
            }
            (*theirs, has) = (*theirs - 1, has + 1);
        }
        claims
    }

    /// Whether a run with empty hands has something to wait for (§worth-the-wait).
    pub(super) fn is_worth_waiting(&self, situation: &Situation<'_>) -> bool {
        let now = situation.now;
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

    /// Whether this run has asked for a shard that it does not hold yet.
    pub(super) fn has_claims_out(&self, situation: &Situation<'_>) -> bool {
        let is_out = |candidate: &Candidate<'_>| candidate.state.ownership == Ownership::Claiming;
        self.claimed > 0 || situation.candidates.iter().any(is_out)
    }

    /// Whether this run has less than the least share, and may claim.
    pub(super) fn is_short(&self, situation: &Situation<'_>) -> bool {
        let now = situation.now;
        let least = self.n / self.k(now);
        let has = self.mine + self.claimed;
        // As it claims: not from an owner that would then have less than itself.
        let may_ask = self.owners.iter().any(|(owner, other)| {
            other.may_be_claimed_from(now)
                && other.has >= has + 2
                && !situation.denials.hold(owner, other.holds, now)
        });
        has < least && may_ask && self.has_a_share_coming(situation)
    }

    /// Whether there are enough shards for this run to get one by claims.
    fn has_a_share_coming(&self, situation: &Situation<'_>) -> bool {
        let now = situation.now;
        let enough_left = situation.stop_at.is_none_or(|at| at > now + RUN_ENDING);
        let claimable = self.owners.values().any(|owner| owner.may_be_claimed_from(now));
        let asks = situation.relay.is_none() && !situation.catches_up;
        asks && enough_left && claimable && self.n / self.k(now) >= 1
    }
}
