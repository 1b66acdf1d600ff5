//! Judges from a shard's replies how far it is read, and whether it has stalled or ended (§distrust-one-reply). Pure.
//!
//! A *dead end* is a reply with neither a next iterator nor child shards. The shard may have ended, or the reply may be
//! faulty.
//!
//! Records are facts. A reply without records only *claims* a lag or an end, and a faulty service makes such claims in
//! the middle of a backlog too. A wrong conclusion would be stored and skip records for good, so each needs evidence
//! from several replies:
//!
//! | Conclusion | Evidence |
//! |---|---|
//! | Read up to a time | Two consecutive empty pages that report a lag of zero, or one that has fallen. |
//! | Stalled (§reopen-iterator) | No new record and no fall in the lag for [`STALL_TIMEOUT`]. A lost position looks like this. |
//! | Ended (§ends-where-closed) | The shard is listed as closed, and two separate iterators have each led nowhere three times. |
//!
//! Empty pages without a lag give no time up to which the shard is read. Enough of them suggest the [`Tip`], which may
//! end a run or slow its polling, but never moves a stored position.
//!
//! A reply that names the shard's children ends it without further evidence. Older stand-ins do not name them.

use std::time::Duration;

use tokio::time::Instant;

use crate::record::SequenceNumber;
use crate::source::profile::TipEvidence;
use crate::source::timing::{
    ARRIVAL_SKEW, CLOCK_RESOLUTION, LATE_VISIBILITY, STALL_STEP, STALL_TIMEOUT,
};
use crate::time::Timestamp;

/// An iterator is dropped after this many consecutive replies without a next one. If one reply in five is faulty, that
/// happens by mistake one time in a hundred.
const DEAD_ENDS: u8 = 3;

/// So many consecutive empty pages without a lag confirm the tip. AWS gives no bound; other readers of DynamoDB Streams
/// allow for 60.
pub(super) const CONFIRMING_PAGES: u32 = 61;

/// Whether a shard has further records, by the strength of the evidence that it has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tip {
    /// It has, or may have.
    NotReached,
    /// Probably not. That is enough for a run, whose successor continues at the same position.
    Presumed,
    /// No, as far as the source can show.
    Confirmed,
}

/// Where to reopen a shard that was empty up to `time`, as observed at `observed_at`. That is earlier than `time`,
/// because arrival times can step back, and a record can become readable long after it arrived.
pub(crate) fn after_silence(time: Timestamp, observed_at: Timestamp) -> Timestamp {
    (time - ARRIVAL_SKEW).min(observed_at - LATE_VISIBILITY)
}

/// How far a shard is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadTo {
    /// Every record that arrived before this time has been read.
    pub(crate) time: Timestamp,
    /// Whether the shard had no later records.
    pub(crate) is_all: bool,
}

