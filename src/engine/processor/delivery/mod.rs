//! The retry loop of one batch: calls the handler until every record is done or given up.
//!
//! It decides what follows each call: a commit, a smaller batch, a retry or giving up. Everything that depends on
//! where the records come from is left to a [`Host`]. A held shard's lane is one host, and a redrive is the other.

mod commit;
mod retry;
mod work;

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

pub(super) use self::commit::{COMMIT_BACKOFF, table_problem};
use self::commit::{Committer, Uncommitted};
use self::retry::Backoffs;
pub(crate) use self::work::{Failed, Work};
use super::call::{BatchFailure, Called};
use crate::destination::GivenUp;
use crate::handler::{Batch, ErasedHandler, Writes};
use crate::lease::{Attempts, CancelReason, Cancellation};
use crate::record::Record;
use crate::report::counters::Counters;
use crate::report::problem::Problem;
use crate::subscription::failure::FailurePolicy;
use crate::subscription::transactions::TransactionSettings;

/// The settings by which a shard's batches are delivered.
pub(crate) struct Rules {
    pub(crate) shard: Arc<str>,
    pub(crate) handler: Arc<dyn ErasedHandler>,
    /// Whether calls run in another function.
    pub(crate) is_remote: bool,
    pub(crate) policy: FailurePolicy,
    pub(crate) transactions: TransactionSettings,
    pub(crate) redacts_errors: bool,
    pub(crate) counters: Arc<Counters>,
}

/// The origin of a batch, which makes its calls and records its progress. A method that takes a [`Work`] acts on its
/// current part.
pub(crate) trait Host {
    /// Why a batch is left unfinished.
    type End;
    /// What a call holds from its preparation until its result is recorded.
    type Call;

    fn batch_of(&self, records: Vec<Record>) -> Batch;

    /// Returns the attempts that the next part has had, or `None` if it was given up without a call.
    async fn next_part(
        &mut self,
        work: &mut Work,
        is_first: bool,
    ) -> Result<Option<Attempts>, Self::End>;

    /// Waits until a call may start. It may shorten the part, and update the attempts `before` the call. Returns `None`
    /// if something else had to be done first.
    async fn prepare(
        &mut self,
        work: &mut Work,
        before: &mut Attempts,
    ) -> Result<Option<Self::Call>, Self::End>;

    /// Calls the handler. Returns the outcome, and the number of leading records that are done.
    async fn call(
        &mut self,
        work: &Work,
        batch: &mut Batch,
        call: &mut Self::Call,
    ) -> (Called, usize);

    /// Commits `writes` together with the record that `batch` is done, and waits until the outcome is known.
    async fn commit(
        &mut self,
        work: &Work,
        batch: &Batch,
        writes: &Writes,
    ) -> Result<Result<(), Cancellation>, Self::End>;

    /// Records that the first `done` records of `batch` are done.
    ///
    /// # Errors
    /// If the call's result cannot be used. None of the records is done then.
    fn complete(&mut self, work: &mut Work, batch: &Batch, done: usize)
    -> Result<(), BatchFailure>;

    fn set_attempts(&self, work: &mut Work, attempts: Attempts) {
        work.set_attempts(attempts);
    }

    /// Undoes what [`Self::prepare`] did for a call that was then rejected. Returns the attempts from before that.
    fn undo(&mut self, _work: &mut Work, _call: &mut Self::Call) -> Option<Attempts> {
        None
    }

    /// Ends a call whose result is recorded.
    async fn finish(&mut self, _call: Self::Call) {}

    /// Judges a call that was cancelled or not started, after `done` records.
    async fn abandon(
        &mut self,
        work: &mut Work,
        unfinished: (Called, &Batch, usize),
        call: Self::Call,
        before: Attempts,
    ) -> Self::End;

    /// The size of the next attempt at `len` records.
    fn narrowed(&self, _work: &Work, len: usize) -> usize {
        len
    }

    /// Whether the last call's retry waits for a turn at the handler, instead of backing off.
    fn is_queued(&self) -> bool {
        false
    }

    /// Whether the batch is past the age limit, so that its commit is not retried.
    fn is_too_old(&self, _batch: &Batch) -> bool {
        false
    }

    /// Records a failure, and waits before the retry.
    async fn back_off(
        &mut self,
        work: &Work,
        wait: Option<Duration>,
        problem: &Problem,
    ) -> Result<(), Self::End>;

    /// Gives the part up.
    async fn give_up(
        &mut self,
        work: &mut Work,
        reason: GivenUp,
        attempts: Attempts,
        last_call: Option<Failed>,
    ) -> Result<(), Self::End>;
}

