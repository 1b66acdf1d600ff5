//! A handler that invokes a Lambda function of the user's, as AWS's own Kinesis event source mapping
//! (ESM) does.

mod failure;
pub(crate) mod name;
mod refusal;
mod request;
mod sent;

use std::sync::Arc;
use std::time::Duration;

use aws_sdk_lambda::Client;
use aws_sdk_lambda::config::{Region, StalledStreamProtectionConfig};
use aws_sdk_lambda::error::SdkError;
use aws_sdk_lambda::operation::RequestId;
use aws_sdk_lambda::operation::invoke::{InvokeError, InvokeOutput};
use aws_sdk_lambda::primitives::Blob;
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use tokio::time::{Instant, sleep};

use self::failure::Named;
use self::name::FunctionName;
use self::refusal::Refusal;
use self::request::{REQUEST_LIMIT, fitting, next_request};
use self::sent::SendWatch;
use super::reply::ReplyReader;
use super::{Batch, Handled, Handler, HandlerError};
use crate::aws::{Keys, SdkFailure, no_retries, timeouts};
use crate::destination::FunctionReply;
use crate::esm::{EventSource, base64_len};

/// How long beyond the function's own time-out an answer may take: Lambda counts neither the start of
/// a new instance nor the way there and back.
const GRACE: Duration = Duration::from_secs(30);

/// The longest time-out that a function can have: on managed instances.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(5_400);

/// What says in a reply that the function itself failed, and which version of it ran.
const FUNCTION_ERROR: &str = "x-amz-function-error";
const EXECUTED_VERSION: &str = "x-amz-executed-version";

/// What a [`LambdaTarget`] may know about the function.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LambdaTargetOptions {
    /// The function's time-out (`LEASEHOLD_TARGET_TIMEOUT_MS`). A call is started only where the time
    /// left of the run covers it: a call cannot be stopped, so one that outlives the run would have
    /// its records handled by the next run at the same time. Where a reply is lost, the call fails only
    /// when this time is over, so that the next one does not come beside it. `None`: calls are started while
    /// any time is left, and again at once, and both may happen.
    pub timeout: Option<Duration>,
    /// What the event says in `invokeIdentityArn`: the ESM names the function's role there. By default
    /// empty, as this process is told its role by nobody.
    pub identity_arn: String,
}

/// Invokes a function with the ESM's Kinesis event, so that a handler for that works unchanged.
///
/// **The event** is the ESM's; a record without a partition key has `null` there. A request is at most
/// 6,000,000 bytes, so a batch may take several, one after the other; what the earlier ones hold stays
/// done if a later one fails. A record that is too large for a request of its own (from about 4.4 MB)
/// fails, and its text says so.
///
/// **KPL aggregates** come whole, as from the ESM, unless [`Subscription::deaggregate`](crate::Subscription::deaggregate)
/// is set. So does one that another handler has partly done: its first user records are then delivered again.
///
/// **The reply** is read as the ESM reads it with `ReportBatchItemFailures`:
/// `{"batchItemFailures":[{"itemIdentifier":"SEQUENCE"}]}` names the records that failed. Without that
/// key, or with `null` or an empty list there, all is done, whatever else the reply says; an identifier
/// that is empty, absent, or of no record in the request fails all of it. A key that differs only in
/// case is another key, as it is to the ESM: all is done, and a warning says so once a run.
///
/// **A try** is what the function may have worked on: an error of its own, a reply that makes no sense,
/// a time-out or a connection that is lost after the request was sent. A call that Lambda refuses, for
/// whatever reason, or that is never sent, is none: [`HandlerError::unavailable`]. A request that is
/// refused for its size is made again of half the records.
///
/// Nothing is sent again here: whoever calls this handler does that, and the SDK's own retries are off,
/// as a call that timed out may still run.
///
/// **A long call** is silent until the function answers, and NAT gateways and VPC endpoints forget a
/// connection that was silent for 350 s. The function of this crate keeps its connections to Lambda
/// alive; a client of your own has to (TCP keep-alive, which the SDK's default client leaves off).
///
/// **Documents** of what is given up name the function by its whole ARN. What a bare name leaves out is
/// that of the stream (its account), so give the ARN where the stream is another account's.
#[derive(Clone, Debug)]
pub struct LambdaTarget {
    client: Client,
    keys: Keys,
    function: String,
    options: LambdaTargetOptions,
    replies: Arc<ReplyReader>,
}

