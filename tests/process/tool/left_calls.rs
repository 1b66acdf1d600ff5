//! `release` and `pause --wait` after a lease that may have left a call running, and a redrive whose request stalls
//! (§calls-never-overlap).

use aws_sdk_dynamodb::types::AttributeValue::{N, S};
use leasehold::Record;
use leasehold::destination::{FailedBatch, Fit};
use leasehold_testkit::stall::StallingRelay;
use leasehold_testkit::target::{Reply, Target};

use super::*;
use crate::processes::{now_ms, number, secs};

#[tokio::test]
async fn release_keeps_the_expiry_and_pause_waits_for_the_call() {
    let world = world(1).await;
    let key = format!("{STREAM}:{SHARD}");
    let with_timeout = |millis: i64| {
        let tool = Tool::of(&world).with("LEASEHOLD_HANDLER", "lambda:worker");
        tool.with("LEASEHOLD_TARGET_TIMEOUT_MS", millis)
    };
    let expiry = now_ms() - 1_000;
    let lease = [("lease_owner", S("dead".into())), ("lease_expiry", N(expiry.to_string()))];
    world.dynamo.put_row(TABLE, &key, lease.map(|(name, it)| (name.to_owned(), it)).into()).await;

    // A wait for this timeout would outlast the test.
    let slow = with_timeout(3_600_000);
    slow.ok("release 0").await;
    let row = world.dynamo.row(TABLE, &key).await.unwrap();
    assert_eq!((row.get("lease_owner"), number(&row, "lease_expiry")), (None, Some(expiry)));
    assert!(slow.ok("status").await.contains("1 shard: 1 free"));
    slow.with("LEASEHOLD_TRANSACTION_TABLES", "totals").ok("pause --wait").await;

    // The wait is the timeout plus 10 s for a cold start.
    let timeout = now_ms() - expiry;
    let end = expiry + timeout + 10_000;
    let [out, notes] = with_timeout(timeout).run("pause --wait --timeout 1", 0).await;
    assert!(
        notes.contains("may have left a call") && out.ends_with("No shard is held.\n"),
        "{notes}"
    );
    // The tool's clock follows the table's, which has whole seconds.
    assert!(now_ms() >= end - 1_000);
}

#[tokio::test]
async fn expiry_a_day_ahead_delays_no_pause() {
    let world = world(1).await;
    let expiry = [("lease_expiry".to_owned(), N((now_ms() + 86_400_000).to_string()))];
    world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), expiry.into()).await;
    let tool = Tool::of(&world)
        .with("LEASEHOLD_HANDLER", "lambda:worker")
        .with("LEASEHOLD_TARGET_TIMEOUT_MS", 1_000);
    let [_, notes] = tool.run("pause --wait", 0).await;
    assert!(!notes.contains("may have left a call"), "{notes}");
}

/// The bytes of a record whose request stalls.
pub(super) const STALLED_DATA: usize = 10_000;

/// Runs a command that must succeed, although its call of the handler stalls for longer than a run would allow.
pub(super) async fn outlasting_a_stall(tool: &Tool, line: &str, relay: &StallingRelay) {
    let tool = tool.clone().with("AWS_ENDPOINT_URL_LAMBDA", relay.url());
    relay.stall_next();
    let stall = async {
        relay.stalled().await;
        tokio::time::sleep(secs(8)).await;
        relay.drain().await
    };
    let (_, delivered) = tokio::join!(tool.ok(line), stall);
    assert!(delivered > STALLED_DATA, "a request of only {delivered} bytes has stalled");
}

#[tokio::test]
async fn redrive_outlasts_a_stalled_request() {
    let world = world(1).await;
    let batch = super::redrive::failed(&world, 0, &[1]);
    let record = Record { data: vec![b'x'; STALLED_DATA].into(), ..batch.records[0].clone() };
    let batch = FailedBatch { records: [record].into(), ..batch };
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("skipped");
    let document = batch.documents(Fit::within(200_000)).next().unwrap().unwrap();
    std::fs::write(&file, document.json).unwrap();

    let target = Target::start(|_| Reply::raw("null")).await;
    let tool = Tool::of(&world).with("LEASEHOLD_HANDLER", "lambda:worker");
    let line = format!("redrive --from {} --apply --yes --out-of-order", file.display());
    outlasting_a_stall(&tool, &line, &StallingRelay::start(&target.url())).await;
    assert_eq!(target.calls(), 1);
}
