//! Decides which shards to acquire or claim and when to scan next, as pure functions of the rows last read.
//!
//! The rules are under "Sharing" in docs/internals/rules.md, and their constants come from a simulation. As in that
//! document, `n` is the number of shards to share and `k` the number of owners.

mod denials;
mod scale_out;
mod take_over;
mod tally;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use self::denials::Denials;
pub(crate) use self::scale_out::{ROOM_PERCENT, Scale};
pub(crate) use self::take_over::Succession;
use self::tally::Tally;
use super::shard::{Eligibility, Ownership, ShardState};
use crate::engine::timing::{
    AFTER_EXPIRY, CLAIM_POLL, FAST_SCAN, FAST_SCAN_PERIOD, FREE_POLL, RELEASE_POLL,
    SCAN_COALESCING, SLOW_SCAN, USEFUL_TIME,
};
use crate::lease::OwnerId;
use crate::time::Timestamp;

/// The maximum number of concurrent acquisitions.
pub(crate) const TAKES: usize = 16;

/// An unfinished shard whose parents are finished, and which may therefore be acquired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate<'a> {
    pub(crate) shard: &'a Arc<str>,
    pub(crate) state: &'a ShardState,
}

/// The inputs to a plan.
#[derive(Debug)]
pub(crate) struct Situation<'a> {
    pub(crate) now: Timestamp,
    pub(crate) me: &'a OwnerId,
    pub(crate) started: Timestamp,
    /// When this run releases its shards, or `None` if it has no deadline.
    pub(crate) stop_at: Option<Timestamp>,
    /// The run's planned duration at its start.
    pub(crate) total: Option<Duration>,
    /// Whether the run never exits on its own: a service, or the permanent standby.
    pub(crate) stays: bool,
    /// Whether it waits only for the leases that it first saw to expire.
    pub(crate) recovers: bool,
    pub(crate) relay: Option<Duration>,
    /// Present if the relay scales out.
    pub(crate) scale: Option<Scale>,
    /// The state of the run's other streams, which matters in a relay.
    pub(crate) elsewhere: Elsewhere,
    pub(crate) max_shards: Option<usize>,
    /// When the last full scan was sent.
    pub(crate) looked: Timestamp,
    /// Whether this plan directly follows that scan.
    pub(crate) fresh: bool,
    /// When this run last saw, made or granted a claim.
    pub(crate) moved: Timestamp,
    /// When the set of owners that this run sees last changed.
    pub(crate) same_since: Timestamp,
    /// Whether the run is only catching up, or has too little time left for its handler. In either case, a handover
    /// from another run is not worthwhile.
    pub(crate) catches_up: bool,
    /// Whether the run has just begun, and may take over from earlier deployments.
    pub(crate) is_starting: bool,
    pub(crate) succession: Succession,
    /// The owners that recently denied this run's claims.
    pub(crate) denials: &'a Denials,
    /// The candidates in the order to attempt them, which varies so that no shard is always last.
    pub(crate) candidates: &'a [Candidate<'a>],
}

impl Situation<'_> {
    /// Whether this is a relay run that works on another of its streams. A run that works on one stream gets them all.
    fn works_on_another_stream(&self) -> bool {
        self.relay.is_some() && self.elsewhere.works
    }

    /// Whether this is a relay run kept alive by another of its streams, which it may yet work on.
    fn waits_on_another_stream(&self) -> bool {
        self.relay.is_some() && self.elsewhere.stays
    }

    /// Whether a run with so many shards, and this run's limit, may acquire no more.
    fn is_full(&self, shards: usize) -> bool {
        self.max_shards.is_some_and(|max| shards >= max)
    }

    /// Whether a wait until `at` leaves the run enough time for useful work.
    fn leaves_enough(&self, at: Timestamp) -> bool {
        let enough = self.total.map_or(USEFUL_TIME, |total| USEFUL_TIME.min(total / 4));
        self.stop_at.is_none_or(|stop| at + enough < stop)
    }
}

/// The rows that a scan reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScanScope {
    All,
    Rows(Vec<Arc<str>>),
}

/// The coordinator's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Scan at this time.
    Scan(Timestamp, ScanScope),
    /// Plan again when an operation in progress completes.
    Wait,
    /// Exit, because there is nothing to acquire or wait for.
    Leave,
}

/// A summary of the run's other streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Elsewhere {
    /// The run is working on one of them.
    pub(crate) works: bool,
    /// One of them is being read and is not idle.
    pub(crate) stays: bool,
    /// Another stream decides which run gets this one: an earlier stream is not idle, or other runs work on one.
    pub(crate) decides: bool,
    /// The first of those two reasons.
    pub(crate) follows: bool,
}

/// The result of one round of planning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) take: Vec<Arc<str>>,
    /// The shards to claim, with their current owners.
    pub(crate) claim: Vec<(Arc<str>, OwnerId)>,
    pub(crate) next: Step,
    /// The number of shards considered.
    pub(crate) shards: usize,
    /// The other owners that count towards the shares, and how many shards each holds.
    pub(crate) others: Vec<(OwnerId, usize)>,
    /// Whether one of those owners can acquire more shards.
    pub(crate) is_others: bool,
    /// Whether there is nothing to acquire or wait for. A relay run leaves all of its streams together.
    pub(crate) idle: bool,
    /// The tick that has superseded this run, if one has.
    pub(crate) successor: Option<OwnerId>,
}

