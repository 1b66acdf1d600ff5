//! The one invocation of a process, and what became of it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_loopback::runtime::{self, LambdaRuntime, Ticket};
use serde_json::Value;

use crate::timeline::Timeline;

/// The function's response to the invocation.
#[derive(Debug)]
pub struct Outcome {
    pub at: Duration,
    /// `None` if the function reported an error.
    pub summary: Option<Value>,
}

pub struct Invocation {
    runtime: LambdaRuntime,
    /// Set when the init phase ends.
    pub started: Arc<AtomicBool>,
    pub outcome: Arc<OnceLock<Outcome>>,
}

impl Invocation {
    /// Starts a runtime API that hands out `event`, with the timeline's deadline.
    pub async fn queue(timeline: Timeline, event: &str) -> Self {
        let runtime = LambdaRuntime::start().await;
        let deadline = timeline.epoch_ms.unsigned_abs() + timeline.deadline.as_millis() as u64;
        let ticket =
            runtime.queue(runtime::Invocation::written(event.into()).deadline_at(deadline));
        let started = Arc::default();
        let outcome = Arc::default();
        tokio::spawn(record(ticket, timeline, Arc::clone(&started), Arc::clone(&outcome)));
        Self { runtime, started, outcome }
    }

    /// The value of `AWS_LAMBDA_RUNTIME_API`.
    pub fn address(&self) -> SocketAddr {
        self.runtime.address()
    }
}

/// Ends at the latest when the runtime is dropped.
async fn record(
    ticket: Ticket,
    timeline: Timeline,
    started: Arc<AtomicBool>,
    outcome: Arc<OnceLock<Outcome>>,
) {
    started.store(ticket.started.await.is_ok(), Ordering::Relaxed);
    let summary = ticket.outcome.await.ok().and_then(Result::ok);
    outcome.get_or_init(|| Outcome { at: timeline.now(), summary });
}
