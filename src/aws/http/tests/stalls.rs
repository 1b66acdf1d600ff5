//! A request that fits into the kernel's buffer, and stalls there, must not arrive later (§calls-never-overlap).
#![cfg(target_os = "linux")]

use aws_sdk_lambda::config::{BehaviorVersion, Config, Credentials, Region};
use futures_util::future::join_all;
use leasehold_testkit::stall::StallingRelay;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::within;

use super::*;
use crate::handler::testing::{batch, plain};
use crate::handler::{Batch, FailureKind, Handled, Handler, LambdaTarget, LambdaTargetOptions};
use crate::record::Record;

/// The size of a batch's data, which makes a request of about 10 KB.
const DATA: usize = 7_000;

fn ordinary_batch() -> Batch {
    batch([Record { data: vec![b'x'; DATA].into(), ..plain(1) }])
}

/// The handler has no timeout, so it returns as soon as its connection ends.
fn handler(url: &str, dialer: Dialer) -> LambdaTarget {
    // An established connection is reused, however slow the machine is.
    let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
    let config = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("eu-west-1"))
        .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
        .endpoint_url(url)
        .http_client(client(clock, dialer));
    let client = aws_sdk_lambda::Client::from_conf(config.build());
    LambdaTarget::new(&client, "orders", LambdaTargetOptions::default())
}

async fn assert_succeeds(handler: &LambdaTarget, batch: Batch) {
    let handled = within("a call's end", handler.handle(batch)).await;
    assert!(matches!(handled, Ok(Handled::All)), "{handled:?}");
}

/// Makes one call to open a connection, and then one that stalls.
async fn assert_is_discarded(handler: LambdaTarget, relay: &StallingRelay, case: &str) {
    assert_succeeds(&handler, batch([plain(1)])).await;
    relay.stall_next();
    let stalled = within(format!("the end of the call {case}"), handler.handle(ordinary_batch()));
    assert_eq!(stalled.await.unwrap_err().kind(), FailureKind::NotTried, "{case}");

    let delivered = relay.drain().await;
    assert!(delivered < DATA, "{case}: {delivered} bytes of the stalled request have arrived");
    assert_succeeds(&handler, ordinary_batch()).await;
}

/// The dialers have no keep-alive, like that of an `Environment`, from which a Rust program builds its handler.
#[tokio::test]
async fn stalled_request_is_discarded() {
    let over_tls = BOTH.map(async |protocol| {
        let server = Server::start(protocol).await;
        let relay = StallingRelay::start(&server.url());
        let tls = connect::tls_config(server.roots()).unwrap();
        let dialer = Dialer::new(None, Matcher::builder().build_lossy(), Some(tls));
        let handler = handler(&format!("https://{}", relay.address()), dialer);
        assert_is_discarded(handler, &relay, &format!("over {protocol:?}")).await;
    });
    let through_proxy = async {
        // The stand-in also accepts a request line with a whole URL, so the relay can play the proxy.
        let target = Target::start(|_| Reply::raw("null")).await;
        let relay = StallingRelay::start(&target.url());
        let proxies = Matcher::builder().http(relay.url()).build_lossy();
        let tls = connect::tls_config(rustls::RootCertStore::empty()).unwrap();
        let handler = handler(&target.url(), Dialer::new(None, proxies, Some(tls)));
        assert_is_discarded(handler, &relay, "through a proxy").await;
    };
    tokio::join!(join_all(over_tls), through_proxy);
}

#[tokio::test]
async fn silence_during_a_long_call_is_no_stall() {
    let target = Target::start(|_| Reply::raw("null").after(Duration::from_secs(7))).await;
    let dialer = Dialer::new(Some(KEEP_ALIVE), Matcher::builder().build_lossy(), None);
    assert_succeeds(&handler(&target.url(), dialer), ordinary_batch()).await;
}
