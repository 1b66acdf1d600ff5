//! Who takes what, and when to look again: pure decisions over the rows as last seen.
//!
//! The rules are those of "Sharing" in docs/internals/rules.md, whose numbers come from a simulation; the names in it
//! are used here: `n` shards are to be shared, by `k` owners.

mod denials;
mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::denials::Denials;
use self::tally::Tally;
use super::shard::{Eligibility, Ownership, ShardState};
use super::siblings::Elsewhere;
use crate::engine::timing::{
    AFTER_EXPIRY, CLAIM_POLL, FAST_SCAN, FAST_SCAN_PERIOD, FREE_POLL, RELEASE_POLL,
    SCAN_COALESCING, SLOW_SCAN, USEFUL_TIME,
};
use crate::lease::OwnerId;
use crate::time::Timestamp;

/// Takes in flight at once.
pub(crate) const TAKES: usize = 16;

/// A shard that may be taken: its parents are done, it is not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate<'a> {
    pub(crate) shard: &'a Arc<str>,
    pub(crate) state: &'a ShardState,
}

/// Everything that a plan depends on.
#[derive(Debug)]
pub(crate) struct Situation<'a> {
    pub(crate) now: Timestamp,
    pub(crate) me: &'a OwnerId,
    pub(crate) started: Timestamp,
    /// When this run gives its shards back; `None`: it has no end.
    pub(crate) stop_at: Option<Timestamp>,
    /// How long the run was going to last, when it began.
    pub(crate) total: Option<Duration>,
    /// Whether it never leaves by itself: a service.
    pub(crate) stays: bool,
    pub(crate) relay: Option<Duration>,
    /// What a run that relays has to do with its other streams.
    pub(crate) elsewhere: Elsewhere,
    pub(crate) max_shards: Option<usize>,
    /// When the last look at all rows was sent.
    pub(crate) looked: Timestamp,
    /// Whether this plan is made straight from it.
    pub(crate) fresh: bool,
    /// When this run last saw, made or granted a claim.
    pub(crate) moved: Timestamp,
    /// Since when this run has seen the same owners.
    pub(crate) same_since: Timestamp,
    /// Whether it only catches up, or has too little time left for its handler: what others read is not worth
    /// a hand-over.
    pub(crate) catches_up: bool,
    /// Who has denied it a claim lately.
    pub(crate) denials: &'a Denials,
    /// The candidates, in the order in which they are to be tried: no shard is always last.
    pub(crate) candidates: &'a [Candidate<'a>],
}

impl Situation<'_> {
    /// Whether the run relays, and works on another of its streams: whoever works on one gets the others too.
    fn inherits(&self) -> bool {
        self.relay.is_some() && self.elsewhere.works
    }

    /// Whether the run relays, and another of its streams keeps it: it may come to work on that.
    fn goes_on(&self) -> bool {
        self.relay.is_some() && self.elsewhere.stays
    }

    /// Whether enough is left of the run behind this time to work on what it waits for until then.
    fn leaves_enough(&self, at: Timestamp) -> bool {
        let enough = self.total.map_or(USEFUL_TIME, |total| USEFUL_TIME.min(total / 4));
        self.stop_at.is_none_or(|stop| at + enough < stop)
    }
}

/// What to look at next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScanScope {
    /// All rows.
    All,
    /// These rows.
    Rows(Vec<Arc<str>>),
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Look again at this time.
    Scan(Timestamp, ScanScope),
    /// Plan again when something under way has come back.
    Wait,
    /// There is nothing to take, nor to wait for.
    Leave,
}

/// A plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) take: Vec<Arc<str>>,
    /// Shards to ask for, and who holds them.
    pub(crate) claim: Vec<(Arc<str>, OwnerId)>,
    pub(crate) next: Step,
    /// The number of shards that it considered.
    pub(crate) shards: usize,
    /// The other owners that it counts, and how many shards each holds.
    pub(crate) others: Vec<(OwnerId, usize)>,
    /// Whether one of them may take more.
    pub(crate) is_others: bool,
    /// Whether there is nothing to take, nor to wait for. A relay leaves all of its streams together.
    pub(crate) idle: bool,
}

