//! Exports spans and metrics to an OpenTelemetry collector, over OTLP/HTTP.
//!
//! The standard `OTEL_*` variables configure it, and nothing is exported unless they name an endpoint. The entry
//! points in [`lambda`](crate::lambda) need no code for it. A service connects [`Telemetry`] itself:
//!
//! ```no_run
//! use std::time::Duration;
//! use leasehold::otel::Telemetry;
//! use leasehold::{CancellationToken, Environment, Error, Handler};
//! use tracing_subscriber::{EnvFilter, fmt, prelude::*, registry};
//!
//! async fn service(handler: impl Handler, stop: CancellationToken) -> Result<(), Error> {
//!     let telemetry = Telemetry::from_env()?;
//!     // The AWS SDK's events can quote the keys in a malformed profile file.
//!     let levels = EnvFilter::new("info,aws_config=off,aws_runtime::env_config=off");
//!     let log = fmt::layer().json().flatten_event(true).with_filter(levels);
//!     registry().with(log).with(telemetry.layer()).init();
//!
//!     let env = Environment::load().await?;
//!     let broker = env.broker(handler)?.observe(|metrics| telemetry.record(&metrics));
//!     let result = broker.run(env.run().stopped_by(stop)).await;
//!     telemetry.flush(Duration::from_secs(2)).await;
//!     result.map(drop)
//! }
//! ```
//!
//! Exports run on their own threads, behind bounded queues. A collector that is slow or down costs telemetry, and
//! never blocks a run. `docs/guides/opentelemetry.md` lists the spans, metrics and variables.

mod attributes;
mod flusher;
mod instruments;
mod pipelines;
mod queue;
mod settings;
mod transport;

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;

use self::pipelines::Pipelines;
use self::settings::Settings;
use crate::aws::is_from_transport;
use crate::report::metrics::StreamMetrics;
use crate::report::spans;
use crate::util::limit::ConfigError;

static TELEMETRY: OnceLock<Result<Telemetry, ConfigError>> = OnceLock::new();

/// The OpenTelemetry export of this process. See the [module](self) for an example.
///
/// If no endpoint is configured, or `OTEL_SDK_DISABLED` is `true`, it starts no thread and its methods do nothing.
pub struct Telemetry {
    pipelines: Pipelines,
    has_layer: AtomicBool,
}

impl Telemetry {
    /// Reads the `OTEL_*` variables and starts the exporters. Later calls return the same result.
    ///
    /// # Errors
    /// If an endpoint is set and a variable is invalid or asks for something unsupported, such as gRPC.
    pub fn from_env() -> Result<&'static Self, ConfigError> {
        let start = || {
            let variable =
                |name: &str| Some(std::env::var_os(name)?.to_string_lossy().into_owned());
            let settings = Settings::read(&variable)?;
            let pipelines = Pipelines::start(&settings).map_err(|error| {
                ConfigError::new(vec![format!("the OTLP exporter failed to start: {error}")])
            })?;
            Ok(Self { pipelines, has_layer: AtomicBool::new(false) })
        };
        let telemetry = TELEMETRY.get_or_init(start).as_ref().map_err(Clone::clone)?;
        spans::export_to(&telemetry.pipelines);
        Ok(telemetry)
    }

    /// A `tracing` layer that exports the run, shard and batch spans, and your own spans of level `INFO` and above.
    /// It exports no log events, which may quote a payload.
    ///
    /// Add it to your subscriber in a service, or in a Lambda function that installs its own subscriber.
    pub fn layer<S>(&self) -> impl Layer<S> + Send + Sync + use<S>
    where
        S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
    {
        self.has_layer.store(true, Ordering::Relaxed);
        self.pipelines.traces.as_ref().map(|traces| {
            tracing_opentelemetry::layer()
                .with_tracer(traces.tracer.clone())
                .with_location(false)
                .with_target(false)
                .with_threads(false)
                .with_tracked_inactivity(false)
                .with_filter(filter_fn(is_exported))
        })
    }

    /// Adds a report from [`Broker::observe`](crate::Broker::observe) to the metrics, and exports them in the
    /// background. The Lambda entry points do this already.
    pub fn record(&self, metrics: &StreamMetrics) {
        self.record_for_next_flush(metrics);
        if let Some(pipeline) = &self.pipelines.metrics {
            pipeline.sender.flusher.flush_in_background();
        }
    }

    pub(crate) fn record_for_next_flush(&self, metrics: &StreamMetrics) {
        if let Some(pipeline) = &self.pipelines.metrics {
            pipeline.instruments.add_report(metrics);
        }
    }

    /// Exports the finished spans and the metrics now. After `timeout` it logs a warning and returns, and the export
    /// continues in the background. It blocks no thread of the calling runtime.
    pub async fn flush(&self, timeout: Duration) {
        let flushes = join_all(self.pipelines.senders().map(|sender| sender.flusher.flush()));
        if tokio::time::timeout(timeout, flushes).await.is_err() {
            tracing::warn!(
                event = "otel_flush_timed_out",
                timeout_ms = timeout.as_millis() as u64,
                "the OpenTelemetry collector did not accept the last spans and metrics in time, so they may be \
                 late or lost; check the collector at OTEL_EXPORTER_OTLP_ENDPOINT"
            );
        }
        if let Some(traces) = &self.pipelines.traces {
            traces.counts.log_dropped();
        }
    }

    /// Keeps connections to the collector ready until the result is dropped.
    pub(crate) fn stay_connected(&self) -> impl Send + use<> {
        self.pipelines.senders().map(|sender| sender.transport.stay_connected()).collect::<Vec<_>>()
    }

    pub(crate) fn is_tracing(&self) -> bool {
        self.pipelines.traces.is_some()
    }

    /// Whether [`Telemetry::layer`] has been called.
    pub(crate) fn has_layer(&self) -> bool {
        self.has_layer.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Telemetry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Telemetry")
            .field("traces", &self.is_tracing())
            .field("metrics", &self.pipelines.metrics.is_some())
            .finish()
    }
}

fn is_exported(metadata: &Metadata<'_>) -> bool {
    if !metadata.is_span() {
        return false;
    }
    match (metadata.target(), metadata.name()) {
        // A run span without a stream only labels log lines.
        (spans::TARGET, "run") => metadata.fields().field("stream").is_some(),
        _ => *metadata.level() <= Level::INFO && !is_from_transport(metadata),
    }
}
