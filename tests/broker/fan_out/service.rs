//! An in-process Kinesis for the real SDK client: a stream in memory, with the stand-in's fan-out
//! subscriptions on top.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aws_sdk_kinesis::config::{BehaviorVersion, Config, Credentials, Region};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_types::body::SdkBody;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::Record;
use leasehold::stream::{KinesisApi, MemoryStream, Shard, SourceError, Start};
use leasehold::time::Timestamp;
use leasehold_testkit::kinesis::fan_out::{Answer, Backend, FanOut, refusal};
use serde_json::{Value, json};

use crate::support::name;

pub const STREAM_ARN: &str = "arn:aws:kinesis:us-east-1:000000000000:stream/orders";

/// Clones are the same service.
#[derive(Clone, Debug)]
pub struct Service {
    stream: MemoryStream,
    pub fan_out: FanOut,
    /// The ARN and the status of the consumer `app`, if it exists.
    consumer: Arc<Mutex<Option<(String, &'static str)>>>,
    /// The number of calls per operation.
    calls: Arc<Mutex<BTreeMap<String, usize>>>,
    /// The HTTP status and error code with which an operation fails.
    failures: Arc<Mutex<BTreeMap<&'static str, (u16, &'static str)>>>,
    /// The width to which sequence numbers are padded with zeros. They are compared as text.
    pub width: usize,
}

impl Service {
    pub fn new(stream: MemoryStream) -> Self {
        let (fan_out, consumer, calls, failures) = Default::default();
        let service = Self { stream, fan_out, consumer, calls, failures, width: 0 };
        service.register(1, "ACTIVE");
        service
    }

    /// Replaces the consumer with one that was created at this time.
    pub fn register(&self, created: u32, status: &'static str) -> String {
        let arn = format!("{STREAM_ARN}/consumer/app:{created}");
        *self.consumer.lock().unwrap() = Some((arn.clone(), status));
        arn
    }

    pub fn deregister(&self) {
        *self.consumer.lock().unwrap() = None;
    }

    /// Makes an operation fail with this status and code, or succeed again.
    pub fn fail(&self, call: &'static str, failure: Option<(u16, &'static str)>) {
        let mut failures = self.failures.lock().unwrap();
        failures.remove(call);
        failures.extend(failure.map(|failure| (call, failure)));
    }

    pub fn count(&self, call: &str) -> usize {
        self.calls.lock().unwrap().get(call).copied().unwrap_or(0)
    }

    pub fn client(&self) -> aws_sdk_kinesis::Client {
        let connector = SharedHttpConnector::new(self.clone());
        let config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("us-east-1"))
            .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
            .http_client(http_client_fn(move |_, _| connector.clone()));
        aws_sdk_kinesis::Client::from_conf(config.build())
    }

    pub fn backend(&self) -> Backend {
        let service = self.clone();
        Arc::new(move |call, input| {
            let service = service.clone();
            Box::pin(async move { service.answer(call, &input).await })
        })
    }

    async fn answer(&self, call: &str, input: &Value) -> Answer {
        if call == "DescribeStreamConsumer" {
            let consumer = self.consumer.lock().unwrap().clone();
            let (arn, status) = consumer
                .filter(|(arn, _)| input["ConsumerName"] == "app" || input["ConsumerARN"] == *arn)
                .ok_or_else(|| refusal("ResourceNotFoundException", "Consumer not found."))?;
            return Ok(
                json!({"ConsumerDescription": {"ConsumerARN": arn, "ConsumerStatus": status}}),
            );
        }
        let polled = self.poll(call, input).await;
        polled.map_err(|error| refusal("InvalidArgumentException", &error.to_string()))
    }

    async fn poll(&self, call: &str, input: &Value) -> Result<Value, SourceError> {
        let text = |member: &str| input[member].as_str().unwrap();
        Ok(match call {
            "DescribeStreamSummary" => {
                let stream = self.stream.describe(&name()).await?;
                json!({"StreamDescriptionSummary": {
                    "StreamARN": stream.arn,
                    "StreamStatus": "ACTIVE",
                    "StreamCreationTimestamp": stream.created_at.map(seconds),
                    "RetentionPeriodHours": stream.retention.map(|time| time.as_secs() / 3_600),
                }})
            }
            "ListShards" => {
                let shards = self.stream.list_shards(&name()).await?;
                json!({"Shards": shards.iter().map(|it| shard(it, self.width)).collect::<Value>()})
            }
            "GetShardIterator" => {
                let start = match text("ShardIteratorType") {
                    "TRIM_HORIZON" => Start::TrimHorizon,
                    "AT_TIMESTAMP" => {
                        let millis = input["Timestamp"].as_f64().unwrap() * 1_000.0;
                        Start::AtTimestamp(Timestamp::from_millis(millis.round() as i64))
                    }
                    kind => {
                        assert_eq!(kind, "AFTER_SEQUENCE_NUMBER");
                        let number = text("StartingSequenceNumber");
                        // As text, a number without its zeros sorts after all padded ones.
                        let number = if number.len() < self.width { "999999" } else { number };
                        Start::AfterSequenceNumber(number.parse().unwrap())
                    }
                };
                json!({"ShardIterator": self.stream.iterator(&name(), text("ShardId"), &start).await?})
            }
            _ => {
                let limit = input["Limit"].as_u64().unwrap() as u32;
                let page = self.stream.records(&name(), text("ShardIterator"), limit).await?;
                json!({
                    "ChildShards": page.has_children.then(|| json!([{"ShardId": "child"}])),
                    "MillisBehindLatest": page.behind_ms,
                    "NextShardIterator": page.next,
                    "Records": page.records.iter().map(|it| record(it, self.width)).collect::<Value>(),
                })
            }
        })
    }
}

impl HttpConnector for Service {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let service = self.clone();
        HttpConnectorFuture::new(async move {
            let call = request.headers().get("x-amz-target").unwrap().split_once('.').unwrap().1;
            *service.calls.lock().unwrap().entry(call.to_owned()).or_default() += 1;
            if let Some((status, code)) = service.failures.lock().unwrap().get(call).copied() {
                let body = refusal(code, "injected").to_string();
                return Ok(HttpResponse::new(status.try_into().unwrap(), body.into()));
            }
            let input = serde_json::from_slice(request.body().bytes().unwrap()).unwrap();
            let body = match call {
                "SubscribeToShard" => {
                    let events = service.fan_out.subscribe(service.backend(), &input).await;
                    events.map(SdkBody::from_body_1_x)
                }
                _ => service.answer(call, &input).await.map(|output| output.to_string().into()),
            };
            Ok(match body {
                Ok(body) => HttpResponse::new(200.try_into().unwrap(), body),
                Err(error) => HttpResponse::new(400.try_into().unwrap(), error.to_string().into()),
            })
        })
    }
}

fn seconds(time: Timestamp) -> f64 {
    time.as_millis() as f64 / 1_000.0
}

fn shard(shard: &Shard, width: usize) -> Value {
    let end = shard.closed.then_some("999999");
    json!({
        "ShardId": shard.id,
        "ParentShardId": shard.parent,
        "AdjacentParentShardId": shard.adjacent_parent,
        "SequenceNumberRange": {"StartingSequenceNumber": format!("{:0>width$}", 0), "EndingSequenceNumber": end},
    })
}

fn record(record: &Record, width: usize) -> Value {
    json!({
        "ApproximateArrivalTimestamp": record.arrived_at.map(seconds),
        "Data": STANDARD.encode(&record.data),
        "PartitionKey": record.partition_key,
        "SequenceNumber": format!("{:0>width$}", record.sequence.as_str()),
    })
}
