//! A minimal Lambda runtime API that hands out one invocation.

use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::{Request, StatusCode};
use serde_json::Value;

use crate::services::server::{Reply, Service, reply};
use crate::timeline::Timeline;

const FUNCTION_ARN: &str = "arn:aws:lambda:us-east-1:123456789012:function:shard-processor";
const REQUEST_ID: &str = "00000000-0000-4000-8000-000000000001";

/// The function's response to the invocation.
#[derive(Debug)]
pub struct Outcome {
    pub at: Duration,
    pub is_error: bool,
    pub body: Value,
}

pub struct RuntimeApi {
    timeline: Timeline,
    event: &'static str,
    /// Set when the init phase ends.
    pub invoked: Arc<AtomicBool>,
    pub outcome: OnceLock<Outcome>,
}

impl RuntimeApi {
    pub fn new(timeline: Timeline) -> Self {
        Self::with_event(timeline, "{}")
    }

    pub fn with_event(timeline: Timeline, event: &'static str) -> Self {
        Self { timeline, event, invoked: Arc::default(), outcome: OnceLock::new() }
    }

    fn invocation(&self) -> Reply {
        let deadline = self.timeline.epoch_ms + self.timeline.deadline.as_millis() as i64;
        let mut reply = reply(StatusCode::OK, "application/json", self.event);
        let headers = reply.headers_mut();
        headers.insert("lambda-runtime-aws-request-id", HeaderValue::from_static(REQUEST_ID));
        headers
            .insert("lambda-runtime-invoked-function-arn", HeaderValue::from_static(FUNCTION_ARN));
        headers.insert("lambda-runtime-deadline-ms", deadline.into());
        reply
    }
}

impl Service for RuntimeApi {
    async fn call(&self, request: Request<Bytes>) -> Reply {
        let path = request.uri().path();
        if path.ends_with("/next") {
            if self.invoked.swap(true, Ordering::Relaxed) {
                // There is no second invocation. The trial ends this wait by closing the server.
                std::future::pending::<()>().await;
            }
            return self.invocation();
        }
        self.outcome.get_or_init(|| Outcome {
            at: self.timeline.now(),
            is_error: path.ends_with("/error"),
            body: serde_json::from_slice(request.body()).unwrap_or_default(),
        });
        reply(StatusCode::ACCEPTED, "application/json", "{}")
    }
}
