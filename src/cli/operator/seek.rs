//! Finds records by their sequence numbers, and the position right before one.

use std::ops::ControlFlow::{Break, Continue};

use super::edits::Place;
use super::moves::Move;
use super::pages::Visited;
use super::retry::retry;
use super::survey::Survey;
use super::{Exit, StreamContext, ToolError, pages};
use crate::lease::Partial;
use crate::record::kpl::{self, Unpacked};
use crate::record::{Record, SequenceNumber};
use crate::source::timing::{ARRIVAL_SKEW, CLOCK_RESOLUTION};
use crate::source::view::ViewStart;
use crate::source::{SourceError, SourceErrorKind, Start};

/// The records that a read asks for first, if it needs an unknown number.
pub(super) const SOME_RECORDS: u32 = 100;

/// The most memory that a range of records may take.
const LARGEST_RANGE: usize = 256 << 20;

/// The result of looking up a sequence number.
pub(super) enum Lookup {
    Found(Record),
    /// The shard has no such record, or no longer.
    Absent,
    /// The number cannot be of this shard.
    Rejected(SourceError),
}

pub(super) async fn look_up(
    context: &StreamContext,
    shard: &str,
    sequence: &SequenceNumber,
) -> Result<Lookup, ToolError> {
    let mut first = None;
    let take = |record: Record| {
        if record.sequence < *sequence {
            return Continue(());
        }
        first = Some(record);
        Break(())
    };
    Ok(match pages::visit(context, shard, ViewStart::Record(sequence.clone()), 1, take).await? {
        Visited::Rejected(error) if error.kind() == SourceErrorKind::InvalidPosition => {
            Lookup::Rejected(error)
        }
        _ => {
            first.filter(|first| first.sequence == *sequence).map_or(Lookup::Absent, Lookup::Found)
        }
    })
}

/// The oldest record that a shard has now. Records can outlive the retention period, so only reading shows it.
#[derive(Clone, Debug)]
pub(super) enum Oldest {
    Record(Record),
    /// The shard is open, and seems empty.
    NoneYet,
    /// The shard has ended without records, or no longer exists.
    NoneLeft,
}

pub(super) async fn oldest(context: &StreamContext, shard: &str) -> Result<Oldest, ToolError> {
    let mut first = None;
    let take = |record| {
        first = Some(record);
        Break(())
    };
    let start = ViewStart::Position(Start::TrimHorizon);
    let error = match pages::visit(context, shard, start, 1, take).await {
        Ok(Visited::Ended) => return Ok(Oldest::NoneLeft),
        Ok(Visited::Stopped(_) | Visited::AtTip) => {
            return Ok(first.map_or(Oldest::NoneYet, Oldest::Record));
        }
        Ok(Visited::Rejected(error)) => ToolError::from(error),
        Err(error) => error,
    };
    // The shard counts as gone only if the read was rejected and a listing omits it. Either alone may be a mistake.
    if error.is_transient || error.exit == Exit::Denied {
        return Err(error);
    }
    let listed = retry(|| context.source.list_shards(&context.stream)).await?;
    if listed.iter().any(|it| it.id == shard) { Err(error) } else { Ok(Oldest::NoneLeft) }
}

/// The stream's records from `first` to `last`, both included. Aggregates are not unpacked.
///
/// # Errors
/// [`Exit::NotFound`] unless the shard still has all of them.
pub(crate) async fn records_between(
    context: &StreamContext,
    shard: &str,
    first: &SequenceNumber,
    last: &SequenceNumber,
) -> Result<Vec<Record>, ToolError> {
    let range = format!("the records {first} to {last} of {shard} of stream {}", context.stream);
    let mut records = Vec::new();
    let mut bytes = 0;
    let take = |record: Record| {
        if record.sequence < *first {
            return Continue(());
        }
        let lacks_first = records.is_empty() && record.sequence != *first;
        let is_over = lacks_first || record.sequence >= *last;
        bytes += record.size();
        records.push(record);
        if is_over || bytes > LARGEST_RANGE { Break(()) } else { Continue(()) }
    };
    let visited =
        pages::visit(context, shard, ViewStart::Record(first.clone()), SOME_RECORDS, take).await?;
    if bytes > LARGEST_RANGE {
        let text =
            format!("{range} take more than {} MiB, which no batch does", LARGEST_RANGE >> 20);
        return Err(ToolError::new(Exit::Usage, text));
    }
    let ends = records.first().zip(records.last());
    let has_ends =
        ends.is_some_and(|(one, other)| (&one.sequence, &other.sequence) == (first, last));
    let is_complete = has_ends
        && match visited {
            Visited::Stopped(1) => true,
            // An iterator silently skips the records that expire between two pages, and the first expires first.
            _ => matches!(look_up(context, shard, first).await?, Lookup::Found(_)),
        };
    if !is_complete {
        let text = format!(
            "{range} are not all in the stream: they are past its retention, or of another shard"
        );
        return Err(ToolError::new(Exit::NotFound, text));
    }
    Ok(records)
}

