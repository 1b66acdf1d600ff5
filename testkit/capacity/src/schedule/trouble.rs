//! One invocation's view of Kinesis and the target, with a cause of lag that more runs would not cure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::{Request, StatusCode};
use serde_json::Value;

use crate::services::kinesis::Kinesis;
use crate::services::server::{Reply, Service, operation, reply};
use crate::services::target::Target;
use crate::stream::{HOT_KEY, Position};

/// The record at which a shard's trouble begins.
const TROUBLED: Position = Position { shard: 0, index: 1000 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    Poison,
    SlowTarget,
    /// Only the calls with the hot key are slow.
    SlowKey,
    Throttled,
}

pub struct TroubledKinesis {
    pub kinesis: Arc<Kinesis>,
    pub trouble: Option<Trouble>,
    /// Whether this invocation has read a shard.
    pub has_read: AtomicBool,
}

impl Service for TroubledKinesis {
    async fn call(&self, request: Request<Bytes>) -> Reply {
        let is_read = operation(&request) == "GetRecords";
        self.has_read.fetch_or(is_read, Ordering::Relaxed);
        let is_troubled = |at: Position| at.shard == TROUBLED.shard && at.index >= TROUBLED.index;
        if self.trouble == Some(Trouble::Throttled) && read_from(&request).is_some_and(is_troubled)
        {
            let error =
                r#"{"__type":"ProvisionedThroughputExceededException","message":"Rate exceeded"}"#;
            return reply(StatusCode::BAD_REQUEST, "application/x-amz-json-1.1", error);
        }
        self.kinesis.call(request).await
    }
}

fn read_from(request: &Request<Bytes>) -> Option<Position> {
    let input: Value = serde_json::from_slice(request.body()).ok()?;
    Position::parse(input["ShardIterator"].as_str()?.get(..56)?)
}

pub struct TroubledTarget(pub Arc<Target>, pub Option<Trouble>);

impl Service for TroubledTarget {
    async fn call(&self, request: Request<Bytes>) -> Reply {
        match self.1 {
            Some(Trouble::SlowTarget) => tokio::time::sleep(Duration::from_secs(1)).await,
            Some(Trouble::SlowKey) if String::from_utf8_lossy(request.body()).contains(HOT_KEY) => {
                tokio::time::sleep(Duration::from_secs(2)).await;
            }
            Some(Trouble::Poison)
                if String::from_utf8_lossy(request.body()).contains(&TROUBLED.to_string()) =>
            {
                let mut reply =
                    reply(StatusCode::OK, "application/json", r#"{"errorMessage":"poison"}"#);
                let error = HeaderValue::from_static("Unhandled");
                reply.headers_mut().insert("x-amz-function-error", error);
                return reply;
            }
            _ => {}
        }
        self.0.call(request).await
    }
}
