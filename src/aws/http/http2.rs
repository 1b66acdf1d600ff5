//! Requests over an HTTP/2 connection.
//!
//! This uses h2 directly. hyper's wrapper would add a task per connection and one or two per request.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_types::body::SdkBody;
use bytes::Bytes;
use h2::client::{Builder, Connection, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE};
use http::request::Parts;
use http::{Method, Request, Response};
use http_body::Body;

use super::connect::Transport;
use super::cork::Corked;
use super::error::SendError;

/// The most that one response buffers. The window is reopened when half of it has been read, so at a round
/// trip of 20 ms a stream carries at least 6.5 MB/s. A shard's 2 MiB/s are 2.8 MB/s in base64.
pub(super) const STREAM_WINDOW: u32 = 256 * 1024;

/// How many unread responses exhaust a [shared](Windows::SHARED) window, and would stall any other on their connection.
pub(super) const FULL_WINDOWS: u32 = 16;

/// The most bytes that one response buffers, and that all on one connection do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows {
    pub(super) stream: u32,
    connection: u32,
}

impl Windows {
    pub(super) const SHARED: Self =
        Self { stream: STREAM_WINDOW, connection: FULL_WINDOWS * STREAM_WINDOW };

    /// The connection has the protocol's largest window, so unread responses stall no other. Each therefore buffers
    /// less, which still carries 16 MB/s at a region's round trip of 2 ms.
    pub(super) const INDEPENDENT: Self = Self { stream: 64 * 1024, connection: u32::MAX >> 1 };
}

/// Four times the default: each frame costs a lock and a wake-up.
const MAX_FRAME: u32 = 64 * 1024;

const MAX_HEADER_LIST: u32 = 64 * 1024;

/// The half of a connection that does its I/O.
pub(super) struct Http2Driver {
    connection: Connection<Corked, Bytes>,
    transport: Corked,
}

impl Http2Driver {
    pub(super) fn stream_limit(&self) -> usize {
        self.connection.max_concurrent_send_streams()
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        let closed = Pin::new(&mut self.connection).poll(context);
        self.transport.uncork(context);
        closed
    }
}

#[derive(Clone)]
pub(super) struct Http2Sender(SendRequest<Bytes>);

/// Starts HTTP/2 and waits for the server's SETTINGS, so that no request is sent on a guessed stream limit.
pub(super) async fn handshake(
    transport: Box<dyn Transport>,
    windows: Windows,
) -> Result<(Http2Sender, Http2Driver), BoxError> {
    let transport = Corked::new(transport);
    let (sender, connection) = Builder::new()
        .initial_max_send_streams(0)
        .initial_window_size(windows.stream)
        .initial_connection_window_size(windows.connection)
        .max_frame_size(MAX_FRAME)
        .max_header_list_size(MAX_HEADER_LIST)
        .enable_push(false)
        .handshake(transport.clone())
        .await?;
    let mut driver = Http2Driver { connection, transport };
    poll_fn(|context| match driver.poll(context) {
        Poll::Ready(Err(error)) => Poll::Ready(Err(BoxError::from(error))),
        Poll::Ready(Ok(())) => Poll::Ready(Err("the server closed the new connection".into())),
        Poll::Pending if driver.stream_limit() > 0 => Poll::Ready(Ok(())),
        Poll::Pending => Poll::Pending,
    })
    .await?;
    Ok((Http2Sender(sender), driver))
}

/// Does the connection's I/O until it closes, and reports each change of the server's stream limit.
pub(super) async fn drive(
    driver: &mut Http2Driver,
    on_limit: impl Fn(usize),
) -> Result<(), h2::Error> {
    let mut known = driver.stream_limit();
    poll_fn(move |context| {
        let closed = driver.poll(context);
        let limit = driver.stream_limit();
        if std::mem::replace(&mut known, limit) != limit {
            on_limit(limit);
        }
        closed
    })
    .await
}

impl Http2Sender {
    pub(super) async fn ready(&mut self) -> Result<(), SendError> {
        let ready = poll_fn(|context| self.0.poll_ready(context)).await;
        ready.map_err(|error| SendError::Closed(error.into()))
    }

    pub(super) async fn send(
        &mut self,
        request: Request<SdkBody>,
    ) -> Result<Response<RecvStream>, SendError> {
        let (mut head, body) = request.into_parts();
        adapt_headers(&mut head, body.content_length());
        let is_empty = body.is_end_stream();
        let opened = self.0.send_request(Request::from_parts(head, ()), is_empty);
        let (mut response, stream) = opened.map_err(|error| {
            let is_closed = error.is_go_away() || error.is_io();
            if is_closed {
                SendError::Closed(error.into())
            } else {
                SendError::Invalid(error.into())
            }
        })?;
        let mut upload = (!is_empty).then_some(Upload { body, stream, is_buffered: false });
        let response = poll_fn(|context| {
            if let Some(Poll::Ready(sent)) = upload.as_mut().map(|upload| upload.poll(context)) {
                upload = None;
                sent.map_err(SendError::Invalid)?;
            }
            Pin::new(&mut response).poll(context).map_err(SendError::of_stream)
        })
        .await?;
        if let Some(mut upload) = upload {
            // The server answered before a streamed body ended.
            tokio::spawn(poll_fn(move |context| upload.poll(context)));
        }
        Ok(response)
    }
}

/// Removes the headers that HTTP/2 forbids (RFC 9113, section 8.2.2), and states the body's length.
fn adapt_headers(head: &mut Parts, length: Option<u64>) {
    for name in [CONNECTION, TRANSFER_ENCODING, UPGRADE] {
        head.headers.remove(name);
    }
    let expects_body = matches!(head.method, Method::POST | Method::PUT | Method::PATCH);
    if let Some(length) = length.filter(|&length| length > 0 || expects_body) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }
}

/// Copies a request body to its stream. A body in memory is one chunk, which h2 takes without copying.
struct Upload {
    body: SdkBody,
    stream: SendStream<Bytes>,
    /// Whether h2 may still hold the previous chunk.
    is_buffered: bool,
}

impl Upload {
    /// Fails only if the body does. If the stream fails, the upload ends and the response has the error.
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        loop {
            while self.is_buffered && self.stream.capacity() == 0 {
                if !matches!(ready!(self.stream.poll_capacity(context)), Some(Ok(_))) {
                    return Poll::Ready(Ok(()));
                }
            }
            let frame = match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Pending => return self.stream.poll_reset(context).map(|_| Ok(())),
                Poll::Ready(None) => http_body::Frame::data(Bytes::new()),
                Poll::Ready(Some(Ok(frame))) if frame.data_ref().is_some_and(Bytes::is_empty) => {
                    continue;
                }
                Poll::Ready(Some(Ok(frame))) => frame,
                Poll::Ready(Some(Err(error))) => {
                    self.stream.send_reset(Reason::CANCEL);
                    return Poll::Ready(Err(error));
                }
            };
            match frame.into_data() {
                Ok(chunk) => {
                    let is_last = chunk.is_empty() || self.body.is_end_stream();
                    if self.stream.send_data(chunk, is_last).is_err() || is_last {
                        return Poll::Ready(Ok(()));
                    }
                }
                Err(frame) => {
                    let _ = self.stream.send_trailers(frame.into_trailers().unwrap_or_default());
                    return Poll::Ready(Ok(()));
                }
            }
            self.is_buffered = true;
            self.stream.reserve_capacity(1);
        }
    }
}
