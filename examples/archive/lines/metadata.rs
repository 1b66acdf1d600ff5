//! Replaces `src/line.rs` to keep each record's arrival time, key and sequence number beside its objects.

use leasehold::{Record, ResultExt};
use serde_json::json;

/// The result must depend only on the record.
pub fn of(record: &Record) -> anyhow::Result<Vec<String>> {
    let time = json!(record.arrived_at.map(|time| time.to_string()));
    let key = json!(record.partition_key);
    // The user records of an aggregate share its number, and add their index: `4959….2`.
    let index = record.sub_sequence.map(|index| format!(".{index}")).unwrap_or_default();
    let sequence = format!("{}{index}", record.sequence);
    let line = |data| {
        format!(r#"{{"arrived_at":{time},"key":{key},"sequence":"{sequence}","data":{data}}}"#)
    };
    Ok(super::json::objects(&record.data).or_invalid()?.into_iter().map(line).collect())
}
