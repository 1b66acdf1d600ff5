//! An ordinary batch whose request stalls in the reader's kernel, and would reach Lambda after its retry.

use futures_util::future::join_all;
use leasehold_testkit::stall::StallingRelay;
use leasehold_testkit::wait::until;

use super::site::{Site, Source};
use crate::processes::{millis, secs};

/// This many small records make a request of about 10 KB, which fits into the kernel's buffer.
const RECORDS: usize = 25;

/// Less than the request of that many records, for either source.
const LESS_THAN_A_REQUEST: usize = 5_000;

/// The request with `a=1` stalls until the handler has got `a=2`.
async fn play(site: Site, source: Source, is_killed: bool) {
    for _ in 0..RECORDS {
        site.put("a", 1).await;
    }
    let relay = StallingRelay::start(&site.lambda_proxy.url());
    relay.stall_next();
    let reader = site.reader(secs(1)).envs([
        ("AWS_ENDPOINT_URL_LAMBDA", &*relay.url()),
        // The first batch must have all records, although the first page has only one.
        ("LEASEHOLD_BATCH_SIZE", &RECORDS.to_string()),
        ("LEASEHOLD_MAXIMUM_BATCHING_WINDOW_IN_SECONDS", "300"),
    ]);
    let mut running = reader.clone().spawn().await;
    site.begin_run(&running, "first", secs(900)).await;
    relay.stalled().await;
    if is_killed {
        // The kernel goes on sending a dead process's request.
        running.kill();
        running = reader.spawn().await;
    }
    for _ in 0..RECORDS {
        site.put("a", 2).await;
    }
    let case = format!("{source:?}, killed: {is_killed}");
    let newest = until(format!("a=2 on {case}"), async || site.has_sent(2));
    site.with_successor(&running, newest).await;

    let delivered = relay.drain().await;
    assert!(
        delivered < LESS_THAN_A_REQUEST,
        "{case}: {delivered} bytes of the stalled request have arrived"
    );
    let values = Vec::from_iter(site.calls().into_iter().flat_map(|call| call.values));
    assert!(values.is_sorted() && values.starts_with(&[1; RECORDS]), "{case}: {values:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: TCP_USER_TIMEOUT")]
async fn stalled_request_never_arrives_after_its_retry() {
    let mut cases = Vec::new();
    for (source, is_killed) in
        [(Source::Kinesis, false), (Source::Kinesis, true), (Source::Table, false)]
    {
        let site = Site::start(source, |_| millis(0)).await;
        cases.push(play(site, source, is_killed));
    }
    join_all(cases).await;
}
