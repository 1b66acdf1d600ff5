//! The same synthetic stream through the API of DynamoDB Streams. Each record modifies an item, and has both images.

use std::fmt::Write;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Kinesis, Refusal, invalid, iterator};
use crate::stream::{self, Position};

/// How the `X-Amz-Target` of its calls begins.
pub const TARGET: &str = "DynamoDBStreams_";

pub const STREAM_ARN: &str =
    "arn:aws:dynamodb:us-east-1:123456789012:table/capacity/stream/2026-01-01T00:00:00.000";

const PAGE_BYTES: usize = 1 << 20;
const PAGE_RECORDS: u64 = 1_000;
const LISTING_PAGE: usize = 100;

impl Kinesis {
    pub(super) fn answer_for_table(
        &self,
        operation: &str,
        mut input: Value,
        now: Duration,
    ) -> Result<String, Refusal> {
        match operation {
            "DescribeStream" => Ok(self.describe_table_stream(&input).to_string()),
            "GetShardIterator" => {
                input["StartingSequenceNumber"] = input["SequenceNumber"].take();
                self.open(&input, now).map(|output| output.to_string())
            }
            "GetRecords" => self.read_changes(&input, now),
            _ => Err(("UnknownOperationException", format!("{operation} has no stand-in"))),
        }
    }

    fn describe_table_stream(&self, input: &Value) -> Value {
        let after = input["ExclusiveStartShardId"].as_str();
        let mut shards =
            (0..self.traffic.shards).filter(|&shard| Some(&*stream::shard_id(shard)) > after);
        let limit = input["Limit"].as_u64().map_or(LISTING_PAGE, |limit| limit as usize);
        let page: Vec<_> = shards.by_ref().take(limit).collect();
        let describe = |&shard: &usize| {
            let range = json!({ "StartingSequenceNumber": stream::starting_sequence(shard) });
            json!({ "SequenceNumberRange": range, "ShardId": stream::shard_id(shard) })
        };
        json!({ "StreamDescription": {
            "CreationRequestDateTime": self.timeline.epoch_ms / 1000 - 3600,
            "LastEvaluatedShardId": shards.next().and(page.last()).map(|&last| stream::shard_id(last)),
            "Shards": page.iter().map(describe).collect::<Value>(),
            "StreamArn": STREAM_ARN,
            "StreamStatus": "ENABLED",
            "StreamViewType": "NEW_AND_OLD_IMAGES",
        }})
    }

    fn read_changes(&self, input: &Value, now: Duration) -> Result<String, Refusal> {
        let from = self.iterator_position(input)?;
        let limit = input["Limit"].as_u64().unwrap_or(PAGE_RECORDS);
        if !(1..=PAGE_RECORDS).contains(&limit) {
            return Err(invalid("Limit"));
        }
        let fitting = PAGE_BYTES / (2 * self.traffic.size(from.index)).max(1);
        let page = {
            let mut state = self.state();
            state.reads += 1;
            // AWS documents no quota in bytes, so pages are not charged.
            if !state.shards[from.shard].reads.admit(now) {
                return Err(state.throttle(from.shard));
            }
            self.serve(&mut state, from, limit.min(fitting.max(1) as u64), now).0
        };
        let next = iterator(Position { index: page.end, ..from }, now);
        let mut json = format!(r#"{{"NextShardIterator":"{next}","Records":["#);
        for index in page.clone() {
            json.push_str(if index == page.start { "" } else { "," });
            self.write_change(&mut json, Position { index, ..from });
        }
        Ok(json + "]}")
    }

    fn write_change(&self, json: &mut String, at: Position) {
        let second = (self.timeline.epoch_ms + self.traffic.arrival_ms(at)) / 1000;
        let ([data, padding], key) = (self.traffic.payload(at), at.hash());
        let (id, size) = (format!(r#""id":{{"S":"{key:016x}"}}"#), 2 * self.traffic.size(at.index));
        let image = format!(
            r#"{{{id},"cents":{{"N":"{}"}},"data":{{"B":"{data}{padding}"}}}}"#,
            key % 9_973
        );
        // Writing to a `String` cannot fail.
        let _ = write!(
            json,
            r#"{{"awsRegion":"us-east-1","dynamodb":{{"ApproximateCreationDateTime":{second},"Keys":{{{id}}},"NewImage":{image},"OldImage":{image},"#
        );
        let _ = write!(
            json,
            r#""SequenceNumber":"{at}","SizeBytes":{size},"StreamViewType":"NEW_AND_OLD_IMAGES"}},"eventID":"{key:032x}","eventName":"MODIFY","eventSource":"aws:dynamodb","eventVersion":"1.1"}}"#
        );
    }
}
