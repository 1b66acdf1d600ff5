//! Writes large payloads with the escapes of [`text`](super::text), without building a copy first.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

/// Whether a character controls a terminal, or reverses the text that follows.
pub(in crate::cli) fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes bytes as one line of text. Control characters and bytes that are not UTF-8 are escaped.
pub(in crate::cli) fn write_text_escaped(output: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    bytes.utf8_chunks().try_for_each(|chunk| {
        escaping(output, chunk.valid(), |output, c| write!(output, "{}", c.escape_default()))?;
        write!(output, "{}", chunk.invalid().escape_ascii())
    })
}

/// Writes compact JSON in which all control characters are escaped, not only those below U+0020.
pub(in crate::cli) fn write_json_escaped(
    output: &mut impl Write,
    value: &impl Serialize,
) -> io::Result<()> {
    Ok(value.serialize(&mut Serializer::with_formatter(output, ControlEscapes))?)
}

struct ControlEscapes;

impl Formatter for ControlEscapes {
    /// Compact JSON has control characters only within its strings.
    fn write_raw_fragment<W: ?Sized + Write>(
        &mut self,
        output: &mut W,
        json: &str,
    ) -> io::Result<()> {
        self.write_string_fragment(output, json)
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        output: &mut W,
        text: &str,
    ) -> io::Result<()> {
        escaping(output, text, |output, c| write!(output, "\\u{:04x}", u32::from(c)))
    }
}

fn escaping<W: ?Sized + Write>(
    output: &mut W,
    text: &str,
    escape: impl Fn(&mut W, char) -> io::Result<()>,
) -> io::Result<()> {
    let mut rest = text;
    while let Some((at, control)) = rest.char_indices().find(|(_, c)| is_control(*c)) {
        output.write_all(&rest.as_bytes()[..at])?;
        escape(output, control)?;
        rest = &rest[at + control.len_utf8()..];
    }
    output.write_all(rest.as_bytes())
}
