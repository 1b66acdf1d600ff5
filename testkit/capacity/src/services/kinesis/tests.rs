use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn kinesis(shards: usize, backlog: u64, size: usize) -> Kinesis {
    let traffic = Traffic {
        shards,
        rate: 0.0,
        backlog,
        sizes: vec![size],
        surge: None,
        payload: crate::scene::Payload::Random,
        has_hot_key: false,
    };
    Kinesis::new(Arc::new(traffic), Timeline::start(SECOND * 60, SECOND), 0)
}

fn call(kinesis: &Kinesis, operation: &str, input: Value) -> Value {
    serde_json::from_str(&kinesis.answer(operation, &input, SECOND).unwrap()).unwrap()
}

fn open(kinesis: &Kinesis, mut input: Value) -> Value {
    input["ShardId"] = stream::shard_id(0).into();
    call(kinesis, "GetShardIterator", input)
}

#[test]
fn every_iterator_type_starts_at_its_record() {
    let fourth = Position { shard: 0, index: 3 }.to_string();
    for (kind, remaining) in [
        ("TRIM_HORIZON", 10),
        ("AT_SEQUENCE_NUMBER", 7),
        ("AFTER_SEQUENCE_NUMBER", 6),
        ("AT_TIMESTAMP", 2),
        ("LATEST", 0),
    ] {
        let kinesis = kinesis(1, 10, 100);
        let time = kinesis.timeline.epoch_ms / 1000 - 150;
        let input = json!({ "ShardIteratorType": kind, "StartingSequenceNumber": fourth, "Timestamp": time });
        let page = call(&kinesis, "GetRecords", open(&kinesis, input));
        assert_eq!(page["Records"].as_array().unwrap().len(), remaining, "{kind}");
        assert_eq!(page["MillisBehindLatest"], 0);
    }
}

#[test]
fn a_page_ends_at_its_limit_and_reports_the_lag() {
    let kinesis = kinesis(2, 10, 100);
    let mut input = open(&kinesis, json!({ "ShardIteratorType": "TRIM_HORIZON" }));
    input["Limit"] = 5.into();
    let page = call(&kinesis, "GetRecords", input);
    assert_eq!(page["MillisBehindLatest"], 301_000);
    let next = call(&kinesis, "GetRecords", json!({ "ShardIterator": page["NextShardIterator"] }));
    let record = &next["Records"][0];
    assert_eq!(record["SequenceNumber"], Position { shard: 0, index: 5 }.to_string());
    let arrival = record["ApproximateArrivalTimestamp"].as_f64().unwrap() * 1000.0;
    assert_eq!(arrival.round() as i64, kinesis.timeline.epoch_ms - 300_000);
    assert_eq!(kinesis.state().unread_shards(), 1);
}

#[test]
fn a_page_ends_at_10_mib_and_the_next_call_is_throttled() {
    let kinesis = kinesis(1, 10, 3 << 20);
    let input = open(&kinesis, json!({ "ShardIteratorType": "TRIM_HORIZON" }));
    assert_eq!(call(&kinesis, "GetRecords", input.clone())["Records"].as_array().unwrap().len(), 3);
    let (kind, _) = kinesis.answer("GetRecords", &input, SECOND * 5).unwrap_err();
    assert_eq!(kind, "ProvisionedThroughputExceededException");
}

#[test]
fn a_long_listing_has_pages() {
    let kinesis = kinesis(1001, 0, 1);
    let first = call(&kinesis, "ListShards", json!({}));
    let last = call(&kinesis, "ListShards", json!({ "NextToken": first["NextToken"] }));
    assert_eq!(last["Shards"][0]["ShardId"], "shardId-000000001000");
    assert_eq!(last["Shards"][0]["HashKeyRange"]["EndingHashKey"], u128::MAX.to_string());
    assert!(last["NextToken"].is_null());
}

#[tokio::test]
async fn a_subscription_pushes_records_and_excludes_another_for_5_seconds() {
    let kinesis = kinesis(1, 10, 100);
    let input =
        json!({ "ShardId": stream::shard_id(0), "StartingPosition": { "Type": "TRIM_HORIZON" } });
    let mut frames = kinesis.subscribe(&input, SECOND).unwrap();
    let mut next = async || String::from_utf8_lossy(&frames.recv().await.unwrap()).into_owned();
    assert!(next().await.contains("initial-response"));
    assert_eq!(next().await.matches(r#""SequenceNumber""#).count(), 10);
    assert_eq!(kinesis.subscribe(&input, SECOND * 5).unwrap_err().0, "ResourceInUseException");
    let _later = kinesis.subscribe(&input, SECOND * 6).unwrap();
    assert!(next().await.contains("ResourceInUseException"));
}
