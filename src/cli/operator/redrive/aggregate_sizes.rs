//! Stores in a receipt how many user records an aggregate has, so that a later redrive can complete it (§owed-is-shown).

use std::collections::{BTreeMap, BTreeSet};

use super::Redrive;
use super::document::FailureDocument;
use super::outcome::{RecordOutcome, StoredRecord};
use crate::cli::operator::ToolError;
use crate::record::{Record, SequenceNumber};

/// How many user records each aggregate has that is whole in the stored `records`, and unpacked in their `entries`.
pub(super) fn aggregate_sizes(
    records: &[Record],
    entries: &[StoredRecord],
) -> BTreeMap<SequenceNumber, u64> {
    let whole = records.iter().filter(|record| record.sub_sequence.is_none());
    let whole = BTreeSet::from_iter(whole.map(|record| &record.sequence));

    let mut sizes = BTreeMap::new();
    for record in entries.iter().map(|entry| &entry.item.record) {
        if record.sub_sequence.is_some() && whole.contains(&record.sequence) {
            *sizes.entry(record.sequence.clone()).or_default() += 1;
        }
    }
    sizes
}

impl Redrive<'_> {
    /// Stores the size of each aggregate of which `entries` leave user records, in the receipt that `document` names.
    ///
    /// The receipt counts such an aggregate as one record. The user records that are left replace the batch, and no
    /// longer show how many there were, so their redrive could never complete the aggregate (§owed-is-shown).
    pub(super) async fn store_aggregate_sizes(
        &self,
        document: &FailureDocument,
        records: &[Record],
        entries: &[StoredRecord],
    ) -> Result<(), ToolError> {
        let Some(key) = self.key_of_receipt(document) else { return Ok(()) };
        let is_left =
            |it: &&StoredRecord| matches!(it.outcome, RecordOutcome::Open | RecordOutcome::Kept(_));
        let left = entries.iter().filter(is_left).map(|it| &it.item.record.sequence);
        let left = BTreeSet::from_iter(left);
        // The sizes of finished aggregates would only fill the row.
        let mut sizes = aggregate_sizes(records, entries);
        sizes.retain(|sequence, _| left.contains(sequence));
        if sizes.is_empty() {
            return Ok(());
        }
        // This redrive may just have changed the row, so the bulk read is out of date.
        self.update_row(&key, None, |receipt| receipt.store_sizes(&sizes)).await
    }
}
