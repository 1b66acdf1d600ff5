//! `DescribeStreamConsumer` and `SubscribeToShard` through the SDK.
//!
//! The SDK signs and sends a subscription, and reports a refusal. The response's body is taken from it: the SDK would
//! buffer each event whole, and wait for the first one without a timeout.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use aws_sdk_kinesis::types::{ShardIteratorType, StartingPosition};
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::interceptors::Intercept;
use aws_smithy_runtime_api::client::interceptors::context::BeforeDeserializationInterceptorContextMut;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponents;
use aws_smithy_types::DateTime;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::config_bag::ConfigBag;
use http_body::Body;

use super::events::{EventDecoder, EventFault};
use super::fault::Call;
use super::{KinesisSource, control};
use crate::aws::{Meaning, SdkFailure, causes};
use crate::record::SequenceNumber;
use crate::source::fan_out::api::{
    ConsumerId, EventPart, Interruption, MayHold, RegisteredConsumer, ShardEvents,
};
use crate::source::{SourceError, SourceErrorKind, Start, StreamName};
use crate::util::sync::lock;

const SUBSCRIBE: &str = "SubscribeToShard";

impl KinesisSource {
    pub(super) async fn find_consumer(
        &self,
        stream: &StreamName,
        consumer: &ConsumerId,
    ) -> Result<Option<RegisteredConsumer>, SourceError> {
        let call = self.call("DescribeStreamConsumer", stream);
        let request = self.client(stream).describe_stream_consumer();
        let request = match consumer {
            ConsumerId::Arn(arn) => request.consumer_arn(arn),
            ConsumerId::Name { stream_arn, name } => {
                request.stream_arn(stream_arn).consumer_name(name)
            }
        };
        let send = || request.clone().customize().config_override(control()).send();
        let answer = match self.keys.signed(send).await.map_err(|error| SdkFailure::of_read(&error))
        {
            Ok(answer) => answer,
            Err(failure) if failure.meaning == Meaning::Missing => return Ok(None),
            Err(failure) => return Err(look_up_error(&call, consumer, &failure)),
        };
        let found = answer.consumer_description.filter(|found| !found.consumer_arn.is_empty());
        let found = found.ok_or_else(|| call.odd("the reply has no consumer ARN"))?;
        let status = found.consumer_status.as_str().to_owned();
        Ok(Some(RegisteredConsumer { arn: found.consumer_arn, status }))
    }

    pub(super) async fn open_subscription(
        &self,
        stream: &StreamName,
        consumer_arn: &str,
        shard: &str,
        start: &Start,
    ) -> Result<Box<dyn ShardEvents>, Interruption> {
        let call = Call { shard: Some(shard), ..self.call(SUBSCRIBE, stream) };
        let request = self.client(stream).subscribe_to_shard().consumer_arn(consumer_arn);
        let position = starting_position(start, |number| self.padding.apply(stream, shard, number));
        let request = request.shard_id(shard).set_starting_position(position);
        let body = TakenBody::default();
        let send = || request.clone().customize().interceptor(body.clone()).send();
        self.keys
            .signed(send)
            .await
            .map_err(|error| interruption(&call, &SdkFailure::of_read(&error)))?;
        let body = lock(&body.0).take().unwrap_or_else(SdkBody::empty);
        Ok(Box::new(ResponseEvents {
            body,
            decoder: EventDecoder::default(),
            stream: stream.clone(),
            shard: shard.to_owned(),
            region: call.region.to_owned(),
        }))
    }
}

/// The error of a failed `DescribeStreamConsumer`. IAM checks a look-up by name against the ARN without its timestamp.
fn look_up_error(call: &Call<'_>, consumer: &ConsumerId, failure: &SdkFailure) -> SourceError {
    let (Meaning::Denied, ConsumerId::Name { stream_arn, name }) = (failure.meaning, consumer)
    else {
        return call.failed(failure);
    };
    let arn = format!("{stream_arn}/consumer/{name}");
    let text = format!(
        "{call} is not allowed: {} ({failure})",
        failure.remedy(format!(
            "give the role kinesis:DescribeStreamConsumer on both {arn} and {arn}:*"
        ))
    );
    call.error(failure, text)
}

