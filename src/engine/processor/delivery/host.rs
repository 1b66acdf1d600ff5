//! What the retry loop needs from the origin of a batch.

use std::time::Duration;

use super::work::{Failed, Work};
use crate::destination::GivenUp;
use crate::engine::processor::call::{BatchFailure, Called};
use crate::handler::{Batch, Writes};
use crate::lease::{Attempts, Cancellation};
use crate::report::problem::Problem;

/// The origin of a batch, which makes its calls and records its progress. A method that takes a [`Work`] acts on its
/// current part.
///
/// The methods are listed in the order in which the loop uses them for one call. Every call that was prepared is
/// finished or abandoned, unless its commit ends the delivery.
pub(crate) trait Host {
    /// Why a batch is left unfinished.
    type End;
    /// What a call holds from its preparation until its result is recorded.
    type Call;

    /// Returns the attempts that the next part has had, or `None` if it was given up without a call.
    async fn next_part(
        &mut self,
        work: &mut Work,
        is_first: bool,
    ) -> Result<Option<Attempts>, Self::End>;

    /// Waits until a call may start, and builds its batch. It may shorten the part, and record the call in advance.
    /// Returns `None` if something else had to be done first.
    async fn prepare(
        &mut self,
        work: &mut Work,
        before: Attempts,
    ) -> Result<Option<Prepared<Self::Call>>, Self::End>;

    /// Calls the handler. Returns the outcome, and the number of leading records that are done.
    async fn call(
        &mut self,
        work: &mut Work,
        prepared: &mut Prepared<Self::Call>,
    ) -> (Called, usize);

    /// Commits `writes` together with the record that `batch` is done, and waits until the outcome is known.
    async fn commit(
        &mut self,
        work: &Work,
        batch: &Batch,
        writes: &Writes,
    ) -> Result<CommitOutcome, Self::End>;

    /// Records that the first `done` records of `batch` are done.
    ///
    /// # Errors
    /// If the call's result cannot be used. None of the records is done then.
    fn complete(&mut self, work: &mut Work, batch: &Batch, done: usize)
    -> Result<(), BatchFailure>;

    /// Ends a call, and sets the attempts of the records that it left. If the call was rejected, this first undoes
    /// what [`Self::prepare`] recorded, which may lengthen the part again.
    async fn finish(&mut self, work: &mut Work, call: Self::Call, end: CallEnd) -> RetryHints;

    /// Ends a call that was cancelled or not started, and with it the delivery.
    async fn abandon(
        &mut self,
        work: &mut Work,
        call: Self::Call,
        unfinished: Unfinished<'_>,
    ) -> Self::End;

    /// Whether a call of this length can ever be repeated before the delivery ends.
    fn can_repeat(&self, _call: Duration) -> bool {
        true
    }

    /// Waits for a fraction of a second, before a retry that follows no failure.
    async fn pause(&mut self, wait: Duration) -> Result<(), Self::End>;

    /// Records a failure, and waits before the retry. There is no `wait` if the retry is [queued](RetryHints).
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

/// A call that may start.
pub(crate) struct Prepared<Call> {
    pub(crate) batch: Batch,
    /// The attempts of the batch, without this call.
    pub(crate) before: Attempts,
    pub(crate) call: Call,
}

/// The outcome of one transaction.
pub(crate) enum CommitOutcome {
    Committed,
    /// It was cancelled, and the same writes are to be sent again.
    Resend(Cancellation),
    /// It was cancelled, which fails the call.
    Failed(Cancellation),
}

/// What a call means for the attempts of its records.
#[derive(Clone, Copy)]
pub(crate) enum CallEnd {
    /// All of its records are done.
    Done,
    /// The records that are left have had these attempts.
    Incomplete(Attempts),
    /// It was rejected after `done` records. That is no attempt, so the rest keep their `attempts`.
    Rejected { attempts: Attempts, done: usize },
}

/// How a host wants the retry of a failed call to be made.
#[derive(Default)]
pub(crate) struct RetryHints {
    /// The retry waits for a turn at the handler, instead of backing off.
    pub(crate) is_queued: bool,
    /// The retry takes half as many records as the failure policy says.
    pub(crate) is_halved: bool,
}

/// A call that was cancelled or not started, after `done` records.
pub(crate) struct Unfinished<'a> {
    pub(crate) outcome: Called,
    pub(crate) batch: &'a Batch,
    pub(crate) done: usize,
    /// The attempts of the records that are left, without this call.
    pub(crate) before: Attempts,
}
