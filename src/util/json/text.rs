//! JSON strings, compared and decoded without copying.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::str::Chars;

/// The bytes between a string's quotes, with escapes intact. They follow the grammar, but may not
/// be valid Unicode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RawText<'a> {
    bytes: &'a [u8],
    has_escapes: bool,
}

/// A valid Unicode string, which may still contain escapes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Text<'a> {
    source: &'a str,
    has_escapes: bool,
}

impl<'a> RawText<'a> {
    pub(super) fn new(bytes: &'a [u8], has_escapes: bool) -> Self {
        Self { bytes, has_escapes }
    }

    /// Validates the string. Returns `None` for an unpaired surrogate or invalid UTF-8.
    pub(crate) fn text(self) -> Option<Text<'a>> {
        let source = std::str::from_utf8(self.bytes).ok()?;
        let mut rest = source.chars();
        while self.has_escapes && !rest.as_str().is_empty() {
            unescaped(&mut rest)?;
        }
        Some(Text { source, has_escapes: self.has_escapes })
    }

    /// Whether it contains this ASCII character, or an escape that could stand for it.
    pub(crate) fn may_contain(self, byte: u8) -> bool {
        self.has_escapes || self.bytes.contains(&byte)
    }

    /// Faster than [`Self::cmp`], because most names differ in length.
    #[cfg(any(feature = "lambda-target", feature = "esm"))]
    pub(crate) fn is(self, name: &str) -> bool {
        match self.has_escapes {
            true => self.text().is_some_and(|text| text.equals(name)),
            false => self.bytes == name.as_bytes(),
        }
    }

    /// Compares with `other` by characters. May return `None` if it is not valid Unicode.
    pub(crate) fn cmp(self, other: &str) -> Option<Ordering> {
        if self.has_escapes {
            return Some(self.text()?.chars().cmp(other.chars()));
        }
        // UTF-8 sorts in character order, and invalid UTF-8 never equals a `str`.
        Some(self.bytes.cmp(other.as_bytes()))
    }
}

impl<'a> Text<'a> {
    /// The decoded characters.
    pub(crate) fn chars(self) -> impl Iterator<Item = char> + 'a {
        let mut rest = self.source.chars();
        std::iter::from_fn(move || match self.has_escapes {
            true if !rest.as_str().is_empty() => unescaped(&mut rest),
            true => None,
            false => rest.next(),
        })
    }

    /// The text without escapes. It is copied only if it has any.
    pub(crate) fn decoded(self) -> Cow<'a, str> {
        if self.has_escapes { self.chars().collect() } else { self.source.into() }
    }

    pub(crate) fn equals(self, other: &str) -> bool {
        if self.has_escapes { self.chars().eq(other.chars()) } else { self.source == other }
    }

    pub(crate) fn starts_with(self, prefix: &str) -> bool {
        if !self.has_escapes {
            return self.source.starts_with(prefix);
        }
        let mut chars = self.chars();
        prefix.chars().all(|char| chars.next() == Some(char))
    }

    pub(crate) fn ends_with(self, suffix: &str) -> bool {
        if !self.has_escapes {
            return self.source.ends_with(suffix);
        }
        // Escapes cannot be decoded backwards.
        let before = self.chars().count().checked_sub(suffix.chars().count());
        before.is_some_and(|before| self.chars().skip(before).eq(suffix.chars()))
    }
}

impl<'a> From<&'a str> for Text<'a> {
    fn from(source: &'a str) -> Self {
        Self { source, has_escapes: false }
    }
}

/// Decodes the next character of a grammatically valid string. Returns `None` for an unpaired
/// surrogate.
fn unescaped(rest: &mut Chars<'_>) -> Option<char> {
    match rest.next()? {
        '\\' => match rest.next()? {
            'b' => Some('\u{8}'),
            'f' => Some('\u{c}'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'u' => match hexadecimal(rest)? {
                high @ 0xD800..=0xDBFF => {
                    let escape = (rest.next()?, rest.next()?);
                    let low = (escape == ('\\', 'u')).then(|| hexadecimal(rest)).flatten()?;
                    let low = (0xDC00..=0xDFFF).contains(&low).then_some(low)?;
                    char::from_u32(0x1_0000 + ((high - 0xD800) << 10) + (low - 0xDC00))
                }
                other => char::from_u32(other),
            },
            itself => Some(itself),
        },
        other => Some(other),
    }
}

fn hexadecimal(rest: &mut Chars<'_>) -> Option<u32> {
    (0..4).try_fold(0, |number, _| Some(number << 4 | rest.next()?.to_digit(16)?))
}
