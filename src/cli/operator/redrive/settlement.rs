//! Without transactions, writes to the lease table which records need no further redrive. A file's redrive does so for
//! every batch, and a later redrive stops at those [`marks`](super::marks).
//!
//! A queue or bucket loses its handled batches, so its redrive marks only those that an export has copied to a file. It
//! also settles the receipts that runs have issued while transactions were on, or `status` would count those records for
//! ever (§owed-is-shown).

use std::collections::BTreeMap;

use super::Redrive;
use super::aggregate_sizes::aggregate_sizes;
use super::document::{FailureDocument, StoredBatch};
use super::outcome::{RecordOutcome, StoredRecord};
use crate::cli::operator::retry::{MAX_ATTEMPTS, retry};
use crate::cli::operator::{Exit, ToolError, receipts};
use crate::lease::receipt::Receipt;
use crate::lease::{Annotation, Change, Condition, LeaseKey, Update, rows};
use crate::record::{Record, SequenceNumber};

/// The records of a batch that need no further redrive.
#[derive(Default)]
pub(super) struct Settled {
    records: Vec<Record>,
    /// How many user records each aggregate has that was stored whole. With all of them marked, the aggregate is marked.
    unpacked: BTreeMap<SequenceNumber, u64>,
}

impl Settled {
    /// All of a batch's `records`, as they are stored.
    pub(super) fn all(records: &[Record]) -> Self {
        Self { records: records.to_vec(), ..Self::default() }
    }

    /// Those `entries` that are applied, or that an edit has dropped. They come from the stored `records` of `batch`.
    ///
    /// If the batch `stays_whole` and the handler has had none of it, the drops are left out. The operator can then
    /// edit it again without meeting a mark.
    pub(super) fn from_entries(
        batch: &StoredBatch,
        records: &[Record],
        entries: &[StoredRecord],
        stays_whole: bool,
    ) -> Self {
        let has_delivered = entries.iter().any(|it| it.outcome == RecordOutcome::Delivered);
        let includes_drops = has_delivered || !stays_whole;

        let mut settled = Self { records: Vec::new(), unpacked: aggregate_sizes(records, entries) };
        for StoredRecord { item, outcome } in entries {
            if outcome.is_applied() || (includes_drops && batch.drops(&item.record)) {
                settled.records.push(item.record.clone());
            }
        }
        settled
    }
}

impl Redrive<'_> {
    /// Marks the `settled` records of a `document` that is in a file, or has a copy in one.
    pub(super) async fn mark(
        &self,
        document: &FailureDocument,
        settled: &Settled,
    ) -> Result<(), ToolError> {
        let key = self.key_of_marks(&document.receipt_for_marks(), document.shard());
        self.write_marks(&key, settled, |_| true).await
    }

    /// Settles the receipt that `document` names before its batch is deleted from a queue or bucket. If it names none,
    /// its records are marked only if the batch was exported.
    ///
    /// The records are only marked, and do not count as applied, because no transaction proves their writes.
    pub(super) async fn settle_receipt(
        &self,
        document: &FailureDocument,
        settled: &Settled,
    ) -> Result<(), ToolError> {
        // Whatever the target is, this is the receipt's own row: once the batch is deleted, no redrive can settle it.
        if let Some(key) = self.key_of_receipt(document) {
            return self.write_marks(&key, settled, |receipt| receipt.owed() > 0).await;
        }
        if self.mode.marking.is_some() && self.is_exported(document).await? {
            self.mark(document, settled).await?;
        }
        Ok(())
    }

    /// Adds the `settled` records to the marks in the row `key`, if that row `needs_marks`.
    async fn write_marks(
        &self,
        key: &LeaseKey,
        settled: &Settled,
        needs_marks: impl Fn(&Receipt) -> bool,
    ) -> Result<(), ToolError> {
        if self.mode.marking.is_none() || settled.records.is_empty() {
            return Ok(());
        }
        let known = self.marks.get(key).and_then(|row| row.clone().ok());
        let write_for = |receipt: &Receipt| {
            let now = self.context.store.now();
            needs_marks(receipt).then(|| receipt.mark(&settled.records, &settled.unpacked, now))
        };
        self.update_row(key, known, write_for).await
    }

    /// Makes the conditional write, if any, that `write_for` returns for the row `key`.
    ///
    /// The first attempt relies on the `known` row. It is refused if batches share the row, if another redrive has
    /// changed it, or if the reply to the write was lost. The row is then read again.
    pub(super) async fn update_row(
        &self,
        key: &LeaseKey,
        mut known: Option<Receipt>,
        write_for: impl Fn(&Receipt) -> Option<(Condition, Vec<Annotation>)>,
    ) -> Result<(), ToolError> {
        let store = &*self.context.store;
        let change = Change::default();
        for _ in 0..MAX_ATTEMPTS {
            let receipt = match known.take() {
                Some(receipt) => receipt,
                None => receipts::read_receipt(self.context, key).await?,
            };
            let Some((as_read, edits)) = write_for(&receipt) else { return Ok(()) };
            let write = || rows::update(store, key, &as_read, &change, &edits);
            if let Update::Applied(_) = retry(write).await? {
                return Ok(());
            }
        }
        let text = format!("another redrive keeps changing the receipt {key}");
        Err(ToolError::new(Exit::Failed, text))
    }

    /// The row of the receipt that `document` names, if it names one.
    pub(super) fn key_of_receipt(&self, document: &FailureDocument) -> Option<LeaseKey> {
        Some(document.receipt()?.key(&self.context.stream_key(), document.shard()))
    }
}