/// Never `None`: the builder fails only without a type.
fn starting_position(
    start: &Start,
    pad: impl Fn(&SequenceNumber) -> String,
) -> Option<StartingPosition> {
    let position = StartingPosition::builder();
    let position = match start {
        Start::TrimHorizon => position.r#type(ShardIteratorType::TrimHorizon),
        Start::AtTimestamp(time) => position
            .r#type(ShardIteratorType::AtTimestamp)
            .timestamp(DateTime::from_millis(time.as_millis())),
        Start::AfterSequenceNumber(sequence) => {
            position.r#type(ShardIteratorType::AfterSequenceNumber).sequence_number(pad(sequence))
        }
    };
    position.build().ok()
}

/// What a refusal, or an error within the event stream, means for a subscriber.
fn interruption(call: &Call<'_>, failure: &SdkFailure) -> Interruption {
    let transient =
        || SourceError::new(SourceErrorKind::Unavailable, format!("{call} failed: {failure}"));
    match failure.meaning {
        _ if failure.code.as_deref() == Some("ResourceInUseException") => {
            Interruption::InUse(transient())
        }
        Meaning::Missing => Interruption::NotFound(transient()),
        Meaning::MissingShard => Interruption::NotFound(call.failed(failure)),
        _ => Interruption::Failed(call.failed(failure)),
    }
}

/// Takes the body of a successful response, and leaves the SDK an empty one.
#[derive(Clone, Debug, Default)]
struct TakenBody(Arc<Mutex<Option<SdkBody>>>);

impl Intercept for TakenBody {
    fn name(&self) -> &'static str {
        "TakenBody"
    }

    fn modify_before_deserialization(
        &self,
        context: &mut BeforeDeserializationInterceptorContextMut<'_>,
        _: &RuntimeComponents,
        _: &mut ConfigBag,
    ) -> Result<(), BoxError> {
        let response = context.response_mut();
        if response.status().is_success() {
            *lock(&self.0) = Some(std::mem::replace(response.body_mut(), SdkBody::empty()));
        }
        Ok(())
    }
}

/// The events in a response's body.
struct ResponseEvents {
    body: SdkBody,
    decoder: EventDecoder,
    stream: StreamName,
    shard: String,
    region: String,
}

impl ResponseEvents {
    fn interrupted(&self, fault: EventFault) -> Interruption {
        let Self { stream, shard, region, .. } = self;
        let call = Call { action: SUBSCRIBE, stream, shard: Some(shard), region };
        match fault {
            EventFault::Service { code, message } => {
                interruption(&call, &SdkFailure::in_event_stream(&code, &message))
            }
            EventFault::Malformed(what) => Interruption::Failed(call.odd(&what)),
            EventFault::NoMemory => Interruption::NoMemory,
        }
    }
}

impl ShardEvents for ResponseEvents {
    fn poll_part(
        &mut self,
        context: &mut Context<'_>,
        may_hold: MayHold<'_>,
    ) -> Poll<Result<EventPart, Interruption>> {
        let fault = loop {
            match self.decoder.next_part(may_hold) {
                Ok(Some(part)) => return Poll::Ready(Ok(part)),
                Ok(None) => {}
                Err(fault) => break fault,
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => self.decoder.supply(frame.into_data().unwrap_or_default()),
                Some(Err(error)) => {
                    break EventFault::Malformed(format!(
                        "the response broke off: {}",
                        causes(&*error)
                    ));
                }
                None if self.decoder.is_between_events() => {
                    return Poll::Ready(Err(Interruption::Expired));
                }
                None => break EventFault::Malformed("the response ended within an event".into()),
            }
        };
        Poll::Ready(Err(self.interrupted(fault)))
    }
}
