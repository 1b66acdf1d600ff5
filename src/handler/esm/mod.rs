//! A handler that calls a Rust function written for AWS's event source mapping (ESM).

#[cfg(feature = "dynamodb-streams")]
pub(super) mod dynamodb;
pub(super) mod windowed;

use std::any::type_name;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use aws_lambda_events::kinesis::{KinesisEvent, KinesisEventRecord};
use lambda_runtime::{Context, Diagnostic, LambdaEvent};
use serde::Serialize;
use serde::de::DeserializeOwned;
use uuid::Uuid;

use super::convert::{Declaration, find_by_formatting};
use super::error_type::declared_kind;
use super::reply::ReplyReader;
use super::{Batch, Handled, Handler, HandlerError};
use crate::esm::{EventId, PAYLOAD_LIMIT, size_of};
use crate::record::Record;
use crate::source::StreamName;
use crate::time::{Clock, SystemClock, Timestamp};
use crate::util::arn::Arn;
use crate::util::sync::lock;

/// The time left that the context shows in a run without a deadline: Lambda's usual maximum.
const NOMINAL_TIMEOUT: Duration = Duration::from_secs(900);

/// The context of this process's current invocation. `None` outside Lambda.
static LAMBDA_CONTEXT: Mutex<Option<Context>> = Mutex::new(None);

/// Stores a new invocation's context, from which handlers get the function's ARN, configuration and trace id.
pub(crate) fn set_lambda_context(context: &Context) {
    *lock(&LAMBDA_CONTEXT) = Some(context.clone());
}

/// The handler that [`esm()`] returns.
#[derive(Clone, Debug)]
pub struct Esm<F> {
    function: F,
    replies: ReplyReader,
}

impl<F> Esm<F> {
    /// Sets whether `batchItemFailures` in a reply is read, like the ESM's `ReportBatchItemFailures`. If `false`, no
    /// reply reports a failure. The default is `LEASEHOLD_REPORT_BATCH_ITEM_FAILURES`, or `true` if that is
    /// not set.
    #[must_use]
    pub fn report_batch_item_failures(mut self, report: bool) -> Self {
        self.replies.ignores_failures = !report;
        self
    }

    /// Calls the function with one event after another, until the batch is done or a record fails.
    async fn deliver<P, Fut, R, E>(
        &self,
        batch: &Batch,
        event: impl Fn(&[Record]) -> Result<P, HandlerError>,
    ) -> Result<Handled, HandlerError>
    where
        F: Fn(LambdaEvent<P>) -> Fut,
        Fut: Future<Output = Result<R, E>>,
        R: Serialize,
        E: Into<Diagnostic> + fmt::Debug,
    {
        let mut done = 0;
        while done < batch.len() {
            batch.yield_if_cancelled().await;
            let sent = &batch[done..][..in_next_event(batch, done)];
            let event = LambdaEvent::new(event(sent)?, context(batch, SystemClock.wall()));
            let reply = reply((self.function)(event).await)?;
            let failed = self.replies.failed(type_name::<F>(), batch, sent, &reply).await?;
            if !failed.is_empty() {
                return Ok(Handled::Failed(failed));
            }
            done += sent.len();
            batch.done_to(done);
        }
        Ok(Handled::All)
    }
}

