//! Reads back what `destination/envelope` writes. Pure.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// A batch at a destination, without its records. The order of the fields is the order of a redrive: Kinesis
/// numbers shards as it creates them, so parents come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoredBatch {
    pub(crate) shard: String,
    /// Of its first record.
    pub(crate) sequence: SequenceNumber,
    pub(crate) sub_sequence: Option<u64>,
    /// The message's id, or the object's key.
    pub(crate) id: String,
    pub(crate) records: usize,
    /// Why it was given up.
    pub(crate) reason: String,
}

/// The document of a batch that leasehold has given up.
pub(super) struct FailureDocument {
    json: Value,
    batch: StoredBatch,
}

impl FailureDocument {
    /// `None` if it is something else, a document of an event source mapping for one.
    pub(super) fn parse(body: &[u8]) -> Option<Self> {
        let mut json: Value = serde_json::from_slice(body).ok()?;
        // A topic wraps it, unless the subscription has raw message delivery.
        if json["Type"] == "Notification" {
            json = serde_json::from_str(json["Message"].as_str()?).ok()?;
        }
        let info = &json["KinesisBatchInfo"];
        let batch = StoredBatch {
            shard: info["shardId"].as_str()?.to_owned(),
            sequence: info["startSequenceNumber"].as_str()?.parse().ok()?,
            sub_sequence: json.get("leasehold")?["startSubSequenceNumber"].as_u64(),
            id: String::new(),
            records: info["batchSize"].as_u64()?.try_into().ok()?,
            reason: json["requestContext"]["condition"].as_str()?.to_owned(),
        };
        Some(Self { json, batch })
    }

    pub(super) fn is_of(&self, stream_arn: &str, namespace: Option<&str>) -> bool {
        self.json["KinesisBatchInfo"]["streamArn"] == stream_arn
            && self.json["leasehold"]["namespace"].as_str() == namespace
    }

    pub(super) fn summary(self, id: &str) -> StoredBatch {
        StoredBatch { id: id.to_owned(), ..self.batch }
    }

    /// If not, it is about one record that was too large.
    pub(super) fn has_payload(&self) -> bool {
        self.json.get("payload").is_some()
    }

    /// The document on one line. If it has no payload, it gets that of `complete`.
    pub(super) fn into_line(mut self, complete: Option<Self>) -> String {
        if let Some(mut complete) = complete {
            self.json["payload"] = complete.json["payload"].take();
            let extension = self.json["leasehold"].as_object_mut();
            extension.and_then(|extension| extension.remove("payloadOmitted"));
        }
        self.json.to_string()
    }

    /// `None` if any of them cannot be read.
    pub(super) fn records(&self) -> Option<Vec<Record>> {
        let event: Value = serde_json::from_str(self.json["payload"].as_str()?).ok()?;
        event["Records"].as_array()?.iter().map(|entry| record(&entry["kinesis"])).collect()
    }
}

fn record(kinesis: &Value) -> Option<Record> {
    let seconds = kinesis["approximateArrivalTimestamp"].as_f64();
    Some(Record {
        sequence: kinesis["sequenceNumber"].as_str()?.parse().ok()?,
        sub_sequence: kinesis["subSequenceNumber"].as_u64(),
        partition_key: kinesis["partitionKey"].as_str().map(str::to_owned),
        data: STANDARD.decode(kinesis["data"].as_str()?).ok()?.into(),
        arrived_at: seconds
            .map(|seconds| Timestamp::from_millis((seconds * 1_000.0).round() as i64)),
    })
}