/// Decides what to take, what to claim, and when to look again.
pub(crate) fn plan(situation: &Situation<'_>) -> Plan {
    let tally = Tally::of(situation);
    let take = tally.choose(situation);
    let claim = tally.claims(situation, take.len());
    let holds = tally.mine + tally.given;
    let busy = holds > 0 || !take.is_empty() || !claim.is_empty();
    let idle = !busy && !tally.is_worth_waiting(situation);
    let full = situation.max_shards.is_some_and(|most| holds + take.len() >= most);
    let next = if full || take.len() > TAKES {
        // Nothing can be taken, until a shard that it holds has ended; or not all at once.
        Step::Wait
    } else if idle && !situation.goes_on() {
        Step::Leave
    } else if !claim.is_empty() {
        Step::Scan(situation.now + CLAIM_POLL, ScanScope::All)
    } else {
        next_look(situation, &tally, &take)
    };
    let others = tally.others(situation.now).map(|(owner, has)| (owner.clone(), has)).collect();
    Plan {
        take,
        claim,
        next,
        shards: situation.candidates.len(),
        others,
        is_others: tally.is_others(situation),
        idle,
    }
}

/// How many claims an owner grants, straight from a look at all rows: not so many that they left it below the
/// least share among the owners that it sees, those that it has heard of lately, and itself.
pub(crate) fn grants<'a>(
    situation: &Situation<'a>,
    heard_of: impl Iterator<Item = &'a OwnerId>,
) -> usize {
    let tally = Tally::of(situation);
    let live: BTreeSet<_> =
        tally.others(situation.now).map(|(owner, _)| owner).chain(heard_of).collect();
    // What others have given it is as good as taken.
    (tally.mine + tally.promised.len()).saturating_sub(tally.n / (live.len() + 1))
}

/// When to look again, and at what (§looks-when-due).
fn next_look(situation: &Situation<'_>, tally: &Tally<'_>, taking: &[Arc<str>]) -> Step {
    let now = situation.now;
    let taking: BTreeSet<_> = taking.iter().collect();
    let others = situation.candidates.iter().filter(|candidate| {
        candidate.state.ownership == Ownership::None && !taking.contains(candidate.shard)
    });
    let due: BTreeMap<&Arc<str>, Timestamp> = others
        .filter_map(|candidate| Some((candidate.shard, due(situation, candidate.state)?)))
        .collect();
    let moving = now < situation.started.max(situation.moved) + FAST_SCAN_PERIOD;
    let interval = if moving && !due.is_empty() { FAST_SCAN } else { SLOW_SCAN };
    let mut all = (situation.looked + interval).max(now);
    if situation.moved >= situation.looked && tally.has_claims_out(situation) {
        // A claim was made since: it waits for the look behind it, whatever comes back meanwhile.
        all = all.min((situation.moved + CLAIM_POLL).max(now));
    }
    if tally.is_short(situation) && now > situation.looked + FAST_SCAN {
        // Claims are made straight from a look at all rows.
        all = all.min(now + FREE_POLL);
    }
    match due.values().min() {
        Some(first) if *first < all => {
            let together = *first + SCAN_COALESCING;
            let rows = due.iter().filter(|(_, at)| **at <= together);
            Step::Scan(*first, ScanScope::Rows(rows.map(|(shard, _)| (*shard).clone()).collect()))
        }
        _ => Step::Scan(all, ScanScope::All),
    }
}

/// When a row that is not ours is due for a look of its own; `None`: it is left alone.
fn due(situation: &Situation<'_>, state: &ShardState) -> Option<Timestamp> {
    let now = situation.now;
    let earliest = match state.eligibility(now) {
        Eligibility::Ready | Eligibility::HandedOver { .. } => now,
        Eligibility::Backoff { until: at, .. } | Eligibility::Unreadable { retry_at: at } => {
            at.max(now)
        }
        Eligibility::InvalidRow(_) | Eligibility::RowDeleted { .. } | Eligibility::DoneForRun => {
            return None;
        }
    };
    let Some((seen_at, row)) = state.last_read() else { return Some(earliest) };
    let live = row.as_ref().filter(|row| row.is_live(*seen_at) && !row.is_owned_by(situation.me));
    let Some(row) = live else {
        // Plans that are made meanwhile do not put it off: what was free is taken as left over after a while.
        return Some(earliest.max(*seen_at + FREE_POLL));
    };
    let mine = row.live_claim(now).filter(|claim| claim.by == *situation.me);
    let claimed = mine.map(|_| now + CLAIM_POLL);
    let expiry = row.expiry.map(|expiry| (expiry + AFTER_EXPIRY).max(now + AFTER_EXPIRY));
    let release = row
        .announcement()
        .and_then(|plan| plan.at)
        .map(|at| (at - RELEASE_POLL).max(now + RELEASE_POLL));
    [claimed, expiry, release].into_iter().flatten().min()
}

#[cfg(test)]
mod tests;
