//! The calls that enhanced fan-out adds to `check`.

use std::collections::HashMap;

use super::{Access, Probe};
use crate::aws::Meaning;
use crate::cli::operator::retry::retry;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::source::fan_out::api::{Interruption, RegisteredConsumer};
use crate::source::fan_out::choice::ConsumerChoice;
use crate::source::{SourceError, Start, StreamName};

/// A subscription to a real shard would take it from the run that reads it (§check-changes-nothing).
const NO_SHARD: &str = "shardId-999999999999";

/// How the probes name the consumer of this `stream`.
pub(crate) fn consumer_resource(stream: &StreamName) -> String {
    format!("the consumer of stream {stream}")
}

/// `variables` are the function's.
pub(crate) async fn probes(
    contexts: &[StreamContext],
    variables: &HashMap<String, String>,
) -> Vec<Probe> {
    let setting = variables.get("LEASEHOLD_CONSUMER").filter(|text| !text.trim().is_empty());
    let Some(setting) = setting else { return Vec::new() };
    let mut probes = Vec::new();
    for context in contexts {
        let resource = consumer_resource(&context.stream);
        let consumer = find_consumer(context, setting).await;
        let access = match &consumer {
            Ok(consumer) => try_subscription(context, consumer).await,
            Err(_) => Access::Untried,
        };
        probes.push(Probe::of("kinesis:DescribeStreamConsumer", &resource, &consumer));
        probes.push(Probe { action: "kinesis:SubscribeToShard", resource, access });
    }
    probes
}

async fn find_consumer(
    context: &StreamContext,
    setting: &str,
) -> Result<RegisteredConsumer, ToolError> {
    let source = &context.source;
    let stream = &context.stream;
    // A failure of this call has its own line.
    let stream_arn = retry(|| source.describe(stream)).await.unwrap_or_default().arn;
    let id = ConsumerChoice::select(setting, stream, &stream_arn)
        .map_err(|error| ToolError::new(Exit::Usage, error.to_string()))?;
    let found = retry(|| source.describe_consumer(stream, &id)).await?;
    found.ok_or_else(|| ToolError::new(Exit::NotFound, id.missing(stream).to_string()))
}

async fn try_subscription(context: &StreamContext, consumer: &RegisteredConsumer) -> Access {
    let RegisteredConsumer { arn, status } = consumer;
    let subscribe = || async {
        match context
            .source
            .subscribe_to_shard(&context.stream, arn, NO_SHARD, &Start::TrimHorizon)
            .await
        {
            Err(Interruption::Failed(error)) if !is_rejection(&error) => Err(error),
            _ => Ok(()),
        }
    };
    match retry(subscribe).await {
        Err(error) => Access::Failed(error),
        Ok(()) if consumer.is_active() => Access::Likely,
        Ok(()) => Access::Failed(ToolError::new(
            Exit::Failed,
            format!("the consumer {arn} is {status}, so runs poll: check again when it is ACTIVE"),
        )),
    }
}

/// Whether Kinesis rejected the request as invalid, which it does after checking permissions.
fn is_rejection(error: &SourceError) -> bool {
    error.meaning == Some(Meaning::Invalid)
}
