//! Sends the exporters' requests with this crate's HTTP client, and logs their failures.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use async_trait::async_trait;
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use aws_smithy_types::body::SdkBody;
use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{Request, Response, Uri};
use http_body::Body;
use opentelemetry_http::{HttpClient, HttpError};
use prost::Message;
use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::settings::OtlpTarget;
use crate::aws::{PlainClient, causes};
use crate::engine::timing::LOG_INTERVAL;
use crate::time::SystemClock;
use crate::util::sync::lock;

/// The most bytes that are read of a response. A collector's has a few.
const MAX_RESPONSE: usize = 64 * 1024;

/// How often an idle connection is checked, and replaced if the pool is about to stop trusting it.
const CONNECTION_CHECK: Duration = Duration::from_secs(2);

/// Starts a runtime for the exporters' connections, which lasts as long as the process. The SDK's threads have none,
/// and on the program's runtime, exports would compete with lease renewals.
pub(super) fn start_runtime() -> io::Result<Handle> {
    let (sender, started) = std::sync::mpsc::channel();
    thread::Builder::new().name("otel-http".to_owned()).spawn(move || {
        match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                let _ = sender.send(Ok(runtime.handle().clone()));
                runtime.block_on(pending())
            }
            Err(error) => drop(sender.send(Err(error))),
        }
    })?;
    started.recv().map_err(io::Error::other)?
}

/// The HTTP client of one exporter.
#[derive(Clone, Debug)]
pub(super) struct OtlpTransport {
    client: PlainClient,
    url: Uri,
    runtime: Handle,
    timeout: Duration,
    warned_at: Arc<Mutex<Option<Instant>>>,
}

impl OtlpTransport {
    pub(super) fn new(runtime: Handle, target: &OtlpTarget) -> Self {
        Self {
            client: PlainClient::new(Arc::new(SystemClock)),
            url: target.url.clone(),
            runtime,
            timeout: target.timeout,
            warned_at: Arc::default(),
        }
    }

    /// Keeps a connection ready for the next export, until the handle is dropped.
    pub(super) fn stay_connected(&self) -> AbortOnDropHandle<()> {
        let client = self.client.clone();
        let url = self.url.clone();
        AbortOnDropHandle::new(self.runtime.spawn(async move {
            loop {
                // If the failure lasts, the next export logs it.
                let _ = client.connect(&url, CONNECTION_CHECK * 2).await;
                sleep(CONNECTION_CHECK).await;
            }
        }))
    }

    /// Logs a failed request, at most once in [`LOG_INTERVAL`].
    fn warn(&self, url: &Uri, error: &str) {
        let mut warned_at = lock(&self.warned_at);
        if warned_at.is_some_and(|at| at.elapsed() < LOG_INTERVAL) {
            return;
        }
        *warned_at = Some(Instant::now());
        // Without the query, which may hold a key.
        let url = url.to_string();
        let endpoint = url.split('?').next();
        tracing::warn!(
            event = "otel_export_failed",
            endpoint,
            error,
            "failed to export to the OpenTelemetry collector, so telemetry may be lost; check the collector and the \
             OTEL_EXPORTER_OTLP_* variables"
        );
    }
}

#[async_trait]
impl HttpClient for OtlpTransport {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let url = request.uri().clone();
        let client = self.client.clone();
        let limit = self.timeout;
        let sending = async move {
            let result = timeout(limit, send(client, request)).await;
            result.unwrap_or_else(|_| {
                Err(format!("no response within {} ms", limit.as_millis()).into())
            })
        };
        let result = self.runtime.spawn(sending).await?;
        // The body is never logged, because it may echo a credential.
        match &result {
            Ok(response) if response.status().is_success() => {
                if let count @ 1.. = rejected(response.body()) {
                    self.warn(
                        &url,
                        &format!("the collector rejected {count} spans or data points"),
                    );
                }
            }
            Ok(response) => self.warn(&url, &format!("HTTP status {}", response.status())),
            Err(error) => self.warn(&url, &causes(&**error)),
        }
        result
    }
}

/// The response to an export. OTLP gives spans and metrics the same field numbers.
#[derive(Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected: i64,
}

/// How many spans or data points a successful response rejects.
fn rejected(body: &[u8]) -> i64 {
    let partial = ExportResponse::decode(body).ok().and_then(|response| response.partial_success);
    partial.map_or(0, |partial| partial.rejected)
}

async fn send(
    client: PlainClient,
    mut request: Request<Bytes>,
) -> Result<Response<Bytes>, HttpError> {
    let length = request.body().len();
    request.headers_mut().insert(CONTENT_LENGTH, length.into());
    let request = HttpRequest::try_from(request.map(SdkBody::from))?;
    let (head, body) = client.call(request).await?.try_into_http1x()?.into_parts();
    let mut body = pin!(body);
    let mut bytes = Vec::new();
    while bytes.len() < MAX_RESPONSE
        && let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await
    {
        bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
    }
    Ok(Response::from_parts(head, bytes.into()))
}
