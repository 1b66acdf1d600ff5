//! Sizes a batch for one transaction, and has its writes committed (§exactly-once).

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{CommitOutcome, Host, Rules, Work};
use crate::engine::processor::call::BatchFailure;
use crate::engine::timing::CONFLICT_BACKOFF;
use crate::handler::{Batch, FailureKind, HandlerError, Writes, WritesFault};
use crate::lease::{CancelReason, Cancellation, MAX_ACTIONS};
use crate::report::problem::{Cause, Problem};
use crate::util::backoff::{Backoff, Waits};

/// The waits before the same writes are sent again to a table that is throttled or does not answer.
pub(crate) const COMMIT_BACKOFF: Waits =
    Waits { first: Duration::from_millis(20), max: Duration::from_secs(2) };

/// A size that fits is raised after this many commits, so that few calls are wasted on finding the limit again.
const COMMITS_BEFORE_GROWTH: u32 = 32;

/// An item that is named twice after at least this many commits is an exception. Splitting only its batch then takes
/// fewer calls than making all batches smaller.
const COMMITS_BEFORE_EXCEPTION: u32 = 4;

/// Writes that were not committed.
pub(super) struct Uncommitted {
    pub(super) failure: BatchFailure,
    /// `None` if they were not even sent.
    pub(super) cancellation: Option<Cancellation>,
}

/// Commits one shard's writes, and learns how many records' writes fit in a transaction.
#[derive(Debug, Default)]
pub(super) struct Committer {
    /// `None` until a batch has not fitted.
    records: Option<usize>,
    /// The commits since a batch was split, or `records` grew.
    commits: u32,
}

impl Committer {
    /// The largest multiple of a transaction's records within the `configured` batch size.
    pub(super) fn batch_size(&self, configured: usize) -> usize {
        let records = self.records.filter(|records| *records < configured);
        records.map_or(configured, |records| configured - configured % records)
    }

    /// Limits the next part to the records of one transaction.
    pub(super) fn fit(&self, rules: &Rules, work: &mut Work) {
        if !rules.transactions.is_on() {
            return;
        }
        work.cut(self.records.and_then(|records| u32::try_from(records).ok()));
        // A remote handler reports a batch that exceeds its request, which is cheaper than asking it every time.
        if !rules.is_remote {
            work.cut(u32::try_from(work.together(&*rules.handler)).ok());
        }
    }

    /// If several `records` failed only because they are too much for one transaction: the size of the next part.
    pub(super) fn split(
        &mut self,
        rules: &Rules,
        failure: &BatchFailure,
        cancellation: Option<&Cancellation>,
        records: usize,
    ) -> Option<usize> {
        if failure.kind != FailureKind::TooMany {
            return None;
        }
        let repeats_item = cancellation.is_some_and(|it| it.repeats_item);
        if repeats_item && !rules.counters.warned_of_repeated_item.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                event = "transaction_repeats_item",
                records,
                "a batch's writes name an item twice, which a transaction forbids, so batches are split and handled \
                 again; make the handler sum by item and return one action for each (see docs/exactly-once.md)"
            );
        }
        if repeats_item && self.commits >= COMMITS_BEFORE_EXCEPTION {
            self.commits = 0;
            return Some(records.div_ceil(2));
        }
        if self.records.is_none() {
            tracing::info!(
                event = "transaction_split",
                records,
                problem = failure.error.clone().type_only().text(),
                "a batch's writes do not fit in one transaction, so batches are split and handled again; a lower \
                 LEASEHOLD_BATCH_SIZE avoids the repeated calls"
            );
        }
        let actions = match failure.error.fault() {
            Some(WritesFault::TooManyActions(actions)) => Some(actions),
            _ => None,
        };
        self.exceeded(records, actions);
        self.records
    }

    /// Scales the size by the number of `actions`, if that is known. Halves it if the last estimate has failed too.
    fn exceeded(&mut self, records: usize, actions: Option<usize>) {
        let is_second_failure = self.records == Some(records) && self.commits == 0;
        let estimate = actions.filter(|_| !is_second_failure).map(|it| fitting(records, it));
        let size = estimate.map_or(records.div_ceil(2), |size| size.clamp(1, records - 1));
        *self = Self { records: Some(size), commits: 0 };
    }

    fn committed(&mut self, records: usize, actions: usize) {
        self.commits = (self.commits + 1) % COMMITS_BEFORE_GROWTH;
        if self.commits == 0 {
            let grown = |size: usize| fitting(records, actions).clamp(size, size.saturating_mul(2));
            self.records = self.records.map(grown);
        }
    }

    /// Commits the writes of the current part. Transient cancellations are retried without another call.
    pub(super) async fn commit<H: Host>(
        &mut self,
        rules: &Rules,
        host: &mut H,
        work: &Work,
        batch: &Batch,
        writes: &Writes,
    ) -> Result<Result<(), Uncommitted>, H::End> {
        let failed = |error: HandlerError, cancellation| {
            let failure = BatchFailure::of_all(error.kind(), error, batch.len());
            Ok(Err(Uncommitted { failure, cancellation }))
        };
        if let Err(error) = rules.transactions.check_writes(writes) {
            return failed(error, None);
        }
        let mut after_conflict = Backoff::between(CONFLICT_BACKOFF);
        let mut after_error = Backoff::between(COMMIT_BACKOFF);
        loop {
            let cancellation = match host.commit(work, batch, writes).await? {
                CommitOutcome::Committed => break,
                CommitOutcome::Resend(cancellation) => cancellation,
                CommitOutcome::Failed(cancellation) => {
                    return failed(HandlerError::cancelled(&cancellation), Some(cancellation));
                }
            };
            tracing::debug!(%cancellation, "retrying a transaction");
            rules.counters.retries.add(1);
            let wait = match cancellation.reason() {
                CancelReason::Conflict => after_conflict.next(),
                _ => after_error.next(),
            };
            host.back_off(work, Some(wait), &table_problem(&cancellation)).await?;
        }
        self.committed(batch.len(), writes.len());
        Ok(Ok(()))
    }
}

/// How many records fill a transaction, if so many `records` have so many `actions`.
fn fitting(records: usize, actions: usize) -> usize {
    (records * MAX_ACTIONS).checked_div(actions).unwrap_or(usize::MAX)
}

/// The problem of a transaction that failed because of a table, and not because of the handler.
pub(crate) fn table_problem(cancellation: &Cancellation) -> Problem {
    Problem::new(
        Cause::Store(cancellation.to_store_error()),
        format!("nothing is committed: {cancellation}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_actions_and_halves_if_they_are_not_proportional() {
        let mut committer = Committer::default();
        committer.exceeded(100, Some(200));
        assert_eq!((committer.records, committer.batch_size(100)), (Some(49), 98));
        committer.exceeded(49, Some(100));
        assert_eq!(committer.records, Some(25));
    }

    #[test]
    fn the_size_grows_only_while_transactions_have_room() {
        for (actions, grown) in [(50, 99), (10, 100), (0, 100), (99, 50)] {
            let mut committer = Committer::default();
            committer.exceeded(100, None);
            (0..COMMITS_BEFORE_GROWTH).for_each(|_| committer.committed(50, actions));
            assert_eq!(committer.records, Some(grown), "{actions} actions");
        }
    }
}
