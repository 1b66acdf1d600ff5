//! Learns how many of a lane's records fit in one call, and in one transaction. Pure.
//!
//! There is no limit until a part of a batch has been too much. Two limits are learnt separately, and the lower one
//! applies. A reply with too many actions says by how much it is too large, so that limit is an [`Estimate`]. Other
//! failures do not, so their limit is a [`Ceiling`] that is found by halving.
//!
//! A timeout may also mean that a dependency hangs, and small calls would then slow the lane just as its backlog builds
//! up. So a single failure only starts a [`Doubt`], and a ceiling is raised again unless its size keeps failing.

use std::time::Duration;

use crate::lease::MAX_ACTIONS;

/// The weight of the newest reply in a running mean.
const NEWEST_WEIGHT: f64 = 1.0 / 8.0;

/// The share of a transaction that is left empty if every recent part has overflowed. More would save few calls, which
/// cost much less than the further transactions.
const MOST_HEADROOM: f64 = 1.0 / 8.0;

/// A ceiling is raised after so many successful calls. The short wait is for a size that may have failed by chance.
/// Each raise that fails doubles the wait, up to the longest, because a failure may be a timeout of minutes.
const SHORT_WAIT: u32 = 2;
const LONG_WAIT: u32 = 32;
const LONGEST_WAIT: u32 = 1_024;

/// A repeated item after at least this many commits is an exception. Splitting only its part then takes fewer calls
/// than making all parts smaller.
const COMMITS_BEFORE_EXCEPTION: u32 = 4;

/// The way in which a part was too much for one call or one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    /// Its writes have this many actions.
    Actions(usize),
    /// Its writes name an item twice.
    RepeatedItem,
    /// It exceeded a limit on bytes, time or memory, or DynamoDB found its writes invalid.
    Unmeasured,
}

/// A call that finished records. With transactions, their writes are committed too.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Success {
    pub(super) records: usize,
    pub(super) actions: usize,
    pub(super) took: Duration,
}

impl Success {
    /// Replaces this call by a `later` one that is at least as large.
    fn keep_largest(&mut self, later: Self) {
        if later.records >= self.records {
            *self = later;
        }
    }

    /// Whether this call took at most a third longer for each record than the `other` one.
    fn keeps_pace_with(self, other: Self) -> bool {
        let time = self.took.as_secs_f64() * other.records as f64;
        let other_time = other.took.as_secs_f64() * self.records as f64;
        time <= other_time * 4.0 / 3.0
    }
}

/// The limit on the records of one call. A transaction has room for `MAX_ACTIONS` of the handler's actions.
#[derive(Debug, Default)]
pub(super) struct SizeLimit {
    limits: Limits,
    search: Option<Search>,
    /// Whether a reply has had too many actions since the last commit.
    has_overflowed: bool,
    /// The successful calls since a part last named an item twice, or the ceiling changed.
    successes: u32,
    /// The largest successful call under this lease.
    largest_success: Success,
}

#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    estimate: Option<Estimate>,
    ceiling: Option<Ceiling>,
    doubt: Option<Doubt>,
}

/// The last part with an [`Excess::Unmeasured`], until a call of that size succeeds.
#[derive(Clone, Copy, Debug)]
struct Doubt {
    records: usize,
    /// The largest successful call since.
    largest_success: Success,
    /// The wait of the ceiling that this failure has set, or 0 if it has set none.
    wait: u32,
}

/// A part that was too much, and that is being retried in smaller ones. These show whether its size was at fault, or
/// one of its records.
#[derive(Debug)]
struct Search {
    /// How many of its records are not yet done. After those, the smaller size has proved itself.
    records_left: usize,
    limits_before: Limits,
}

impl SizeLimit {
    /// The most records for the next call, or `None` if there is no limit.
    pub(super) fn records(&self) -> Option<usize> {
        let estimate = self.limits.estimate.and_then(Estimate::records);
        let ceiling = self.limits.ceiling.map(|ceiling| ceiling.records);
        estimate.into_iter().chain(ceiling).min()
    }

