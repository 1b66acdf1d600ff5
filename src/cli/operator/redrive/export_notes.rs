//! Notes in the lease table which batches of a queue or bucket were exported (§risks-need-consent).
//!
//! A queue or bucket loses its handled batches, so its redrive needs no marks for itself. But an export is a second copy.
//! The redrive therefore marks the records of the noted batches, and a later redrive of the export stops at those marks.

use std::collections::BTreeSet;

use futures_util::{StreamExt, TryStreamExt, stream};

use super::Redrive;
use super::document::FailureDocument;
use crate::cli::operator::receipts::read_receipt;
use crate::cli::operator::retry::retry;
use crate::cli::operator::{SHARDS_AT_ONCE, ToolError};
use crate::lease::receipt::Receipt;
use crate::lease::{Change, Condition, LeaseKey, rows};

impl Redrive<'_> {
    /// Notes that the collected batches of a queue or bucket are exported.
    pub(crate) async fn note_export(&self) -> Result<(), ToolError> {
        // A file's redrive marks its records in any case.
        if self.store.is_file() {
            return Ok(());
        }
        // A batch with a receipt needs no note, because its redrive settles that receipt.
        let without_receipt = self.list.batches.iter().filter(|batch| batch.receipt.is_none());
        let batches = BTreeSet::from_iter(without_receipt.map(|batch| &batch.id));
        let mut keys = BTreeSet::new();
        for (shard, documents) in &self.list.receipts {
            let exported = documents.iter().filter(|found| batches.contains(&found.batch));
            keys.extend(exported.map(|found| found.id.key(&self.context.stream_key(), shard)));
        }

        let store = &*self.context.store;
        let change = Change::default();
        let edits = [Receipt::export_note(store.now())];
        // The write needs no condition: it depends on nothing in the row, and a repeated or late one only renews the note.
        let note = async |key: LeaseKey| {
            self.list.check_interrupt()?;
            retry(|| rows::update(store, &key, &Condition::Always, &change, &edits)).await.map(drop)
        };
        stream::iter(keys).map(note).buffer_unordered(SHARDS_AT_ONCE).try_collect().await
    }

    /// Whether the batch of `document` was exported. An export cannot know which handler will get its records, so the
    /// note is in the row of the reader's own handler, even if this redrive's target has rows of its own for its marks.
    pub(super) async fn is_exported(&self, document: &FailureDocument) -> Result<bool, ToolError> {
        let key = document.receipt_for_marks().key(&self.context.stream_key(), document.shard());
        match self.marks.get(&key) {
            Some(Ok(row)) => Ok(row.is_exported()),
            _ => Ok(read_receipt(self.context, &key).await?.is_exported()),
        }
    }
}
