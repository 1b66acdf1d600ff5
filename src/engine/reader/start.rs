//! Where reading a shard begins (§checkpoint-wins, §children-inherit).

use std::time::Duration;

use crate::engine::gap::position::{expired_position, waiting_since};
use crate::engine::timing::{CLOCK_RESOLUTION, LATE_VISIBILITY, STORED_ITERATOR_AGE};
use crate::lease::{Checkpoint, Progress, Resume, Row};
use crate::position::{Position, Window, is_ahead};
use crate::record::SequenceNumber;
use crate::stream::Start;
use crate::stream::tip::after_silence;
use crate::summary::Origin;
use crate::time::Timestamp;

/// What a shard inherits from its ancestors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inherited {
    /// No ancestor has a position.
    Nothing,
    /// All of the shard follows a position.
    Beginning,
    /// All of it follows a position, and what arrived before this time was never wanted.
    Since(Timestamp),
}

impl Inherited {
    /// One more ancestor with a position, of which this is known. Opened at the beginning of time
    /// means that all of it is wanted.
    pub(crate) fn and(self, since: Option<Timestamp>) -> Self {
        match (self, since.filter(|since| *since > Timestamp::default())) {
            (Self::Beginning, _) | (_, None) => Self::Beginning,
            (Self::Nothing, Some(since)) => Self::Since(since),
            (Self::Since(other), Some(since)) => Self::Since(other.min(since)),
        }
    }
}

/// What holds for a shard, whatever its row says.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StartTerms {
    pub(crate) start_at: Position,
    /// What arrived at this time or later is not wanted.
    pub(crate) until: Option<Timestamp>,
    /// Whether aggregates are opened: a shard may go on inside one.
    pub(crate) deaggregate: bool,
    /// When the stream was first opened by anyone on this table.
    pub(crate) opened_at: Timestamp,
    /// When the stream was created, if it told.
    pub(crate) created_at: Option<Timestamp>,
    /// How long the stream keeps records.
    pub(crate) retention: Option<Duration>,
    /// Whether the shard is younger than the oldest records that the stream still has.
    pub(crate) is_young: bool,
    /// Now, by Kinesis's clock.
    pub(crate) now: Timestamp,
}

/// Where to begin, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StartPosition {
    /// Reading goes on exactly here, as long as Kinesis knows it ...
    pub(crate) iterator: Option<String>,
    /// ... or else begins here.
    pub(crate) start: Start,
    pub(crate) origin: Origin,
    /// Up to here everything is done, whatever the service sends.
    pub(crate) after: Option<SequenceNumber>,
    /// Records that arrived before this are not wanted, whatever the service sends.
    pub(crate) not_before: Option<Timestamp>,
    /// What to say of that to the shard's descendants.
    pub(crate) since: Option<Timestamp>,
    /// What the row tells beyond its checkpoint, as far as it holds for this beginning.
    pub(crate) progress: Progress,
    /// The time of the position, where the stream no longer reaches back to it: what followed may be
    /// lost.
    pub(crate) past_retention: Option<Timestamp>,
}

impl StartPosition {
    fn at_time(time: Timestamp, origin: Origin) -> Self {
        let start = Start::AtTimestamp(time);
        Self { start, not_before: Some(time), since: Some(time), ..Self::at_horizon(origin) }
    }

    fn at_horizon(origin: Origin) -> Self {
        Self {
            iterator: None,
            start: Start::TrimHorizon,
            origin,
            after: None,
            not_before: None,
            // Its row shows from the first renewal on that one of ours has begun it, records or not: its
            // parents' rows may be deleted then.
            since: Some(Timestamp::default()),
            progress: Progress::default(),
            past_retention: None,
        }
    }

    fn after(sequence: &SequenceNumber) -> Self {
        Self {
            start: Start::AfterSequenceNumber(sequence.clone()),
            after: Some(sequence.clone()),
            since: None,
            ..Self::at_horizon(Origin::Checkpoint)
        }
    }
}