    /// Whether the ceiling is more than a short trial of a smaller size.
    pub(super) fn is_settled(&self) -> bool {
        self.limits.ceiling.is_some_and(|ceiling| ceiling.wait >= LONG_WAIT)
    }

    /// The largest multiple of a call's records within the `configured` batch size.
    pub(super) fn batch_size(&self, configured: usize) -> usize {
        match self.records() {
            Some(records) if records < configured => configured - configured % records,
            _ => configured,
        }
    }

    /// Records that a part of so many `records`, at least one, was too much. Returns how many of them to retry.
    pub(super) fn record_excess(&mut self, records: usize, excess: Excess) -> usize {
        if records == 1 {
            self.undo_search(excess);
            return 1;
        }

        // A further split of the same part continues its search, which keeps the limits from before the first.
        let limits_before = self.limits;
        let search = self.search.get_or_insert(Search { records_left: 0, limits_before });
        search.records_left = search.records_left.max(records);

        match excess {
            Excess::Actions(actions) => self.record_overflow(records, actions),
            Excess::RepeatedItem => self.record_repeated_item(records.div_ceil(2)),
            Excess::Unmeasured => self.record_unmeasured(records),
        }
    }

    /// Lowers the ceiling to `half` of a part that named an item twice, unless that is an exception. Returns `half`.
    fn record_repeated_item(&mut self, half: usize) -> usize {
        if self.successes < COMMITS_BEFORE_EXCEPTION {
            // Finding this limit again takes only a quick call, so its raises do not become rarer.
            self.limits.ceiling = Some(Ceiling {
                records: half,
                wait: LONG_WAIT,
                later_wait: LONG_WAIT,
                took: Duration::ZERO,
            });
        }
        self.successes = 0;
        half
    }

    /// Lowers the ceiling to about half of a failed part's `records`, if calls of that size keep failing and their halves
    /// succeed. Returns how many of the records to retry.
    fn record_unmeasured(&mut self, records: usize) -> usize {
        // During a hang, no call succeeds between two failures. After it, or between timeouts that strike at random,
        // calls of the failed size succeed too, which ends the doubt.
        let doubt = Doubt { records, largest_success: Success::default(), wait: 0 };
        let earlier = self.limits.doubt.replace(doubt).unwrap_or(doubt);
        let smaller = earlier.largest_success;
        let half = records.div_ceil(2);
        if !(records / 2..records).contains(&smaller.records) {
            return half;
        }

        // If this size has succeeded before, two failures may still be chance. A long wait is then a risk, unless
        // smaller calls are so much quicker that they hardly slow the lane.
        let largest = self.largest_success;
        let is_risky = largest.records >= records && !smaller.keeps_pace_with(largest);
        let later_wait = if is_risky { SHORT_WAIT } else { LONG_WAIT };
        let wait = (2 * earlier.wait).clamp(later_wait, LONGEST_WAIT);
        let fewer = half.min(smaller.records);
        self.limits.doubt = Some(Doubt { wait, ..doubt });
        self.limits.ceiling =
            Some(Ceiling { records: fewer, wait, later_wait, took: smaller.took });
        self.successes = 0;
        fewer
    }

    /// A record has failed alone, so the larger parts that had it say nothing about the size.
    fn undo_search(&mut self, excess: Excess) {
        self.has_overflowed = false;
        let Some(Search { limits_before, .. }) = self.search.take() else { return };
        match excess {
            Excess::Actions(_) => self.limits.estimate = limits_before.estimate,
            Excess::RepeatedItem | Excess::Unmeasured => {
                self.limits = Limits { estimate: self.limits.estimate, ..limits_before };
            }
        }
    }

