//! DynamoDB Streams in process, with the behaviour that public stand-ins lack: roll-over, splits, paged and
//! inconsistent listings, empty pages and trimming.
//!
//! A [`Streams`] answers the three calls of a reader, and `DescribeTable` for its own tables. It stores no table that
//! could be queried: a test makes its changes through a [`Table`]. Time is tokio's, so a test with a paused clock can
//! call [`Streams::answer`] without a network; [`Streams::serve`] listens on loopback.

mod api;
mod log;
mod table;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::time::Instant;

pub use self::log::Listing;
use self::log::Stream;
pub use self::table::Table;
use crate::server::Server;

/// How the service differs from AWS, as other stand-ins do.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The time at the start; the system's if absent.
    pub epoch: Option<SystemTime>,
    /// Rejects `AT_TIMESTAMP`.
    pub rejects_timestamps: bool,
    /// Ignores the filter `CHILD_SHARDS`.
    pub ignores_filter: bool,
    /// Pads sequence numbers with zeros to 26 digits, and accepts them only so.
    pub pads_sequences: bool,
}

/// A reply: its HTTP status and JSON body.
#[derive(Debug)]
pub struct Reply {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Bytes,
}

impl Reply {
    fn ok(body: impl ToString) -> Self {
        Self { status: 200, body: body.to_string().into() }
    }

    fn error(code: &str, message: &str) -> Self {
        let kind = format!("com.amazonaws.dynamodb.v20120810#{code}");
        let status = if code == "InternalServerError" { 500 } else { 400 };
        Self { status, body: json!({ "__type": kind, "message": message }).to_string().into() }
    }
}

/// A call that the service received.
#[derive(Clone, Debug)]
pub struct Call {
    /// The operation, such as `GetRecords`.
    pub operation: String,
    /// The request.
    pub request: Value,
    /// When it came.
    pub at: Instant,
}

/// Every `every`th call of an operation fails with `code`.
#[derive(Debug)]
struct Fault {
    every: usize,
    code: String,
    seen: usize,
}

#[derive(Debug)]
struct State {
    options: Options,
    started: (Instant, Duration),
    /// All streams that ever existed, oldest first.
    streams: Vec<Stream>,
    calls: Vec<Call>,
    faults: BTreeMap<String, Fault>,
}

impl State {
    /// The time since 1970.
    fn now(&self) -> Duration {
        self.started.1 + self.started.0.elapsed()
    }

    fn injected_fault(&mut self, operation: &str) -> Option<Reply> {
        let fault = self.faults.get_mut(operation)?;
        fault.seen += 1;
        fault.seen.is_multiple_of(fault.every).then(|| Reply::error(&fault.code, "injected"))
    }
}

/// The service. Clones share it.
#[derive(Clone, Debug)]
pub struct Streams(Arc<Mutex<State>>);

impl Streams {
    /// A service without tables.
    pub fn new(options: Options) -> Self {
        let epoch = options.epoch.unwrap_or_else(SystemTime::now);
        let started = (Instant::now(), epoch.duration_since(UNIX_EPOCH).unwrap_or_default());
        let (streams, calls, faults) = Default::default();
        Self(Arc::new(Mutex::new(State { options, started, streams, calls, faults })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// The service's time.
    pub fn now(&self) -> SystemTime {
        UNIX_EPOCH + self.state().now()
    }

    /// Answers a request whose `X-Amz-Target` is `target`.
    pub fn answer(&self, target: &str, body: &[u8]) -> Reply {
        let operation = target.rsplit('.').next().unwrap_or_default();
        let Ok(request) = serde_json::from_slice::<Value>(body) else {
            return Reply::error("SerializationException", "the request is not JSON");
        };
        let mut state = self.state();
        let reply = match state.injected_fault(operation) {
            Some(fault) => fault,
            None => api::answer(&state, operation, &request).unwrap_or_else(|error| error),
        };
        state.calls.push(Call { operation: operation.to_owned(), request, at: Instant::now() });
        reply
    }

    /// From now on, every `every`th call of `operation` fails with the error `code`.
    pub fn fail(&self, operation: &str, every: usize, code: &str) {
        let fault = Fault { every, code: code.to_owned(), seen: 0 };
        self.state().faults.insert(operation.to_owned(), fault);
    }

    /// Ends all failures.
    pub fn heal(&self) {
        self.state().faults.clear();
    }

    /// The calls of `operation` so far.
    pub fn calls(&self, operation: &str) -> Vec<Call> {
        self.state().calls.iter().filter(|call| call.operation == operation).cloned().collect()
    }

    /// Listens on a free port of loopback.
    pub async fn serve(&self) -> StreamsServer {
        let service = self.clone();
        let answer = move |headers: HeaderMap, body: Bytes| async move {
            let target = headers.get("x-amz-target").and_then(|target| target.to_str().ok());
            let Reply { status, body } = service.answer(target.unwrap_or_default(), &body);
            let status = StatusCode::from_u16(status).expect("a valid status");
            (status, [("content-type", "application/x-amz-json-1.0")], body)
        };
        StreamsServer(Server::router(None, Router::new().fallback(answer)).await)
    }
}

/// A [`Streams`] on loopback, gone when dropped.
#[derive(Debug)]
pub struct StreamsServer(Server);

impl StreamsServer {
    /// `http://127.0.0.1:port`, for `AWS_ENDPOINT_URL_DYNAMODB_STREAMS`.
    pub fn url(&self) -> String {
        self.0.url()
    }
}
