//! Passes scripted HTTP replies through the real AWS clients to obtain their errors.

use std::sync::atomic::{AtomicUsize, Ordering};

use aws_smithy_mocks::{MockResponseInterceptor, create_mock_http_client, mock};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use leasehold::lease::{
    Change, Condition, DynamoLeaseStore, LeaseKey, LeaseStore, OwnerId, StoreError, StreamRow,
};
use leasehold::stream::{KinesisApi, KinesisSource, SourceError, Start, StreamName};
use leasehold::time::{TestClock, Timestamp};
use serde_json::json;

use super::STREAMS;

/// A Kinesis source whose every operation gets these replies in order.
fn kinesis(replies: &[Reply]) -> KinesisSource {
    use aws_sdk_kinesis::Client;
    use aws_sdk_kinesis::config::{BehaviorVersion, Config, Credentials, Region};

    let mut answers = MockResponseInterceptor::new();
    for rule in [
        mock!(Client::get_records).then_http_response(script(replies)),
        mock!(Client::get_shard_iterator).then_http_response(script(replies)),
        mock!(Client::list_shards).then_http_response(script(replies)),
        mock!(Client::describe_stream_summary).then_http_response(script(replies)),
    ] {
        answers = answers.with_rule(&rule);
    }
    let config = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("eu-west-1"))
        .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
        .http_client(create_mock_http_client())
        .interceptor(answers);
    KinesisSource::from(Client::from_conf(config.build()))
}

/// A DynamoDB store whose every operation gets these replies in order.
fn dynamo(replies: &[Reply]) -> DynamoLeaseStore {
    use aws_sdk_dynamodb::Client;

    let rules = [
        mock!(Client::update_item).then_http_response(script(replies)),
        mock!(Client::batch_get_item).then_http_response(script(replies)),
        mock!(Client::get_item).then_http_response(script(replies)),
    ];
    let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
    DynamoLeaseStore::new(crate::scripted_dynamodb::client(&rules), "leases").clock(clock)
}

/// A reply of either service.
#[derive(Clone, Copy)]
pub enum Reply {
    Fails(u16, &'static str, &'static str),
    /// A reply that is valid for every operation.
    Good,
}

impl Reply {
    fn http(self) -> HttpResponse {
        match self {
            Self::Fails(status, code, message) => {
                crate::scripted_dynamodb::fails(status, code, message)
            }
            Self::Good => {
                let summary = json!({
                    "StreamName": "orders",
                    "StreamARN": "arn:aws:kinesis:eu-west-1:1:stream/orders",
                    "StreamStatus": "ACTIVE",
                    "RetentionPeriodHours": 24,
                    "StreamCreationTimestamp": 1_700_000_000,
                    "EnhancedMonitoring": [],
                    "OpenShardCount": 1,
                });
                let shard = json!({
                    "ShardId": "shardId-000000000000",
                    "HashKeyRange": {"StartingHashKey": "0", "EndingHashKey": "1"},
                    "SequenceNumberRange": {"StartingSequenceNumber": "1"},
                });
                let good = json!({
                    "Records": [], "NextShardIterator": "next", "MillisBehindLatest": 0,
                    "ShardIterator": "iterator", "Shards": [shard],
                    "StreamDescriptionSummary": summary,
                    "Attributes": { "lease_counter": { "N": "1" } }, "Responses": { "leases": [] },
                });
                crate::scripted_dynamodb::reply(200, &good)
            }
        }
    }
}

/// Returns the replies in order, and then repeats the last one.
fn script(replies: &[Reply]) -> impl Fn() -> HttpResponse + Send + Sync + use<> {
    let (replies, given) = (replies.to_vec(), AtomicUsize::new(0));
    move || {
        let next = given.fetch_add(1, Ordering::SeqCst).min(replies.len() - 1);
        replies[next].http()
    }
}

/// The result of a Kinesis call that gets these replies.
pub async fn of_kinesis(call: &str, replies: &[Reply]) -> Result<(), SourceError> {
    let source = kinesis(replies);
    let stream = StreamName::parse(STREAMS[0]).unwrap();
    let shard = "shardId-000000000000";
    match call {
        "GetRecords" => source.records(&stream, "iterator", 10).await.map(drop),
        "GetShardIterator" => source.iterator(&stream, shard, &Start::TrimHorizon).await.map(drop),
        "DescribeStreamSummary" => source.describe(&stream).await.map(drop),
        _ => source.list_shards(&stream).await.map(drop),
    }
}

/// The result of a DynamoDB call that gets these replies.
pub async fn of_dynamo(call: &str, replies: &[Reply]) -> Result<(), StoreError> {
    let store = dynamo(replies);
    let key = LeaseKey::shard(None, STREAMS[0], "shardId-000000000000");
    match call {
        "UpdateItem" => {
            let owner = OwnerId::from("me");
            let condition = Condition::Free { owner, now: store.now(), counter: None };
            store.update(&key, &condition, &Change::default()).await.map(drop)
        }
        "GetItem" => store.read_stream(&key).await.map(drop),
        "UpdateItem of a stream's row" => {
            store.open_stream(&key, &StreamRow::default()).await.map(drop)
        }
        _ => store.read(&[key]).await.map(drop),
    }
}
