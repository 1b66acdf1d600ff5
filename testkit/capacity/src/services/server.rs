//! An HTTP server on loopback that counts its connections and calls.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde::Serialize;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

use super::tls::Certificates;
use crate::Result;

/// Large enough for every shard to connect at once.
const LISTEN_BACKLOG: u32 = 4096;

pub type Reply = Response<Either<Full<Bytes>, Streamed>>;

/// A body that a task produces, and that ends when the task drops its sender.
pub struct Streamed(pub mpsc::Receiver<Bytes>);

impl Body for Streamed {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        self.0.poll_recv(context).map(|chunk| chunk.map(Frame::data).map(Ok))
    }
}

pub trait Service: Send + Sync + 'static {
    fn call(&self, request: Request<Bytes>) -> impl Future<Output = Reply> + Send;
}

pub fn reply(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(Either::Left(Full::new(body.into())));
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(
        "x-amzn-requestid",
        HeaderValue::from_static("c6af9ac6-7b61-11e6-9a41-93e8deadbeef"),
    );
    reply
}

/// The name of the operation in a request of AWS's JSON protocol.
pub fn operation(request: &Request<Bytes>) -> &str {
    let target = request.headers().get("x-amz-target").and_then(|value| value.to_str().ok());
    target.and_then(|target| target.rsplit('.').next()).unwrap_or_default()
}

/// What a server has counted.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Load {
    pub connections: u64,
    pub http2_connections: u64,
    pub calls: u64,
    /// The longest time from a complete request to its reply, including the simulated latency.
    pub slowest_call_ms: u64,
}

/// A listening server. Dropping it closes its connections.
pub struct Server {
    pub address: SocketAddr,
    counters: Arc<Counters>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct Counters {
    connections: AtomicU64,
    http2_connections: AtomicU64,
    calls: AtomicU64,
    slowest_call_ms: AtomicU64,
}

struct Endpoint<S> {
    service: Arc<S>,
    tls: TlsAcceptor,
    http2_streams: Option<u32>,
    counters: Arc<Counters>,
}

impl Server {
    /// Serves HTTP/1.1 over TLS, and HTTP/2 too if it has a limit of streams per connection.
    pub fn tls(
        service: Arc<impl Service>,
        certificates: &Certificates,
        http2_streams: Option<u32>,
    ) -> Result<Self> {
        let tls = certificates.acceptor(http2_streams.is_some())?;
        Self::start(Endpoint { service, tls, http2_streams, counters: Arc::default() })
    }

    fn start(endpoint: Endpoint<impl Service>) -> Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let listener = socket.listen(LISTEN_BACKLOG)?;
        let (address, counters) = (listener.local_addr()?, Arc::clone(&endpoint.counters));
        Ok(Self { address, counters, task: tokio::spawn(Arc::new(endpoint).accept(listener)) })
    }

    pub fn load(&self) -> Load {
        Load {
            connections: self.counters.connections.load(Relaxed),
            http2_connections: self.counters.http2_connections.load(Relaxed),
            calls: self.counters.calls.load(Relaxed),
            slowest_call_ms: self.counters.slowest_call_ms.load(Relaxed),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<S: Service> Endpoint<S> {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            match listener.accept().await {
                Ok((socket, _)) => drop(connections.spawn(Arc::clone(&self).serve(socket))),
                Err(error) => {
                    eprintln!(
                        "a stand-in failed to accept a connection: {error}; check `ulimit -n`"
                    );
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
            // A connection's error means that the function closed it, which it may do at any time.
            while connections.try_join_next().is_some() {}
        }
    }

    async fn serve(self: Arc<Self>, socket: TcpStream) -> Result<()> {
        self.counters.connections.fetch_add(1, Relaxed);
        socket.set_nodelay(true)?;
        let service = service_fn(|request| Arc::clone(&self).call(request));
        let socket = self.tls.accept(socket).await?;
        if socket.get_ref().1.alpn_protocol() == Some(b"h2") {
            self.counters.http2_connections.fetch_add(1, Relaxed);
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder.max_concurrent_streams(self.http2_streams);
            Ok(builder.serve_connection(TokioIo::new(socket), service).await?)
        } else {
            Ok(http1::Builder::new().serve_connection(TokioIo::new(socket), service).await?)
        }
    }

    async fn call(self: Arc<Self>, request: Request<Incoming>) -> hyper::Result<Reply> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        self.counters.calls.fetch_add(1, Relaxed);
        let received = Instant::now();
        let reply = self.service.call(Request::from_parts(head, body)).await;
        self.counters.slowest_call_ms.fetch_max(received.elapsed().as_millis() as u64, Relaxed);
        Ok(reply)
    }
}