impl ReadTo {
    /// Whether every record that existed at `time`, which must not be in the future, has been read.
    pub(crate) fn covers(self, time: Timestamp) -> bool {
        self.is_all || self.time >= time + CLOCK_RESOLUTION
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::source) enum TipState {
    /// It has, or may have, more records.
    Behind,
    /// The reply reached the tip.
    AtTip,
    /// It makes no progress at this lag, and must be reopened.
    Stalled(Duration),
    /// The reply had no next iterator. A listing from after this instant must show whether the shard is closed.
    DeadEnd(Instant),
}

/// The parts of a reply that bear on the tip.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::source) struct Observation<'a> {
    /// The last record, and its arrival time.
    pub(in crate::source) last: Option<(&'a SequenceNumber, Option<Timestamp>)>,
    /// Whether that record is after the reader's position.
    pub(in crate::source) advances: bool,
    /// Whether the page has as many records as were requested.
    pub(in crate::source) is_full: bool,
    /// The reported lag, if the reply is consistent.
    pub(in crate::source) lag: Option<Duration>,
    pub(in crate::source) has_iterator: bool,
    pub(in crate::source) is_dead_end: bool,
    /// When it came, by the service's clock.
    pub(in crate::source) at: Timestamp,
}

#[derive(Debug)]
pub(in crate::source) struct TipTracker {
    state: TipState,
    /// The newest record received. Records that are received again are no progress.
    newest: Option<SequenceNumber>,
    silence: Silence,
    stall: Stall,
    stall_timeout: Duration,
    /// Consecutive dead ends of the current iterator.
    dead_ends: u8,
    /// Whether an earlier iterator of the closed shard was dropped for its dead ends.
    had_dead_iterator: bool,
    /// The time up to which the shard is empty. It stands still while `had_dead_iterator` holds.
    empty_to: Option<Timestamp>,
}

/// The empty pages since the last record or the last opening.
#[derive(Clone, Copy, Debug, Default)]
struct Silence {
    /// The greater lag of the first two.
    first_lag: Option<Duration>,
    /// The lag and time of the previous page.
    previous: Option<(Duration, Timestamp)>,
    /// How many of the latest ones had no lag.
    without_lag: u32,
}

/// The replies since the last progress.
#[derive(Clone, Copy, Debug, Default)]
struct Stall {
    /// The least lag since the shard was last opened, and when the latest reply came.
    sample: Option<(Duration, Instant)>,
    /// The time without progress.
    since_reopening: Duration,
    before_reopening: Duration,
    reopenings: u32,
}

impl TipTracker {
    /// A tracker for a run of this length. A short run must notice a stall too.
    pub(in crate::source) fn new(run: Option<Duration>) -> Self {
        Self {
            state: TipState::Behind,
            newest: None,
            silence: Silence::default(),
            stall: Stall::default(),
            stall_timeout: run.map_or(STALL_TIMEOUT, |run| STALL_TIMEOUT.min(run / 4)),
            dead_ends: 0,
            had_dead_iterator: false,
            empty_to: None,
        }
    }

    pub(in crate::source) fn state(&self) -> TipState {
        self.state
    }

    /// Whether the latest reply, from which `read_to` followed, was at the tip.
    pub(in crate::source) fn tip(&self, read_to: Option<ReadTo>, evidence: TipEvidence) -> Tip {
        let pages = self.silence.without_lag;
        match evidence {
            _ if read_to.is_some_and(|to| to.is_all) || pages >= CONFIRMING_PAGES => Tip::Confirmed,
            TipEvidence::EmptyPages(enough) if pages >= enough => Tip::Presumed,
            TipEvidence::EmptyPages(_) | TipEvidence::Lag => Tip::NotReached,
        }
    }

    pub(in crate::source) fn has_received(&self, record: &SequenceNumber) -> bool {
        self.newest.as_ref().is_some_and(|newest| record <= newest)
    }

    pub(in crate::source) fn on_open(&mut self) {
        self.silence = Silence::default();
        self.dead_ends = 0;
    }

    /// Advances on a reply that came `now`. Returns how far the shard is read, if that is known.
    pub(in crate::source) fn on_reply(
        &mut self,
        reply: Observation<'_>,
        now: Instant,
    ) -> Option<ReadTo> {
        self.track_progress(reply, now);
        self.count_dead_ends(reply);
        self.state = match reply.lag {
            _ if reply.is_dead_end => TipState::DeadEnd(now),
            // A page that has reached its record limit may be followed by more.
            Some(Duration::ZERO) if !reply.is_full => TipState::AtTip,
            Some(lag) if self.stall.has_lasted(self.stall_timeout) => TipState::Stalled(lag),
            _ => TipState::Behind,
        };

        if let Some((_, arrived_at)) = reply.last {
            self.silence = Silence::default();
            return arrived_at.map(|time| ReadTo { time, is_all: false });
        }
        let read_to = self.silence.add(reply)?;

        // Reading well past a dead iterator disproves it: a shard can be empty for days and have records after that.
        // Arrival times can step back by `ARRIVAL_SKEW`, so a smaller advance proves nothing.
        let is_well_past = self.empty_to.is_none_or(|to| read_to.time >= to + ARRIVAL_SKEW);
        if !self.had_dead_iterator || is_well_past {
            self.had_dead_iterator = false;
            self.empty_to = self.empty_to.max(Some(read_to.time));
        }
        Some(read_to)
    }

    /// Ends the stall if the reply has a new record or nothing is left to read. A reply without a lag adds nothing.
    fn track_progress(&mut self, reply: Observation<'_>, now: Instant) {
        match (reply.last, reply.lag) {
            (Some((last, _)), _) if !self.has_received(last) => {
                self.newest = Some(last.clone());
                self.stall = Stall::default();
            }
            (_, Some(Duration::ZERO)) => self.stall = Stall::default(),
            (_, Some(lag)) => self.stall.add(lag, now),
            (_, None) => {}
        }
    }

