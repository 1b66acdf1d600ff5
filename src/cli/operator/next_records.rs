//! Reads the records after a shard's position, such as those that block it, and finds the position after them.

use std::collections::BTreeSet;

use super::backlog::{user_records, visit_backlog};
use super::blockage::Blockage;
use super::receipts::has_receipts;
use super::survey::Survey;
use super::{Exit, StreamContext, ToolError};
use crate::filter::{Filter, Verdict};
use crate::lease::Partial;
use crate::lease::blocked::{Blocked, BlockedBy};
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// The first records after a shard's position.
#[derive(Debug, Default)]
pub(crate) struct NextRecords {
    pub(crate) shard: String,
    pub(crate) records: Vec<Record>,
    /// The last of the stream's records that they cover completely, and when it arrived.
    pub(super) checkpoint: Option<(SequenceNumber, Option<Timestamp>)>,
    /// Set if they end inside an aggregate.
    pub(super) partial: Option<Partial>,
    /// Those that faster lanes have finished.
    finished: BTreeSet<(SequenceNumber, Option<u64>)>,
    /// Whether the filter cannot read one of the records.
    pub(super) has_undecided: bool,
}

impl NextRecords {
    /// Removes the records that the reader's filter drops, since a redrive must not deliver them. The first one stays,
    /// because it has failed, possibly under an earlier filter.
    pub(crate) fn apply_filter(&mut self, filter: &Filter) {
        let mut is_first = true;
        self.records.retain(|record| {
            let verdict = filter.verdict(record);
            self.has_undecided |= matches!(verdict, Verdict::Undecided(_));
            std::mem::take(&mut is_first) || !verdict.drops()
        });

        // A checkpoint beyond the last saved record would tell a redrive that the reader has gone on
        // (§redrive-not-overtaken). The next run drops the records in between.
        if let Some(last) = self.records.last()
            && self.checkpoint.as_ref().is_some_and(|(sequence, _)| *sequence > last.sequence)
        {
            self.checkpoint = Some((last.sequence.clone(), last.arrived_at));
            self.partial = None;
        }
    }

    /// Whether a faster lane has finished this one of the records.
    pub(crate) fn is_finished(&self, record: &Record) -> bool {
        self.finished.contains(&(record.sequence.clone(), record.sub_sequence))
    }

    /// With transactions, replaces a whole aggregate that is partly committed by its remaining user records. A redrive
    /// would otherwise commit the others again (§redrive-once).
    pub(crate) fn drop_committed(&mut self, context: &StreamContext, survey: &Survey) {
        if let Some(partial) = survey.partial(&self.shard)
            && has_receipts(context, survey)
            && let Some(first) = self.records.first()
            && first.sequence == partial.sequence
            && first.sub_sequence.is_none()
        {
            let rest = user_records(first.clone(), Some(&partial));
            self.records.splice(..1, rest);
        }
    }
}

/// Reads the blocking records; only the first `limit`, if one is given.
pub(crate) async fn blocking_records(
    context: &StreamContext,
    survey: &Survey,
    shard: &str,
    blockage: &Blockage,
    limit: Option<usize>,
    deaggregate: bool,
) -> Result<NextRecords, ToolError> {
    let (limit, range) = match blockage {
        Blockage::Reported(Blocked { cause: BlockedBy::FinalCall, .. }) => {
            // A window's final call has no records.
            return Ok(NextRecords { shard: shard.to_owned(), ..NextRecords::default() });
        }
        Blockage::Reported(blocked) => (limit.unwrap_or(usize::MAX), Some(blocked)),
        // The other records of a lane's batch need not be the shard's next ones.
        Blockage::Attempted { batch_records: Some(_), .. } => (1, None),
        Blockage::Attempted { records, .. } => (limit.unwrap_or(*records), None),
    };
    let next = next_records(context, survey, shard, limit, range, deaggregate).await?;
    // If the blocking records have expired, the read returns later ones, which must not be skipped in their place.
    match next.records.first() {
        Some(first) if range.is_none_or(|range| first.sequence == range.first) => Ok(next),
        _ => {
            let text = format!(
                "the records that block {shard} of stream {} are no longer in the stream: see the GapsAlarm in \
                 the operations guide",
                survey.key
            );
            Err(ToolError::new(Exit::NotFound, text))
        }
    }
}

/// Reads up to `limit` records after the shard's position, and none beyond `range`.
pub(crate) async fn next_records(
    context: &StreamContext,
    survey: &Survey,
    shard: &str,
    limit: usize,
    range: Option<&Blocked>,
    deaggregate: bool,
) -> Result<NextRecords, ToolError> {
    let is_complete = |records: &[Record]| {
        // The user records of an aggregate share a sequence number, so only the count shows where the batch ends.
        let ends = |range: &Blocked| {
            records.len() >= range.records as usize
                && records.last().is_some_and(|last| last.sequence == range.last)
        };
        records.len() >= limit || range.is_some_and(ends)
    };
    let done = survey.partial(shard);
    let has_windows = match &survey.consumption {
        Some(entry) => !entry.window.is_zero(),
        None => survey.window(shard).is_some(),
    };
    let finished = survey.finished_ahead(shard);
    let mut next = NextRecords { shard: shard.to_owned(), ..NextRecords::default() };
    let take = |record: Record| {
        if range.is_some_and(|range| record.sequence > range.last) {
            return false;
        }
        let checkpoint = (record.sequence.clone(), record.arrived_at);
        // As in a run with tumbling windows, the rest of a partly handled aggregate is unpacked whatever the setting.
        let is_begun = done.as_ref().is_some_and(|done| done.sequence == record.sequence);
        let (users, whole) = if deaggregate || (is_begun && has_windows) {
            (Some(user_records(record.clone(), done.as_ref())), None)
        } else {
            (None, Some(record.clone()))
        };
        for user in users.into_iter().flatten().chain(whole) {
            if is_complete(&next.records) {
                // This user record is the first that is left, so its index is the number of those that are passed.
                let sequence = user.sequence;
                next.partial = user.sub_sequence.map(|done| Partial { sequence, done });
                return false;
            }
            if finished.as_ref().is_some_and(|finished| finished.include(&record, &user)) {
                next.finished.insert((user.sequence.clone(), user.sub_sequence));
            }
            next.records.push(user);
        }
        next.checkpoint = Some(checkpoint);
        !is_complete(&next.records)
    };
    visit_backlog(context, survey, shard, take).await?;
    Ok(next)
}