/// Creates a handler from a function written for Lambda's Kinesis event source mapping (ESM), with version 1 of
/// `aws_lambda_events` and `lambda_runtime`. Use it in place of `service_fn`:
///
/// ```no_run
/// use aws_lambda_events::{kinesis::KinesisEvent, streams::KinesisEventResponse};
/// use lambda_runtime::{Error, LambdaEvent};
///
/// async fn handler(event: LambdaEvent<KinesisEvent>) -> Result<KinesisEventResponse, Error> {
///     println!("{} records", event.payload.records.len());
///     Ok(KinesisEventResponse::default())
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Error> {
///     Ok(leasehold::lambda::run(leasehold::esm(handler)).await?)
/// }
/// ```
///
/// **The event** is limited to about the ESM's 6 MB, so a batch may take several calls; a larger record is delivered
/// alone. KPL aggregates are delivered whole, unless [`Subscription::deaggregate`](crate::Subscription::deaggregate) is
/// set. A missing partition key becomes the empty string and an unknown arrival time becomes 1970, because the event
/// types cannot represent either. `invoke_identity_arn` is empty, and `encryption_type` is always `None`.
///
/// **The reply** may be of any type, including `()`. It is interpreted as by [`LambdaTarget`](super::LambdaTarget):
/// `batchItemFailures` names the failed records, and an identifier that is empty, missing or not in the event fails the
/// whole event. So does an error, a panic, or a reply that reports a failure in another way, such as a `statusCode` from
/// 400 to 599.
/// A [`Diagnostic`] whose `error_type` is `LeaseholdUnavailable`,
/// `LeaseholdThrottled` or `LeaseholdInvalid` acts as [`HandlerError::unavailable`], [`HandlerError::throttled`] or
/// [`HandlerError::invalid`].
///
/// **The context** is the invocation's, or empty outside Lambda, except for two fields. `request_id` is unique to each
/// call, because handlers use it to name their output. `deadline` is when the call will be cancelled or time out, or
/// 15 minutes ahead if nothing limits it.
///
/// **Unlike with the ESM**, calls for different shards run concurrently in one process, and a call may be dropped at
/// any await point: see [`Handler`].
pub fn esm<F, Fut, R, E>(function: F) -> Esm<F>
where
    F: Fn(LambdaEvent<KinesisEvent>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<R, E>> + Send,
    R: Serialize,
    E: Into<Diagnostic> + fmt::Debug,
{
    Esm { function, replies: ReplyReader::default() }
        .report_batch_item_failures(crate::util::variables::reports_batch_item_failures())
}

impl<F, Fut, R, E> Handler for Esm<F>
where
    F: Fn(LambdaEvent<KinesisEvent>) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<R, E>> + Send,
    R: Serialize,
    E: Into<Diagnostic> + fmt::Debug,
{
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        self.deliver(&batch, |records| Ok(event(&batch, records))).await
    }

    /// Accounts for the copy of the records that an event holds.
    fn memory(&self, bytes: usize) -> usize {
        bytes
    }

    /// The number of records in the next event.
    fn together(&self, batch: &Batch, done: usize) -> usize {
        in_next_event(batch, done)
    }

    fn deaggregate(&self) -> bool {
        false
    }

    /// The event's type has no place for `transactional`, so a function could not tell whether its writes are committed.
    fn supports_transactions(&self) -> bool {
        false
    }

    fn supports_windows(&self) -> bool {
        false
    }

    fn supports_stream(&self, stream: &StreamName) -> bool {
        stream.table().is_none()
    }
}

/// How many of the records after the first `done` fit in one event.
fn in_next_event(batch: &Batch, done: usize) -> usize {
    let mut size = 0;
    let fits = |(index, record): &(usize, &Record)| {
        size += size_of(record);
        *index == 0 || size <= PAYLOAD_LIMIT
    };
    batch.iter().skip(done).enumerate().take_while(fits).count()
}

/// An event that is read from its JSON.
fn from_json<P: DeserializeOwned>(event: impl Serialize) -> Result<P, HandlerError> {
    reparse(event).map_err(wrong_type::<P>)
}

fn reparse<P: DeserializeOwned>(event: impl Serialize) -> serde_json::Result<P> {
    serde_json::from_slice(&serde_json::to_vec(&event)?)
}

/// The error for an event that the function's type `P` refuses.
fn wrong_type<P>(reason: impl fmt::Display) -> HandlerError {
    HandlerError::new(format!("the event or its state is not a {}: {reason}", type_name::<P>()))
}

/// Builds the event without JSON and base64. A test checks that it equals the one that `lambda:` sends.
fn event(batch: &Batch, records: &[Record]) -> KinesisEvent {
    let mut event = KinesisEvent::default();
    event.records = records.iter().map(|record| entry(batch, record)).collect();
    event
}

fn entry(batch: &Batch, record: &Record) -> KinesisEventRecord {
    let mut entry = KinesisEventRecord::default();
    entry.aws_region = Some(Arn::parse(batch.stream_arn()).map_or("", Arn::region).to_owned());
    entry.event_id = Some(EventId::new(batch.shard(), record).to_string());
    entry.event_name = Some("aws:kinesis:record".to_owned());
    entry.event_source = Some("aws:kinesis".to_owned());
    entry.event_source_arn = Some(batch.stream_arn().to_owned());
    entry.event_version = Some("1.0".to_owned());
    entry.invoke_identity_arn = Some(String::new());
    let arrived = UNIX_EPOCH + Duration::from_millis(record.arrived_at.map_or(0, epoch_ms));
    entry.kinesis.approximate_arrival_timestamp.0 = arrived.into();
    entry.kinesis.data.0 = record.data.to_vec();
    entry.kinesis.kinesis_schema_version = Some("1.0".to_owned());
    entry.kinesis.partition_key = record.partition_key.clone().unwrap_or_default();
    entry.kinesis.sequence_number = record.sequence.to_string();
    entry
}

fn context(batch: &Batch, now: Timestamp) -> Context {
    let invocation = lock(&LAMBDA_CONTEXT).clone();
    let mut context = invocation.unwrap_or_default();
    context.request_id = Uuid::new_v4().to_string();
    let left = batch.time_left().into_iter().chain(batch.until_timeout()).min();
    context.deadline = epoch_ms(now + left.unwrap_or(NOMINAL_TIMEOUT));
    context
}

/// Clamps to the years 1970 to 9999, because the event's time type panics on values out of its range.
fn epoch_ms(at: Timestamp) -> u64 {
    at.as_millis().clamp(0, 253_402_300_799_999).unsigned_abs()
}

/// Serializes a function's result as the Lambda runtime would.
fn reply(
    result: Result<impl Serialize, impl Into<Diagnostic> + fmt::Debug>,
) -> Result<Vec<u8>, HandlerError> {
    let reply = result.map_err(|error| {
        let wrapped = find_by_formatting(&format_args!("{error:?}"));
        let Diagnostic { error_type, error_message } = error.into();
        let by_name = declared_kind(&error_type).map(|class| Declaration { class, summary: None });
        let declaration = by_name.or(wrapped).unwrap_or(Declaration::NONE);
        HandlerError::declared(error_message, declaration, &error_type)
    })?;
    serde_json::to_vec(&reply).map_err(|error| {
        HandlerError::new(format!("the handler's reply cannot be written as JSON: {error}"))
    })
}

#[cfg(test)]
mod tests;
