//! A stored batch as the host of the engine's retry loop. It has no lease, age limit, filter or destination.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::journal::{Entered, Journal};
use super::outcome::{KeptBecause, RecordOutcome, StoredRecord};
use super::settings::HandlingSettings;
use super::worklist::{Worklist, interrupted};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::destination::{Discard, GivenUp};
use crate::engine::processor::call::{BatchFailure, Called, call};
use crate::engine::processor::delivery::{
    CallEnd, CommitOutcome, Delivery, Failed, Host, Prepared, RetryHints, Rules, Unfinished, Work,
};
use crate::engine::processor::item::Items;
use crate::engine::processor::parked::cut_at_parked;
use crate::handler::{Batch, BatchContext, FailureKind, Handler, Writes, WritesFault};
use crate::lease::Attempts;
use crate::record::Record;
use crate::report::problem::{Cause, Problem};
use crate::subscription::failure::FailurePolicy;

/// Why a delivery ends early.
pub(super) enum Halt {
    /// The handler has failed, with this message.
    Failed(String),
    Error(ToolError),
    /// The ledger has changed, so the records must be chosen again.
    Outdated,
}

/// What the failures of earlier batches mean for later ones.
#[derive(Default)]
pub(super) struct Failures {
    /// The partition keys of kept records, if keys are parked.
    pub(super) held_keys: BTreeSet<String>,
    /// How many records have failed since the last success.
    in_a_row: usize,
}

pub(super) struct StoredHost<'a, J> {
    pub(super) context: &'a StreamContext,
    pub(super) list: &'a Worklist,
    pub(super) shard: &'a str,
    pub(super) settings: &'a HandlingSettings,
    pub(super) failures: &'a mut Failures,
    /// Set if transactions are on.
    pub(super) ledger: Option<J>,
    /// The batch's records. A [`Work`]'s marks are indexes into it.
    pub(super) entries: Vec<StoredRecord>,
    /// The name that batches have in place of a run's.
    pub(super) invocation: &'static str,
    /// How long a handler or a table that rejects calls is retried.
    pub(super) max_rejection: Duration,
    /// Since when every call or commit has been rejected.
    pub(super) rejected_since: Option<Instant>,
}

impl<J: Journal> StoredHost<'_, J> {
    /// Delivers the open records, in batches.
    pub(super) async fn deliver_open(&mut self, delivery: &mut Delivery) -> Result<(), Halt> {
        let mut next = 0;
        loop {
            let mut items = Items::default();
            let size = delivery.batch_size(self.settings.batch_size);
            while let Some(entry) = self.entries.get(next).filter(|_| items.len() < size) {
                if entry.outcome == RecordOutcome::Open && items.push(entry.item.clone()).is_some()
                {
                    break;
                }
                next += 1;
            }
            if items.len() == 0 {
                return Ok(());
            }
            let mut work = Work::new(items, |records| self.batch_of(records));
            delivery.deliver(self, &mut work).await?;
        }
    }

    fn batch_of(&self, records: Vec<Record>) -> Batch {
        let batch =
            Batch::of_records(records).stream(self.context.stream.clone(), &self.list.stream_arn);
        let is_transactional = self.ledger.is_some();
        let context = BatchContext { fencing_token: None, is_transactional, is_redrive: true };
        batch.shard(self.shard).invocation(self.invocation).build().with_context(context)
    }

    /// Sets the outcome of the first `count` records of the current part.
    fn decide(&mut self, work: &mut Work, count: usize, outcome: &RecordOutcome) {
        for mark in &work.marks()[..count] {
            self.entries[mark.index as usize].outcome = outcome.clone();
        }
        work.done(count);
    }
}

/// The retry loop for one shard's stored records.
pub(super) fn delivery(settings: &HandlingSettings, shard: &str, stream_arn: &str) -> Delivery {
    let keeps_going = settings.keep_going.is_some();
    // The host keeps what is given up, but a policy without a destination would retry for ever.
    let policy = FailurePolicy {
        retries: Some(keeps_going.into()),
        bisect: keeps_going,
        destination: Some(Arc::new(Discard)),
        ..FailurePolicy::default()
    };
    Delivery::new(Rules {
        shard: shard.into(),
        handler: Arc::new(settings.handler.clone()),
        is_remote: settings.handler.function_arn(stream_arn).is_some(),
        policy,
        transactions: settings.transactions.clone(),
        redacts_errors: false,
        counters: Arc::default(),
    })
}

/// Fails if further calls could do harm: a handler that returns no writes may be applying them by itself.
fn check_returns_writes(problem: &Problem) -> Result<(), Halt> {
    match problem.cause() {
        Cause::Handler(error) if error.fault() == Some(WritesFault::Missing) => {
            Err(ended_by(problem))
        }
        _ => Ok(()),
    }
}

fn ended_by(problem: &Problem) -> Halt {
    Halt::Error(ToolError::new(Exit::Failed, format!("the handler failed: {}", problem.text())))
}