    fn count_dead_ends(&mut self, reply: Observation<'_>) {
        // A record after the position shows that the shard had not ended where the earlier iterator did.
        if reply.advances {
            self.had_dead_iterator = false;
            self.empty_to = None;
        }
        if reply.advances || reply.has_iterator {
            self.dead_ends = 0;
        } else if reply.is_dead_end {
            self.dead_ends += 1;
        }
    }

    /// Whether to retry an iterator whose last reply had no new records and no next iterator.
    pub(in crate::source) fn may_retry_iterator(&self) -> bool {
        self.dead_ends < DEAD_ENDS
    }

    /// Leaves [`TipState::DeadEnd`], and returns whether the shard has ended. `is_final` means that the shard is listed
    /// as closed, and the iterator was dropped.
    pub(in crate::source) fn resolve_dead_end(&mut self, is_final: bool) -> bool {
        self.state = TipState::Behind;
        if !is_final {
            return false;
        }
        // Nothing is read after a shard's end, so one iterator is not enough evidence.
        let is_second_iterator = self.had_dead_iterator;
        self.had_dead_iterator = true;
        is_second_iterator
    }

    /// Leaves [`TipState::Stalled`]. Returns how often the shard has now been reopened without progress.
    pub(in crate::source) fn resolve_stall(&mut self) -> u32 {
        let before_reopening = self.stall.total();
        let reopenings = self.stall.reopenings + 1;
        self.state = TipState::Behind;
        self.stall = Stall { before_reopening, reopenings, ..Stall::default() };
        reopenings
    }

    /// Whether reopening has not helped, for over [`STALL_TIMEOUT`] in all.
    pub(in crate::source) fn is_stuck(&self) -> bool {
        self.stall.reopenings > 0 && self.stall.total() > STALL_TIMEOUT
    }
}

impl Silence {
    /// Adds an empty page. Returns how far the shard is read, if this page and the previous one both show it.
    fn add(&mut self, page: Observation<'_>) -> Option<ReadTo> {
        // A reply without a next iterator may be faulty, so it is no evidence of either kind.
        let counts_without_lag = page.has_iterator && page.lag.is_none();
        self.without_lag = if counts_without_lag { self.without_lag.saturating_add(1) } else { 0 };
        let previous = self.previous;
        self.previous = if page.has_iterator { page.lag.map(|lag| (lag, page.at)) } else { None };
        let (lag, _) = self.previous?;
        let (previous_lag, previous_at) = previous?;

        // Either page may be wrong, so only the weaker of their claims counts.
        let agreed_lag = previous_lag.max(lag);
        let time = (previous_at - previous_lag).min(page.at - lag);

        // A service that has lost the position reports a steady or growing lag, so the lag must have fallen. A later
        // run reopens the shard `ARRIVAL_SKEW` earlier, as arrival times can step back, so a smaller fall is of no use.
        let first_lag = *self.first_lag.get_or_insert(agreed_lag);
        let has_fallen = agreed_lag.saturating_add(ARRIVAL_SKEW) <= first_lag;
        let is_all = agreed_lag.is_zero();
        (is_all || has_fallen).then_some(ReadTo { time, is_all })
    }
}

impl Stall {
    /// Adds a reply without new records. The first lag is only a baseline, and a new least lag is progress.
    fn add(&mut self, lag: Duration, now: Instant) {
        match self.sample {
            Some((least, _)) if lag < least => *self = Self::default(),
            // One long wait for a reply is a throttle or a freeze, and must not make a stall by itself.
            Some((_, previous)) => self.since_reopening += (now - previous).min(STALL_STEP),
            None => {}
        }
        let least = self.sample.map_or(lag, |(least, _)| least.min(lag));
        self.sample = Some((least, now));
    }

    fn has_lasted(&self, timeout: Duration) -> bool {
        !self.since_reopening.is_zero() && self.since_reopening >= timeout
    }

    fn total(&self) -> Duration {
        self.before_reopening + self.since_reopening
    }
}

#[cfg(test)]
mod tests;
