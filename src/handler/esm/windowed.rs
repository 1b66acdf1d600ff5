//! A handler that calls a Rust function which was written for an event source mapping with a tumbling window.

use std::any::type_name;
use std::fmt;
use std::marker::PhantomData;

use aws_lambda_events::kinesis::{KinesisEvent, KinesisTimeWindowEvent};
use lambda_runtime::{Diagnostic, LambdaEvent};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{context, event, from_json, reparse, reply, wrong_type};
use crate::esm::{EventSource, WindowMembers, base64_len};
use crate::handler::reply::ReplyReader;
use crate::handler::{Batch, Handled, Handler, HandlerError};
use crate::time::{Clock, SystemClock};

const NO_WINDOW: &str = "`esm_windowed` needs a tumbling window: set LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS \
                         (Subscription::tumbling_window)";

/// The handler that [`esm_windowed`] returns. `P` is the type of its function's event.
pub struct EsmWindowed<F, P = KinesisTimeWindowEvent> {
    function: F,
    replies: ReplyReader,
    event: PhantomData<fn(P)>,
}

impl<F, P> EsmWindowed<F, P> {
    /// See [`Esm::report_batch_item_failures`](super::Esm::report_batch_item_failures).
    #[must_use]
    pub fn report_batch_item_failures(mut self, report: bool) -> Self {
        self.replies.ignores_failures = !report;
        self
    }
}

impl<F, P> fmt::Debug for EsmWindowed<F, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EsmWindowed").field("replies", &self.replies).finish_non_exhaustive()
    }
}

/// Like [`esm`](super::esm()), for a function that was written for a mapping with a tumbling window: see
/// [`Subscription::tumbling_window`](crate::Subscription::tumbling_window).
///
/// The event is a `KinesisTimeWindowEvent`, a `dynamodb::TimeWindowEvent` for a table's stream, or your own type with the
/// same JSON. Every reply but the final one must have a `state`, as `KinesisTimeWindowEventResponse` does.
/// A Kinesis record's arrival time is a string if your type accepts one, and otherwise a number, as with the mapping.
///
/// ```no_run
/// use aws_lambda_events::kinesis::KinesisTimeWindowEvent;
/// use lambda_runtime::{Error, LambdaEvent};
/// use serde_json::{Value, json};
///
/// async fn handler(event: LambdaEvent<KinesisTimeWindowEvent>) -> Result<Value, Error> {
///     let window = event.payload.time_window_properties;
///     let before: usize = window.state.get("count").map_or(Ok(0), |count| count.parse())?;
///     if window.is_final_invoke_for_window {
///         println!("{before} records from {}", window.window.start);
///     }
///     let count = before + event.payload.kinesis_event.records.len();
///     Ok(json!({ "state": { "count": count.to_string() } }))
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Error> {
///     Ok(leasehold::lambda::run(leasehold::esm_windowed(handler)).await?)
/// }
/// ```
pub fn esm_windowed<F, P, Fut, R, E>(function: F) -> EsmWindowed<F, P>
where
    F: Fn(LambdaEvent<P>) -> Fut + Send + Sync + 'static,
    P: DeserializeOwned + Send + 'static,
    Fut: Future<Output = Result<R, E>> + Send,
    R: Serialize,
    E: Into<Diagnostic> + fmt::Debug,
{
    EsmWindowed { function, replies: ReplyReader::default(), event: PhantomData }
        .report_batch_item_failures(crate::util::variables::reports_batch_item_failures())
}

impl<F, P, Fut, R, E> Handler for EsmWindowed<F, P>
where
    F: Fn(LambdaEvent<P>) -> Fut + Send + Sync + 'static,
    P: DeserializeOwned + Send + 'static,
    Fut: Future<Output = Result<R, E>> + Send,
    R: Serialize,
    E: Into<Diagnostic> + fmt::Debug,
{
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let event = LambdaEvent::new(payload(&batch)?, context(&batch, SystemClock.wall()));
        let reply = reply((self.function)(event).await)?;
        self.replies.handled(type_name::<F>(), &batch, &reply).await
    }

    /// Accounts for the event's copy of the records, and for the JSON that it is read from.
    fn memory(&self, bytes: usize) -> usize {
        bytes + base64_len(bytes)
    }

    fn deaggregate(&self) -> bool {
        false
    }

    fn supports_transactions(&self) -> bool {
        false
    }
}

#[derive(Serialize)]
struct WindowEvent<'a> {
    #[serde(flatten)]
    records: KinesisEvent,
    #[serde(flatten)]
    window: WindowMembers<'a>,
}

/// The event goes through JSON, because only the function's own type says how to read its state.
fn payload<P: DeserializeOwned>(batch: &Batch) -> Result<P, HandlerError> {
    let window = WindowMembers::of(batch)
        .ok_or_else(|| HandlerError::unavailable(NO_WINDOW).payload_free())?;
    let source = EventSource::of(batch, "");
    if batch.stream().table().is_some() {
        return from_json(source.event(batch));
    }

    // `KinesisEvent` writes the arrival time as a string, and the mapping as a number. The string comes first, because
    // a type that accepts both, such as `Value`, may rely on it.
    reparse(WindowEvent { records: event(batch, batch), window }).or_else(|first| {
        // Either error may concern only the time, and hide the type's real mismatch.
        reparse(source.event(batch)).map_err(|second| {
            wrong_type::<P>(format_args!("{first}; with arrival times as numbers: {second}"))
        })
    })
}
