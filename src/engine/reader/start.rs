//! Where reading a shard begins (§checkpoint-wins, §children-inherit).

use std::time::Duration;

use crate::lease::{Checkpoint, Progress, Resume, Row};
use crate::position::{Position, Window, is_ahead};
use crate::record::SequenceNumber;
use crate::stream::Start;
use crate::stream::tip::{LATE, behind_silence};
use crate::summary::Origin;
use crate::time::Timestamp;

/// A stored iterator is used up to this age. Kinesis's are good for 300 s
/// (<https://docs.aws.amazon.com/kinesis/latest/APIReference/API_GetShardIterator.html>).
const ITERATOR_AGE: Duration = Duration::from_secs(240);

/// Kinesis refuses to read from a time ahead of its clock, which it tells in whole seconds.
const BEFORE_NOW: Duration = Duration::from_secs(1);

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
pub(crate) struct Terms {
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
pub(crate) struct Beginning {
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

impl Beginning {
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
pub(crate) fn begin(row: &Row, inherited: Inherited, terms: &Terms) -> Option<Beginning> {
    let window = terms.until.map(|until| Window { start_at: terms.start_at, until });
    if row.is_finished() || window.is_some_and(|window| row.is_read(window)) {
        return None;
    }
    let stored = stored(row, inherited, terms);
    // Behind no checkpoint, what was told holds for a shard that was opened as it would be now.
    let is_same = row.checkpoint.is_some() || row.since == stored.since;
    let progress = if is_same { row.progress() } else { just_begun(row, stored.since, terms) };
    let mut resume = progress.resume.clone().unwrap_or_default();
    let past_retention = past_retention(row, resume.clone(), terms);
    let mut begin = Beginning { past_retention, progress, ..stored };
    let is_inside = begin.progress.partial.is_some();
    if is_inside {
        // It leads behind the aggregate.
        resume.iterator = None;
    }
    go_on(&mut begin, row, resume, terms);
    if is_inside && terms.deaggregate {
        begin.origin = Origin::Partial;
    }
    look_back(&mut begin, row);
    if let Start::AtTimestamp(time) = &mut begin.start {
        // For a time to come, reading begins now: what arrives before it is not wanted anyway.
        *time = (*time).min(terms.now - BEFORE_NOW);
    }
    Some(begin)
}

/// Where the stored position is, or where a shard without one begins.
fn stored(row: &Row, inherited: Inherited, terms: &Terms) -> Beginning {
    if let Some(Checkpoint::At(sequence)) = &row.checkpoint {
        return Beginning::after(sequence);
    }
    match row.start_at {
        Some(time) if time > Timestamp::default() => {
            return Beginning::at_time(time, Origin::Reset);
        }
        Some(_) => return Beginning::at_horizon(Origin::Reset),
        None => {}
    }
    let inherited = match inherited {
        // From a parent that was opened at a time to come, by mistake: a child would read nothing.
        Inherited::Since(time) if is_ahead(time, terms.now) => Inherited::Nothing,
        inherited => inherited,
    };
    match (inherited, terms.start_at) {
        (Inherited::Beginning, _) => Beginning::at_horizon(Origin::Parent),
        (Inherited::Since(time), _) => Beginning::at_time(time, Origin::Parent),
        (Inherited::Nothing, Position::TrimHorizon) => Beginning::at_horizon(Origin::StartAt),
        (Inherited::Nothing, Position::AtTimestamp(time)) => {
            Beginning::at_time(time, Origin::StartAt)
        }
        (Inherited::Nothing, Position::Latest) => {
            Beginning::at_time(terms.opened_at, Origin::OpenedAt)
        }
    }
}

/// Goes on where an earlier run stopped, if that is better than the stored position.
fn go_on(begin: &mut Beginning, row: &Row, resume: Resume, terms: &Terms) {
    let is_fresh = |at: Timestamp| terms.now.since(at) < ITERATOR_AGE;
    let issued = resume.iterator.filter(|issued| is_fresh(issued.at));
    // A time to come says nothing of what arrives until then.
    let empty_at = resume.empty_at.filter(|at| !is_ahead(*at, terms.now));
    let empty = empty_at.map(|at| behind_silence(at, resume.told_at.unwrap_or(at)));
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

/// Where the stream may no longer reach back to the position, the shard is opened in front of the last record
/// that was done: if that is still there, nothing is lost behind it.
fn look_back(begin: &mut Beginning, row: &Row) {
    let done_at = row.passed_at().filter(|_| begin.after.is_some());
    if let (Some(_), Some(done_at)) = (begin.past_retention, done_at) {
        (begin.start, begin.iterator) = (Start::AtTimestamp(done_at - LATE), None);
    }
}

/// What there is to tell of a shard that is begun now, to be read `since` a time: whatever arrives from now on waits.
///
/// Where no row tells that anybody has read it, though it was there, all has waited since the stream was opened; and
/// what the stream no longer has by now may be lost.
fn just_begun(row: &Row, since: Option<Timestamp>, terms: &Terms) -> Progress {
    // Nothing arrived before the stream was created. The epoch is no time: it stands for the horizon.
    let is_a_time = since > Some(Timestamp::default());
    let since = since.max(terms.created_at.filter(|at| is_a_time && !is_ahead(*at, terms.now)));
    if row.is_newly_reset() {
        // What was lost before the reset is not wanted; what has left the stream since its time is a gap.
        let time = since.filter(|since| *since > Timestamp::default());
        let resume = Resume { waits_since: time.or(Some(terms.now)), ..Resume::default() };
        return Progress { resume: Some(resume), ..row.progress() };
    }
    // A replay wants all from its beginning on; what had left the stream when it was opened is told of then.
    let reached_to = terms.retention.filter(|_| terms.until.is_some());
    let reached_to = reached_to.map(|retention| terms.opened_at - retention);
    let was_there = |since: &Timestamp| reached_to.is_some_and(|to| to <= *since);
    let wanted_from = since.filter(was_there).or(since.max(Some(terms.opened_at)));
    let horizon = terms.retention.map(|retention| terms.now - retention);
    let lacks_some = horizon.is_some() && wanted_from < horizon;
    let is_unread = lacks_some && !row.is_begun_by_us() && !terms.is_young;
    let waits_since =
        if is_unread { wanted_from.min(Some(terms.opened_at)) } else { Some(terms.now) };
    let resume = Resume { waits_since, ..Resume::default() };
    Progress { resume: Some(resume), ..Progress::default() }
}

/// The time up to which the shard is known to be done, if the stream no longer reaches back to its position.
fn past_retention(row: &Row, resume: Resume, terms: &Terms) -> Option<Timestamp> {
    let position = row.passed_at().max(resume.empty_at).or(resume.waits_since)?;
    let horizon = terms.now - terms.retention?;
    // What waits behind the position may still be there.
    (position < horizon).then_some(resume.waits_since.map_or(position, |at| at.max(position)))
}

#[cfg(test)]
#[path = "start/tests.rs"]
mod tests;
