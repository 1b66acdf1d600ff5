//! A scripted TLS server on loopback that speaks HTTP/2 or HTTP/1.1.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::{Request, Response};
use rustls::pki_types::PrivateKeyDer;
use rustls::{HandshakeKind, RootCertStore, ServerConfig};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::task::AbortOnDropHandle;

/// How long a test waits for something that must happen.
pub const TIMEOUT: Duration = leasehold_testkit::wait::PATIENCE;

#[derive(Clone, Copy, Debug)]
pub enum Protocol {
    Http1,
    Http2 { streams: u32 },
}

/// What the server does with a request. HTTP/1.1 supports the first four.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    /// Answers 200 with `{}`.
    Answer,
    /// Answers after [`Server::release`].
    Hold,
    /// Reads the request and closes the connection.
    Disconnect,
    /// Answers, and takes no more requests on this connection.
    AnswerAndClose,
    /// Sends the headers at once, and the body after [`Server::release`].
    HoldBody,
    /// Answers with a body of this size, as fast as flow control allows.
    Large(usize),
    /// Sends GOAWAY with a last stream id below this request's.
    GoAwayBefore,
    /// Sends GOAWAY with this request's stream id, and closes the connection.
    GoAwayAfter,
    Reset(Reason),
    /// Sends headers with this status and part of a body, then resets the stream.
    ResetInBody(u16, Reason),
}

/// What the server has seen.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// TCP connections accepted.
    pub connections: usize,
    pub closed: usize,
    pub resumed_sessions: usize,
    /// The connection of each request, in order of arrival.
    pub requests: Vec<usize>,
    /// The request bodies that were read to their end.
    pub bodies: Vec<Vec<u8>>,
    /// The requests whose head has arrived, and those whose body then broke off.
    pub heads: usize,
    pub cut_bodies: usize,
    /// Bytes of [`Action::Large`] that flow control has let through.
    pub sent: usize,
}

struct Shared {
    script: Mutex<VecDeque<Action>>,
    seen: watch::Sender<Seen>,
    is_released: watch::Sender<bool>,
    accepts_tls: watch::Sender<bool>,
    reads_bodies: watch::Sender<bool>,
}

pub struct Server {
    pub address: SocketAddr,
    pub certificate: rcgen::Certificate,
    shared: Arc<Shared>,
    _task: AbortOnDropHandle<()>,
}

impl Server {
    pub async fn start(protocol: Protocol) -> Self {
        let identity =
            rcgen::generate_simple_self_signed(["127.0.0.1", "localhost"].map(str::to_owned))
                .unwrap();
        let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let mut config = config.with_single_cert(vec![identity.cert.der().clone()], key).unwrap();
        let is_http1 = matches!(protocol, Protocol::Http1);
        config.alpn_protocols = vec![if is_http1 { "http/1.1" } else { "h2" }.into()];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared {
            script: Mutex::default(),
            seen: watch::Sender::default(),
            is_released: watch::Sender::new(false),
            accepts_tls: watch::Sender::new(true),
            reads_bodies: watch::Sender::new(true),
        });
        let tls = TlsAcceptor::from(Arc::new(config));
        let task = tokio::spawn(shared.clone().listen(listener, tls, protocol));
        Self { address, certificate: identity.cert, shared, _task: AbortOnDropHandle::new(task) }
    }

    pub fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    pub fn roots(&self) -> RootCertStore {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.der().clone()).unwrap();
        roots
    }

    /// Sets what happens to the next requests. Later ones are answered.
    pub fn script(&self, actions: impl IntoIterator<Item = Action>) {
        *self.shared.script.lock().unwrap() = actions.into_iter().collect();
    }

    pub fn release(&self) {
        self.shared.is_released.send_replace(true);
    }

    /// Undoes [`Server::release`].
    pub fn hold_again(&self) {
        self.shared.is_released.send_replace(false);
    }

    /// While this is off, new connections are stuck in their handshake.
    pub fn accept_tls(&self, accepts: bool) {
        self.shared.accepts_tls.send_replace(accepts);
    }

    /// While this is off, large uploads stall.
    pub fn read_bodies(&self, reads: bool) {
        self.shared.reads_bodies.send_replace(reads);
    }

    pub fn seen(&self) -> Seen {
        self.shared.seen.borrow().clone()
    }

    pub async fn until(&self, condition: impl FnMut(&Seen) -> bool) {
        let mut seen = self.shared.seen.subscribe();
        let is_met = tokio::time::timeout(TIMEOUT, seen.wait_for(condition)).await.is_ok();
        assert!(is_met, "the server has only seen {:?}", self.seen());
    }
}

pub fn go_away_frame(last_stream: u32) -> Vec<u8> {
    [&[0, 0, 8, 7, 0, 0, 0, 0, 0][..], &last_stream.to_be_bytes(), &[0; 4]].concat()
}

async fn until_set(flag: &watch::Sender<bool>) {
    let _ = flag.subscribe().wait_for(|&is_set| is_set).await;
}

