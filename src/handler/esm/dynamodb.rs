//! A handler that calls a Rust function which was written for a DynamoDB trigger.

use std::fmt;
use std::marker::PhantomData;

use aws_lambda_events::dynamodb::Event;
use lambda_runtime::{Diagnostic, LambdaEvent};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Esm, from_json, in_next_event};
use crate::esm::EventSource;
use crate::handler::reply::ReplyReader;
use crate::handler::{Batch, Handled, Handler, HandlerError};
use crate::source::StreamName;

/// How much larger than its JSON an event is, with a hash map for each image.
const EVENT_GROWTH: usize = 4;

/// The handler that [`esm_dynamodb`] returns. `P` is the type of its function's event.
pub struct EsmDynamoDb<F, P = Event> {
    esm: Esm<F>,
    event: PhantomData<fn(P)>,
}

impl<F, P> EsmDynamoDb<F, P> {
    /// See [`Esm::report_batch_item_failures`].
    #[must_use]
    pub fn report_batch_item_failures(self, report: bool) -> Self {
        Self { esm: self.esm.report_batch_item_failures(report), ..self }
    }
}

impl<F, P> fmt::Debug for EsmDynamoDb<F, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EsmDynamoDb").field("replies", &self.esm.replies).finish_non_exhaustive()
    }
}

/// Like [`esm`](super::esm()), for a function that was written for the stream of a DynamoDB table. The event is a
/// `dynamodb::Event`, or your own type with the same JSON.
///
/// ```no_run
/// use aws_lambda_events::{dynamodb::Event, streams::DynamoDbEventResponse};
/// use lambda_runtime::{Error, LambdaEvent};
///
/// async fn handler(event: LambdaEvent<Event>) -> Result<DynamoDbEventResponse, Error> {
///     println!("{} changes", event.payload.records.len());
///     Ok(DynamoDbEventResponse::default())
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Error> {
///     Ok(leasehold::lambda::run(leasehold::esm_dynamodb(handler)).await?)
/// }
/// ```
pub fn esm_dynamodb<F, P, Fut, R, E>(function: F) -> EsmDynamoDb<F, P>
where
    F: Fn(LambdaEvent<P>) -> Fut + Send + Sync + 'static,
    P: DeserializeOwned + Send + 'static,
    Fut: Future<Output = Result<R, E>> + Send,
    R: Serialize,
    E: Into<Diagnostic> + fmt::Debug,
{
    EsmDynamoDb { esm: Esm { function, replies: ReplyReader::default() }, event: PhantomData }
        .report_batch_item_failures(crate::util::variables::reports_batch_item_failures())
}

impl<F, P, Fut, R, E> Handler for EsmDynamoDb<F, P>
where
    F: Fn(LambdaEvent<P>) -> Fut + Send + Sync + 'static,
    P: DeserializeOwned + Send + 'static,
    Fut: Future<Output = Result<R, E>> + Send,
    R: Serialize,
    E: Into<Diagnostic> + fmt::Debug,
{
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let source = EventSource::of(&batch, "");
        self.esm.deliver(&batch, |records| from_json(source.event(records))).await
    }

    fn memory(&self, bytes: usize) -> usize {
        bytes.saturating_mul(EVENT_GROWTH)
    }

    fn together(&self, batch: &Batch, done: usize) -> usize {
        in_next_event(batch, done)
    }

    /// As for [`Esm`].
    fn supports_transactions(&self) -> bool {
        false
    }

    fn supports_windows(&self) -> bool {
        false
    }

    fn supports_stream(&self, stream: &StreamName) -> bool {
        stream.table().is_some()
    }
}
