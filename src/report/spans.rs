//! The spans in which all work runs. Through them every log line, including a handler's, names its invocation, stream
//! and shard (§lines-say-where). With the feature `otel` they are also exported.
//!
//! A spawned task must take its span along (`in_current_span`, `instrument`).
#![cfg_attr(not(feature = "otel"), allow(dead_code, reason = "there is no export"))]

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{Span, error_span};

use crate::handler::Batch;
use crate::report::summary::Outcome;
use crate::source::StreamName;

/// The spans' target in log filters. They have the level ERROR, because lines of every level need them.
pub(crate) const TARGET: &str = "leasehold::span";

static EXPORT: OnceLock<&'static dyn SpanExport> = OnceLock::new();

/// Exports spans and the measurements that belong to them. The module `otel` implements it.
pub(crate) trait SpanExport: Sync {
    /// Called before a run reads a stream.
    fn start_run(&self, stream: &str, namespace: Option<&str>);
    /// The span of a handler call, which is disabled unless spans are exported.
    fn start_call(&self, batch: &Batch) -> Span;
    /// Records the duration of a call that the handler started.
    fn record_call(&self, batch: &Batch, outcome: SpanOutcome, duration: Duration);
    fn end(&self, span: &Span, outcome: SpanOutcome, records: Option<u64>);
}

/// How the work of a span ended, by the name that is exported.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SpanOutcome {
    Normal(&'static str),
    Error(&'static str),
}

/// Sets the export of this process. Later calls have no effect.
pub(crate) fn export_to(export: &'static dyn SpanExport) {
    EXPORT.get_or_init(|| export);
}

/// A run's work on one stream, or the work that belongs to no single stream. Only the former is exported.
pub(crate) fn run(invocation: &str, stream: Option<&StreamName>) -> Span {
    match stream {
        Some(stream) => error_span!(target: TARGET, "run", %invocation, stream = %stream.name()),
        None => error_span!(target: TARGET, "run", %invocation),
    }
}

/// The span of a run that starts to read `stream`.
pub(crate) fn start_run(invocation: &str, stream: &StreamName, namespace: Option<&str>) -> Span {
    if let Some(export) = EXPORT.get() {
        export.start_run(stream.name(), namespace);
    }
    run(invocation, Some(stream))
}

/// The work on a shard under one lease, within a run.
pub(crate) fn shard(shard: &str) -> Span {
    error_span!(target: TARGET, "shard", %shard)
}

/// Ends the exported span of a run on a stream.
pub(crate) fn end_run(span: &Span, has_failed: bool, records: u64) {
    use SpanOutcome::{Error, Normal};
    end(span, if has_failed { Error("failed") } else { Normal("succeeded") }, records);
}

/// Ends the exported span of a shard.
pub(crate) fn end_shard(span: &Span, outcome: Outcome, records: u64) {
    use SpanOutcome::{Error, Normal};
    let outcome = match outcome {
        Outcome::Released => Normal("released"),
        Outcome::Finished => Normal("finished"),
        Outcome::Left => Normal("left"),
        Outcome::Lost => Error("lost"),
        Outcome::Failed => Error("failed"),
    };
    end(span, outcome, records);
}

fn end(span: &Span, outcome: SpanOutcome, records: u64) {
    if let Some(export) = EXPORT.get() {
        export.end(span, outcome, Some(records));
    }
}

/// The span of one handler call.
pub(crate) struct CallSpan {
    span: Span,
    began: Instant,
}

impl CallSpan {
    pub(crate) fn start(batch: &Batch) -> Self {
        let span = EXPORT.get().map_or_else(Span::none, |export| export.start_call(batch));
        Self { span, began: Instant::now() }
    }

    pub(crate) fn span(&self) -> Span {
        self.span.clone()
    }

    /// Ends the span. The call's duration is recorded only if the handler `has_started` it.
    pub(crate) fn end(self, batch: &Batch, outcome: SpanOutcome, has_started: bool) {
        let Some(export) = EXPORT.get() else { return };
        if has_started {
            export.record_call(batch, outcome, self.began.elapsed());
        }
        export.end(&self.span, outcome, None);
    }
}
