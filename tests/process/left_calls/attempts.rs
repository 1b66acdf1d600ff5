//! Which lost replies count as attempts (§what-is-an-attempt). Here, any attempt that fails discards its records.

#[path = "../../../src/aws/http/tests/server.rs"]
#[allow(dead_code, reason = "the unit tests use the rest")]
mod server;

use futures_util::future::join_all;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::stall::StallingRelay;
use leasehold_testkit::wait::until;
use serde_json::{Value, json};
use tokio::time::Instant;

use self::server::{Action, Protocol, Server};
use super::site::{Site, Source};
use crate::processes::{final_output, millis, put, secs, text};

const NO_RETRIES: [(&str, &str); 2] =
    [("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"), ("LEASEHOLD_ON_FAILURE", "discard")];

/// What a reader logs of a call that its kernel has timed out.
const STALLED: &str = "The network failed during the call";

#[derive(Clone, Copy, Debug)]
enum Fault {
    Stall,
    Reset,
}

async fn start(site: &Site, reader: Builder) -> Function {
    let reader = reader.envs(NO_RETRIES).spawn().await;
    site.begin_run(&reader, "first", secs(900)).await;
    reader
}

/// Puts a record whose request is too large for the relay's buffer, and waits until the checkpoint has passed it.
/// Returns its sequence number.
async fn pass_a_record(site: &Site) -> String {
    let sequence = put(&site.world, format!("{:7000}", 1).as_bytes()).await;
    let has_passed = async || text(&site.row().await, "checkpoint") == Some(&sequence);
    until("the record's checkpoint", has_passed).await;
    sequence
}

/// How many whole requests have had this record.
fn deliveries(server: &Server, sequence: &str) -> usize {
    let has_record = |body: &&Vec<u8>| {
        let event: Value = serde_json::from_slice(body).unwrap();
        event["Records"][0]["kinesis"]["sequenceNumber"] == sequence
    };
    server.seen().bodies.iter().filter(has_record).count()
}

async fn play(site: Site, protocol: Protocol, fault: Fault) {
    let case = format!("{fault:?} over {protocol:?}");
    let server = Server::start(protocol).await;
    let relay = StallingRelay::start(&server.url());
    let roots = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&roots, server.certificate.pem()).unwrap();
    let reader = site
        .reader(secs(1))
        .env("AWS_ENDPOINT_URL_LAMBDA", format!("https://{}", relay.address()))
        .env("SSL_CERT_FILE", roots.path().to_str().unwrap());
    let reader = start(&site, reader).await;
    // This opens the connection, whose handshake must not meet the fault.
    pass_a_record(&site).await;

    match fault {
        Fault::Stall => relay.stall_next(),
        Fault::Reset => server.script([Action::Disconnect]),
    }
    let began = Instant::now();
    let sequence = pass_a_record(&site).await;
    let took = began.elapsed();
    let log = final_output(&reader).await;

    match fault {
        Fault::Stall => {
            assert_eq!(deliveries(&server, &sequence), 1, "{case}: {log}");
            assert!(log.contains(STALLED), "{case}: {log}");
        }
        Fault::Reset => assert_eq!(server.seen().requests.len(), 2, "{case}: no retry: {log}"),
    }
    assert!(took >= secs(11), "{case}: the function's timeout and a cold start, but {took:?}");
}

async fn play_with_transactions(site: Site) {
    let relay = StallingRelay::start(&site.lambda_proxy.url());
    let reader = site
        .reader(secs(1))
        .env("AWS_ENDPOINT_URL_LAMBDA", relay.url())
        .env("LEASEHOLD_TRANSACTION_TABLES", "totals");
    let reader = start(&site, reader).await;
    relay.stall_next();
    pass_a_record(&site).await;

    let log = final_output(&reader).await;
    assert!(site.has_sent(1), "with transactions: {log}");
    assert!(log.contains(STALLED) && !log.contains("waiting_for_earlier_call"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: TCP_USER_TIMEOUT")]
async fn a_stall_is_no_attempt_but_a_reset_is() {
    let mut cases = Vec::new();
    for protocol in [Protocol::Http1, Protocol::Http2 { streams: 5 }] {
        for fault in [Fault::Stall, Fault::Reset] {
            let site = Site::start(Source::Kinesis, |_| millis(0)).await;
            cases.push(play(site, protocol, fault));
        }
    }
    let site = Site::replying(Source::Kinesis, json!({ "TransactItems": [] }), |_| millis(0)).await;
    tokio::join!(join_all(cases), play_with_transactions(site));
}
