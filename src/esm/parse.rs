//! Reads an event's records back.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::record::Record;
use crate::time::Timestamp;

/// The records of an event, or `None` if any cannot be read. `are_changes` says whether they are a table's.
pub(crate) fn records_of(event: &str, are_changes: bool) -> Option<Vec<Record>> {
    let event: BTreeMap<&str, &RawValue> = serde_json::from_str(event).ok()?;
    let entries: Vec<&RawValue> = serde_json::from_str(event.get("Records")?.get()).ok()?;
    let parse = if are_changes { change } else { kinesis_record };
    entries.iter().map(|entry| parse(entry.get())).collect()
}

#[cfg(feature = "dynamodb-streams")]
fn change(entry: &str) -> Option<Record> {
    crate::record::change::parse(entry.into()).ok()
}

#[cfg(not(feature = "dynamodb-streams"))]
fn change(_: &str) -> Option<Record> {
    None
}

fn kinesis_record(entry: &str) -> Option<Record> {
    let entry: Value = serde_json::from_str(entry).ok()?;
    let kinesis = &entry["kinesis"];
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
