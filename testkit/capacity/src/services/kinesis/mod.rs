//! The read side of the Kinesis API, over a synthetic stream.

pub mod changes;
pub mod fan_out;

use std::fmt::Write;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Either;
use hyper::{Request, StatusCode};
use serde_json::{Value, json};

use super::latency::Latency;
use super::read_quota::{CallQuota, ReadQuota};
use super::server::{Reply, Service, Streamed, operation, reply};
use crate::ages::Ages;
use crate::scene::Traffic;
use crate::stream::{self, PARTITION_KEY_BYTES, Position};
use crate::timeline::Timeline;

const PAGE_BYTES: usize = 10 << 20;
const PAGE_RECORDS: u64 = 10_000;
const LISTING_PAGE: usize = 1000;
const ACCOUNT: &str = "123456789012";

/// Pads an iterator to about the length of AWS's.
const ITERATOR_PADDING: usize = 200;

/// An error's type and message.
type Refusal = (&'static str, String);

/// Clones are the same service.
#[derive(Clone)]
pub struct Kinesis {
    traffic: Arc<Traffic>,
    timeline: Timeline,
    latency: Arc<Latency>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    shards: Vec<Shard>,
    /// Calls of `GetRecords`, including throttled ones.
    pub reads: u64,
    pub throttles: u64,
    /// Records in all pages, including those that were served before.
    pub served: u64,
    /// The records that were first served in the steady state.
    pub steady_served: u64,
    /// The ages of records when they were first served, in the steady state.
    pub ages: Ages,
}

#[derive(Clone, Default)]
struct Shard {
    reads: ReadQuota,
    opens: CallQuota,
    /// The index after the highest one served; `None` before the first successful read.
    served_to: Option<u64>,
    /// When the latest subscription began.
    subscribed_at: Option<Duration>,
}

impl State {
    pub fn unread_shards(&self) -> usize {
        self.shards.iter().filter(|shard| shard.served_to.is_none()).count()
    }

    fn throttle(&mut self, shard: usize) -> Refusal {
        self.throttles += 1;
        let (id, name) = (stream::shard_id(shard), stream::NAME);
        let message =
            format!("Rate exceeded for shard {id} in stream {name} under account {ACCOUNT}.");
        ("ProvisionedThroughputExceededException", message)
    }
}

impl Kinesis {
    pub fn new(traffic: Arc<Traffic>, timeline: Timeline, seed: u64) -> Self {
        let state = State { shards: vec![Shard::default(); traffic.shards], ..State::default() };
        let latency = Arc::new(Latency::new(10..=30, seed));
        Self { traffic, timeline, latency, state: Arc::new(Mutex::new(state)) }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("not poisoned")
    }

    fn answer(&self, operation: &str, input: &Value, now: Duration) -> Result<String, Refusal> {
        match operation {
            "DescribeStreamSummary" => Ok(self.describe().to_string()),
            "DescribeStreamConsumer" => Ok(fan_out::describe_consumer().to_string()),
            "ListShards" => self.list_shards(input).map(|output| output.to_string()),
            "GetShardIterator" => self.open(input, now).map(|output| output.to_string()),
            "GetRecords" => self.read(input, now),
            _ => Err(("UnknownOperationException", format!("{operation} has no stand-in"))),
        }
    }

    fn describe(&self) -> Value {
        let largest = self.traffic.sizes.iter().max().map_or(0, |size| size.div_ceil(1024));
        json!({ "StreamDescriptionSummary": {
            "ConsumerCount": 0,
            "EncryptionType": "NONE",
            "EnhancedMonitoring": [{ "ShardLevelMetrics": [] }],
            "MaxRecordSizeInKiB": largest.max(1024),
            "OpenShardCount": self.traffic.shards,
            "RetentionPeriodHours": 24,
            "StreamARN": format!("arn:aws:kinesis:us-east-1:{ACCOUNT}:stream/{}", stream::NAME),
            "StreamCreationTimestamp": self.timeline.epoch_ms / 1000 - 3600,
            "StreamModeDetails": { "StreamMode": "PROVISIONED" },
            "StreamName": stream::NAME,
            "StreamStatus": "ACTIVE",
        }})
    }

    fn list_shards(&self, input: &Value) -> Result<Value, Refusal> {
        let count = self.traffic.shards;
        let first = match input["NextToken"].as_str() {
            Some(token) => {
                token.parse().ok().filter(|&n| n < count).ok_or_else(|| invalid("NextToken"))?
            }
            None => 0,
        };
        let page = input["MaxResults"].as_u64().map_or(LISTING_PAGE, |most| most as usize);
        let end = count.min(first + page.clamp(1, LISTING_PAGE));
        let width = u128::MAX / count as u128;
        let describe = |shard: usize| {
            let start = width * shard as u128;
            let last = if shard + 1 == count { u128::MAX } else { start + width - 1 };
            json!({
                "HashKeyRange": { "EndingHashKey": last.to_string(), "StartingHashKey": start.to_string() },
                "SequenceNumberRange": { "StartingSequenceNumber": stream::starting_sequence(shard) },
                "ShardId": stream::shard_id(shard),
            })
        };
        let mut output = json!({ "Shards": (first..end).map(describe).collect::<Value>() });
        if end < count {
            output["NextToken"] = end.to_string().into();
        }
        Ok(output)
    }

    /// The position that the input of `GetShardIterator` asks for.
    fn position(&self, input: &Value, now: Duration) -> Result<Position, Refusal> {
        let shard =
            input["ShardId"].as_str().and_then(|id| id.strip_prefix("shardId-")?.parse().ok());
        let shard = shard.filter(|&shard| shard < self.traffic.shards);
        let shard =
            shard.ok_or_else(|| ("ResourceNotFoundException", "no such shard".to_owned()))?;
        let tip = self.traffic.available(shard, now);
        let index = match input["ShardIteratorType"].as_str().unwrap_or_default() {
            "TRIM_HORIZON" => 0,
            "LATEST" => tip,
            "AT_TIMESTAMP" => {
                let seconds = input["Timestamp"].as_f64().ok_or_else(|| invalid("Timestamp"))?;
                let ms = (seconds * 1000.0).round() as i64 - self.timeline.epoch_ms;
                self.traffic.first_since(shard, ms, now)
            }
            _ if input["StartingSequenceNumber"] == stream::starting_sequence(shard) => 0,
            kind @ ("AT_SEQUENCE_NUMBER" | "AFTER_SEQUENCE_NUMBER") => {
                let at = input["StartingSequenceNumber"].as_str().and_then(Position::parse);
                let at = at.filter(|at| at.shard == shard && at.index < tip);
                let at = at.ok_or_else(|| invalid("StartingSequenceNumber"))?;
                at.index + u64::from(kind == "AFTER_SEQUENCE_NUMBER")
            }
            _ => return Err(invalid("ShardIteratorType")),
        };
        Ok(Position { shard, index })
    }

    fn open(&self, input: &Value, now: Duration) -> Result<Value, Refusal> {
        let (from, mut state) = (self.position(input, now)?, self.state());
        if !state.shards[from.shard].opens.admit(now) {
            return Err(state.throttle(from.shard));
        }
        Ok(json!({ "ShardIterator": iterator(from, now) }))
    }

    /// The position of the iterator in the input of `GetRecords`.
    fn iterator_position(&self, input: &Value) -> Result<Position, Refusal> {
        let from =
            input["ShardIterator"].as_str().and_then(|text| Position::parse(text.get(..56)?));
        from.filter(|from| from.shard < self.traffic.shards).ok_or_else(|| invalid("ShardIterator"))
    }

    fn read(&self, input: &Value, now: Duration) -> Result<String, Refusal> {
        let from = self.iterator_position(input)?;
        let limit = input["Limit"].as_u64().unwrap_or(PAGE_RECORDS);
        if !(1..=PAGE_RECORDS).contains(&limit) {
            return Err(invalid("Limit"));
        }
        let (page, bytes) = self.admit_page(from, limit, now)?;
        let next = iterator(Position { index: page.end, ..from }, now);
        Ok(self.write_page(from.shard, page, bytes, ("NextShardIterator", &next), now))
    }

    /// Serves a page within the shard's quota for polling.
    fn admit_page(
        &self,
        from: Position,
        limit: u64,
        now: Duration,
    ) -> Result<(Range<u64>, usize), Refusal> {
        let (shard, mut state) = (from.shard, self.state());
        state.reads += 1;
        if !state.shards[shard].reads.admit(now) {
            return Err(state.throttle(shard));
        }
        let (page, bytes) = self.serve(&mut state, from, limit, now);
        state.shards[shard].reads.charge(now, bytes);
        Ok((page, bytes))
    }

    /// Chooses the records of a page or an event, and counts them. Returns their indices and total size.
    fn serve(
        &self,
        state: &mut State,
        from: Position,
        limit: u64,
        now: Duration,
    ) -> (Range<u64>, usize) {
        let Position { shard, index: first } = from;
        let (mut end, mut bytes) = (first, 0);
        for index in first..self.traffic.available(shard, now).min(first + limit) {
            let size = self.traffic.size(index) + PARTITION_KEY_BYTES;
            if index > first && bytes + size > PAGE_BYTES {
                break;
            }
            (end, bytes) = (index + 1, bytes + size);
        }
        let served_to = state.shards[shard].served_to.unwrap_or(0);
        state.shards[shard].served_to = Some(served_to.max(end));
        state.served += end - first;
        if self.timeline.window.contains(&now) {
            for index in served_to.max(first)..end {
                state.steady_served += 1;
                state.ages.add(now, self.traffic.arrival_ms(Position { shard, index }));
            }
        }
        (first..end, bytes)
    }

    /// Writes a page or an event with its records last, as AWS does. `onward` is the member that says how to continue.
    fn write_page(
        &self,
        shard: usize,
        page: Range<u64>,
        bytes: usize,
        onward: (&str, &str),
        now: Duration,
    ) -> String {
        let next = Position { shard, index: page.end };
        let is_behind = page.end < self.traffic.available(shard, now);
        let behind = if is_behind {
            (now.as_millis() as i64 - self.traffic.arrival_ms(next)).max(1)
        } else {
            0
        };
        let mut json = String::with_capacity(bytes / 3 * 4 + page.clone().count() * 180 + 400);
        let (name, next) = onward;
        // Writing to a `String` cannot fail.
        let _ = write!(json, r#"{{"MillisBehindLatest":{behind},"{name}":"{next}","Records":["#);
        for index in page.clone() {
            let at = Position { shard, index };
            let comma = if index == page.start { "" } else { "," };
            let arrival = self.timeline.epoch_ms + self.traffic.arrival_ms(at);
            // AWS writes seconds in Java's scientific notation, such as 1.798229653123E9.
            let (unit, fraction) = (arrival / 10_i64.pow(12), arrival % 10_i64.pow(12));
            let ([data, padding], key) = (self.traffic.payload(at), self.traffic.key(at));
            let _ = write!(
                json,
                r#"{comma}{{"ApproximateArrivalTimestamp":{unit}.{fraction:012}E9,"Data":"{data}{padding}","#
            );
            let _ = write!(
                json,
                r#""PartitionKey":"{key:016x}{:016x}","SequenceNumber":"{at}"}}"#,
                !key
            );
        }
        json + "]}"
    }
}

impl Service for Kinesis {
    async fn call(&self, request: Request<Bytes>) -> Reply {
        const JSON: &str = "application/x-amz-json-1.1";
        let answer = async {
            let input = serde_json::from_slice(request.body()).unwrap_or_default();
            let now = self.timeline.now();
            let target = request.headers().get("x-amz-target").map_or(&[][..], |it| it.as_bytes());
            match operation(&request) {
                name if target.starts_with(changes::TARGET.as_bytes()) => self
                    .answer_for_table(name, input, now)
                    .map(|json| reply(StatusCode::OK, "application/x-amz-json-1.0", json)),
                "SubscribeToShard" => self.subscribe(&input, now).map(|frames| {
                    let head = reply(StatusCode::OK, "application/vnd.amazon.eventstream", "");
                    head.map(|_| Either::Right(Streamed(frames)))
                }),
                name => {
                    self.answer(name, &input, now).map(|json| reply(StatusCode::OK, JSON, json))
                }
            }
        };
        match self.latency.delay(answer).await {
            Ok(reply) => reply,
            Err((kind, message)) => {
                let error = json!({ "__type": kind, "message": message });
                reply(StatusCode::BAD_REQUEST, JSON, error.to_string())
            }
        }
    }
}

/// An iterator for the record `next`. Like AWS's, it differs from one call to the next.
fn iterator(next: Position, now: Duration) -> String {
    format!("{next}{:A>ITERATOR_PADDING$}", now.as_micros())
}

fn invalid(field: &str) -> Refusal {
    ("InvalidArgumentException", format!("invalid {field}"))
}

#[cfg(test)]
mod tests;