/// Decides where to begin: `None` if the shard is done.
///
/// `row` is the reply to the acquire, never an earlier look. A stored checkpoint wins over
/// `start_at`, and so does the time that an operator has put into the row.
/// A shard that goes on where an ancestor with a stored position ended begins at its own
/// beginning; where that ancestor was itself opened at a time, what arrived before is not wanted of
/// its descendants either: a stream that was split long before it is first read with `LATEST` is not
/// replayed. `LATEST` means since `opened_at`, for ever: a reader that comes on a schedule would
/// otherwise miss whatever arrives between two of its runs.
///
/// An iterator that is not old is better than either, and so is a time up to which nothing follows the
/// position: Kinesis may answer hours of nothing with as many empty pages, and a run may not get through them.
pub(crate) fn begin(row: &Row, inherited: Inherited, terms: &StartTerms) -> Option<StartPosition> {
    let window = terms.until.map(|until| Window { start_at: terms.start_at, until });
    if row.is_finished() || window.is_some_and(|window| row.is_read(window)) {
        return None;
    }
    let stored = stored(row, inherited, terms);
    // Without a checkpoint, stored progress is valid only if the shard was opened as it would be now.
    let mut progress = row.progress();
    if row.checkpoint.is_none() && row.since != stored.since {
        let waits_since = Some(waiting_since(row, stored.since, terms));
        let kept = if row.is_newly_reset() { progress } else { Progress::default() };
        progress = Progress { resume: Some(Resume { waits_since, ..Resume::default() }), ..kept };
    }
    let mut resume = progress.resume.clone().unwrap_or_default();
    let past_retention = expired_position(row, &resume, terms);
    let mut begin = StartPosition { past_retention, progress, ..stored };
    let is_inside = begin.progress.partial.is_some();
    if is_inside {
        // It leads behind the aggregate.
        resume.iterator = None;
    }
    go_on(&mut begin, row, resume, terms);
    if is_inside && terms.deaggregate {
        begin.origin = Origin::Partial;
    }
    if let Some(done_at) = past_retention.and(row.passed_at()).filter(|_| begin.after.is_some()) {
        // Probe for a gap: if the checkpointed record is still there, nothing after it was lost.
        (begin.start, begin.iterator) = (Start::AtTimestamp(done_at - LATE_VISIBILITY), None);
    }
    if let Start::AtTimestamp(time) = &mut begin.start {
        // For a time to come, reading begins now: what arrives before it is not wanted anyway.
        *time = (*time).min(terms.now - CLOCK_RESOLUTION);
    }
    Some(begin)
}

/// Where the stored position is, or where a shard without one begins.
fn stored(row: &Row, inherited: Inherited, terms: &StartTerms) -> StartPosition {
    if let Some(Checkpoint::At(sequence)) = &row.checkpoint {
        return StartPosition::after(sequence);
    }
    match row.start_at {
        Some(time) if time > Timestamp::default() => {
            return StartPosition::at_time(time, Origin::Reset);
        }
        Some(_) => return StartPosition::at_horizon(Origin::Reset),
        None => {}
    }
    let inherited = match inherited {
        // From a parent that was opened at a time to come, by mistake: a child would read nothing.
        Inherited::Since(time) if is_ahead(time, terms.now) => Inherited::Nothing,
        inherited => inherited,
    };
    match (inherited, terms.start_at) {
        (Inherited::Beginning, _) => StartPosition::at_horizon(Origin::Parent),
        (Inherited::Since(time), _) => StartPosition::at_time(time, Origin::Parent),
        (Inherited::Nothing, Position::TrimHorizon) => StartPosition::at_horizon(Origin::StartAt),
        (Inherited::Nothing, Position::AtTimestamp(time)) => {
            StartPosition::at_time(time, Origin::StartAt)
        }
        (Inherited::Nothing, Position::Latest) => {
            StartPosition::at_time(terms.opened_at, Origin::OpenedAt)
        }
    }
}

/// Goes on where an earlier run stopped, if that is better than the stored position.
fn go_on(begin: &mut StartPosition, row: &Row, resume: Resume, terms: &StartTerms) {
    let is_fresh = |at: Timestamp| terms.now.since(at) < STORED_ITERATOR_AGE;
    let issued = resume.iterator.filter(|issued| is_fresh(issued.at));
    // A time to come says nothing of what arrives until then.
    let empty_at = resume.empty_at.filter(|at| !is_ahead(*at, terms.now));
    let empty = empty_at.map(|at| after_silence(at, resume.told_at.unwrap_or(at)));
    let is_further = |time: &Timestamp| match &begin.start {
        Start::TrimHorizon => true,
        Start::AtTimestamp(stored) => time > stored,
        Start::AfterSequenceNumber(_) => row.passed_at().is_none_or(|at| at < *time),
    };
    let further = empty.filter(is_further);
    if issued.is_some() || further.is_some() {
        begin.origin = Origin::Resume;
    }
    begin.iterator = issued.map(|issued| issued.iterator);
    if let Some(time) = further {
        begin.start = Start::AtTimestamp(time);
    }
}

#[cfg(test)]
#[path = "start/tests.rs"]
mod tests;
