//! The client against real servers on loopback.

mod addresses;
#[cfg(feature = "cli")]
mod advice;
mod failed_writes;
mod pooling;
mod resending;
mod server;
#[cfg(feature = "cli")]
mod services;
#[cfg(feature = "lambda-target")]
mod stalls;
mod uploads;

use std::future::poll_fn;
use std::pin::Pin;

use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::runtime_components::RuntimeComponentsBuilder;
use http_body::Body;
use hyper_util::client::proxy::matcher::Matcher;
use leasehold_testkit::paused::HeldClock;
use tokio::task::JoinHandle;

use self::server::{Action, Protocol, Server, TIMEOUT};
use super::*;
use crate::time::{TestClock, Timestamp};

const HTTP2: Protocol = Protocol::Http2 { streams: 5 };
const BOTH: [Protocol; 2] = [Protocol::Http1, HTTP2];
const REFUSALS: [Action; 2] = [Action::GoAwayBefore, Action::Reset(h2::Reason::REFUSED_STREAM)];

/// A server, and a client that trusts it. Time stands still, so no call times out or counts as slow.
struct Scene {
    server: Server,
    clock: Arc<TestClock>,
    client: SharedHttpClient,
    connect_timeout: Duration,
    time: HeldClock,
}

impl Scene {
    async fn new(protocol: Protocol) -> Self {
        let server = Server::start(protocol).await;
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let tls = connect::tls_config(server.roots()).unwrap();
        let client =
            client(clock.clone(), Dialer::new(None, Matcher::builder().build_lossy(), Some(tls)));
        Self { server, clock, client, connect_timeout: TIMEOUT, time: HeldClock::start() }
    }

    /// Sends a request, and returns when the response headers have arrived.
    fn send_to(&self, url: &str, body: SdkBody) -> HttpConnectorFuture {
        let settings = HttpConnectorSettings::builder().connect_timeout(self.connect_timeout);
        let components = RuntimeComponentsBuilder::for_tests().build().unwrap();
        let request = Request::post(url).body(body).unwrap().try_into().unwrap();
        self.client.http_connector(&settings.build(), &components).call(request)
    }

    fn send(&self, body: SdkBody) -> HttpConnectorFuture {
        self.send_to(&self.server.url(), body)
    }

    /// A whole call, which returns the size of the response.
    fn call(&self) -> impl Future<Output = Result<usize, BoxError>> + use<> {
        let response = self.send("request".into());
        async { timeout(TIMEOUT, async { read(response.await?).await }).await? }
    }

    /// Starts calls that the server holds, and waits until it has them all.
    async fn hold(&self, count: usize) -> Vec<JoinHandle<Result<usize, BoxError>>> {
        let before = self.server.seen().requests.len();
        self.server.script(vec![Action::Hold; count]);
        let calls = (0..count).map(|_| tokio::spawn(self.call())).collect();
        self.server.until(|seen| seen.requests.len() == before + count).await;
        // The pool must see that the next answer comes after these calls.
        tokio::time::advance(Duration::from_millis(1)).await;
        calls
    }

    /// The connection on which the latest request arrived.
    fn last_connection(&self) -> usize {
        *self.server.seen().requests.last().unwrap()
    }
}

async fn read(mut response: HttpResponse) -> Result<usize, BoxError> {
    let mut size = 0;
    while let Some(frame) = poll_fn(|cx| Pin::new(response.body_mut()).poll_frame(cx)).await {
        size += frame?.data_ref().map_or(0, |chunk| chunk.len());
    }
    Ok(size)
}

async fn all_succeed(calls: impl IntoIterator<Item = JoinHandle<Result<usize, BoxError>>>) {
    for call in calls {
        call.await.unwrap().unwrap();
    }
}

/// The kernel's view of a connection: which of its timers runs, and for how many hundredths of a second yet (`tr` and
/// `tm->when` of `/proc/net/tcp`). A read can miss the row while other sockets open and close.
fn timer(local: std::net::SocketAddr, remote: std::net::SocketAddr) -> Option<(u8, u64)> {
    // Connections to different servers can share a local port, so only both ends identify one.
    let host = u32::from_ne_bytes(std::net::Ipv4Addr::LOCALHOST.octets());
    let ends = [local, remote].map(|end| format!("{host:08X}:{:04X}", end.port()));
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let mut rows = table.lines().skip(1).map(|row| row.split_whitespace().collect::<Vec<_>>());
    let row = rows.find(|row| row[1..3] == ends && row[3] == "01")?;
    let (timer, when) = row[5].split_once(':').unwrap();
    Some((timer.parse().unwrap(), u64::from_str_radix(when, 16).unwrap()))
}

/// A NAT gateway forgets what is silent for 350 s: the socket itself must say something by then.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn a_connection_that_waits_for_a_late_answer_is_kept_alive_by_the_kernel() {
    /// "another timer": of those, only the keep-alive runs on a quiet connection.
    const ANOTHER: u8 = 2;
    let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
    let client =
        client(clock, Dialer::new(Some(KEEP_ALIVE), Matcher::builder().build_lossy(), None));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut request = HttpRequest::empty();
    request.set_uri(format!("http://{}/", listener.local_addr().unwrap())).unwrap();
    let settings = HttpConnectorSettings::builder().build();
    let components = RuntimeComponentsBuilder::for_tests().build().unwrap();
    let mut call = client.http_connector(&settings, &components).call(request);
    let (served, from) = tokio::select! {
        accepted = listener.accept() => accepted.unwrap(),
        failed = &mut call => panic!("nobody has answered: {failed:?}"),
    };
    // Until the request is acknowledged, the timer for sending it again runs instead.
    let to = listener.local_addr().unwrap();
    let keep_alive = async {
        loop {
            assert!(futures_util::poll!(&mut call).is_pending(), "nobody has answered");
            if let Some((ANOTHER, left)) = timer(from, to) {
                return left;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let left = leasehold_testkit::wait::within("the keep-alive timer", keep_alive).await;
    assert!(left <= 6_000, "within a minute: {left}");
    drop(served);
}
