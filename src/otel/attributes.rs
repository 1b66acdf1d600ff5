//! The attributes and status of exported spans.
//!
//! They are set on the OpenTelemetry span, not as `tracing` fields, so that log lines do not repeat them. None is
//! taken from a payload, a partition key or an error's text.

use opentelemetry::trace::{Status, TraceContextExt};
use opentelemetry::{Context, KeyValue};
use tracing::{Span, error_span};
use tracing_opentelemetry::OpenTelemetrySpanExt;

use crate::handler::{Batch, Propagators, TraceContext};
use crate::report::spans::{SpanOutcome, TARGET};

/// The consumer group of a reader without a lease namespace.
const DEFAULT_GROUP: &str = "default";

/// Starts the span of a handler call, as the root of its own trace with a link to the current shard span, and gives
/// the batch its trace context.
///
/// As children of the shard, the batches of a run would form one trace of many thousand spans, which backends
/// truncate. A sampler could only keep all of them or none, and in a service their root would never arrive.
pub(super) fn start_call(batch: &Batch, propagators: Propagators) -> Span {
    let span = error_span!(target: TARGET, "batch", otel.kind = "consumer");
    if span.set_parent(Context::new()).is_err() {
        // The subscriber has no OpenTelemetry layer, or has disabled the span.
        return span;
    }
    span.add_link(Span::current().context().span().span_context().clone());
    let context = span.context();
    let exported = context.span();
    let ids = exported.span_context();
    batch.set_trace(ids.is_valid().then(|| TraceContext {
        trace_id: u128::from_be_bytes(ids.trace_id().to_bytes()),
        span_id: u64::from_be_bytes(ids.span_id().to_bytes()),
        is_sampled: ids.is_sampled(),
        propagators,
    }));
    if exported.is_recording() {
        exported.set_attributes(of_call(batch));
    }
    span
}

/// The attributes of the messaging conventions that a call's span and its duration share.
pub(super) fn messaging(batch: &Batch) -> Vec<KeyValue> {
    let system = batch.stream().table().map_or("aws_kinesis", |_| "aws_dynamodb_streams");
    let group = batch.namespace().unwrap_or(DEFAULT_GROUP);
    vec![
        KeyValue::new("messaging.system", system),
        KeyValue::new("messaging.operation.name", "process"),
        KeyValue::new("messaging.operation.type", "process"),
        KeyValue::new("messaging.destination.name", batch.stream().name().to_owned()),
        KeyValue::new("messaging.consumer.group.name", group.to_owned()),
    ]
}

fn of_call(batch: &Batch) -> Vec<KeyValue> {
    let mut attributes = messaging(batch);
    attributes.extend([
        KeyValue::new("messaging.destination.partition.id", batch.shard().to_owned()),
        number("messaging.batch.message_count", batch.len() as u64),
        KeyValue::new("invocation", batch.invocation().to_owned()),
        KeyValue::new("stream", batch.stream().name().to_owned()),
        KeyValue::new("shard", batch.shard().to_owned()),
        number("records", batch.len() as u64),
    ]);
    attributes.extend(batch.behind_ms().map(|millis| number("behind_ms", millis)));
    for (key, record) in [("first_sequence", batch.first()), ("last_sequence", batch.last())] {
        attributes.extend(record.map(|record| KeyValue::new(key, record.sequence.to_string())));
    }
    attributes
}

pub(super) fn error_type(outcome: SpanOutcome) -> Option<KeyValue> {
    match outcome {
        SpanOutcome::Normal(_) => None,
        SpanOutcome::Error(name) => Some(KeyValue::new("error.type", name)),
    }
}

/// Records the outcome and ends the exported span. Waiting for the `tracing` span to close could miss the flush,
/// because any task that inherited the span keeps it open.
pub(super) fn end(span: &Span, outcome: SpanOutcome, records: Option<u64>) {
    let context = span.context();
    let span = context.span();
    let (SpanOutcome::Normal(name) | SpanOutcome::Error(name)) = outcome;
    span.set_attribute(KeyValue::new("outcome", name));
    span.set_attributes(records.map(|records| number("records", records)));
    if let Some(error_type) = error_type(outcome) {
        span.set_attribute(error_type);
        span.set_status(Status::error(name));
    }
    span.end();
}

fn number(key: &'static str, value: u64) -> KeyValue {
    KeyValue::new(key, i64::try_from(value).unwrap_or(i64::MAX))
}
