//! Keeps the next redrive from repeating, unannounced, what a stopped one has applied without transactions
//! (§redrive-names-repeats).
//!
//! A file's rest is saved without the applied records. A queue's or bucket's batches stay whole, so the error names
//! those that hold any.

use std::collections::BTreeSet;

use super::document::{FailureDocument, StoredBatch};
use super::order::{RecordNumber, number_of};
use super::{Handling, Redrive, damaged};
use crate::cli::operator::failures::documents;
use crate::cli::operator::{ErrorKind, ToolError};
use crate::record::Record;

pub(super) const NOT_DELETED: &str = "it was handled, but not deleted";
const HAS_COPIES: &str = "it has copies of applied records";

pub(super) fn may_repeat(error: ToolError, batch: &str, why: &str) -> ToolError {
    error.note(format!("batch {batch} may repeat: {why}"))
}

impl Redrive<'_> {
    /// Saves or names what the `error` leaves of the batches that were not begun or not deleted.
    pub(super) async fn stop(&mut self, handling: &Handling, mut error: ToolError) -> ToolError {
        if !handling.can_repeat() {
            return error;
        }
        for id in self.deletions.ids() {
            error = may_repeat(error, id, NOT_DELETED);
        }
        self.store.keep_rest();

        let (shard, applied) = handling.applied_numbers();
        for batch in self.list.batches.clone() {
            let overlaps =
                batch.shard == shard && applied.last().is_some_and(|last| batch.sequence <= last.0);
            let has_copies = if !self.store.is_file() {
                // The batches of other lanes overlap too, but share no record.
                overlaps && begins_with_any(&batch, &applied)
            } else if overlaps || (handling.deaggregates() && batch.has_payload()) {
                // This also unpacks aggregates, which the editor cannot show whole. No redrive delivers an unreadable batch.
                let trimmed = self.load_and_trim(handling, &batch).await;
                overlaps
                    && trimmed.is_err_and(|it| !matches!(it.kind, ErrorKind::Unreadable { .. }))
            } else {
                false
            };
            if has_copies {
                error = may_repeat(error, &batch.id, HAS_COPIES);
            }
        }
        error
    }

    async fn load_and_trim(
        &mut self,
        handling: &Handling,
        batch: &StoredBatch,
    ) -> Result<(), ToolError> {
        let body = self.store.body(&batch.id, &self.list.stop).await?;
        let document = FailureDocument::parse(&body).ok_or_else(|| damaged(batch))?;
        let (document, records) = self.with_records(batch, document).await?;
        self.trim(handling, batch, &document, &records)
    }

    /// Leaves the applied ones of a batch's `records` out of a file's rest.
    pub(super) fn trim(
        &mut self,
        handling: &Handling,
        batch: &StoredBatch,
        document: &FailureDocument,
        records: &[Record],
    ) -> Result<(), ToolError> {
        let left = handling.unapplied(batch, document, records);
        if left == records {
            return Ok(());
        }
        let Some(first) = left.first() else { return self.store.rewrite(&batch.id, &[]) };
        // A redrive sorts batches by their starts, so a later start could move this one after the next.
        let next = self.list.batches.range(batch..).find(|next| *next != batch);
        let keeps_start =
            next.is_some_and(|next| next.shard == batch.shard && next.start() <= number_of(first));

        let copy = self.copy(document, left);
        let mut lines = Vec::new();
        for json in documents(&copy, document.receipt(), document.table()) {
            let mut part =
                FailureDocument::parse(json?.as_bytes()).ok_or_else(|| damaged(batch))?;
            let records = part.records().ok_or_else(|| damaged(batch))?;
            records.iter().filter(|it| batch.drops(it)).for_each(|it| part.mark_dropped(it));
            if keeps_start && lines.is_empty() {
                part.start_with(batch);
            }
            lines.push(part.into_line(None));
        }
        self.store.rewrite(&batch.id, &lines)
    }
}

/// Whether the batch's first record has one of these `numbers`, or is an aggregate whose first user record has.
fn begins_with_any(batch: &StoredBatch, numbers: &BTreeSet<RecordNumber>) -> bool {
    numbers.contains(&batch.start())
        || numbers.contains(&(batch.sequence.clone(), batch.sub_sequence.or(Some(0))))
}
