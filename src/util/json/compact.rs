//! Removes the spacing from JSON.

/// Valid `json` without the white space between its tokens. Parsing and writing a value would also sort its keys and
/// round its numbers.
pub(crate) fn compact(json: &[u8]) -> Vec<u8> {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let keeps = |byte: &u8| {
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string || !byte.is_ascii_whitespace()
    };
    json.iter().copied().filter(keeps).collect()
}
