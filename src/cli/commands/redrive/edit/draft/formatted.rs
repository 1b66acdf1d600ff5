//! JSON that the operator has formatted over several lines, in order to read it. Pure.

use serde::de::IgnoredAny;

use crate::util::json::compact;

/// The payload that `formatted` stands for. Formatting alone is no edit, and a record of one line stays on one: its
/// handler may append it to a file of JSON lines.
pub(super) fn restore_layout(formatted: &[u8], original: &[u8]) -> serde_json::Result<Vec<u8>> {
    serde_json::from_slice::<IgnoredAny>(formatted)?;
    let compacted = compact(formatted);
    // In text that is not JSON, such as `1 2`, removing a space can be the correction.
    if serde_json::from_slice::<IgnoredAny>(original).is_ok() && compact(original) == compacted {
        return Ok(original.to_vec());
    }
    let (value, ending) = original.split_at(original.trim_ascii_end().len());
    let has_several_lines = value.contains(&b'\n');
    let corrected = if has_several_lines { formatted.trim_ascii() } else { &compacted };
    Ok([corrected, ending].concat())
}
