//! Replaces `src/line.rs` for plain or tab-separated text: `tea<TAB>4` becomes `{"fields":["tea","4"]}`.

use leasehold::{Record, ResultExt};
use serde_json::json;

/// The result must depend only on the record.
pub fn of(record: &Record) -> anyhow::Result<Vec<String>> {
    let text = std::str::from_utf8(&record.data).or_invalid()?.trim_start_matches('\u{feff}');
    let line = |text: &str| json!({ "fields": Vec::from_iter(text.split('\t')) }).to_string();
    Ok(text.lines().filter(|text| !text.is_empty()).map(line).collect())
}
