//! The public HTTP client as the environment configures it: root certificates and proxies. Each test runs the
//! client in a child process with its own variables. The unit tests of `aws::http` cover the pool.

#[path = "../../src/aws/http/tests/server.rs"]
#[allow(dead_code, reason = "the unit tests use the rest")]
mod server;

use std::sync::{Arc, Mutex};

use leasehold::sdk;
use leasehold::sdk::kinesis::config::retry::RetryConfig;
use leasehold::sdk::kinesis::config::{BehaviorVersion, Config, Credentials, Region};
use leasehold_testkit::child::command;
use leasehold_testkit::wait;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use self::server::{Action, Protocol, Server};

const ENDPOINT: &str = "HTTP2_TEST_ENDPOINT";

/// `user:secret`, as the proxy receives it.
const CREDENTIALS: &str = "proxy-authorization: basic dxnlcjpzzwnyzxq=";

/// The child process: makes one call.
#[tokio::test]
#[ignore = "a process of another test"]
async fn child() {
    let endpoint = std::env::var(ENDPOINT).expect("only as a process of another test");
    let config = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("eu-west-1"))
        .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
        .endpoint_url(endpoint)
        .retry_config(RetryConfig::disabled())
        .http_client(sdk::http_client());
    let client = sdk::kinesis::Client::from_conf(config.build());
    client.list_shards().stream_name("orders").send().await.unwrap();
}

/// Calls `endpoint` from a process that trusts `server` and has these further variables.
async fn call(server: &Server, endpoint: &str, variables: &[(&str, &str)]) {
    let roots = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&roots, server.certificate.pem()).unwrap();
    let mut child = command(std::env::current_exe().unwrap());
    child.args(["--exact", "http2::child", "--ignored"]).envs(variables.iter().copied());
    child.env(ENDPOINT, endpoint).env("SSL_CERT_FILE", roots.path());
    let output = wait::output(child).await;
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("1 passed"), "{report}");
}

/// A proxy that tunnels to one server, and answers plain requests itself.
struct Proxy {
    url: String,
    /// The head of the latest request, in lower case.
    head: Arc<Mutex<String>>,
    _task: AbortOnDropHandle<()>,
}

impl Proxy {
    async fn to(server: &Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://user:secret@{}", listener.local_addr().unwrap());
        let (head, address) = (Arc::new(Mutex::default()), server.address);
        let latest = head.clone();
        let task = tokio::spawn(async move {
            let mut client = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(client.read_line(&mut head).await.unwrap(), 0);
            }
            *latest.lock().unwrap() = head.to_lowercase();
            if head.starts_with("CONNECT") {
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                let mut server = TcpStream::connect(address).await.unwrap();
                let _ = copy_bidirectional(&mut client, &mut server).await;
            } else {
                client.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await.unwrap();
                let _ = tokio::io::copy(&mut client, &mut tokio::io::sink()).await;
            }
        });
        Self { url, head, _task: AbortOnDropHandle::new(task) }
    }

    fn head(&self) -> String {
        self.head.lock().unwrap().clone()
    }
}

#[tokio::test]
async fn the_public_client_negotiates_http2_and_resends_after_goaway() {
    let server = Server::start(Protocol::Http2 { streams: 5 }).await;
    server.script([Action::GoAwayBefore]);
    call(&server, &server.url(), &[]).await;
    assert_eq!(server.seen().requests, [0, 1]);
}

#[tokio::test]
async fn https_is_tunnelled_through_the_proxy_in_either_version() {
    for protocol in [Protocol::Http1, Protocol::Http2 { streams: 5 }] {
        let server = Server::start(protocol).await;
        let proxy = Proxy::to(&server).await;
        call(&server, &server.url(), &[("HTTPS_PROXY", &proxy.url)]).await;
        let head = proxy.head();
        assert!(head.starts_with(&format!("connect {} ", server.address)), "{head}");
        assert!(head.contains(CREDENTIALS), "{head}");
        assert_eq!(server.seen().requests, [0]);
    }
}

#[tokio::test]
async fn plain_http_is_forwarded_by_the_proxy() {
    let server = Server::start(Protocol::Http1).await;
    let (proxy, endpoint) = (Proxy::to(&server).await, format!("http://{}", server.address));
    call(&server, &endpoint, &[("HTTP_PROXY", &proxy.url)]).await;
    let head = proxy.head();
    assert!(
        head.starts_with(&format!("post {endpoint}/ ")) && head.contains(CREDENTIALS),
        "{head}"
    );
}

#[tokio::test]
async fn no_proxy_exempts_a_host() {
    let server = Server::start(Protocol::Http2 { streams: 5 }).await;
    let proxy = Proxy::to(&server).await;
    call(&server, &server.url(), &[("HTTPS_PROXY", &proxy.url), ("NO_PROXY", "127.0.0.1")]).await;
    assert_eq!((proxy.head().as_str(), server.seen().requests.len()), ("", 1));
}
