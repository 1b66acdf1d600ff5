//! Delivers a batch to a function in one or more requests, and interprets the replies. The function may run in Lambda,
//! or under the tool's Runtime API.

use super::failure;
pub(crate) use super::failure::failed as function_error;
use super::request::{REQUEST_LIMIT, fitting, next_request};
use crate::esm::EventSource;
use crate::handler::reply::ReplyReader;
use crate::handler::{Batch, Handled, HandlerError};

/// A function that takes the event of the event source mapping.
pub(crate) trait InvokedFunction: Sync {
    /// The text of a reply. It may hold resources, so it is dropped once it has been interpreted.
    type Reply: AsRef<[u8]> + Send + Sync;

    /// The function's name in messages.
    fn name(&self) -> &str;

    /// The event's `invokeIdentityArn`.
    fn identity_arn(&self) -> &str {
        ""
    }

    /// Whether the run has enough time left for another call.
    fn may_start(&self, _batch: &Batch) -> bool {
        true
    }

    /// Sends one event, and returns the reply. `rewrite` builds the event again if the request must be repeated, because
    /// keeping a copy of every event would take too much memory.
    fn call(
        &self,
        batch: &Batch,
        event: Vec<u8>,
        rewrite: impl Fn() -> Option<Vec<u8>> + Send + Sync,
    ) -> impl Future<Output = Result<Self::Reply, HandlerError>> + Send;
}

pub(crate) async fn deliver(
    function: &impl InvokedFunction,
    replies: &ReplyReader,
    batch: &Batch,
) -> Result<Handled, HandlerError> {
    let name = function.name();
    let source = EventSource::of(batch, function.identity_arn());
    let of_reply = |error| batch.with_request_id(error);
    let mut done = 0;
    // A window's final call has no records.
    while done < batch.len() || batch.window().is_some() {
        let request = next_request(&source, &batch[done..], REQUEST_LIMIT)
            .map_err(|unfit| failure::unfit(name, &unfit))?;
        let sent = &batch[done..][..request.records];
        let is_indivisible = batch.is_transactional() || batch.window().is_some();
        if is_indivisible && sent.len() < batch.len() {
            let text = "the records exceed the 6 MB of one request";
            return Err(HandlerError::too_many(text).payload_free());
        }
        if !function.may_start(batch) {
            return Ok(Handled::NotStarted);
        }
        let rewrite = || next_request(&source, sent, REQUEST_LIMIT).ok().map(|again| again.body);
        let reply = function.call(batch, request.body, rewrite).await?;
        if batch.is_transactional() {
            return replies.writes(name, batch, reply.as_ref()).await.map_err(of_reply);
        }
        if batch.window().is_some() {
            return replies.handled(name, batch, reply.as_ref()).await.map_err(of_reply);
        }
        let failed = replies.failed(name, batch, sent, reply.as_ref()).await.map_err(of_reply)?;
        drop(reply);
        if !failed.is_empty() {
            return Ok(Handled::Failed(failed));
        }
        done += sent.len();
        batch.done_to(done);
    }
    Ok(Handled::All)
}

/// The number of records in the request that follows the first `done` records of `batch`.
pub(crate) fn next_request_len(batch: &Batch, done: usize, identity_arn: &str) -> usize {
    let source = EventSource::of(batch, identity_arn);
    fitting(&source, &batch[done..], REQUEST_LIMIT).unwrap_or_default()
}
