//! Writes the bytes that an editor would hide or damage as `\xNN`. Pure.
//!
//! There is no other escape, so JSON keeps its backslashes as they are.

const ESCAPE: &str = r"\x";

/// The payload with escapes, or `None` if it needs none.
pub(super) fn escape(payload: &[u8]) -> Option<String> {
    let mut text = String::new();
    let mut is_needed = false;
    for chunk in payload.utf8_chunks() {
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            let next = characters.peek();
            let ends_line = next.map_or(chunk.invalid().is_empty(), |it| matches!(it, '\r' | '\n'));
            if is_fragile(character, ends_line) {
                is_needed = true;
                push_escaped(&mut text, character.to_string().as_bytes());
            } else if character == '\\' && next == Some(&'x') {
                // It would be read as an escape, but only in a text that has others.
                push_escaped(&mut text, b"\\");
            } else {
                text.push(character);
            }
        }
        is_needed |= !chunk.invalid().is_empty();
        push_escaped(&mut text, chunk.invalid());
    }
    is_needed.then_some(text)
}

fn is_fragile(character: char, ends_line: bool) -> bool {
    match character {
        // The draft restores a payload's own line breaks.
        '\r' | '\n' => false,
        // A byte order mark is invisible, and editors offer to remove Unicode's line and paragraph separators.
        '\u{feff}' | '\u{2028}' | '\u{2029}' => true,
        _ if character.is_control() && character != '\t' => true,
        // Many editors trim lines as they save. Escaping the last blank protects those before it too.
        _ => ends_line && character.is_whitespace(),
    }
}

fn push_escaped(text: &mut String, bytes: &[u8]) {
    text.extend(bytes.iter().map(|byte| format!("{ESCAPE}{byte:02x}")));
}

/// Undoes [`escape`]. `None` if an escape lacks its two digits.
pub(super) fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut pieces = text.split(ESCAPE);
    let mut payload = Vec::from(pieces.next()?);
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        payload.extend(hex::decode(digits).ok()?);
        payload.extend(rest.as_bytes());
    }
    Some(payload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fragile_bytes_are_escaped() {
        assert_eq!(escape("a\tb é\r\nC:\\x41\n".as_bytes()), None);
        for (payload, text) in [
            (&b"coffee\t1\t"[..], "coffee\t1\\x09"),
            (b"a  \r\nb", "a \\x20\r\nb"),
            (b"caf\xe9 \xff\0", r"caf\xe9 \xff\x00"),
            (b"\xef\xbb\xbf{}\xc2\xa0", r"\xef\xbb\xbf{}\xc2\xa0"),
            (b"\\n\\x41\\\xff", r"\n\x5cx41\\xff"),
        ] {
            assert_eq!(escape(payload).as_deref(), Some(text));
            assert_eq!(unescape(text).as_deref(), Some(payload));
        }
    }

    #[test]
    fn an_escape_needs_two_digits() {
        for text in [r"\x", r"\x1", r"\x+1", r"\xzz", r"\x1é"] {
            assert_eq!(unescape(text), None, "{text}");
        }
    }
}
