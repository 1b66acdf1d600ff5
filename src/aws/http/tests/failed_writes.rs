//! An HTTP/2 server closes just as a request starts, so a write fails before the client has read the last frames.
//!
//! A socket cannot ensure that order, so the transport is scripted. `resending` shows what the pool does with each result.

use std::assert_matches;
use std::io::{self, ErrorKind};
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::server::go_away_frame;
use super::*;

/// These two frames open the windows to 1 MiB. With the default, flow control would hold a large request back.
const SETTINGS: &[u8] = &[0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 16, 0, 0];
const WINDOW_UPDATE: &[u8] = &[0, 0, 4, 8, 0, 0, 0, 0, 0, 0, 16, 0, 0];

/// More than the client writes before its request.
const HANDSHAKE_BYTES: usize = 1_000;

/// One body fits in the client's write buffer, and the other does not.
const SMALL: usize = 10_000;
const LARGE: usize = 300_000;

const CLOSED: [ErrorKind; 2] = [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset];

/// Fails every write from the request on. Only then can `last_frames` be read.
struct ClosingServer {
    readable: Vec<u8>,
    last_frames: Vec<u8>,
    write_error: ErrorKind,
    is_closed: bool,
}

impl Connection for ClosingServer {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for ClosingServer {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.readable.is_empty() && !self.is_closed {
            // The same task writes, and the write that closes the connection wakes it.
            return Poll::Pending;
        }
        buffer.put_slice(&std::mem::take(&mut self.readable));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClosingServer {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.is_closed && bytes.len() > HANDSHAKE_BYTES {
            self.is_closed = true;
            self.readable = std::mem::take(&mut self.last_frames);
            context.waker().wake_by_ref();
        }
        Poll::Ready(if self.is_closed { Err(self.write_error.into()) } else { Ok(bytes.len()) })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The error of a connection's first request, whose stream has the id 1.
async fn failure(size: usize, write_error: ErrorKind, last_frames: Vec<u8>) -> SendError {
    let readable = [SETTINGS, WINDOW_UPDATE].concat();
    let server = ClosingServer { readable, last_frames, write_error, is_closed: false };
    let exchange = async {
        let handshake = http2::handshake(Box::new(TokioIo::new(server)), http2::Windows::SHARED);
        let (mut sender, mut driver) = handshake.await.unwrap();
        tokio::spawn(async move { http2::drive(&mut driver, |_| {}).await });

        let request = Request::post("https://127.0.0.1/").body(vec![7; size].into()).unwrap();
        sender.send(request).await.unwrap_err()
    };
    timeout(TIMEOUT, exchange).await.expect("the request ends")
}

#[seeded::test]
async fn a_failed_write_does_not_hide_a_refusal() {
    for write_error in CLOSED {
        for size in [SMALL, LARGE] {
            let error = failure(size, write_error, go_away_frame(0)).await;
            assert_matches!(error, SendError::Refused(_), "{write_error}, {size}");
        }
    }
}

#[seeded::test]
async fn without_a_refusal_the_request_may_have_run() {
    for write_error in CLOSED {
        for size in [SMALL, LARGE] {
            for last_frames in [go_away_frame(1), Vec::new()] {
                let error = failure(size, write_error, last_frames).await;
                assert!(!error.is_unprocessed(), "{write_error}, {size}: {error:?}");
            }
        }
    }
}

#[seeded::test]
async fn another_write_error_interrupts_the_request_at_once() {
    let error = failure(LARGE, ErrorKind::OutOfMemory, go_away_frame(0)).await;
    assert_matches!(error, SendError::Interrupted(_));
}

/// §what-is-an-attempt: the kernel reports its timeout only once, and a write may be the first to meet it.
#[cfg(feature = "lambda-target")]
#[seeded::test]
async fn a_failed_write_does_not_hide_a_stall() {
    let stalls = [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable];
    for write_error in stalls.into_iter().chain(CLOSED) {
        for size in [SMALL, LARGE] {
            let error = failure(size, write_error, Vec::new()).await;
            assert!(!error.is_unprocessed(), "{write_error}, {size}: {error:?}");
            let is_stall = stalls.contains(&write_error);
            assert_eq!(has_stalled(&error), is_stall, "{write_error}, {size}: {error:?}");
        }
    }
}
