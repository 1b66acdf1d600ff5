//! Commits a handler's writes together with their checkpoint (§exactly-once).
//!
//! A transaction is conditional on the owner, the checkpoint and the counter as they were when it was built, and is
//! never rebuilt on a row that shows its records as done. It ends in one of two ways:
//!
//! - The store reports that it is committed.
//! - A plain write of the owner finds or moves the counter past it. No request of the transaction can be applied after
//!   that, and the row's position shows whether one was.
//!
//! A cancellation alone settles nothing, because an earlier request with the same token may still be on its way.

use super::{Fingerprint, Lease, newly_parked, owner_write};
use crate::lease::{
    CancelReason, Cancellation, Checkpoint, LeaseStore, OwnerProgress, ReceiptWrite, Row,
    StoreError, StoreErrorKind, Transacted, Transaction, Writes,
};
use crate::record::{Record, SequenceNumber};

/// One transaction for a batch. Pass it to [`commit`] until that reports it as committed or cancelled.
#[derive(Clone, Debug)]
pub struct Commit {
    transaction: Transaction,
    /// The counter in its condition.
    counter: Option<u64>,
    /// The row as the transaction leaves it.
    after: Row,
    /// The batch's last record.
    last_sequence: SequenceNumber,
    /// Its index in an aggregate.
    last_sub_sequence: Option<u64>,
    /// The reason to report if it turns out not to be committed.
    cancellation: Option<Cancellation>,
}

/// What is known of a [`Commit`].
///
/// Deliberately exhaustive: a caller must handle every state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitState {
    /// The writes and the checkpoint are stored. Later writes of the lease must not store an earlier position.
    Committed,
    /// Nothing was applied, and nothing will be.
    Cancelled(Cancellation),
    /// The request was rejected. Renew the lease, and call [`commit`] again to learn the outcome.
    NeedsRenewal,
}

impl Commit {
    /// Builds the transaction that applies `writes`, the effect of `records`, and stores `owner_progress`, the position
    /// after them.
    ///
    /// # Errors
    /// If an earlier transaction is unsettled, if the row shows some of the records as done, or if `owner_progress` does not
    /// cover them all. Their effect could then be applied twice.
    pub fn new(
        lease: &Lease,
        records: &[Record],
        owner_progress: &OwnerProgress,
        writes: Writes,
    ) -> Result<Self, StoreError> {
        let invalid = |why: &str| {
            let text = format!("no transaction was sent for the row {}: {why}", lease.key);
            StoreError::new(StoreErrorKind::Row, text)
        };
        let (Some(first), Some(last), None) = (records.first(), records.last(), lease.committing)
        else {
            return Err(invalid("the batch is empty, or an earlier transaction is unsettled"));
        };
        if covers(&lease.row, &first.sequence, first.sub_sequence) {
            return Err(invalid(&format!(
                "it shows the record {} as partly or wholly done; if that is a KPL aggregate, set \
                 LEASEHOLD_DEAGGREGATE=true until it is finished",
                first.sequence
            )));
        }
        let (condition, change) =
            owner_write(lease, owner_progress, &newly_parked(lease, owner_progress))?;
        let mut after = lease.row.attributes();
        change.apply(&mut after);
        let after = Row::try_from(&after).map_err(|error| invalid(&error.to_string()))?;
        if !covers(&after, &last.sequence, last.sub_sequence) {
            return Err(invalid("the checkpoint would not pass all records of the batch"));
        }
        Ok(Self {
            transaction: Transaction::new(lease.key.clone(), condition, change, writes),
            counter: lease.row.counter,
            after,
            last_sequence: last.sequence.clone(),
            last_sub_sequence: last.sub_sequence,
            cancellation: None,
        })
    }

    /// Also issues a receipt, for records that are given up.
    #[must_use]
    pub(crate) fn with_receipt(mut self, receipt: Option<ReceiptWrite>) -> Self {
        self.transaction.receipt = receipt;
        self
    }

    /// The outcome, once the row's counter has moved on.
    fn outcome(&self, lease: &Lease) -> CommitState {
        if covers(&lease.row, &self.last_sequence, self.last_sub_sequence) {
            return CommitState::Committed;
        }
        CommitState::Cancelled(self.cancellation.clone().unwrap_or_else(|| {
            let text = format!("a transaction with the row {} was not answered in time", lease.key);
            Cancellation::new(CancelReason::Unanswered, text)
        }))
    }
}

/// Sends a transaction, or reports its outcome if a renewal has settled it. Every call sends the identical request.
///
/// Renewals may come between calls. They do not move the position of a row that the transaction may have changed.
///
/// # Errors
/// If the outcome is unknown. Call this again, as after dropping its future, and do not build another transaction.
pub async fn commit<S: LeaseStore + ?Sized>(
    store: &S,
    lease: &mut Lease,
    commit: &mut Commit,
) -> Result<CommitState, StoreError> {
    if lease.row.counter != commit.counter {
        lease.committing = None;
        return Ok(commit.outcome(lease));
    }
    let is_first = lease.committing.replace(commit.counter).is_none();
    lease.note_sent(&commit.transaction.change);
    let answer = store.transact(&commit.transaction).await.inspect_err(|error| {
        commit.cancellation = Some(Cancellation::new(CancelReason::Unanswered, error.to_string()));
    })?;
    commit.cancellation = Some(match answer {
        Transacted::Committed => {
            lease.adopt_row(&commit.after);
            lease.committing = None;
            return Ok(CommitState::Committed);
        }
        Transacted::Refused => {
            let text = format!("the row {} was changed during a transaction", lease.key);
            Cancellation::new(CancelReason::Conflict, text)
        }
        Transacted::Cancelled(cancellation) => cancellation,
    });
    if is_first {
        // Otherwise an operator's release of parked keys, which raises the counter, would look like a moved checkpoint.
        let unapplied = Fingerprint::of(&commit.after);
        lease.sent.retain(|sent| *sent != unapplied);
    }
    Ok(CommitState::NeedsRenewal)
}

/// Whether `row` shows a record as done. An aggregate that is delivered whole counts if any part of it is done.
fn covers(row: &Row, sequence: &SequenceNumber, sub_sequence: Option<u64>) -> bool {
    let is_passed = row.checkpoint.as_ref().is_some_and(|checkpoint| match checkpoint {
        Checkpoint::At(at) => at >= sequence,
        Checkpoint::ShardEnd => true,
    });
    let partial = row.partial.as_ref().filter(|partial| partial.checkpoint == row.checkpoint);
    is_passed
        || partial.is_some_and(|partial| partial.value.covers(sequence, sub_sequence.unwrap_or(0)))
}
