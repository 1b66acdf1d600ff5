//! A record that is too large for a message of a queue or topic (§too-large-stays).

use leasehold::time::Timestamp;
use leasehold_testkit::streams::{Options, Streams};
use serde_json::{Value, json};

use super::parked::{assert_has, parking_in};
use super::site::Site;
use crate::moto_destinations::{bucket, queue, topic};
use crate::processes::{STREAM, secs};
use crate::tool::SHARD;

const TOO_LARGE: &str = "too large for the queue or topic";

fn large(key: &str, bytes: usize) -> Value {
    json!({ "key": key, "value": 2, "text": "x".repeat(bytes) })
}

/// Has the handler reject a small record and a large one, and waits until the large one blocks the shard.
async fn block_on_a_large_record(site: &mut Site) {
    site.reject(|_| true);
    site.write(json!({ "key": "a", "value": 1 })).await;
    site.write(large("b", 212_000)).await;
    site.tick_until_blocked(&[]).await;
    assert_has(&site.agreeing("inspect 0", 0).await.stdout, &[TOO_LARGE]);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn skip_saves_a_large_record_in_a_file() {
    let queue = queue("large-skipped").await;
    let mut site = Site::start().await;
    site.go_to_production(&queue.arn);
    block_on_a_large_record(&mut site).await;

    let printed = site.agreeing("skip 0", 0).await.text();
    assert_has(&printed, &["too large for a message", "a file gets the skipped records"]);
    let file = printed.split_whitespace().find(|word| word.ends_with(".jsonl")).unwrap();
    site.reject(|_| false);
    assert_has(
        &site.agreeing("redrive --apply --out-of-order", 0).await.stderr,
        &["1 record applied"],
    );
    site.agreeing(&format!("redrive --from {file} --apply --out-of-order"), 0).await;
    site.assert_right();
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn bucket_takes_the_large_record_that_a_topic_could_not() {
    let subscriber = queue("large-subscriber").await;
    let mut site = Site::start().await;
    site.go_to_production(&topic("large", &subscriber).await);
    block_on_a_large_record(&mut site).await;

    site.go_to_production(&bucket("large-records").await.arn);
    site.tick().await;
    site.reject(|_| false);
    site.agreeing(&format!("redrive --from {} --apply --out-of-order", subscriber.arn), 0).await;
    site.agreeing("redrive --apply --out-of-order", 0).await;
    site.assert_right();
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn large_change_of_a_parked_item_waits_for_the_repair() {
    let mut site = parking_in(&queue("large-parked.fifo").await.arn).await;
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    let table = service.enable("orders", 1);
    site.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url());
    site.set("LEASEHOLD_STREAMS", table.stream_arn());
    site.reject(|change| change["value"] == 1);
    site.write_to(&table, json!({ "key": "a", "value": 1 }));
    site.write_to(&table, large("a", 270_000));
    site.tick_until_status_says("repair the parked keys").await;

    site.reject(|_| false);
    site.agreeing("redrive --apply --unpark", 0).await;
    site.tick_and_assert_right().await;
}

/// An earlier release wrote such a message for a large record.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn message_without_a_payload_is_redriven_from_the_stream() {
    let whole = queue("with-payload").await;
    let mut site = Site::start().await;
    site.go_to_production(&whole.arn);
    site.reject(|_| true);
    site.write(json!({ "key": "a", "value": 1 })).await;
    site.tick().await;
    let mut message: Value = serde_json::from_str(&whole.bodies().await[0]).unwrap();
    message.as_object_mut().unwrap().remove("payload").unwrap();
    message["leasehold"]["payloadOmitted"] = true.into();
    let omitted = queue("without-payload").await;
    omitted.send(&message.to_string()).await;
    site.go_to_production(&omitted.arn);

    let records = site.world.kinesis.records(STREAM).await;
    let arrived_at = records[SHARD][0].approximate_arrival_timestamp.unwrap().to_millis().unwrap();
    let until = format!("until {}", Timestamp::from_millis(arrived_at) + secs(24 * 3_600));
    assert_has(
        &site.agreeing("redrive", 0).await.stderr,
        &["ONLY IN THE STREAM: 1 record", &until],
    );
    site.reject(|_| false);
    site.agreeing("redrive --apply --out-of-order", 0).await;
    site.assert_right();
}
