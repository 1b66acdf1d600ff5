//! Reads the frames of an [event stream](https://smithy.io/2.0/aws/amazon-eventstream.html) as they arrive. Pure.
//!
//! aws-smithy-eventstream returns a frame only when all of it is in memory, and an event can have over 13 MiB.

use bytes::{Buf, Bytes};
use crc32fast::Hasher;

/// The lengths of the frame and of its headers, and their checksum.
const PRELUDE: usize = 12;
const CHECKSUM: usize = 4;

/// Kinesis sends about 100 bytes of headers.
const LONGEST_HEADERS: usize = 16 << 10;

/// The most payload in one [`FramePart`].
pub(super) const PAYLOAD_PIECE: usize = 32 << 10;

/// What a frame's headers say that it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    /// A `SubscribeToShardEvent`.
    Records,
    /// An error with this code. Its message is here, or else in the payload.
    Error { code: String, message: Option<String> },
    /// The initial response, or an event that was added to the API later.
    Other,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum FramePart {
    Start(FrameKind),
    Payload(Bytes),
    /// The frame is complete, and its checksum is right.
    End,
}

/// The part of a frame that comes next, with the lengths that are still to be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Section {
    #[default]
    Prelude,
    Headers {
        headers: usize,
        payload: usize,
    },
    Payload(usize),
}

#[derive(Default)]
pub(super) struct FrameReader {
    input: Bytes,
    section: Section,
    /// The start of a prelude, of the headers or of a checksum.
    partial: Vec<u8>,
    checksum: Hasher,
}

impl FrameReader {
    /// Supplies the next chunk, after [`FrameReader::next_part`] has returned `None`.
    pub(super) fn supply(&mut self, chunk: Bytes) {
        self.input = chunk;
    }

    /// Whether the stream may end here.
    pub(super) fn is_between_frames(&self) -> bool {
        self.section == Section::Prelude && self.partial.is_empty()
    }

    /// The next part, or `None` if more input is needed. The error says what is malformed.
    pub(super) fn next_part(&mut self) -> Result<Option<FramePart>, &'static str> {
        match self.section {
            Section::Prelude => {
                let Some(prelude) = self.take(PRELUDE) else { return Ok(None) };
                self.section = parse_prelude(&prelude)?;
                self.checksum.update(&prelude);
                self.next_part()
            }
            Section::Headers { headers, payload } => {
                let Some(headers) = self.take(headers) else { return Ok(None) };
                self.checksum.update(&headers);
                self.section = Section::Payload(payload);
                Ok(Some(FramePart::Start(kind(&headers).ok_or("a frame has malformed headers")?)))
            }
            Section::Payload(0) => {
                let Some(stated) = self.take(CHECKSUM) else { return Ok(None) };
                self.section = Section::Prelude;
                let is_right =
                    std::mem::take(&mut self.checksum).finalize().to_be_bytes() == *stated;
                is_right.then_some(Some(FramePart::End)).ok_or("a frame has a wrong checksum")
            }
            Section::Payload(left) => {
                let piece = self.input.split_to(left.min(self.input.len()).min(PAYLOAD_PIECE));
                self.checksum.update(&piece);
                self.section = Section::Payload(left - piece.len());
                Ok((!piece.is_empty()).then_some(FramePart::Payload(piece)))
            }
        }
    }

    /// The next `length` bytes, once they have all arrived.
    fn take(&mut self, length: usize) -> Option<Vec<u8>> {
        let wanted = (length - self.partial.len()).min(self.input.len());
        self.partial.extend_from_slice(&self.input[..wanted]);
        self.input.advance(wanted);
        (self.partial.len() == length).then(|| std::mem::take(&mut self.partial))
    }
}

fn parse_prelude(prelude: &[u8]) -> Result<Section, &'static str> {
    let mut fields = prelude;
    let total = fields.get_u32() as usize;
    let headers = fields.get_u32() as usize;
    if fields.get_u32() != crc32fast::hash(&prelude[..PRELUDE - CHECKSUM]) {
        return Err("the response is not an event stream, or a frame's prelude is corrupt");
    }
    let payload = total.checked_sub(PRELUDE + CHECKSUM).and_then(|rest| rest.checked_sub(headers));
    match payload {
        Some(payload) if headers <= LONGEST_HEADERS => Ok(Section::Headers { headers, payload }),
        _ => Err("a frame has invalid lengths"),
    }
}

fn kind(mut headers: &[u8]) -> Option<FrameKind> {
    let mut is_records = false;
    let mut code = None;
    let mut message = None;
    while let Some((&length, rest)) = headers.split_first() {
        let (name, rest) = rest.split_at_checked(length.into())?;
        let value;
        (value, headers) = split_value(rest)?;
        let text = || Some(String::from_utf8_lossy(value).into_owned());
        match name {
            b":event-type" => is_records = value == b"SubscribeToShardEvent",
            b":exception-type" | b":error-code" => code = text(),
            b":error-message" => message = text(),
            _ => {}
        }
    }
    Some(match code {
        Some(code) => FrameKind::Error { code, message },
        None if is_records => FrameKind::Records,
        None => FrameKind::Other,
    })
}

/// A header's value, and the headers after it.
fn split_value(typed: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&kind, mut rest) = typed.split_first()?;
    let length = match kind {
        0 | 1 => 0,
        2 => 1,
        3 => 2,
        4 => 4,
        5 | 8 => 8,
        6 | 7 => rest.try_get_u16().ok()?.into(),
        9 => 16,
        _ => return None,
    };
    rest.split_at_checked(length)
}
