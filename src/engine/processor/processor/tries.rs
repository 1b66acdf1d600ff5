//! The loop of tries: a batch is handed over until all of it is done or given up.

use std::mem::replace;
use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;

use super::foresight::Foresight;
use super::work::{Failed, Tries, Work};
use super::{ProcessEnd, Processor};
use crate::backoff::Backoff;
use crate::destination::GivenUp;
use crate::engine::processor::call::{BatchFailure, Called, call, place, warn_while_pending};
use crate::engine::processor::item::Items;
use crate::error::problem::{Cause, Problem};
use crate::handler::{Batch, FailureKind, HandlerError};
use crate::lease::Attempts;
use crate::subscription::failure::Remedy;
use crate::time::SCHEDULED;

/// The first and the longest wait before a failed batch is tried again.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(15));

/// The same where the records have nothing to do with it: what they are handed to, or given up to,
/// refuses them or is not there. Somebody has to see to it, or more patience has.
pub(super) const REFUSED: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));

/// Waits between tries: after a failure, and after a call that was no try.
struct Waits {
    failed: Backoff,
    refused: Backoff,
}

impl Waits {
    fn new() -> Self {
        Self { failed: Backoff::new(RETRY.0, RETRY.1), refused: Backoff::new(REFUSED.0, REFUSED.1) }
    }
}

impl Processor {
    /// Handles what goes together until all of it is done or given up.
    pub(super) async fn work_off_lot(
        &mut self,
        items: Items,
        is_apart: bool,
    ) -> Result<(), ProcessEnd> {
        let mut work = Work::new(items, |records| self.batch_of(records));
        work.is_apart = is_apart;
        let worked = self.work_on(&mut work).await;
        worked.map_err(|end| match (end, work.problem) {
            // What has failed so far was not mended by the end of the run.
            (ProcessEnd::Stopped | ProcessEnd::CutShort(_), Some(Failed { error, .. })) => {
                ProcessEnd::NoTime(error)
            }
            (end, _) => end,
        })
    }

    /// What fails is tried again, with backoff.
    async fn work_on(&mut self, work: &mut Work) -> Result<(), ProcessEnd> {
        let mut waits = Waits::new();
        let mut has_begun = false;
        while let Some(index) = work.next() {
            // Whether to go on after an interrupted wait is decided below.
            let _ = self.unless_over(self.context.capacity.yield_to_lease_writes()).await;
            if !self.tenure.may_work() {
                return Err(self.unwanted());
            }
            // What was at hand when it stopped is begun.
            if replace(&mut has_begun, true) && self.stop.is_cancelled() {
                return Err(ProcessEnd::Stopped);
            }
            // What this run has counted itself tells how much it was that was tried, in lanes too.
            let stored = || self.in_lanes(self.tenure.attempts(index), false);
            let before = work.attempts().unwrap_or_else(stored);
            work.cut(before.size);
            if !self.is_given_up(work, before).await? {
                let tries = self.foresee(work, before).await?;
                self.try_once(work, tries, &mut waits).await?;
            }
        }
        Ok(())
    }

    /// Whether what is next goes without a call: its tries or its time are over, or its key is parked.
    async fn is_given_up(&mut self, work: &mut Work, before: Attempts) -> Result<bool, ProcessEnd> {
        if let Some(reason) = self.to_give_up(work, before) {
            let last = work.marks().last().copied();
            let count = u32::try_from(work.records().len()).unwrap_or(u32::MAX);
            let problem = work.problem.take();
            self.give_up(work, reason, before, problem).await?;
            let size =
                before.size.and_then(|size| size.checked_sub(count)).filter(|size| *size > 0);
            if let (Some(last), Some(_)) = (last, size) {
                self.tried_rest(work, last, Attempts { size, ..before });
            }
            return Ok(true);
        }
        let is_parked = self.lead_by_parked(work) > 0;
        if is_parked {
            self.give_up(work, GivenUp::KeyParked, Attempts::default(), None).await?;
        }
        Ok(is_parked)
    }