impl Shared {
    async fn listen(self: Arc<Self>, listener: TcpListener, tls: TlsAcceptor, protocol: Protocol) {
        for number in 0..usize::MAX {
            let (socket, _) = listener.accept().await.unwrap();
            socket.set_nodelay(true).unwrap();
            self.seen.send_modify(|seen| seen.connections += 1);
            let shared = self.clone();
            let tls = tls.clone();
            tokio::spawn(async move {
                until_set(&shared.accepts_tls).await;
                let Ok(socket) = tls.accept(socket).await else { return };
                if socket.get_ref().1.handshake_kind() == Some(HandshakeKind::Resumed) {
                    shared.seen.send_modify(|seen| seen.resumed_sessions += 1);
                }
                match protocol {
                    Protocol::Http1 => shared.http1(socket, number).await,
                    Protocol::Http2 { streams } => shared.http2(socket, number, streams).await,
                };
                shared.seen.send_modify(|seen| seen.closed += 1);
            });
        }
    }

    fn next_action(&self, connection: usize) -> Action {
        self.seen.send_modify(|seen| seen.requests.push(connection));
        self.script.lock().unwrap().pop_front().unwrap_or(Action::Answer)
    }

    async fn begin_body(&self) {
        self.seen.send_modify(|seen| seen.heads += 1);
        until_set(&self.reads_bodies).await;
    }

    fn note_cut_body(&self) {
        self.seen.send_modify(|seen| seen.cut_bodies += 1);
    }

    async fn http1(&self, socket: TlsStream<TcpStream>, number: usize) -> Option<()> {
        let mut socket = BufReader::new(socket);
        loop {
            let mut line = String::new();
            let mut body = Vec::new();
            while line != "\r\n" {
                line.clear();
                socket.read_line(&mut line).await.ok().filter(|&read| read > 0)?;
                if let Some(length) = line.strip_prefix("content-length:") {
                    body.resize(length.trim().parse().unwrap(), 0);
                }
            }
            self.begin_body().await;
            socket.read_exact(&mut body).await.inspect_err(|_| self.note_cut_body()).ok()?;
            self.seen.send_modify(|seen| seen.bodies.push(body));
            let action = self.next_action(number);
            match action {
                Action::Answer | Action::AnswerAndClose => {}
                Action::Hold => until_set(&self.is_released).await,
                Action::Disconnect => return None,
                other => panic!("{other:?} needs HTTP/2"),
            }
            let mode = if action == Action::AnswerAndClose { "close" } else { "keep-alive" };
            let reply =
                format!("HTTP/1.1 200 OK\r\nconnection: {mode}\r\ncontent-length: 2\r\n\r\n{{}}");
            socket.write_all(reply.as_bytes()).await.ok()?;
            socket.flush().await.ok()?;
        }
    }

    async fn http2(
        self: &Arc<Self>,
        mut socket: TlsStream<TcpStream>,
        number: usize,
        streams: u32,
    ) -> Option<()> {
        let mut builder = h2::server::Builder::new();
        let handshake = builder.max_concurrent_streams(streams).handshake(&mut socket);
        let mut connection = handshake.await.ok()?;
        let last_stream = loop {
            let (request, respond) = connection.accept().await?.ok()?;
            let action = self.next_action(number);
            let stream = respond.stream_id().as_u32();
            match action {
                Action::GoAwayBefore => break stream.saturating_sub(2),
                Action::GoAwayAfter => break stream,
                Action::Disconnect => return None,
                Action::AnswerAndClose => connection.graceful_shutdown(),
                _ => {}
            }
            tokio::spawn(self.clone().respond(action, request, respond));
        };
        // h2 does not let a server choose the last stream id, so this frame is written directly.
        drop(connection);
        socket.write_all(&go_away_frame(last_stream)).await.ok()?;
        socket.shutdown().await.ok()?;
        // Closing with unread input would reset the connection, and the frame might be lost.
        socket.read_to_end(&mut Vec::new()).await.ok().map(drop)
    }

    async fn respond(
        self: Arc<Self>,
        action: Action,
        mut request: Request<RecvStream>,
        mut respond: SendResponse<Bytes>,
    ) -> Result<(), h2::Error> {
        let mut body = Vec::new();
        self.begin_body().await;
        while let Some(chunk) = request.body_mut().data().await {
            let chunk = chunk.inspect_err(|_| self.note_cut_body())?;
            request.body_mut().flow_control().release_capacity(chunk.len())?;
            body.extend_from_slice(&chunk);
        }
        self.seen.send_modify(|seen| seen.bodies.push(body));
        let mut head = Response::new(());
        match action {
            Action::Reset(reason) => {
                respond.send_reset(reason);
                return Ok(());
            }
            Action::Hold => until_set(&self.is_released).await,
            Action::ResetInBody(status, _) => *head.status_mut() = status.try_into().unwrap(),
            _ => {}
        }
        let mut stream = respond.send_response(head, false)?;
        match action {
            Action::HoldBody => until_set(&self.is_released).await,
            Action::ResetInBody(_, reason) => {
                // A reset discards queued frames. Once more than a window has been sent, the client is
                // reading the body.
                self.send_spaces(&mut stream, 3 << 20).await?;
                stream.send_reset(reason);
                return Ok(());
            }
            Action::Large(size) => self.send_spaces(&mut stream, size - 2).await?,
            _ => {}
        }
        stream.send_data(Bytes::from_static(b"{}"), true)
    }

    async fn send_spaces(
        &self,
        stream: &mut h2::SendStream<Bytes>,
        mut left: usize,
    ) -> Result<(), h2::Error> {
        while left > 0 {
            stream.reserve_capacity(left);
            if stream.capacity() == 0 {
                poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
            }
            let size = stream.capacity().min(left);
            stream.send_data(vec![b' '; size].into(), false)?;
            self.seen.send_modify(|seen| seen.sent += size);
            left -= size;
        }
        Ok(())
    }
}
