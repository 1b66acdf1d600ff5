//! Giving up: what a shard waits for before it passes records that nobody handled.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::tries::REFUSED;
use super::work::{Failed, Work};
use super::{ProcessEnd, Processor, marked};
use crate::backoff::Backoff;
use crate::destination::{
    DestinationError, DestinationErrorKind, ErasedDestination, FailedBatch, GivenUp,
};
use crate::engine::processor::call::{place, warn_while_pending};
use crate::error::problem::{Cause, Problem};
use crate::lease::Attempts;
use crate::panics::catch_panic;
use crate::record::Record;
use crate::time::SCHEDULED;

/// The most keys that are parked in a shard: a row has room for 400 KB.
const MOST_PARKED: usize = 100;

impl Processor {
    /// Writes what is given up to the destination, and only then passes it.
    pub(super) async fn give_up(
        &mut self,
        work: &mut Work,
        reason: GivenUp,
        mut attempts: Attempts,
        problem: Option<Failed>,
    ) -> Result<(), ProcessEnd> {
        self.has_come();
        let records: Arc<[Record]> = work.records().into();
        let Some(destination) = self.policy().destination.clone() else {
            return Err(self.without_destination(&records).await);
        };
        let is_failure = !matches!(reason, GivenUp::KeyParked | GivenUp::RecordAgeExceeded);
        let parks = self.policy().parks && is_failure;
        let keys = if parks { keys_of(&records) } else { BTreeSet::new() };
        let has_room =
            || keys.is_empty() || self.tenure.parked().union(&keys).count() <= MOST_PARKED;
        self.until_parked(&records, &keys, has_room).await?;
        let mut failed = FailedBatch {
            stream: self.context.stream.clone(),
            stream_arn: self.stream_arn.clone(),
            namespace: self.context.read.namespace.as_deref().map(Arc::from),
            shard: self.shard.clone(),
            reason,
            attempts: attempts.all(),
            error: problem.as_ref().map(|failed| failed.error.text().into()),
            invocation: self.context.invocation.clone(),
            owner: self.context.owner.clone(),
            function: self.context.handler.function_arn(&self.stream_arn).map(Arc::from),
            reply: problem.and_then(|failed| failed.reply),
            at: self.context.store.now(),
            records,
        };
        let mut backoff = Backoff::new(REFUSED.0, REFUSED.1);
        loop {
            let put = self.put(&*destination, &failed).await?;
            let all = failed.records.len();
            let done = put.as_ref().map_or_else(|error| error.done().min(all), |()| all);
            if done > 0 {
                self.pass_written(work, &failed, done, parks).await?;
                backoff.reset();
            }
            let Some(error) = put.err().filter(|_| done < all) else { return Ok(()) };
            if done > 0 {
                failed.records = failed.records[done..].into();
                // The rest is given up for the same tries, by the next run if need be.
                let left = |size: u32| size.saturating_sub(u32::try_from(done).unwrap_or(u32::MAX));
                attempts.size = attempts.size.map(left);
                if attempts.size.is_some() {
                    self.tried(work, attempts);
                }
            }
            let error = unwritten(&failed, error);
            tracing::error!(problem = error.text());
            self.wait(backoff.next(), &error).await?;
        }
    }

    /// Has what is given up written, unless the shard is no longer wanted before that.
    async fn put(
        &self,
        destination: &dyn ErasedDestination,
        failed: &FailedBatch,
    ) -> Result<Result<(), DestinationError>, ProcessEnd> {
        // The process may have been frozen while this waited.
        if !self.tenure.may_work() {
            return Err(self.unwanted());
        }
        let whose = "the on-failure destination";
        let put = catch_panic(whose, async { destination.put(failed).await });
        let put = warn_while_pending(whose, &failed.records, SCHEDULED, put);
        tokio::select! {
            biased;
            () = self.tenure.wanted().cancelled() => Err(match self.unwanted() {
                // It may be one that never answers.
                ProcessEnd::Stopped => {
                    let why = "it did not answer before the run's deadline";
                    let why = DestinationError::new(DestinationErrorKind::Unavailable, why);
                    ProcessEnd::Failed(unwritten(failed, why))
                }
                end => end,
            }),
            put = put => put.map_err(|panicked| {
                let why = panicked.to_string();
                let why = DestinationError::new(DestinationErrorKind::Destination, why);
                ProcessEnd::Failed(unwritten(failed, why))
            }),
        }
    }

