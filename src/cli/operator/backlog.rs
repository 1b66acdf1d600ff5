//! Reads the records that a shard has yet to handle, without a lease and without moving its position.

use std::ops::ControlFlow::{Break, Continue};

use super::pages::Visited;
use super::seek::SOME_RECORDS;
use super::survey::Survey;
use super::{StreamContext, ToolError, pages};
use crate::lease::{Checkpoint, Partial, Row};
use crate::lineage::Rows;
use crate::record::kpl::{self, Unpacked};
use crate::record::{Record, SequenceNumber};
use crate::source::Start;
use crate::source::timing::LATE_VISIBILITY;
use crate::source::view::ViewStart;
use crate::time::Timestamp;

impl Survey {
    /// The time at which a shard without a checkpoint starts; 0 is its oldest record. If no row says so, this is the
    /// earliest that any `LEASEHOLD_START_AT` could make it.
    pub(super) fn start_of(&self, shard: &str) -> Timestamp {
        let own = self.own_start(shard);
        let since = |parent| self.row(parent).and_then(|row| row.since).unwrap_or_default();
        own.or_else(|| self.shards.get(shard)?.parents().map(since).min()).unwrap_or_default()
    }

    /// The start time that the shard's own row stores.
    pub(super) fn own_start(&self, shard: &str) -> Option<Timestamp> {
        self.row(shard).and_then(|row| row.start_at.or(row.since))
    }

    /// A time after the shard's position before which no record waits, if the shard has been idle for long.
    pub(super) fn idle_until(&self, shard: &str) -> Option<Timestamp> {
        let row = self.row(shard)?;
        let progress = row.progress();
        // A record can become readable long after it arrived, so the latest silence proves nothing yet.
        let time = progress.resume?.empty_at?.min(self.stream_time()) - LATE_VISIBILITY;
        let position = row.passed_at().unwrap_or_else(|| self.start_of(shard));
        (progress.partial.is_none() && time > position).then_some(time)
    }

    pub(super) fn partial(&self, shard: &str) -> Option<Partial> {
        self.row(shard)?.progress().partial
    }
}

/// Passes the stream's records after the shard's position to `visit`, until that returns false or none is left.
pub(super) async fn visit_backlog(
    context: &StreamContext,
    survey: &Survey,
    shard: &str,
    mut visit: impl FnMut(Record) -> bool,
) -> Result<(), ToolError> {
    if survey.is_finished(shard) {
        return Ok(());
    }
    let after = match survey.row(shard) {
        Some(Row { checkpoint: Some(Checkpoint::At(sequence)), .. }) => Some(sequence),
        _ => None,
    };
    let since = context.profile().arrival_at(survey.start_of(shard));
    let start = match (survey.idle_until(shard), after) {
        // From the checkpoint, days of silence could take hundreds of empty pages.
        (Some(time), _) => Start::AtTimestamp(time),
        (None, Some(sequence)) => Start::AfterSequenceNumber(sequence.clone()),
        (None, None) if since <= survey.horizon() => Start::TrimHorizon,
        // The service rejects a time in the future.
        (None, None) => Start::AtTimestamp(since.min(survey.stream_time())),
    };

    // A read that starts at a time may return records from before the position.
    let is_waiting = |record: &Record| match after {
        Some(sequence) => record.sequence > *sequence,
        None => record.arrived_at.is_none_or(|time| time >= since),
    };
    let take =
        |record| if !is_waiting(&record) || visit(record) { Continue(()) } else { Break(()) };
    match pages::visit(context, shard, ViewStart::Position(start), SOME_RECORDS, take).await? {
        Visited::Rejected(error) => Err(error.into()),
        Visited::Stopped(_) | Visited::AtTip | Visited::Ended => Ok(()),
    }
}

/// Reads one record after the shard's position, or one user record of it. `None` if it has expired.
pub(crate) async fn waiting_record(
    context: &StreamContext,
    survey: &Survey,
    shard: &str,
    sequence: &SequenceNumber,
    sub_sequence: Option<u64>,
) -> Result<Option<Record>, ToolError> {
    let mut found = None;
    // Records of other lanes may lie between the checkpoint and this one.
    let find = |record: Record| {
        if record.sequence != *sequence {
            return record.sequence < *sequence;
        }
        found = match sub_sequence {
            None => Some(record),
            index => user_records(record, None).find(|user| user.sub_sequence == index),
        };
        false
    };
    visit_backlog(context, survey, shard, find).await?;
    Ok(found)
}

/// The user records of an aggregate that `partial` does not show as done, or else the record itself.
pub(super) fn user_records(
    record: Record,
    partial: Option<&Partial>,
) -> impl Iterator<Item = Record> + use<> {
    let (users, plain) = match kpl::open(&record) {
        Unpacked::Users(mut users) => {
            let partial = partial.filter(|partial| partial.sequence == record.sequence);
            users.pass_to(partial.map_or(0, |partial| partial.done));
            (Some(users), None)
        }
        Unpacked::Plain | Unpacked::Broken(_) => (None, Some(record)),
    };
    users.into_iter().flatten().chain(plain)
}