impl<J: Journal> Host for StoredHost<'_, J> {
    type End = Halt;
    type Call = ();

    async fn next_part(&mut self, work: &mut Work, _: bool) -> Result<Option<Attempts>, Halt> {
        if cut_at_parked(&self.failures.held_keys, work) {
            self.decide(work, work.records().len(), &RecordOutcome::Kept(KeptBecause::HeldBack));
            return Ok(None);
        }
        let before = work.attempts().unwrap_or_default();
        work.cut(before.size);
        Ok(Some(before))
    }

    async fn prepare(
        &mut self,
        work: &mut Work,
        before: Attempts,
    ) -> Result<Option<Prepared<()>>, Halt> {
        let batch = work.batch(|records| self.batch_of(records));
        Ok(Some(Prepared { batch, before, call: () }))
    }

    /// A call is never dropped, because it would go on in the target.
    async fn call(&mut self, _: &mut Work, prepared: &mut Prepared<()>) -> (Called, usize) {
        call(&self.settings.handler, &prepared.batch, &CancellationToken::new()).await
    }

    async fn commit(
        &mut self,
        _: &Work,
        batch: &Batch,
        writes: &Writes,
    ) -> Result<CommitOutcome, Halt> {
        // Without a ledger, the call has already failed for returning writes.
        let ledger = self.ledger.as_mut().ok_or(Halt::Failed("transactions are off".to_owned()))?;
        match ledger.commit(batch, writes).await.map_err(Halt::Error)? {
            Entered::Committed => Ok(CommitOutcome::Committed),
            Entered::Cancelled(cancellation) if cancellation.is_transient() => {
                Ok(CommitOutcome::Resend(cancellation))
            }
            Entered::Cancelled(cancellation) => Ok(CommitOutcome::Failed(cancellation)),
            Entered::Outdated => Err(Halt::Outdated),
        }
    }

    fn complete(&mut self, work: &mut Work, _: &Batch, done: usize) -> Result<(), BatchFailure> {
        if done > 0 {
            self.failures.in_a_row = 0;
            self.rejected_since = None;
        }
        self.decide(work, done, &RecordOutcome::Delivered);
        Ok(())
    }

    async fn finish(&mut self, work: &mut Work, (): (), end: CallEnd) -> RetryHints {
        if let CallEnd::Incomplete(attempts) | CallEnd::Rejected { attempts, .. } = end {
            work.set_attempts(attempts);
        }
        RetryHints::default()
    }

    async fn abandon(&mut self, _: &mut Work, (): (), _: Unfinished<'_>) -> Halt {
        let error = self.list.check_interrupt().err();
        Halt::Error(
            error.unwrap_or_else(|| ToolError::new(Exit::Failed, "the handler did not start")),
        )
    }

    async fn back_off(
        &mut self,
        _: &Work,
        wait: Option<Duration>,
        problem: &Problem,
    ) -> Result<(), Halt> {
        check_returns_writes(problem)?;
        let wait = wait.unwrap_or_default();
        let is_attempt = matches!(problem.cause(), Cause::Handler(error)
            if !matches!(error.kind(), FailureKind::NotTried | FailureKind::Throttled));
        if is_attempt {
            self.rejected_since = None;
        } else if self.rejected_since.get_or_insert_with(Instant::now).elapsed() + wait
            > self.max_rejection
        {
            return Err(match problem.cause() {
                Cause::Handler(_) => ended_by(problem),
                _ => Halt::Error(ToolError::new(Exit::Failed, problem.text())),
            });
        }
        let waited = self.list.stop.run_until_cancelled(sleep(wait)).await;
        waited.ok_or_else(|| Halt::Error(interrupted()))
    }

    async fn give_up(
        &mut self,
        work: &mut Work,
        reason: GivenUp,
        _: Attempts,
        last_call: Option<Failed>,
    ) -> Result<(), Halt> {
        last_call.iter().try_for_each(|failed| check_returns_writes(&failed.error))?;
        let error = last_call.map_or(reason.to_string(), |failed| failed.error.text().to_owned());
        let Some(keep_going) = &self.settings.keep_going else { return Err(Halt::Failed(error)) };
        let keys = work.records().iter().filter_map(|record| record.partition_key.clone());
        self.failures.held_keys.extend(keys.filter(|_| keep_going.holds_keys));
        self.failures.in_a_row += work.records().len();
        self.decide(
            work,
            work.records().len(),
            &RecordOutcome::Kept(KeptBecause::Failed(Arc::from(error))),
        );
        if self.failures.in_a_row < keep_going.max_failures {
            return Ok(());
        }
        let text = format!(
            "ended early, because {} records in a row have failed: fix the handler, or raise --max-failures",
            self.failures.in_a_row
        );
        Err(Halt::Error(ToolError::new(Exit::Failed, text)))
    }
}
