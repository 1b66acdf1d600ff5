//! Connects the function to the OpenTelemetry export. No problem with the export fails an invocation.

use std::time::Duration;

use tokio::time::Instant;
use tracing::Subscriber;
use tracing_subscriber::Layer;
use tracing_subscriber::registry::LookupSpan;

use crate::otel::Telemetry;
use crate::report::metrics::StreamMetrics;

/// The longest wait for the collector. With the timer's own delay, the reply is at most 300 ms late.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(250);

/// The time before the deadline that a flush leaves for the reply.
const REPLY_TIME: Duration = Duration::from_millis(150);

/// The layer for the function's own subscriber.
pub(super) fn layer<S>() -> impl Layer<S> + Send + Sync
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    Telemetry::from_env().ok().map(Telemetry::layer)
}

/// Whether the layer has been created. Before [`layer`] is called, only the program can have done that.
pub(super) fn has_layer() -> bool {
    Telemetry::from_env().is_ok_and(Telemetry::has_layer)
}

/// Logs why the export will not work as configured. `has_layer` says whether the installed subscriber has the layer.
pub(super) fn log_problems(has_layer: bool) {
    match Telemetry::from_env() {
        Err(error) => tracing::error!(
            event = "otel_settings_invalid",
            %error,
            "nothing is exported to OpenTelemetry until the OTEL_* variables are corrected; runs are not affected"
        ),
        Ok(telemetry) if telemetry.is_tracing() && !has_layer => tracing::warn!(
            event = "otel_layer_missing",
            "the program has its own tracing subscriber; add leasehold::otel::Telemetry::layer to it to export spans"
        ),
        Ok(_) => {}
    }
}

/// Keeps connections to the collector open until the result is dropped. With a distant collector, a handshake would
/// outlast the flush.
pub(super) fn stay_connected() -> impl Send {
    Telemetry::from_env().ok().map(Telemetry::stay_connected)
}

pub(super) fn record(metrics: &StreamMetrics) {
    let Ok(telemetry) = Telemetry::from_env() else { return };
    // A flush follows a run's last report. It would have to wait for an export that starts now.
    match metrics.failed_runs {
        Some(_) => telemetry.record_for_next_flush(metrics),
        None => telemetry.record(metrics),
    }
}

/// Exports what is queued, because Lambda freezes the process after the reply.
pub(super) async fn flush(deadline: Option<Instant>) {
    if let Ok(telemetry) = Telemetry::from_env() {
        telemetry.flush(flush_timeout(deadline, Instant::now())).await;
    }
}

fn flush_timeout(deadline: Option<Instant>, now: Instant) -> Duration {
    let left = deadline.map_or(Duration::MAX, |deadline| deadline.saturating_duration_since(now));
    left.saturating_sub(REPLY_TIME).min(FLUSH_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_leaves_time_for_the_reply() {
        let now = Instant::now();
        let millis = Duration::from_millis;
        for (left, timeout) in [(5_000, 250), (300, 150), (100, 0), (0, 0)] {
            assert_eq!(flush_timeout(Some(now + millis(left)), now), millis(timeout), "{left}");
        }
        assert_eq!(flush_timeout(Some(now), now + millis(1)), Duration::ZERO);
        assert_eq!(flush_timeout(None, now), millis(250));
    }
}
