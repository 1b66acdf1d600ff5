//! The real function behind HAProxy, over TLS. The other tests' HTTP/2 servers use the client's own library.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::{child, wait};
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::Child;

use crate::processes::{LONG_MARGIN, STREAM, TABLE, binary, count, secs, world};

const CERTIFICATE: &str = "server.pem";

/// Their first calls exceed the five that one connection to Kinesis takes.
const SHARDS: usize = 8;
const RECORDS: u64 = 400;

/// In base64, a batch has 300 KB.
const RECORD_BYTES: usize = 22_500;
const BATCH_SIZE: &str = "10";

/// Longer than TCP delays an acknowledgement. Otherwise HAProxy's window updates can still fill its congestion window
/// when it closes, and its GOAWAY is never sent. The client must not resend such a request.
const HANDLER_TIME: Duration = Duration::from_millis(100);

/// How HAProxy presents a service. Each needs a process, because the settings of HTTP/2 are global.
struct FrontEnd {
    http_version: u8,
    tuning: &'static str,
    idle_timeout: &'static str,
}

const DYNAMODB: FrontEnd = FrontEnd { http_version: 1, tuning: "", idle_timeout: "60s" };
const KINESIS: FrontEnd =
    FrontEnd { http_version: 2, tuning: "tune.h2.max-concurrent-streams 5", idle_timeout: "60s" };

/// It closes connections just as requests start, and its window lets the client write a batch without reading.
const HANDLER: FrontEnd = FrontEnd {
    http_version: 2,
    tuning: "tune.h2.initial-window-size 1048576",
    idle_timeout: "10ms",
};

struct HaProxy {
    url: String,
    _process: Child,
}

impl HaProxy {
    /// `folder` has the [`CERTIFICATE`] and its key.
    async fn start(front_end: FrontEnd, service_url: &str, folder: &Path) -> Self {
        let FrontEnd { http_version, tuning, idle_timeout } = front_end;
        let address = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let protocol = if http_version == 2 { "h2" } else { "http/1.1" };
        let service = service_url.trim_start_matches("http://");
        let settings = format!(
            "global
    maxconn 100
    {tuning}
listen service
    mode http
    bind {address} ssl crt {CERTIFICATE} alpn {protocol}
    http-request deny unless {{ fc_http_major eq {http_version} }}
    timeout connect 60s
    timeout client 60s
    timeout server 60s
    timeout http-request 60s
    timeout http-keep-alive {idle_timeout}
    server stand-in {service}
"
        );
        let file = format!("{}.cfg", address.port());
        std::fs::write(folder.join(&file), settings).unwrap();

        let program = std::env::var("HAPROXY").expect("`make haproxy` sets HAPROXY");
        let mut command = child::async_command(program);
        let mut process = command.args(["-db", "-f", &file]).current_dir(folder).spawn().unwrap();
        let is_listening = async || TcpStream::connect(address).await.is_ok();
        tokio::select! {
            status = process.wait() => panic!("HAProxy has ended: {status:?}"),
            () = wait::until("HAProxy's port", is_listening) => {}
        }
        Self { url: format!("https://{address}"), _process: process }
    }
}

#[tokio::test]
#[ignore = "needs HAProxy: make haproxy"]
async fn closed_connections_cost_no_attempt() {
    let world = world(SHARDS).await;
    // With one busy shard, the handler's connection is idle after each batch.
    Producer::new(world.kinesis.client(), STREAM).keys(1).size(RECORD_BYTES).put(RECORDS).await;
    let target = Target::start(|_| Reply::ok(json!(null)).after(HANDLER_TIME)).await;
    target.keep(true);

    let folder = tempfile::tempdir().unwrap();
    let certificate = folder.path().join(CERTIFICATE);
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(&certificate, identity.cert.pem() + &identity.signing_key.serialize_pem())
        .unwrap();
    let kinesis = HaProxy::start(KINESIS, &world.kinesis.url(), folder.path()).await;
    let dynamo = HaProxy::start(DYNAMODB, &world.dynamo.url(), folder.path()).await;
    let handler = HaProxy::start(HANDLER, &target.url(), folder.path()).await;

    let function = world.function(binary(), STREAM, TABLE).memory_mb(128).envs([
        ("SSL_CERT_FILE", certificate.to_str().unwrap()),
        ("AWS_ENDPOINT_URL_KINESIS", &kinesis.url),
        ("AWS_ENDPOINT_URL_DYNAMODB", &dynamo.url),
        ("AWS_ENDPOINT_URL_LAMBDA", &handler.url),
        ("LEASEHOLD_HANDLER", "lambda:orders"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        ("LEASEHOLD_BATCH_SIZE", BATCH_SIZE),
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_ON_FAILURE", "discard"),
        LONG_MARGIN,
    ]);
    let function = function.spawn().await;
    let summary = function.invoke(Invocation::default().within(secs(300))).await.unwrap();

    let events = target.payloads();
    let records = events.iter().flat_map(|(_, event)| event["Records"].as_array().unwrap());
    let ids: Vec<_> = records.map(|record| record["eventID"].as_str().unwrap()).collect();
    println!("{} records arrived in {} calls", ids.len(), events.len());
    assert_eq!(count(&summary, "given_up"), 0, "{}", function.output());
    assert_eq!(BTreeSet::from_iter(&ids).len() as u64, RECORDS);
    assert!(ids.len() as u64 == RECORDS || count(&summary, "lost") > 0, "{summary:#}");
    assert!(target.largest() >= 300_000);
}
