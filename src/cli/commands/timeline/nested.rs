//! After an object has failed to parse, finds the objects inside it that would fail too.
//!
//! The scanner tries an object at every `{`. Without this, text that is nested n levels deep would be parsed n times.

use crate::util::json::{JsonReader, Token};

/// The deepest nesting that an entry may have.
const MAX_LEVELS: usize = 64;

/// How deep one search goes, which bounds its memory.
const LOOK_LEVELS: usize = 4096;

/// The offsets of containers in the object that `text` starts with which are malformed, nested too deeply, or longer
/// than `longest`.
pub(super) fn unparsable(text: &[u8], longest: usize) -> Vec<usize> {
    let mut reader = JsonReader::new(text);
    let mut open = Vec::new();
    let mut found = Vec::new();
    loop {
        match reader.next() {
            Ok(Some(Token::ObjectStart | Token::ArrayStart)) => {
                found.extend(open.len().checked_sub(MAX_LEVELS).map(|outer| open[outer]));
                open.push(reader.offset() - 1);
                if open.len() == LOOK_LEVELS {
                    return found;
                }
            }
            Ok(Some(Token::ObjectEnd | Token::ArrayEnd)) => {
                found.extend(open.pop().filter(|start| reader.offset() - start > longest));
                if open.is_empty() {
                    return found;
                }
            }
            Ok(Some(token)) if fits_a_value(token) => {}
            _ => break,
        }
    }
    // A container that starts in the last part of a full `text` may be complete beyond it.
    let is_lost = |start: &usize| text.len() < 2 * longest || *start <= text.len() - longest;
    found.extend(open.into_iter().filter(is_lost));
    found
}

/// Whether `serde_json` accepts the token. It refuses unpaired surrogates, invalid UTF-8 and huge numbers.
fn fits_a_value(token: Token<'_>) -> bool {
    match token {
        Token::Text(text) | Token::Name(text) => text.text().is_some(),
        Token::Number(number) => serde_json::from_slice::<f64>(number).is_ok(),
        _ => true,
    }
}