impl LambdaTarget {
    /// Invokes `function`, a name or an ARN, through a client like this one.
    ///
    /// The client's endpoint and credentials are kept; its retries and timeouts are replaced, and its
    /// region by the function's, where an ARN names that.
    pub fn new(client: &Client, function: impl Into<String>, options: LambdaTargetOptions) -> Self {
        let function = function.into();
        let longest = options.timeout.unwrap_or(LONGEST_TIMEOUT).saturating_add(GRACE);
        let keys = Keys::kept_in(client.config().identity_cache());
        let mut config = client
            .config()
            .to_builder()
            .identity_cache(keys.clone())
            .retry_config(no_retries())
            .timeout_config(timeouts(longest))
            // A connection is quiet for as long as the function works.
            .stalled_stream_protection(StalledStreamProtectionConfig::disabled());
        if let Some(region) = FunctionName::parse(&function).and_then(|name| name.region()) {
            config = config.region(Region::new(region.to_owned()));
        }
        let client = Client::from_conf(config.build());
        Self { client, keys, function, options, replies: Arc::default() }
    }

    /// Whether a call may be started with this much time left.
    fn fits(&self, left: Option<Duration>) -> bool {
        match (left, self.options.timeout) {
            (None, _) => true,
            (Some(left), Some(timeout)) => left >= timeout,
            (Some(left), None) => !left.is_zero(),
        }
    }

    fn place<'a>(&'a self, batch: &'a Batch) -> EventSource<'a> {
        EventSource::new(batch.shard(), batch.stream_arn(), &self.options.identity_arn)
    }

    fn region(&self) -> Option<&str> {
        self.client.config().region().map(Region::as_ref)
    }

    /// Invokes the function and waits for its reply. `written` writes the event once more, where the call
    /// was refused before it was made: a copy of each event would be too much memory for that.
    async fn invoke(
        &self,
        batch: &Batch,
        event: Vec<u8>,
        written: impl Fn() -> Option<Vec<u8>> + Send + Sync,
    ) -> Result<Vec<u8>, HandlerError> {
        // What an earlier request of this batch was told says nothing of this one.
        batch.replied(None);
        let mut event = Some(event);
        let mut sent = SendWatch::default();
        let send = || {
            sent = SendWatch::default();
            let payload = event.take().or_else(&written).map(Blob::new);
            let call = self.client.invoke().function_name(&self.function).set_payload(payload);
            call.customize().interceptor(sent.clone()).send()
        };
        let called = self.keys.signed(send).await.map_err(|error| {
            let sent_at = sent.at();
            let problem = self.problem(batch, &error, sent_at.is_some());
            // One that has answered is at work no more, whatever became of its answer.
            (problem, sent_at.filter(|_| error.raw_response().is_none()))
        });
        let output = match called {
            Ok(output) => output,
            Err((problem, may_run)) => {
                if let Some(sent_at) = may_run {
                    self.let_end(sent_at).await;
                }
                return Err(problem);
            }
        };
        let request_id = output.request_id().map(str::to_owned);
        let InvokeOutput { function_error, payload, executed_version, .. } = output;
        let payload = payload.map(Blob::into_inner).unwrap_or_default();
        batch.replied(Some(FunctionReply {
            executed_version: executed_version.map(Into::into),
            function_error: function_error.as_deref().map(Into::into),
        }));
        match function_error {
            None => Ok(payload),
            Some(kind) => {
                Err(failure::failed(&self.function, &kind, request_id.as_deref(), &payload))
            }
        }
    }