    /// Records a reply with too many `actions` for several `records`. Returns how many of them to retry.
    fn record_overflow(&mut self, records: usize, actions: usize) -> usize {
        let in_proportion = (records * MAX_ACTIONS / actions).clamp(1, records - 1);
        if self.has_overflowed {
            // The actions are not proportional to the records, as with sums, so small steps might be many.
            return in_proportion.min(records.div_ceil(2));
        }
        self.has_overflowed = true;
        match &mut self.limits.estimate {
            Some(estimate) => estimate.overflows = running_mean(estimate.overflows, 1.0),
            // No estimate has chosen this part, so it is no reason for headroom.
            None => self.limits.estimate = Some(Estimate::default()),
        }
        in_proportion
    }

    /// Learns from a success: updates the estimate, raises a ceiling that has held, and ends a search that is complete.
    pub(super) fn record_success(&mut self, success: Success) {
        let Success { records, actions, .. } = success;
        if let Some(estimate) = &mut self.limits.estimate {
            estimate.records = running_mean(estimate.records, records as f64);
            estimate.actions = running_mean(estimate.actions, actions as f64);
            // The retry of an overflow was not chosen by the estimate.
            if !self.has_overflowed {
                estimate.overflows = running_mean(estimate.overflows, 0.0);
            }
        }
        self.has_overflowed = false;

        self.largest_success.keep_largest(success);
        self.limits.doubt.take_if(|doubt| records >= doubt.records);
        if let Some(doubt) = &mut self.limits.doubt {
            doubt.largest_success.keep_largest(success);
        }

        self.successes = self.successes.saturating_add(1);
        if let Some(ceiling) = &mut self.limits.ceiling
            && ceiling.is_due(success, self.successes)
        {
            *ceiling = ceiling.raised();
            self.successes = 0;
        }

        if let Some(search) = &mut self.search {
            search.records_left = search.records_left.saturating_sub(records);
        }
        self.search.take_if(|search| search.records_left == 0);
    }
}

/// Running means of the commits since a reply first had too many actions. Such replies are left out of `records` and
/// `actions`, or a heavy record would count once for every part that it spoils.
#[derive(Clone, Copy, Debug, Default)]
struct Estimate {
    records: f64,
    actions: f64,
    /// The share of the recent parts that had too many actions.
    overflows: f64,
}

impl Estimate {
    /// How many records fill a transaction, or `None` until one with actions has been committed.
    fn records(self) -> Option<usize> {
        if self.actions == 0.0 {
            return None;
        }
        // A fixed headroom would shrink sums over 99 keys without end, since fewer records have the same actions.
        let room = MAX_ACTIONS as f64 * (1.0 - MOST_HEADROOM * self.overflows);
        // An exact fit must not be lost to a rounding error.
        let records = room * self.records / self.actions + 1e-6;
        Some((records as usize).max(1))
    }
}

fn running_mean(mean: f64, newest: f64) -> f64 {
    mean + NEWEST_WEIGHT * (newest - mean)
}

/// The size that halving has reached.
#[derive(Clone, Copy, Debug)]
struct Ceiling {
    records: usize,
    /// The successful calls before it is raised, and those before each further raise.
    wait: u32,
    later_wait: u32,
    /// How long a call of about this size took when the ceiling was lowered, or zero if time plays no part.
    took: Duration,
}

impl Ceiling {
    /// Whether to raise it after `success`, which is the last of so many `successes`.
    fn is_due(self, success: Success, successes: u32) -> bool {
        // Small calls raise no ceiling. It would be gone after a quiet time, and each backlog would have to find it again.
        let has_waited = successes >= self.wait && success.records > self.records / 2;
        // If a slow dependency has recovered, twice as many records take no longer than the call that succeeded.
        let has_recovered = success.records >= self.records && success.took < self.took / 2;
        has_waited || has_recovered
    }

    fn raised(self) -> Self {
        Self { records: self.records.saturating_mul(2), wait: self.later_wait, ..self }
    }
}

#[cfg(test)]
mod tests;