/// Decides which shards to acquire and claim, and when to scan next.
pub(crate) fn plan(situation: &Situation<'_>) -> Plan {
    let tally = Tally::of(situation);
    let successor = tally.successor(situation);
    let moves = match successor {
        Some(_) => wind_down(situation, &tally),
        None => share(situation, &tally),
    };
    let Moves { take, claim, next, idle } = moves;
    Plan {
        take,
        claim,
        next,
        shards: situation.candidates.len(),
        others: tally.others(situation.now).map(|(owner, has)| (owner.clone(), has)).collect(),
        is_others: tally.is_others(situation),
        idle,
        successor,
    }
}

/// The part of a [`Plan`] that says what to do.
struct Moves {
    take: Vec<Arc<str>>,
    claim: Vec<(Arc<str>, OwnerId)>,
    next: Step,
    idle: bool,
}

/// The moves of a run that competes for shards.
fn share(situation: &Situation<'_>, tally: &Tally<'_>) -> Moves {
    let take = tally.choose(situation);
    let take_over = tally.take_over(situation);
    let takes_over = !take_over.is_empty();
    let claim = match (takes_over, situation.fresh) {
        (true, true) => take_over,
        (true, false) => Vec::new(),
        (false, _) => tally.claims(situation, take.len()),
    };
    let holds = tally.mine + tally.given;
    let busy = holds > 0 || !take.is_empty() || !claim.is_empty() || takes_over;
    let idle = !busy && !tally.is_worth_waiting(situation);
    let next = if situation.is_full(holds + take.len()) || take.len() > TAKES {
        // Either nothing can be acquired until a held shard ends, or there are too many to acquire at once.
        Step::Wait
    } else if idle && !situation.waits_on_another_stream() {
        Step::Leave
    } else if !claim.is_empty() || takes_over {
        Step::Scan(situation.now + CLAIM_POLL, ScanScope::All)
    } else {
        next_scan(situation, tally, &take)
    };
    Moves { take, claim, next, idle }
}

/// The moves of a superseded run. It stays until its claimants have acquired what it released, which excuses its
/// failures on those shards.
fn wind_down(situation: &Situation<'_>, tally: &Tally<'_>) -> Moves {
    let idle = tally.mine + tally.given + tally.reserved == 0;
    let next = if idle { Step::Leave } else { next_scan(situation, tally, &[]) };
    Moves { take: Vec::new(), claim: Vec::new(), next, idle }
}

/// The claims that an owner may grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Grants {
    pub(crate) count: usize,
    /// The runs to grant them to, if not all may work.
    pub(crate) to: Option<BTreeSet<OwnerId>>,
}

/// Decides which claims to grant, directly after a full scan. An owner keeps at least the minimum share, computed over
/// itself, the owners in the scan, and those it has recently `heard_of`. In a relay that scales out, shares follow the
/// load, so it keeps at least one shard.
pub(crate) fn grants<'a>(
    situation: &Situation<'a>,
    heard_of: impl Iterator<Item = &'a OwnerId>,
) -> Grants {
    let tally = Tally::of(situation);
    if let Some(scale) = &situation.scale {
        let to = Some(scale.admitted(&tally, heard_of));
        return Grants { count: tally.mine.saturating_sub(1), to };
    }
    let live: BTreeSet<_> =
        tally.others(situation.now).map(|(owner, _)| owner).chain(heard_of).collect();
    // Shards that other owners have released to this run count as acquired.
    let count = (tally.mine + tally.promised.len()).saturating_sub(tally.n / (live.len() + 1));
    Grants { count, to: None }
}

/// Decides when to scan next, and which rows (§scan-schedule).
fn next_scan(situation: &Situation<'_>, tally: &Tally<'_>, taking: &[Arc<str>]) -> Step {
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
        // A claim was made since the last scan. Schedule a scan after it, whichever operations complete meanwhile.
        all = all.min((situation.moved + CLAIM_POLL).max(now));
    }
    if tally.is_short(situation) && now > situation.looked + FAST_SCAN {
        // Claims are only made directly after a full scan.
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

/// When a row that this run does not hold should be reread individually, or `None` if it need not be.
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
        // Measured from the last read, so that replanning does not postpone it: a lease that stays free is eventually
        // acquired as a leftover.
        return Some(earliest.max(*seen_at + FREE_POLL));
    };
    let mine = row.live_claim(now).filter(|claim| claim.by == *situation.me);
    let claimed = mine.map(|_| now + CLAIM_POLL);
    let expiry = row.expiry.map(|expiry| (expiry + AFTER_EXPIRY).max(now + AFTER_EXPIRY));
    // Acquiring the shards that were released first must not postpone the poll for the others.
    let poll = (*seen_at + RELEASE_POLL).clamp(now, now + RELEASE_POLL - SCAN_COALESCING);
    let release = row.announcement().and_then(|plan| plan.at);
    let release = release.map(|at| (at - RELEASE_POLL).max(poll + SCAN_COALESCING));
    [claimed, expiry, release].into_iter().flatten().min()
}

#[cfg(test)]
mod tests;
