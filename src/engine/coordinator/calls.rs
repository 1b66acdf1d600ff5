//! Retries the calls that concern a whole stream, and tracks their failures.
//!
//! While a stream is being *opened* (described, listed, and its rows read for the first time), nothing is read from it.
//! A run that ends in that state has failed, even if no call has returned an error.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::time::{Instant, sleep};

use crate::engine::context::Context;
use crate::engine::failure::{FailureTracker, Operation};
use crate::engine::run_settings::RunSettings;
use crate::engine::timing::STREAM_CALL_BACKOFF;
use crate::lease::{LeaseKey, StoreError, StoreErrorKind};
use crate::report::problem::Problem;
use crate::source::{SourceError, SourceErrorKind, SourceProfile, StreamName};
use crate::util::backoff::Backoff;
use crate::util::sync::lock;

/// A call to the stream's service, which may also be DynamoDB Streams, or to the lease table, by its action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Call {
    Kinesis(&'static str),
    Table(&'static str),
}

impl Call {
    pub(super) const DESCRIBE: Self = Self::Kinesis("DescribeStreamSummary");
    pub(super) const LIST_SHARDS: Self = Self::Kinesis("ListShards");
    pub(super) const READ_STREAM_ROW: Self = Self::Table("GetItem");
    pub(super) const WRITE_STREAM_ROW: Self = Self::Table("UpdateItem");
    pub(super) const READ_ROWS: Self = Self::Table("BatchGetItem");
}

/// The stream-wide calls of one session.
pub(super) struct StreamCalls {
    stream: StreamName,
    profile: SourceProfile,
    key: LeaseKey,
    /// While the stream is being opened: the call in progress, and its start.
    opening: Mutex<Option<(Call, Instant)>>,
    failures: Mutex<BTreeMap<Call, FailureTracker>>,
    /// Locked while the stream is opened for the first time. A pause waits for that to end.
    pub(super) first_opening: tokio::sync::Mutex<()>,
}

impl StreamCalls {
    pub(super) fn new(context: &Context) -> Self {
        let opening = Some((Call::DESCRIBE, Instant::now())).into();
        Self {
            stream: context.stream.clone(),
            profile: context.source.catalog.profile(&context.stream),
            key: context.stream_key(),
            opening,
            failures: Mutex::default(),
            first_opening: tokio::sync::Mutex::default(),
        }
    }

    /// From now on, a call that is merely unanswered at the end of the run is no failure.
    pub(super) fn end_opening(&self) {
        *lock(&self.opening) = None;
    }

    /// Notes which call the opening is waiting for. Does nothing once the stream is open.
    pub(super) fn note_start(&self, call: Call) {
        if let Some(opening) = &mut *lock(&self.opening) {
            *opening = (call, Instant::now());
        }
    }

    /// Records and logs a failure that will be retried.
    pub(super) fn note_failure(&self, call: Call, error: impl Into<Problem>) {
        let mut failures = lock(&self.failures);
        let tracker = failures.entry(call).or_default();
        tracker.record(error);
        tracker.log();
    }

    /// Forgets the call's failures, and logs the recovery if it had any.
    pub(super) fn note_success(&self, call: Call) {
        if lock(&self.failures).remove(&call).is_some() {
            tracing::info!(
                event = "call_recovered",
                ?call,
                "a call that was failing has succeeded"
            );
        }
    }

    /// Repeats `attempt` until it succeeds, or fails with an error that is not transient.
    pub(super) async fn retry<T, E: Into<Problem>, F: Future<Output = Result<T, E>>>(
        &self,
        call: Call,
        attempt: impl Fn() -> F,
        is_transient: impl Fn(&E) -> bool,
    ) -> Result<T, Problem> {
        self.note_start(call);
        let mut backoff = Backoff::between(STREAM_CALL_BACKOFF);
        loop {
            match attempt().await {
                Err(error) if is_transient(&error) => self.note_failure(call, error),
                Err(error) => return Err(error.into()),
                Ok(value) => {
                    self.note_success(call);
                    return Ok(value);
                }
            }
            sleep(backoff.next()).await;
        }
    }

    /// What kept the stream from being read when the run stopped, if anything. The stop `is_early` if the run was told
    /// to stop before its planned end.
    pub(super) fn failure_at_stop(&self, run: &RunSettings, is_early: bool) -> Option<Problem> {
        let failures = lock(&self.failures);
        let opening = *lock(&self.opening);

        if let Some((call, since)) = opening {
            // A run that was stopped early is not blamed for a call that is not yet overdue, which takes seconds.
            let is_excused = is_early && !Operation::StreamCall.is_overdue(since.elapsed(), run);
            if !is_excused {
                let last_error = failures.get(&call).and_then(FailureTracker::problem).cloned();
                return Some(last_error.unwrap_or_else(|| self.timed_out(call)));
            }
        }

        // Any run's last call may fail by chance, so only a lasting failure counts.
        let oldest = failures.values().max_by_key(|tracker| tracker.age())?;
        oldest.run_error(Operation::StreamCall, run)
    }

    /// The error for a call that was still unanswered when the run ended. `key` names the stream's row in the table.
    fn timed_out(&self, call: Call) -> Problem {
        let Self { stream, profile, key, .. } = self;
        let text = |what: String, service: &str| {
            format!(
                "the run ended before {what} was answered. Check that {service} can be reached from here, or give \
                 the run more time. A VPC needs a NAT gateway or an endpoint"
            )
        };

        let what = match call {
            Call::Kinesis(action) => {
                // A DynamoDB table's stream is both described and listed by one call of another name.
                let action = profile.catalog_call.unwrap_or(action);
                let text = text(format!("{action} on stream {stream}"), profile.service);
                return SourceError::new(SourceErrorKind::Unavailable, text).into();
            }
            Call::READ_ROWS => {
                format!("BatchGetItem for the lease table's rows of stream {stream}")
            }
            Call::Table(action) => format!("{action} for the lease table's row \"{key}\""),
        };
        StoreError::new(StoreErrorKind::Unavailable, text(what, "DynamoDB")).into()
    }
}

/// Makes a call to the stream's service, and retries it after a transient error.
pub(super) async fn call_source<T, F: Future<Output = Result<T, SourceError>>>(
    context: &Context,
    calls: &StreamCalls,
    call: Call,
    attempt: impl Fn() -> F,
) -> Result<T, Problem> {
    let on_error = |error: &SourceError| {
        count_if_throttled(context, error);
        error.is_transient()
    };
    calls.retry(call, attempt, on_error).await
}

pub(super) fn count_if_throttled(context: &Context, error: &SourceError) {
    if error.kind() == SourceErrorKind::Throttled {
        context.counters.throttled.add(1);
    }
}
