//! The walk over a JSON text.

use super::NotJson;
use super::nesting::{Container, Nesting};
use super::text::RawText;

/// What some programs write before any text in UTF-8. JSON has no place for it, and who reads JSON may pass
/// over it (RFC 8259, section 8.1).
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// One step on the walk.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Token<'a> {
    Null,
    Bool(bool),
    /// As it is written.
    Number(&'a [u8]),
    Text(RawText<'a>),
    ArrayStart,
    ArrayEnd,
    ObjectStart,
    /// The name of a member, whose value comes next.
    Name(RawText<'a>),
    ObjectEnd,
}

/// Walks a JSON text and checks it on the way: what is behind the walk is right, and all of it is once
/// the walk has come to its end.
#[derive(Debug)]
pub(crate) struct JsonReader<'a> {
    bytes: &'a [u8],
    at: usize,
    open: Nesting,
    next: Expecting,
}

/// What must come next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expecting {
    Value,
    /// The first value of an array, or its end.
    FirstElement,
    Name,
    /// The first member of an object, or its end.
    FirstName,
    /// What follows a value: a comma, or the end of what holds it.
    Rest,
}

impl<'a> JsonReader<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        let at = if bytes.starts_with(BYTE_ORDER_MARK) { BYTE_ORDER_MARK.len() } else { 0 };
        Self { bytes, at, open: Nesting::default(), next: Expecting::Value }
    }

    /// The next step; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Token<'a>>, NotJson> {
        let byte = self.past_space();
        match (self.next, byte) {
            (Expecting::Value, Some(byte)) => self.value(byte).map(Some),
            (Expecting::FirstElement, Some(b']')) => Ok(Some(self.close(Token::ArrayEnd))),
            (Expecting::FirstElement, Some(byte)) => self.value(byte).map(Some),
            (Expecting::FirstName, Some(b'}')) => Ok(Some(self.close(Token::ObjectEnd))),
            (Expecting::Name | Expecting::FirstName, Some(b'"')) => self.name().map(Some),
            (Expecting::Rest, byte) => match (self.open.innermost(), byte) {
                (None, None) => Ok(None),
                (Some(Container::Array), Some(b',')) => {
                    self.at += 1;
                    let byte = self.past_space().ok_or(NotJson)?;
                    self.value(byte).map(Some)
                }
                (Some(Container::Object), Some(b',')) => {
                    self.at += 1;
                    self.next = Expecting::Name;
                    self.past_space().filter(|byte| *byte == b'"').ok_or(NotJson)?;
                    self.name().map(Some)
                }
                (Some(Container::Array), Some(b']')) => Ok(Some(self.close(Token::ArrayEnd))),
                (Some(Container::Object), Some(b'}')) => Ok(Some(self.close(Token::ObjectEnd))),
                _ => Err(NotJson),
            },
            _ => Err(NotJson),
        }
    }

    /// Passes over the value that comes next, whatever it holds, and says how it is written.
    pub(crate) fn skip(&mut self) -> Result<&'a [u8], NotJson> {
        self.past_space();
        let (start, depth) = (self.at, self.open.depth());
        self.next()?;
        self.leave(depth)?;
        Ok(self.bytes.get(start..self.at).unwrap_or_default())
    }

    /// Passes over what is left of the innermost array or object, its end included.
    pub(crate) fn skip_rest(&mut self) -> Result<(), NotJson> {
        self.leave(self.open.depth().saturating_sub(1))
    }

    /// Goes on until no more than `depth` containers are open.
    fn leave(&mut self, depth: usize) -> Result<(), NotJson> {
        while self.open.depth() > depth {
            self.next()?;
        }
        Ok(())
    }

    /// Goes to the next element of the array that was begun; says whether there is one. If there is none,
    /// the array is passed.
    pub(super) fn more(&mut self) -> Result<bool, NotJson> {
        match (self.next, self.past_space()) {
            (Expecting::FirstElement | Expecting::Rest, Some(b']')) => {
                self.close(Token::ArrayEnd);
                return Ok(false);
            }
            (Expecting::FirstElement, Some(_)) => {}
            (Expecting::Rest, Some(b',')) => self.at += 1,
            _ => return Err(NotJson),
        }
        self.next = Expecting::Value;
        Ok(true)
    }

    /// Goes to the end: all of it was JSON.
    pub(crate) fn finish(&mut self) -> Result<(), NotJson> {
        while self.next()?.is_some() {}
        Ok(())
    }

    /// How many bytes have been read.
    #[cfg(feature = "cli")]
    pub(crate) fn offset(&self) -> usize {
        self.at
    }

    /// Whether what was passed last stands in an object.
    pub(crate) fn is_in_object(&self) -> bool {
        self.open.innermost() == Some(Container::Object)
    }

    /// The next byte that is no space.
    fn past_space(&mut self) -> Option<u8> {
        loop {
            match self.bytes.get(self.at) {
                Some(b' ' | b'\n' | b'\t' | b'\r') => self.at += 1,
                other => return other.copied(),
            }
        }
    }

    fn value(&mut self, first: u8) -> Result<Token<'a>, NotJson> {
        self.next = Expecting::Rest;
        match first {
            b'"' => Ok(Token::Text(self.text()?)),
            b'{' => {
                self.open(Container::Object)?;
                self.next = Expecting::FirstName;
                Ok(Token::ObjectStart)
            }
            b'[' => {
                self.open(Container::Array)?;
                self.next = Expecting::FirstElement;
                Ok(Token::ArrayStart)
            }
            b'-' | b'0'..=b'9' => Ok(Token::Number(self.number()?)),
            b't' => self.word(b"true", Token::Bool(true)),
            b'f' => self.word(b"false", Token::Bool(false)),
            b'n' => self.word(b"null", Token::Null),
            _ => Err(NotJson),
        }
    }

    fn open(&mut self, container: Container) -> Result<(), NotJson> {
        self.at += 1;
        // Each takes a byte to be closed: without enough of them this is no JSON, and needs no memory.
        let left = self.bytes.len() - self.at;
        if left <= self.open.depth() {
            return Err(NotJson);
        }
        self.open.open(container, (self.open.depth() + left) / 2 + 1);
        Ok(())
    }

    fn close(&mut self, end: Token<'a>) -> Token<'a> {
        self.at += 1;
        self.open.close();
        self.next = Expecting::Rest;
        end
    }

    fn name(&mut self) -> Result<Token<'a>, NotJson> {
        let name = self.text()?;
        if self.past_space() != Some(b':') {
            return Err(NotJson);
        }
        self.at += 1;
        self.next = Expecting::Value;
        Ok(Token::Name(name))
    }

    fn word(&mut self, word: &[u8], token: Token<'a>) -> Result<Token<'a>, NotJson> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        if !rest.starts_with(word) {
            return Err(NotJson);
        }
        self.at += word.len();
        Ok(token)
    }

    /// From the opening quote to behind the closing one.
    fn text(&mut self) -> Result<RawText<'a>, NotJson> {
        let start = self.at + 1;
        let mut end = start;
        let mut has_escapes = false;
        loop {
            end += plain(self.bytes.get(end..).unwrap_or_default());
            match self.bytes.get(end) {
                Some(b'"') => break,
                Some(b'\\') => {
                    has_escapes = true;
                    end += self.escape(end + 1)?;
                }
                // A control character, or the end.
                _ => return Err(NotJson),
            }
        }
        self.at = end + 1;
        Ok(RawText::new(&self.bytes[start..end], has_escapes))
    }

    /// The length of an escape, whose backslash stands before `at`.
    fn escape(&self, at: usize) -> Result<usize, NotJson> {
        match self.bytes.get(at) {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => Ok(2),
            Some(b'u') => {
                let digits = self.bytes.get(at + 1..at + 5).ok_or(NotJson)?;
                digits.iter().all(u8::is_ascii_hexdigit).then_some(6).ok_or(NotJson)
            }
            _ => Err(NotJson),
        }
    }

    fn number(&mut self) -> Result<&'a [u8], NotJson> {
        let start = self.at;
        self.at += usize::from(self.bytes.get(start) == Some(&b'-'));
        match self.bytes.get(self.at) {
            Some(b'0') => self.at += 1,
            _ => self.digits()?,
        }
        if self.bytes.get(self.at) == Some(&b'.') {
            self.at += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.bytes.get(self.at) {
            self.at += 1;
            self.at += usize::from(matches!(self.bytes.get(self.at), Some(b'+' | b'-')));
            self.digits()?;
        }
        Ok(&self.bytes[start..self.at])
    }

    /// One or more.
    fn digits(&mut self) -> Result<(), NotJson> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let count = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        if count > 0 { Ok(()) } else { Err(NotJson) }
    }

    /// The memory that is taken, in bytes.
    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        self.open.memory()
    }
}

/// How many bytes come before the first that means something in a text: a quote, a backslash or a control
/// character. Looks at eight of them at once, as most of all payloads is text.
fn plain(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 0xFF;
    const HIGHS: u64 = ONES << 7;
    // Sets the high bit of the first byte that is below `limit`; after that one it may be wrong.
    let below = |word: u64, limit: u8| word.wrapping_sub(ONES * u64::from(limit)) & !word;
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let is = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = (below(word, 0x20) | is(b'"') | is(b'\\')) & HIGHS;
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    let means = |byte: &u8| *byte < 0x20 || *byte == b'"' || *byte == b'\\';
    let in_rest = rest.iter().position(means).unwrap_or(rest.len());
    bytes.len() - rest.len() + in_rest
}
