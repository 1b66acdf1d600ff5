//! A record that is too large for a message of a queue or topic.

use leasehold::time::Timestamp;
use serde_json::json;

use super::site::Site;
use crate::moto_destinations::{bucket, queue, topic};
use crate::processes::{STREAM, secs};
use crate::tool::SHARD;

const EVENT: &str = "record_only_in_stream";
const WARNING: &str = "ONLY IN THE STREAM: 1 record";

/// Puts a small record and one of 212 KB, on which the handler fails. Returns when the large one expires.
async fn put_failing_records(site: &mut Site) -> String {
    site.reject(|_| true);
    site.write(json!({ "key": "a", "value": 1 })).await;
    site.write(json!({ "key": "b", "value": 1, "text": "x".repeat(212_000) })).await;
    let records = site.world.kinesis.records(STREAM).await;
    let arrived_at = records[SHARD][1].approximate_arrival_timestamp.unwrap().to_millis().unwrap();
    (Timestamp::from_millis(arrived_at) + secs(24 * 3_600)).to_string()
}

async fn assert_expiry_is_named(mut site: Site, on_failure: &str, queue: &str) -> Site {
    site.go_to_production(on_failure);
    let expiry = put_failing_records(&mut site).await;
    let log = site.tick().await;
    let lines: Vec<_> = log.lines().filter(|line| line.contains(EVENT)).collect();
    assert!(lines.len() == 1 && lines[0].contains(&expiry), "{log}");

    let warning = site.notices(&format!("redrive --from {queue}")).await;
    assert!(warning.contains(WARNING) && warning.contains(&format!("until {expiry}")), "{warning}");
    site
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn log_and_dry_redrive_say_when_a_queues_record_expires() {
    let queue = queue("only-in-stream").await;
    let site = assert_expiry_is_named(Site::start().await, &queue.arn, &queue.arn).await;
    site.reject(|_| false);
    site.notices("redrive --apply").await;
    site.assert_right();
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn topic_with_transactions_gets_the_same_warnings() {
    let subscriber = queue("only-in-stream-subscriber").await;
    let topic = topic("only-in-stream", &subscriber).await;
    let mut site = Site::start().await;
    site.world.dynamo.create_table("counts", "id", None).await;
    site.set("LEASEHOLD_TRANSACTION_TABLES", "counts");
    assert_expiry_is_named(site, &topic, &subscriber.arn).await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn bucket_keeps_the_record_without_a_warning() {
    let mut site = Site::start().await;
    site.go_to_production(&bucket("not-only-in-stream").await.arn);
    put_failing_records(&mut site).await;
    let log = site.tick().await;
    assert!(log.contains("records_given_up") && !log.contains(EVENT), "{log}");
    assert!(!site.notices("redrive").await.contains(WARNING));
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn skip_to_a_queue_warns_and_advises_a_file() {
    let mut site = Site::start().await;
    let expiry = put_failing_records(&mut site).await;
    site.tick_until_blocked(&[]).await;
    site.go_to_production(&queue("skipped-only-in-stream").await.arn);

    let warning = site.notices("skip 0 --dry-run").await;
    assert!(warning.contains(&format!("{WARNING}, until {expiry}; --output")), "{warning}");
    assert!(!site.notices("skip 0 --dry-run --output saved").await.contains(WARNING));
}
