//! Assembles the SDK's providers and exporters.
//!
//! The batch span processor and the periodic reader are the SDK's thread-based ones. Its async variants deadlock when
//! they are flushed on a single-threaded runtime.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry::metrics::MeterProvider;
use opentelemetry::trace::TracerProvider;
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{
    MetricExporter, Protocol, SpanExporter, WithExportConfig, WithHttpConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::metrics::{PeriodicReader, SdkMeterProvider};
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use tokio::runtime::Handle;
use tracing::Span;

use super::attributes;
use super::flusher::Flusher;
use super::instruments::Instruments;
use super::queue::{BoundedQueue, SpanCounts};
use super::settings::{OtlpTarget, Settings};
use super::transport::{self, OtlpTransport};
use crate::handler::{Batch, Propagators};
use crate::report::spans::{SpanExport, SpanOutcome};

/// The exporters' default becomes JSON if any crate in the program enables opentelemetry-otlp's feature `http-json`.
const PROTOCOL: Protocol = Protocol::HttpBinary;

/// The running exporters. A signal that is turned off has none.
#[derive(Default)]
pub(super) struct Pipelines {
    pub(super) traces: Option<TracePipeline>,
    pub(super) metrics: Option<MetricPipeline>,
}

pub(super) struct TracePipeline {
    pub(super) tracer: SdkTracer,
    pub(super) counts: Arc<SpanCounts>,
    propagators: Propagators,
    sender: SignalSender,
}

pub(super) struct MetricPipeline {
    pub(super) instruments: Arc<Instruments>,
    pub(super) sender: SignalSender,
}

/// Each signal has its own thread and connection, so that neither waits for the other.
pub(super) struct SignalSender {
    /// Owns the SDK's provider. It ignores the result of a flush, because the transport logs failures.
    pub(super) flusher: Flusher,
    pub(super) transport: OtlpTransport,
}

type Started<T> = Result<T, Box<dyn Error>>;

impl Pipelines {
    pub(super) fn start(settings: &Settings) -> Started<Self> {
        if settings.traces.is_none() && settings.metrics.is_none() {
            return Ok(Self::default());
        }
        let runtime = transport::start_runtime()?;
        let resource = resource(settings);
        let traces = |target| TracePipeline::start(settings, target, &runtime, &resource);
        let metrics = |target| MetricPipeline::start(settings, target, &runtime, &resource);
        Ok(Self {
            traces: settings.traces.as_ref().map(traces).transpose()?,
            metrics: settings.metrics.as_ref().map(metrics).transpose()?,
        })
    }

    pub(super) fn senders(&self) -> impl Iterator<Item = &SignalSender> {
        let traces = self.traces.iter().map(|traces| &traces.sender);
        traces.chain(self.metrics.iter().map(|metrics| &metrics.sender))
    }
}

impl TracePipeline {
    fn start(
        settings: &Settings,
        target: &OtlpTarget,
        runtime: &Handle,
        resource: &Resource,
    ) -> Started<Self> {
        let transport = OtlpTransport::new(runtime.clone(), target);
        let exporter = SpanExporter::builder()
            .with_http()
            .with_protocol(PROTOCOL)
            .with_endpoint(target.url.to_string())
            .with_timeout(target.timeout)
            .with_http_client(transport.clone())
            .build()?;
        let counts = Arc::new(SpanCounts::default());
        let queue = BoundedQueue::new(exporter, settings.queued_spans, counts.clone());
        let provider = SdkTracerProvider::builder().with_resource(resource.clone());
        let provider = provider.with_span_processor(queue).build();
        let tracer = provider.tracer_with_scope(scope());
        let flusher = Flusher::start(move || drop(provider.force_flush()))?;
        let sender = SignalSender { flusher, transport };
        Ok(Self { tracer, counts, propagators: settings.propagators, sender })
    }
}

impl MetricPipeline {
    fn start(
        settings: &Settings,
        target: &OtlpTarget,
        runtime: &Handle,
        resource: &Resource,
    ) -> Started<Self> {
        let transport = OtlpTransport::new(runtime.clone(), target);
        let exporter = MetricExporter::builder()
            .with_http()
            .with_protocol(PROTOCOL)
            .with_endpoint(target.url.to_string())
            .with_timeout(target.timeout)
            .with_http_client(transport.clone())
            .build()?;
        let reader = PeriodicReader::builder(exporter).with_interval(settings.metric_interval);
        let provider = SdkMeterProvider::builder().with_resource(resource.clone());
        let provider = provider.with_reader(reader.build()).build();
        let instruments = Arc::new(Instruments::new(provider.meter_with_scope(scope())));
        let queued = instruments.clone();
        let flusher = Flusher::start(move || queued.export_with(|| drop(provider.force_flush())))?;
        Ok(Self { instruments, sender: SignalSender { flusher, transport } })
    }
}

impl SpanExport for Pipelines {
    fn start_run(&self, stream: &str, namespace: Option<&str>) {
        if let Some(metrics) = &self.metrics
            && metrics.instruments.add_stream(stream, namespace)
        {
            metrics.sender.flusher.flush_in_background();
        }
    }

    fn start_call(&self, batch: &Batch) -> Span {
        let start = |traces: &TracePipeline| attributes::start_call(batch, traces.propagators);
        self.traces.as_ref().map_or_else(Span::none, start)
    }

    fn record_call(&self, batch: &Batch, outcome: SpanOutcome, duration: Duration) {
        if let Some(metrics) = &self.metrics {
            // Without the shard, which would multiply the histogram's series.
            let mut attributes = attributes::messaging(batch);
            attributes.extend(attributes::error_type(outcome));
            metrics.instruments.record_call(duration, &attributes);
        }
    }

    fn end(&self, span: &Span, outcome: SpanOutcome, records: Option<u64>) {
        if self.traces.is_some() {
            attributes::end(span, outcome, records);
        }
    }
}

fn scope() -> InstrumentationScope {
    InstrumentationScope::builder("leasehold").with_version(env!("CARGO_PKG_VERSION")).build()
}

/// Describes this process. `OTEL_RESOURCE_ATTRIBUTES` overrides the defaults, and `OTEL_SERVICE_NAME` overrides both.
fn resource(settings: &Settings) -> Resource {
    let variable =
        |key: &'static str, name: &str| Some(KeyValue::new(key, std::env::var(name).ok()?));
    let mut resource = Resource::builder_empty()
        .with_service_name("leasehold")
        // Runs overlap. Without this, the cumulative counters of their processes would overwrite each other.
        .with_attribute(KeyValue::new("service.instance.id", uuid::Uuid::new_v4().to_string()));
    if let Ok(function) = std::env::var("AWS_LAMBDA_FUNCTION_NAME") {
        resource = resource
            .with_service_name(function.clone())
            .with_attributes([
                KeyValue::new("cloud.provider", "aws"),
                KeyValue::new("cloud.platform", "aws_lambda"),
                KeyValue::new("faas.name", function),
            ])
            .with_attributes(variable("cloud.region", "AWS_REGION"))
            .with_attributes(variable("faas.version", "AWS_LAMBDA_FUNCTION_VERSION"))
            .with_attributes(variable("faas.instance", "AWS_LAMBDA_LOG_STREAM_NAME"));
    }
    resource
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(
            settings.service_name.clone().map(|name| KeyValue::new("service.name", name)),
        )
        .build()
}
