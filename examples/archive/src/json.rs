//! Finds the objects in a text. Query engines fail on a line with another value, or ignore a line's second one.

use anyhow::{Context, ensure};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Value};

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The objects in `json`, with their text unchanged. They may follow each other, or be the elements of an array.
///
/// # Errors
/// If `json` is empty, or has anything else.
pub fn objects(json: &[u8]) -> anyhow::Result<Vec<&str>> {
    let mut rest = skip_padding(std::str::from_utf8(json)?);
    let mut objects = Vec::new();
    loop {
        let mut values = Deserializer::from_str(rest).into_iter::<&RawValue>();
        let value = values.next().context("it is empty")??.get();
        if value.starts_with('[') {
            let elements: Vec<&RawValue> = serde_json::from_str(value)?;
            objects.extend(elements.into_iter().map(RawValue::get));
        } else {
            objects.push(value);
        }

        rest = skip_padding(&rest[values.byte_offset()..]);
        if rest.is_empty() {
            objects.iter().copied().try_for_each(check)?;
            return Ok(objects);
        }
    }
}

/// Each of several concatenated files may have a byte order mark.
fn skip_padding(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\r', '\n', BYTE_ORDER_MARK])
}

fn check(value: &str) -> anyhow::Result<()> {
    ensure!(value.starts_with('{'), "it has a value that is not an object");
    // The quick parse passes half of a surrogate pair, for which DuckDB would refuse the whole file.
    if value.contains('\\') && (value.contains(r"\ud") || value.contains(r"\uD")) {
        serde_json::from_str::<Value>(value)?;
    }
    Ok(())
}
