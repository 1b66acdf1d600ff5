//! Tests of the Kinesis stand-in and the producer.

use std::time::Duration;

use leasehold_testkit::World;
use leasehold_testkit::kinesis::{Kinesis, Options};
use leasehold_testkit::producer::{Amount, Number, Producer};
use leasehold_testkit::proxy::Rule;
use leasehold_testkit::wait::until;
use serde_json::{Value, json};

#[tokio::test]
async fn key_order_survives_split_and_merge() {
    let kinesis = Kinesis::start(Options::default()).await;
    kinesis.create_stream("orders", 1).await;
    let mut producer = Producer::new(kinesis.client(), "orders").keys(50).size(60);
    let mut put = producer.put(200).await;
    let [left, right] = kinesis.split("orders", "shardId-000000000000").await;
    put += producer.put(200).await;
    let merged = kinesis.merge("orders", &left, &right).await;
    put += producer.put_at_rate(1_000, Amount::Records(200)).await;
    assert_eq!((put.total, put.shards[&merged].len()), (600, 200));

    let records = kinesis.records("orders").await;
    for (shard, put) in &put.shards {
        let read = records[shard].iter().map(|record| {
            let number = Number::parse(record.data.as_ref()).expect("a numbered record");
            (record.sequence_number.clone(), number)
        });
        assert_eq!(&read.collect::<Vec<_>>(), put, "{shard}");
    }
    assert_eq!(records.len(), 4);
    kinesis.delete_stream("orders").await;
}

#[tokio::test]
async fn producer_retries_failed_records_before_later_ones() {
    let world = World::start().await;
    world.kinesis.create_stream("orders", 1).await;
    // Remove the first record from the request, and report it to the producer as failed.
    let proxy = &world.kinesis_proxy;
    let take_first = |body: &mut Value| drop(body["Records"].as_array_mut().unwrap().remove(0));
    let taken = proxy.rule(Rule::on("PutRecords").nth(2).change_request(take_first));
    let add_failure = |body: &mut Value| {
        let failed = json!({ "ErrorCode": "ProvisionedThroughputExceededException", "ErrorMessage": "Rate" });
        body["Records"].as_array_mut().unwrap().insert(0, failed);
        body["FailedRecordCount"] = json!(1);
    };
    // One proxy applies one rule to a call, so a second proxy changes the reply.
    let outer = leasehold_testkit::proxy::FaultProxy::start(&proxy.url()).await;
    outer.rule(Rule::on("PutRecords").nth(2).change_reply(add_failure));

    let client = leasehold_testkit::client::kinesis(&outer.url());
    let put = Producer::new(client, "orders").keys(5).put(20).await;
    assert_eq!((put.total, taken.hits(), proxy.count("PutRecords")), (20, 1, 5));
    let records = world.kinesis.records("orders").await;
    let mut last = [None; 5];
    for record in &records["shardId-000000000000"] {
        let Number { key, n } = Number::parse(record.data.as_ref()).unwrap();
        assert!(last[key as usize] < Some(n));
        last[key as usize] = Some(n);
    }
    assert_eq!(last, [Some(3); 5]);
}

#[tokio::test]
async fn stand_in_accepts_a_large_put() {
    let world = World::start().await;
    world.kinesis.create_stream("orders", 1).await;
    let mut producer = Producer::new(world.kinesis_client(), "orders").keys(20).size(200_000);
    assert_eq!(producer.put(20).await.total, 20);
    assert_eq!(world.kinesis_proxy.count("PutRecords"), 1);
}

#[tokio::test]
async fn iterators_expire_after_the_configured_ttl() {
    let kinesis = Kinesis::start(Options::default().iterator_ttl(Duration::ZERO)).await;
    kinesis.create_stream("orders", 1).await;
    let client = kinesis.client();
    let request =
        client.get_shard_iterator().stream_name("orders").shard_id("shardId-000000000000");
    let reply = request.shard_iterator_type("TRIM_HORIZON".into()).send().await.unwrap();
    let is_expired = async || {
        let page =
            client.get_records().shard_iterator(reply.shard_iterator().unwrap()).send().await;
        let Err(error) = page else { return false };
        assert!(error.into_service_error().is_expired_iterator_exception());
        true
    };
    until("an expired iterator", is_expired).await;
}

/// The SDK's own decoder reads these events.
#[tokio::test]
async fn subscription_reports_lag_resumes_and_names_children() {
    use aws_sdk_kinesis::types::{ShardIteratorType, StartingPosition};
    const SHARD: &str = "shardId-000000000000";

    let kinesis = Kinesis::start(Options::default()).await;
    kinesis.create_stream("orders", 1).await;
    kinesis.fan_out().behave(|behaviour| behaviour.event_records = 3);
    let put = Producer::new(kinesis.client(), "orders").put(5).await;
    kinesis.split("orders", SHARD).await;
    let subscribe = async |consumer: &str, after: Option<&str>| {
        let kind = after
            .map_or(ShardIteratorType::TrimHorizon, |_| ShardIteratorType::AfterSequenceNumber);
        let start =
            StartingPosition::builder().r#type(kind).set_sequence_number(after.map(Into::into));
        let call = kinesis.client().subscribe_to_shard().consumer_arn(consumer).shard_id(SHARD);
        let mut stream = call.starting_position(start.build().unwrap()).send().await?.event_stream;
        let mut events = Vec::new();
        while let Some(event) = stream.recv().await.unwrap() {
            events.push(event.as_subscribe_to_shard_event().unwrap().clone());
        }
        Ok::<_, Box<aws_sdk_kinesis::error::SdkError<_>>>(events)
    };
    let (one, other) = tokio::join!(
        kinesis.register_consumer("orders", "one"),
        kinesis.register_consumer("orders", "other")
    );
    let events = subscribe(&one, None).await.unwrap();
    let (first, last) = (&events[0], events.last().unwrap());
    assert!(first.millis_behind_latest > 0 && first.child_shards().is_empty());
    assert_eq!((last.continuation_sequence_number(), last.child_shards().len()), ("", 2));
    let refusal = subscribe(&one, None).await.unwrap_err().into_service_error();
    assert!(refusal.is_resource_in_use_exception());

    let rest = subscribe(&other, Some(first.continuation_sequence_number())).await.unwrap();
    assert_eq!(rest[0].records[0].sequence_number, put.shards[SHARD][3].0);
}