    /// Has what is next handled once.
    async fn try_once(
        &mut self,
        work: &mut Work,
        mut tries: Tries,
        waits: &mut Waits,
    ) -> Result<(), ProcessEnd> {
        let batch = work.batch(|records| self.batch_of(records));
        let (called, done) = match work.broken() {
            Some(broken) => {
                (Called::Failed(BatchFailure::of_all(BROKEN, HandlerError::new(broken), 1)), 0)
            }
            None => {
                let unsaid = self.unsaid(work, &tries);
                self.hand_over(&batch, unsaid).await
            }
        };
        self.count(&work.marks()[..done], &batch[..done]);
        work.done(done);
        let left = &batch[done..];
        if done > 0 {
            waits.failed.reset();
            tries.before = Attempts::default();
        }
        match called {
            Called::Unwanted => Err(self.cut_short(work, &batch, done, tries.before)),
            Called::Failed(failure) if !left.is_empty() => {
                self.failed(work, (&batch, done), tries, failure, waits).await
            }
            Called::NotStarted if !left.is_empty() => {
                self.tried(work, tries.before);
                self.settle(tries.turn, false).await;
                // Where a call before it has failed, that is what the run tells.
                let end = || self.not_started(&batch, left);
                Err(work.problem.as_ref().map_or_else(end, |_| ProcessEnd::Stopped))
            }
            // Whatever it says: there is nothing left to try again.
            Called::Done | Called::Failed(..) | Called::NotStarted => {
                self.settle(tries.turn, false).await;
                Ok(())
            }
        }
    }

    /// A call has failed on what is not `done` of its batch: that is given up, or waits for another try.
    async fn failed(
        &mut self,
        work: &mut Work,
        (batch, done): (&Batch, usize),
        Tries { mut before, uncounted, turn }: Tries,
        BatchFailure { kind, error, begun, records }: BatchFailure,
        waits: &mut Waits,
    ) -> Result<(), ProcessEnd> {
        let is_try = kind != FailureKind::NotTried;
        let was_in_vain = !is_try && uncounted.is_some();
        if is_try {
            waits.refused.reset();
        } else if let Some((attempts, end)) = uncounted {
            // Nothing has come of the try that was counted ahead.
            work.join(end);
            self.foresight.iter_mut().for_each(Foresight::look_again);
            if done == 0 {
                before = attempts;
            }
        }
        // Of what nobody has worked on, nothing was begun.
        let len = if is_try { begun } else { work.records().len() };
        let (attempts, next) = self.policy().failed(kind, before, len);
        self.tried(work, attempts);
        self.settle(turn, was_in_vain).await;
        self.context.counters.failed_records.add(records as u64);
        let which = place(&batch[done..][..begun]);
        let text = match is_try {
            true => format!("the handler failed on {which} of {}: {}", self.shard, error.text()),
            // It is the same for every shard and record.
            false => format!("nothing is handled: {}", error.text()),
        };
        let error = Problem::new(Cause::Handler(error), text);
        let failed = Failed { error, reply: batch.reply() };
        match next {
            Remedy::GiveUp(reason) => {
                work.cut(attempts.size);
                self.give_up(work, reason, attempts, Some(failed)).await?;
            }
            Remedy::Again(len) => {
                work.cut(u32::try_from(len).ok());
                self.context.counters.retries.add(1);
                let (tries, problem) = (attempts.tries, failed.error.text());
                tracing::warn!(tries, problem, "trying again");
                let wait = if is_try { &mut waits.failed } else { &mut waits.refused }.next();
                self.wait(wait, &failed.error).await?;
                work.problem = Some(failed);
            }
        }
        Ok(())
    }

    /// Hands a batch over, and learns how long that takes. This is done `beside` it.
    async fn hand_over(
        &mut self,
        batch: &Batch,
        beside: impl Future<Output = ()>,
    ) -> (Called, usize) {
        if !self.batcher.fits(batch.time_left()) {
            return (Called::NotStarted, 0);
        }
        let began = Instant::now();
        let handler = &*self.context.handler;
        let long = SCHEDULED.max(handler.time().unwrap_or_default());
        let calling = call(handler, batch, self.tenure.wanted());
        let mut calling = pin!(warn_while_pending("the handler", batch, long, calling));
        let called = tokio::select! {
            biased;
            called = &mut calling => called,
            () = beside => calling.await,
        };
        let took = began.elapsed();
        // One that fails says nothing of how long it takes to work.
        if let Called::Done = called.0 {
            self.batcher.took(took, &self.context.run);
        }
        let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        self.context.counters.handler_ms.add(millis);
        called
    }

    /// What is to be given up before it is handled (again): cuts the batch to it, and says why.
    fn to_give_up(&self, work: &mut Work, attempts: Attempts) -> Option<GivenUp> {
        let old = self.policy().too_old(work.records(), self.context.store.now());
        if old > 0 {
            work.cut(u32::try_from(old).ok());
            return Some(GivenUp::RecordAgeExceeded);
        }
        // A run ended between the last try and the giving up: the destination was down, say.
        self.policy().used_up(attempts).then_some(GivenUp::RetryAttemptsExhausted)
    }
}

/// What a broken aggregate fails with, without a call.
const BROKEN: FailureKind = FailureKind::Hopeless(GivenUp::BrokenAggregate);
