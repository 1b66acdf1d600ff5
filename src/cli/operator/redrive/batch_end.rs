//! Decides whether a kept file may store the end of its batch, by which the [`guard`](super::guard) then goes
//! (§redrive-not-overtaken).

use std::collections::BTreeSet;

use super::document::FailureDocument;
use super::{BatchOutcome, Deliveries, Redrive};
use crate::record::SequenceNumber;

impl Redrive<'_> {
    /// The end of `document`'s batch, if a file is to keep some of its records, and no other record of that batch can
    /// have overtaken them. The reader's position is at that end, so without it the guard would stop the new file.
    pub(super) async fn batch_end_for_kept_file(
        &mut self,
        deliveries: &Deliveries,
        document: &FailureDocument,
        outcome: &BatchOutcome,
    ) -> Option<SequenceNumber> {
        if !self.store.is_file() || outcome.kept.is_empty() {
            return None;
        }
        // A record in doubt holds back no later one.
        let has_doubts = outcome.kept.iter().any(|kept| !kept.because.is_failure());
        if has_doubts || !deliveries.keeps_order_of_keys() {
            return None;
        }
        // A whole aggregate hides the keys of its user records, so they are not held back either.
        if !deliveries.unpacks(document) && self.may_have_aggregates_from(document).await {
            return None;
        }
        self.list.end_of(document)
    }

    /// Whether `document`, or a later document of the same batch, has a whole aggregate or cannot be read.
    async fn may_have_aggregates_from(&mut self, document: &FailureDocument) -> bool {
        if document.may_have_aggregates() {
            return true;
        }
        let receipt = document.receipt_for_marks();
        let parts = self.list.receipts_of(document.shard()).iter().filter(|it| it.id == receipt);
        let ids = BTreeSet::from_iter(parts.map(|part| &part.batch));
        for later in self.list.batches.iter().filter(|batch| ids.contains(&batch.id)) {
            let body = self.store.body(&later.id, &self.list.stop).await.ok();
            let part = body.and_then(|body| FailureDocument::parse(&body));
            if part.is_none_or(|part| part.may_have_aggregates()) {
                return true;
            }
        }
        false
    }
}
