//! Counts the spans that are lost, because the queue is full or their export fails.
//!
//! The SDK's batch processor drops spans without exposing a count. So [`BoundedQueue`] enforces the same limit in
//! front of it, and the SDK's own queue never overflows.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use opentelemetry::Context;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor};
use tokio::time::Instant;

use crate::engine::timing::LOG_INTERVAL;
use crate::util::sync::lock;

#[derive(Debug, Default)]
pub(super) struct SpanCounts {
    queued: AtomicUsize,
    /// Since the last warning.
    dropped: AtomicUsize,
    logged_at: Mutex<Option<Instant>>,
}

impl SpanCounts {
    /// Logs the spans that were dropped since the last warning, if any.
    pub(super) fn log_dropped(&self) {
        let spans = self.dropped.swap(0, Relaxed);
        if spans > 0 {
            *lock(&self.logged_at) = Some(Instant::now());
            tracing::warn!(
                event = "otel_spans_dropped",
                spans,
                "spans were dropped because the queue was full or their export failed; check the collector, or \
                 sample fewer batches with OTEL_TRACES_SAMPLER"
            );
        }
    }

    fn is_log_due(&self) -> bool {
        lock(&self.logged_at).is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
    }
}

/// The SDK's batch processor, behind a limit that counts what it drops.
#[derive(Debug)]
pub(super) struct BoundedQueue {
    processor: BatchSpanProcessor,
    limit: usize,
    counts: Arc<SpanCounts>,
}

impl BoundedQueue {
    /// `limit` must not exceed the size of the SDK's queue.
    pub(super) fn new(
        exporter: impl SpanExporter + 'static,
        limit: usize,
        counts: Arc<SpanCounts>,
    ) -> Self {
        let exporter = CountingExporter { exporter, counts: counts.clone() };
        Self { processor: BatchSpanProcessor::builder(exporter).build(), limit, counts }
    }
}

impl SpanProcessor for BoundedQueue {
    fn on_start(&self, span: &mut Span, context: &Context) {
        self.processor.on_start(span, context);
    }

    /// Does not log: it may be called from within the `tracing` subscriber.
    fn on_end(&self, span: SpanData) {
        let SpanCounts { queued, dropped, .. } = &*self.counts;
        if queued.fetch_add(1, Relaxed) < self.limit {
            self.processor.on_end(span);
        } else {
            queued.fetch_sub(1, Relaxed);
            dropped.fetch_add(1, Relaxed);
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.processor.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.processor.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.processor.set_resource(resource);
    }
}

#[derive(Debug)]
struct CountingExporter<E> {
    exporter: E,
    counts: Arc<SpanCounts>,
}

impl<E: SpanExporter> SpanExporter for CountingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        self.counts.queued.fetch_sub(spans, Relaxed);
        let result = self.exporter.export(batch).await;
        if result.is_err() {
            self.counts.dropped.fetch_add(spans, Relaxed);
        }
        if self.counts.is_log_due() {
            self.counts.log_dropped();
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