/// A record that must be there.
pub(super) async fn record(
    context: &StreamContext,
    shard: &str,
    sequence: &SequenceNumber,
) -> Result<Record, ToolError> {
    if let Lookup::Found(record) = look_up(context, shard, sequence).await? {
        return Ok(record);
    }
    let text = format!(
        "{shard} of stream {} has no record {sequence}: it is of another shard, or past retention",
        context.stream
    );
    Err(ToolError::new(Exit::NotFound, text))
}

/// The move to the position after the first `done` user records of `record`. A plain record counts as one.
pub(super) async fn move_into(
    context: &StreamContext,
    survey: &Survey,
    shard: &str,
    record: &Record,
    done: u64,
) -> Result<Move, ToolError> {
    let users = user_count(record).unwrap_or(1);
    if done > 0 && done >= users {
        let after = Place::After(record.sequence.clone(), record.arrived_at);
        return Ok(Move::new(survey, shard, after));
    }
    let before = Move::new(survey, shard, place_before(context, shard, record).await?);
    if done == 0 {
        return Ok(before);
    }
    let partial = Some(Partial { sequence: record.sequence.clone(), done });
    Ok(Move { partial, ..before }
        .note(format!("and after {done} of the next {users} user records")))
}

/// The position at which this record comes first.
///
/// A checkpoint names the record before, and sequence numbers are not consecutive, so that one is searched for.
/// If no record arrived in the preceding `ARRIVAL_SKEW`, that period's start serves as the position.
async fn place_before(
    context: &StreamContext,
    shard: &str,
    record: &Record,
) -> Result<Place, ToolError> {
    let not_found = || search_failed(context, shard, &record.sequence);
    let arrived_at = record.arrived_at.ok_or_else(not_found)?;
    // A busy shard has the previous record within a second, and a minute of it would take long to read.
    for back in [CLOCK_RESOLUTION, ARRIVAL_SKEW] {
        let start = Start::AtTimestamp(arrived_at - back);
        let mut before = None;
        let mut is_found = false;
        let search = |other: Record| {
            if other.sequence >= record.sequence {
                is_found = other.sequence == record.sequence;
                return Break(());
            }
            before = Some(Place::After(other.sequence, other.arrived_at));
            Continue(())
        };
        let visited =
            pages::visit(context, shard, ViewStart::Position(start), SOME_RECORDS, search).await?;
        match (visited, before) {
            (Visited::Rejected(error), _) => return Err(error.into()),
            (_, Some(before)) if is_found => return Ok(before),
            _ if is_found && back == ARRIVAL_SKEW => return Ok(Place::From(arrived_at - back)),
            _ => {}
        }
    }
    Err(not_found())
}

fn search_failed(context: &StreamContext, shard: &str, sequence: &SequenceNumber) -> ToolError {
    let text = format!(
        "reading {shard} of stream {} did not lead to record {sequence}: try again",
        context.stream
    );
    ToolError::new(Exit::Failed, text)
}

/// The number of user records, if the record is a KPL aggregate.
pub(super) fn user_count(record: &Record) -> Option<u64> {
    match kpl::open(record) {
        Unpacked::Users(users) => Some(users.len() as u64),
        Unpacked::Plain | Unpacked::Broken(_) => None,
    }
}