    /// Waits until a function has ended that was called at this time and may still be at work: it cannot be
    /// stopped, and the next call would be at work on the same records beside it (§call-fits-the-run).
    ///
    /// The end of the run cuts this short, as it does a call. Of a function whose time-out is not known,
    /// nothing tells when it has ended: it may be in a moment, or in 15 minutes.
    async fn let_end(&self, sent_at: Instant) {
        if let Some(timeout) = self.options.timeout {
            sleep(timeout.saturating_sub(sent_at.elapsed())).await;
        }
    }

    /// What a call without a good reply has failed with.
    fn problem(
        &self,
        batch: &Batch,
        error: &SdkError<InvokeError, HttpResponse>,
        was_sent: bool,
    ) -> HandlerError {
        let arn = self.function_arn(batch.stream_arn());
        let (name, arn) = (self.function.as_str(), arn.as_deref());
        let function = Named { name, arn, region: self.region() };
        let failure = SdkFailure::of(error);
        match error {
            SdkError::ServiceError(answer) if of_function(answer.raw()).is_some() => {
                let raw = answer.raw();
                let header = |name| raw.headers().get(name);
                batch.replied(Some(FunctionReply {
                    executed_version: header(EXECUTED_VERSION).map(Into::into),
                    function_error: of_function(raw).map(Into::into),
                }));
                let word = of_function(raw).unwrap_or_default();
                let payload = raw.body().bytes().unwrap_or_default();
                failure::failed(name, word, raw.request_id(), payload)
            }
            SdkError::ServiceError(answer) => {
                let status = answer.raw().status().as_u16();
                failure::refused(function, Refusal::of(&failure, status), &failure)
            }
            // The headers show a refusal, even though the body was lost.
            SdkError::ResponseError(answer) if is_refusal(answer.raw()) => {
                let status = answer.raw().status().as_u16();
                failure::refused(function, Refusal::of(&failure, status), &failure)
            }
            _ if was_sent => failure::unanswered(function, self.options.timeout, &failure),
            _ => failure::unsent(function, &failure),
        }
    }
}

/// The word for a function that failed, in a reply with a status of any kind.
fn of_function(reply: &HttpResponse) -> Option<&str> {
    reply.headers().get(FUNCTION_ERROR)
}

/// Whether a reply's headers show that the function was not started.
fn is_refusal(reply: &HttpResponse) -> bool {
    !reply.status().is_success() && of_function(reply).is_none()
}

impl Handler for LambdaTarget {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let place = self.place(&batch);
        let mut done = 0;
        while done < batch.len() {
            let request = next_request(&place, &batch[done..], REQUEST_LIMIT)
                .map_err(|unfit| failure::unfit(&self.function, &unfit))?;
            let sent = &batch[done..][..request.records];
            if !self.fits(batch.time_left()) {
                return Ok(Handled::NotStarted);
            }
            let written = || next_request(&place, sent, REQUEST_LIMIT).ok().map(|again| again.body);
            let reply = self.invoke(&batch, request.body, written).await?;
            let failed = self.replies.failed(&self.function, &batch, sent, &reply)?;
            if !failed.is_empty() {
                return Ok(Handled::Failed(failed));
            }
            done += sent.len();
            batch.done_to(done);
        }
        Ok(Handled::All)
    }

    fn function_arn(&self, stream_arn: &str) -> Option<String> {
        FunctionName::parse(&self.function)?.arn(self.region(), stream_arn)
    }

    /// A request holds the records once more, as base64.
    fn memory(&self, bytes: usize) -> usize {
        base64_len(bytes).min(REQUEST_LIMIT)
    }

    fn time(&self) -> Option<Duration> {
        self.options.timeout
    }

    /// What the next request holds.
    fn together(&self, batch: &Batch, done: usize) -> usize {
        fitting(&self.place(batch), &batch[done..], REQUEST_LIMIT).unwrap_or_default()
    }

    fn deaggregate(&self) -> bool {
        false
    }
}

#[cfg(test)]
mod tests;
