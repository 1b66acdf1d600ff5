//! Replaces `telemetry.rs` in a build without the feature `otel`.

use tokio::time::Instant;
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Identity;

use crate::report::metrics::StreamMetrics;

pub(super) fn layer<S: Subscriber>() -> impl Layer<S> + Send + Sync {
    Identity::new()
}

pub(super) fn has_layer() -> bool {
    false
}

pub(super) fn log_problems(_: bool) {}

pub(super) fn stay_connected() -> impl Send {}

pub(super) fn record(_: &StreamMetrics) {}

pub(super) async fn flush(_: Option<Instant>) {}
