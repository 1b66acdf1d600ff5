//! Applies each record of one stored batch at most once, by its receipt (§redrive-once).

use std::collections::BTreeMap;

use super::document::{FailureDocument, StoredBatch};
use crate::cli::operator::{StreamContext, ToolError, receipts};
use crate::handler::Writes;
use crate::lease::receipt::rewinds::{GivenUpAt, Rewind, Rewinds};
use crate::lease::receipt::{Receipt, ReceiptId, RecordStatus};
use crate::lease::{CancelReason, Cancellation, LeaseKey, Transacted};
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// What to do with records that the stream's reader may have applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Unconfirmed {
    #[default]
    Keep,
    Apply,
    Delete,
}

/// Why the stream's reader may have applied a stored record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Uncertainty {
    /// Its document names a receipt that was never issued, or was deleted.
    NoReceipt,
    /// A rewind at this time replays it.
    Rewound(Timestamp),
    /// One of those, and the checkpoint has not passed it. A run will handle it or give it up, so no flag applies.
    Unread,
}

/// Whether a record's writes are to be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Pending,
    Applied,
    /// It is an aggregate that was begun as user records, and must be finished as such.
    Unpack,
    Unconfirmed(Uncertainty),
}

/// The answer to a commit.
pub(super) enum Entered {
    Committed,
    Cancelled(Cancellation),
    /// Another redrive or a rewind has taken some of the records, and nothing was committed.
    Outdated,
}

/// A stored batch's receipt and its shard's rewinds, as last read.
pub(super) struct Ledger<'a> {
    context: &'a StreamContext,
    shard: String,
    key: LeaseKey,
    /// The document's time, if it names no receipt. Its records then have one that this redrive creates.
    unreceipted_at: Option<Timestamp>,
    applies_unconfirmed: bool,
    receipt: Receipt,
    rewinds: Rewinds,
    /// Read before the receipt, which is issued no later than the checkpoint passes its records.
    unread: Option<Rewind>,
    /// The sizes of the aggregates that this redrive has unpacked.
    pub(super) unpacked: BTreeMap<SequenceNumber, u64>,
}

impl<'a> Ledger<'a> {
    pub(super) async fn open(
        context: &'a StreamContext,
        stored: &StoredBatch,
        document: &FailureDocument,
        unconfirmed: Unconfirmed,
    ) -> Result<Self, ToolError> {
        let (invocation, at) = document.given_up();
        let id = stored.receipt.clone().unwrap_or_else(|| ReceiptId::derived(invocation, at));
        let mut ledger = Self {
            context,
            shard: stored.shard.clone(),
            key: id.key(&context.stream_key(), &stored.shard),
            unreceipted_at: stored.receipt.is_none().then_some(at),
            applies_unconfirmed: unconfirmed == Unconfirmed::Apply,
            receipt: Receipt::default(),
            rewinds: Rewinds::default(),
            unread: receipts::unread(context, &stored.shard).await?,
            unpacked: BTreeMap::new(),
        };
        ledger.refresh().await?;
        Ok(ledger)
    }

    async fn refresh(&mut self) -> Result<(), ToolError> {
        let receipt = receipts::receipt(self.context, &self.key);
        let rewinds = receipts::rewinds(self.context, &self.shard);
        (self.receipt, self.rewinds) = tokio::try_join!(biased; receipt, rewinds)?;
        Ok(())
    }

    pub(super) fn verdict(&self, record: &Record) -> Verdict {
        let given_up = self.receipt.counter().map(GivenUpAt::Counter);
        let uncertainty = match given_up.or(self.unreceipted_at.map(GivenUpAt::Time)) {
            Some(given_up) => self.rewinds.replayed_at(record, given_up).map(Uncertainty::Rewound),
            None => Some(Uncertainty::NoReceipt),
        };
        let uncertainty = match uncertainty {
            Some(_) if self.unread.as_ref().is_some_and(|unread| unread.replays(record)) => {
                Some(Uncertainty::Unread)
            }
            uncertainty => uncertainty.filter(|_| !self.applies_unconfirmed),
        };
        match (self.receipt.status(record), uncertainty) {
            (RecordStatus::Applied, _) => Verdict::Applied,
            (RecordStatus::Partly, _) => Verdict::Unpack,
            (RecordStatus::Pending, Some(uncertainty)) => Verdict::Unconfirmed(uncertainty),
            (RecordStatus::Pending, None) => Verdict::Pending,
        }
    }

    /// Commits `writes` and marks their `records`, if all are still pending. Every request is built from a fresh read
    /// and is conditional on it, so a request whose reply was lost is either seen or can no longer be applied.
    pub(super) async fn commit(
        &mut self,
        records: &[Record],
        writes: &Writes,
    ) -> Result<Entered, ToolError> {
        self.refresh().await?;
        let all_are = |verdict| records.iter().all(|record| self.verdict(record) == verdict);
        if all_are(Verdict::Applied) {
            return Ok(Entered::Committed);
        }
        if !all_are(Verdict::Pending) {
            return Ok(Entered::Outdated);
        }
        let transaction =
            self.receipt.apply(self.key.clone(), records, &self.unpacked, writes.clone());
        Ok(Entered::Cancelled(match self.context.store.transact(&transaction).await {
            Ok(Transacted::Committed) => return Ok(Entered::Committed),
            Ok(Transacted::Cancelled(cancellation)) => cancellation,
            Ok(Transacted::Refused) => {
                let text = format!("another redrive keeps changing the receipt {}", self.key);
                Cancellation::new(CancelReason::Conflict, text)
            }
            Err(error) => Cancellation::new(CancelReason::Unanswered, error.to_string()),
        }))
    }
}
