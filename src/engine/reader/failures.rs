//! Records a reader's failures, and reports one that has lasted (§log-obstacles).
//!
//! Throttling and a lack of memory often pass, so they are logged only after a minute.

use std::sync::Arc;

use tokio::time::Instant;

use crate::engine::failure::{FailureTracker, Operation};
use crate::engine::held_shard::HeldShard;
use crate::engine::timing::LONGEST_RUN;
use crate::record::Record;
use crate::report::problem::{Cause, Problem, Signature};
use crate::source::{Retrieved, ShardPhase, SourceError, SourceErrorKind};

/// The failures of one reader since its last good page.
pub(super) struct ReadFailures {
    shard: Arc<HeldShard>,
    pub(super) tracker: FailureTracker,
    /// Whether any page has arrived.
    pub(super) has_read: bool,
    call_started_at: Instant,
    /// When a malformed reply was last logged. That happens at most once in the length of the longest scheduled run.
    warned_at: Option<Instant>,
}

impl ReadFailures {
    pub(super) fn new(shard: Arc<HeldShard>) -> Self {
        let tracker = FailureTracker::default();
        Self { shard, tracker, has_read: false, call_started_at: Instant::now(), warned_at: None }
    }

    pub(super) fn note_call_start(&mut self) {
        self.call_started_at = Instant::now();
    }

    /// Records a failed call. Returns the error if it cannot be retried.
    pub(super) fn record(&mut self, error: SourceError) -> Result<(), SourceError> {
        let kind = error.kind();
        // The cursor replaces an expired iterator by itself, so that is retried, and needs no warning.
        if !error.is_transient() && kind != SourceErrorKind::ExpiredIterator {
            return Err(error);
        }

        if kind == SourceErrorKind::Throttled {
            self.shard.context.counters.throttled.add(1);
        }
        self.extend_streak(error);
        if kind != SourceErrorKind::ExpiredIterator {
            self.tracker.log_unless_brief_contention();
        }
        Ok(())
    }

    /// Records that the reader is still waiting for memory. That is normal unless it is `starved` by other shards.
    pub(super) fn record_memory_wait(&mut self, is_starved: bool) {
        if !is_starved {
            self.tracker.clear();
            return;
        }
        let text = format!(
            "{} cannot be read: other shards have filled the read-ahead buffer. Check for stalled handlers, or raise \
             the memory (MemorySize, LEASEHOLD_MEMORY_MB or Broker::read_ahead)",
            self.shard
        );
        self.tracker.record(Problem::new(Cause::NoMemory, text));
        self.tracker.log_unless_brief_contention();
    }

    /// Ends the streak if a page makes progress, and records a malformed reply. Records up to `page.after` are not new.
    pub(super) fn observe(&mut self, page: &Retrieved) {
        // A new record is progress even in a malformed reply, which then starts a new streak.
        let is_new = |last: &Record| page.after.as_ref().is_none_or(|after| last.sequence > *after);
        if page.records.last().is_some_and(is_new) {
            self.tracker.clear();
        }
        if let Some(what) = page.malformed {
            self.shard.context.counters.malformed_replies.add(1);
            if self.warned_at.is_none_or(|at| at.elapsed() >= LONGEST_RUN) {
                self.warned_at = Some(Instant::now());
                tracing::warn!(
                    event = "malformed_reply",
                    what,
                    "the stream sent a malformed reply; continuing after the last record"
                );
            }
            let text = format!("reading {} gave a malformed reply: {what}", self.shard);
            self.extend_streak(SourceError::new(SourceErrorKind::Unavailable, text));
        }
        // Only an `Unclear` reply leaves open whether the shard goes on. Any other shows that reading works, even an
        // empty or malformed one, and so also ends a streak that was extended just above.
        if page.phase != ShardPhase::Unclear {
            self.tracker.clear();
        }
    }

    fn extend_streak(&mut self, error: SourceError) {
        // Once pages have arrived, one slow call is no lasting failure.
        let began = if self.has_read { Instant::now() } else { self.call_started_at };
        self.tracker.record_since(began, error);
    }

    /// The error for a shard that makes no progress although its calls succeed.
    pub(super) fn stall_error(&self, behind_ms: Option<u64>) -> Problem {
        let text = format!(
            "{} returns no new records, and its lag of {} ms does not fall even after reopening: \
             check that its position is within the stream's retention",
            self.shard,
            behind_ms.unwrap_or_default()
        );
        SourceError::new(SourceErrorKind::Shard, text).into()
    }

    /// The failure that has lasted until the reader stopped, if any. `unanswered` is the name and start time of the
    /// call in flight. The judgement is stricter if no page has arrived yet.
    pub(super) fn lasting_failure(
        &self,
        unanswered: Option<(&'static str, Instant)>,
    ) -> Option<Problem> {
        let run = &self.shard.context.run;
        let operation = if self.has_read { Operation::Read } else { Operation::FirstRead };
        if self.tracker.problem().is_some() {
            return self.tracker.run_error(operation, run);
        }

        // A call that hangs has returned no error yet, but the run must not report success either. The signature lets
        // the run report the same hanging call of several shards as one error, although their texts differ.
        let (call, since) = unanswered?;
        let shard = &self.shard;
        let waited = since.elapsed();
        let text = format!(
            "{call} on {shard} had no answer for {} ms when the run ended",
            waited.as_millis()
        );
        let problem = Problem::from(SourceError::new(SourceErrorKind::Unavailable, text));
        operation
            .is_overdue(waited, run)
            .then(|| problem.with_signature(Signature::Unanswered(call)))
    }
}
