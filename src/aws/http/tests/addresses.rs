//! A name whose first address drops handshakes. Ports stand in for addresses, since macOS has only one on loopback.

use std::net::SocketAddr;

use tokio::net::{TcpSocket, TcpStream};

use super::*;

/// Connects to `server` by a name that has `first` as another address, and returns how many connections it has seen.
async fn connect_past(first: SocketAddr, server: &Server) -> usize {
    let tls = connect::tls_config(server.roots()).unwrap();
    let dialer = Dialer::new(None, Matcher::builder().build_lossy(), Some(tls));
    let addresses = async { Ok(vec![first, server.address]) };
    let origin = Uri::from_static("https://localhost/");
    let _time = HeldClock::start();
    let connecting = dialer.connect_via(addresses, &origin, Traffic::Calls, Duration::from_secs(4));
    // Only half of the limit passes, however long the handshake takes.
    let passing = async {
        for _ in 0..8 {
            tokio::time::advance(Duration::from_millis(250)).await;
        }
    };
    let (connected, ()) = tokio::join!(connecting, passing);
    connected.unwrap();
    server.seen().connections
}

#[seeded::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: a full backlog drops handshakes")]
async fn an_address_that_drops_tcp_handshakes_is_passed_over() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let _backlog = TcpStream::connect(address).await.unwrap();
    let another = timeout(Duration::from_millis(100), TcpStream::connect(address)).await;
    assert!(another.is_err(), "the listener still answers");
    assert_eq!(connect_past(address, &Server::start(HTTP2).await).await, 1);
}

#[seeded::test]
async fn an_address_that_drops_tls_handshakes_is_passed_over() {
    let silent = Server::start(HTTP2).await;
    silent.accept_tls(false);
    assert_eq!(connect_past(silent.address, &Server::start(HTTP2).await).await, 1);
    silent.until(|seen| seen.connections == 1).await;
}
