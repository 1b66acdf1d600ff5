//! JSON that the operator has formatted over several lines, in order to read it. Pure.

use serde::de::IgnoredAny;

/// The payload that `formatted` stands for. Formatting alone is no edit, and a record of one line stays on one: its
/// handler may append it to a file of JSON lines.
pub(super) fn restore_layout(formatted: &[u8], original: &[u8]) -> serde_json::Result<Vec<u8>> {
    let compacted = compact(formatted)?;
    if compact(original).is_ok_and(|original| original == compacted) {
        return Ok(original.to_vec());
    }
    let (value, ending) = original.split_at(original.trim_ascii_end().len());
    let has_several_lines = value.contains(&b'\n');
    let corrected = if has_several_lines { formatted.trim_ascii() } else { &compacted };
    Ok([corrected, ending].concat())
}

/// Removes the spacing outside strings. Parsing and writing a value would also sort its keys and round its numbers.
fn compact(json: &[u8]) -> serde_json::Result<Vec<u8>> {
    serde_json::from_slice::<IgnoredAny>(json)?;
    let mut compacted = Vec::new();
    let mut is_in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        if is_in_string || !byte.is_ascii_whitespace() {
            compacted.push(byte);
        }
        if byte == b'"' && !is_escaped {
            is_in_string = !is_in_string;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    Ok(compacted)
}
