//! Records that a filter cannot read, or would drop by mistake, and those that an aggregate hides from parking.

mod aggregates;
mod payloads;
mod tables;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;

const FILTER: &str = "LEASEHOLD_FILTER";

/// Runs a command whose program keeps its events, and returns their records.
async fn delivered(tool: &Tool, line: &str) -> Vec<Value> {
    let events = tempfile::NamedTempFile::new().unwrap();
    tool.ok(&format!("{line} -- /usr/bin/tee -a {}", events.path().display())).await;
    let events = std::fs::read_to_string(events).unwrap();
    let events = serde_json::Deserializer::from_str(&events).into_iter::<Value>();
    events.flat_map(|event| event.unwrap()["Records"].as_array().unwrap().clone()).collect()
}

fn payload(record: &Value) -> Vec<u8> {
    STANDARD.decode(record["kinesis"]["data"].as_str().unwrap()).unwrap()
}
