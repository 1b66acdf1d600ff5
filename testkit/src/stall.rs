//! A TCP relay on which a request can stall in its sender's kernel, as it does while a network drops packets.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::wait::within;

/// A connection stalls only after it has carried so many bytes, which lets a small request pass, such as a dry run.
const HEAD_START: usize = 1024;

/// Forwards connections to a server, and can stop reading from one of them.
///
/// Its receive buffers are as small as the kernel allows, which is about 1 KB on Linux. So most of an ordinary request
/// stays in the sender's buffer, although the sender's write has succeeded.
#[derive(Debug)]
pub struct StallingRelay {
    address: SocketAddr,
    state: Arc<watch::Sender<State>>,
    task: JoinHandle<()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    /// The next connection that sends more than [`HEAD_START`] will stall.
    Armed,
    Stalled,
    Resumed,
    /// The stalled connection has ended. It delivered so many bytes since the relay was armed.
    Ended(usize),
}

impl StallingRelay {
    /// Starts a relay to the server at this loopback `url`.
    pub fn start(url: &str) -> Self {
        let (_, upstream) = url.split_once("://").expect("a URL");
        let upstream = upstream.parse().expect("an address and a port");
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.set_recv_buffer_size(1).expect("a small buffer");
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("a free port");
        let listener = socket.listen(128).expect("a listener");

        let address = listener.local_addr().expect("a bound socket has an address");
        let state = Arc::new(watch::Sender::new(State::Open));
        let task = tokio::spawn(accept(listener, upstream, state.clone()));
        Self { address, state, task }
    }

    /// `127.0.0.1:port`.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// `http://127.0.0.1:port`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Stalls the next connection that sends more than 1 KiB from now on. All others go on.
    pub fn stall_next(&self) {
        self.state.send_replace(State::Armed);
    }

    /// Waits until a connection has stalled.
    pub async fn stalled(&self) {
        self.reach("a stalled connection", |state| *state == State::Stalled).await;
    }

    /// Reads from the stalled connection again, until it ends. Returns how many bytes it has delivered since
    /// [`Self::stall_next`].
    pub async fn drain(&self) -> usize {
        self.state.send_replace(State::Resumed);
        let has_ended = |state: &State| matches!(state, State::Ended(_));
        match self.reach("the stalled connection's end", has_ended).await {
            State::Ended(bytes) => bytes,
            other => unreachable!("{other:?} is not the end"),
        }
    }

    async fn reach(&self, what: &str, is_reached: impl FnMut(&State) -> bool) -> State {
        let mut state = self.state.subscribe();
        *within(what, state.wait_for(is_reached)).await.expect("the relay has the sender")
    }
}

impl Drop for StallingRelay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn accept(listener: TcpListener, upstream: SocketAddr, state: Arc<watch::Sender<State>>) {
    // Owned by this task, so aborting it closes the connections too.
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(relay(client, upstream, state.clone()));
    }
}

async fn relay(
    mut client: TcpStream,
    upstream: SocketAddr,
    state: Arc<watch::Sender<State>>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(upstream).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();

    let requests = async {
        let mut buffer = [0; HEAD_START];
        let mut delivered = 0;
        let mut has_stalled = false;
        while let Ok(1..) = from_client.peek(&mut buffer).await {
            if delivered >= HEAD_START && state.send_if_modified(begin_stall) {
                let _ = state.subscribe().wait_for(|state| *state == State::Resumed).await;
                has_stalled = true;
            }
            let Ok(len) = from_client.read(&mut buffer).await else { break };
            if *state.borrow() != State::Open {
                delivered += len;
            }
            // What the client delivers counts even if the server has gone.
            let _ = to_server.write_all(&buffer[..len]).await;
        }
        if has_stalled {
            // The server is not told of the end, so it runs the request if that is complete.
            state.send_replace(State::Ended(delivered));
        } else {
            let _ = to_server.shutdown().await;
        }
    };
    let replies = async {
        io::copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::join!(requests, replies).1
}

/// Returns whether the stall was due.
fn begin_stall(state: &mut State) -> bool {
    let is_due = *state == State::Armed;
    if is_due {
        *state = State::Stalled;
    }
    is_due
}