/// Delivers one shard's batches, one after another.
pub(crate) struct Delivery {
    rules: Rules,
    committer: Committer,
    backoffs: Backoffs,
}

/// A call that failed after the first `done` records of its batch.
struct FailedCall<'a> {
    batch: &'a Batch,
    done: usize,
    failure: BatchFailure,
    /// Set if the call succeeded, and its transaction did not.
    cancellation: Option<Cancellation>,
}

impl Delivery {
    pub(crate) fn new(rules: Rules) -> Self {
        Self { rules, committer: Committer::default(), backoffs: Backoffs::default() }
    }

    /// The most records to put in a batch, so that it divides into full transactions.
    pub(crate) fn batch_size(&self, configured: usize) -> usize {
        self.committer.batch_size(configured)
    }

    /// Handles `work` until all of it is done or given up.
    pub(crate) async fn deliver<H: Host>(
        &mut self,
        host: &mut H,
        work: &mut Work,
    ) -> Result<(), H::End> {
        self.backoffs.reset();
        let mut is_first = true;
        while work.next().is_some() {
            let Some(mut before) = host.next_part(work, replace(&mut is_first, false)).await?
            else {
                continue;
            };
            self.committer.fit(&self.rules, work);
            if let Some(call) = host.prepare(work, &mut before).await? {
                self.attempt(host, work, call, before).await?;
            }
        }
        Ok(())
    }

    /// Makes one call for the current part, and acts on its result.
    async fn attempt<H: Host>(
        &mut self,
        host: &mut H,
        work: &mut Work,
        mut call: H::Call,
        mut before: Attempts,
    ) -> Result<(), H::End> {
        let mut batch = work.batch(|records| host.batch_of(records));
        let (mut called, mut done) = match work.broken() {
            Some(reason) => (Called::Failed(BatchFailure::broken(reason)), 0),
            None => host.call(work, &mut batch, &mut call).await,
        };
        self.backoffs.note_call(&called);
        let mut cancellation = None;
        if let Called::Commit(writes) = &called {
            // The call has returned, so it must not be taken for a crash.
            host.set_attempts(work, before);
            match self.committer.commit(&self.rules, host, work, (&batch, writes)).await? {
                Ok(()) => (called, done) = (Called::Done, batch.len()),
                Err(Uncommitted { failure, cancellation: cause }) => {
                    called = Called::Failed(failure);
                    cancellation = cause;
                }
            }
        }
        if let Called::Failed(failure) = &called
            && let Some(len) = self.free_retry(work, (&batch, done), failure, cancellation.as_ref())
        {
            host.set_attempts(work, before);
            work.cut(u32::try_from(len).ok());
            host.finish(call).await;
            return Ok(());
        }
        if let Err(failure) = host.complete(work, &batch, done) {
            called = Called::Failed(failure);
            done = 0;
        }
        if done > 0 {
            self.backoffs.note_progress();
            before = Attempts::default();
        }
        match called {
            Called::Failed(failure) if done < batch.len() => {
                let failed = FailedCall { batch: &batch, done, failure, cancellation };
                self.retry_or_give_up(host, work, failed, call, before).await
            }
            Called::NotStarted if done < batch.len() => {
                Err(host.abandon(work, (called, &batch, done), call, before).await)
            }
            Called::Unwanted => Err(host.abandon(work, (called, &batch, done), call, before).await),
            Called::Done | Called::Commit(_) | Called::Failed(_) | Called::NotStarted => {
                host.finish(call).await;
                Ok(())
            }
        }
    }

    /// If a failure calls for an immediate retry that counts no attempt: the number of records in that retry.
    fn free_retry(
        &mut self,
        work: &mut Work,
        (batch, done): (&Batch, usize),
        failure: &BatchFailure,
        cancellation: Option<&Cancellation>,
    ) -> Option<usize> {
        // A handler may go on after a record that it reports, so its state may include later ones.
        if batch.window().is_some() && done > 0 {
            return Some(done);
        }
        if !batch.is_transactional() || batch.len() < 2 {
            return None;
        }
        if cancellation.is_some_and(|it| it.reason() == CancelReason::ConditionFailed) {
            // The first retry lets the handler read fresh values. After that, halving finds the record at fault.
            let is_repeated = replace(&mut work.has_failed_condition, true);
            self.rules.counters.retries.add(1);
            return Some(if is_repeated { batch.len().div_ceil(2) } else { batch.len() });
        }
        self.committer.split(&self.rules, failure, cancellation, batch.len())
    }
}