    /// Passes the first `count` of these records: they are at the destination.
    async fn pass_written(
        &self,
        work: &mut Work,
        failed: &FailedBatch,
        count: usize,
        parks: bool,
    ) -> Result<(), ProcessEnd> {
        let records = &failed.records[..count];
        // Its keys are parked when it is there, and not before: a run that came in between would take it
        // for what came behind it.
        let keys = if parks { keys_of(records) } else { BTreeSet::new() };
        let pass = || self.tenure.given_up(marked(work.marks(), records), &keys, MOST_PARKED);
        self.until_parked(records, &keys, pass).await?;
        tracing::error!(
            records = count,
            which = place(records), reason = %failed.reason, tries = failed.attempts, problem = failed.error.as_deref(),
            "given up"
        );
        self.context.counters.given_up.add(count as u64);
        work.done(count);
        Ok(())
    }

    /// The keys of these records are parked, by a run that had a destination: they wait for one.
    async fn without_destination(&self, records: &[Record]) -> ProcessEnd {
        let error = format!(
            "the keys of {} of {} are parked (the attribute `parked` of its row), and there is no \
             on-failure destination to write them to: set LEASEHOLD_ON_FAILURE, or release the keys",
            place(records),
            self.shard
        );
        let error = not_taken(error);
        tracing::error!(problem = error.text());
        loop {
            if let Err(end) = self.wait(REFUSED.1, &error).await {
                return end;
            }
        }
    }

    /// Waits until the keys of what is given up can be parked, so that what comes later of them waits for
    /// it. Another lane may take the last places between two looks.
    async fn until_parked(
        &self,
        records: &[Record],
        keys: &BTreeSet<String>,
        is_parked: impl Fn() -> bool,
    ) -> Result<(), ProcessEnd> {
        let mut backoff = Backoff::new(REFUSED.0, REFUSED.1);
        while !is_parked() {
            let what_to_do = match keys.len() {
                ..=MOST_PARKED => "release some (the attribute `parked` of the shard's row)",
                // No row has room for them together.
                _ => {
                    "handle fewer records in a batch, and release some keys (the attribute `parked` of the \
                      shard's row) when it has too many"
                }
            };
            let error = format!(
                "{} of {} can be given up only if their keys are parked, and that would be more than \
                 {MOST_PARKED}: {} beside the {} that are parked already; {what_to_do}",
                place(records),
                self.shard,
                keys.len(),
                self.tenure.parked().len()
            );
            let error = not_taken(error);
            tracing::error!(problem = error.text());
            self.wait(backoff.next(), &error).await?;
        }
        Ok(())
    }
}

/// What is told while these cannot be written.
fn unwritten(failed: &FailedBatch, why: DestinationError) -> Problem {
    let FailedBatch { records, shard, reason, .. } = failed;
    let text = format!(
        "{} of {shard} are to be given up ({reason}) and could not be written to their destination, so \
         that nothing passes them: {why}",
        place(records)
    );
    Problem::new(Cause::Destination(why), text)
}

/// Nothing can be given up until somebody sees to it.
fn not_taken(text: String) -> Problem {
    let error = DestinationError::new(DestinationErrorKind::Destination, text.as_str());
    Problem::new(Cause::Destination(error), text)
}

/// The partition keys of these records.
fn keys_of(records: &[Record]) -> BTreeSet<String> {
    records.iter().filter_map(|record| record.partition_key.clone()).collect()
}
