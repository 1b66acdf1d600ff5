//! Decodes a large payload while its record is still arriving, so that its base64 text is never in memory whole. Pure.
//!
//! Fresh memory is most of the cost of a large record, and the text would take more of it than the payload.

use base64_simd::{STANDARD, STANDARD_NO_PAD};
use memchr::{memchr3, memmem};

use crate::record::Record;

const DATA: &[u8] = br#""Data":""#;

/// The beginning of one record's payload, whose text was removed from the reply.
#[derive(Default)]
pub(super) struct PartialPayload {
    /// Whole groups of three bytes, which encode to the same text again.
    bytes: Vec<u8>,
    /// Where that text was in the reply.
    at: usize,
}

impl PartialPayload {
    /// The length of the text that was removed.
    pub(super) fn text_len(&self) -> usize {
        self.bytes.len() / 3 * 4
    }

    /// Decodes and removes the end of `reply`, if it is plain base64 in the payload of the record at `record_at`.
    pub(super) fn extend_from(&mut self, reply: &mut Vec<u8>, record_at: usize) {
        let Some(offset) = payload_start(&reply[record_at..]) else { return };
        let start = record_at + offset;
        let groups = start..reply.len() - (reply.len() - start) % 4;
        // The decoder alone would reallocate for every piece.
        self.bytes.reserve(groups.len());
        if STANDARD_NO_PAD.decode_append(&reply[groups.clone()], &mut self.bytes).is_ok() {
            self.at = start;
            reply.drain(groups);
        }
    }

    /// Moves the bytes, if there are any, in front of the payload that the record's remaining text had.
    pub(super) fn prepend_to(&mut self, record: &mut Record) {
        let mut bytes = std::mem::take(self).bytes;
        if !bytes.is_empty() {
            bytes.extend_from_slice(&record.data);
            record.data = bytes.into_boxed_slice().into();
        }
    }

    /// Puts the text back, for a record that is left to the SDK.
    pub(super) fn restore(self, reply: &mut Vec<u8>) {
        reply.splice(self.at..self.at, STANDARD.encode_to_string(self.bytes).into_bytes());
    }
}

/// The offset of the payload's text in a record.
fn payload_start(record: &[u8]) -> Option<usize> {
    let name = memmem::find(record.strip_prefix(b"{")?, DATA)? + 1;
    // After a brace or an escape, the same bytes may belong to another object or a longer name.
    memchr3(b'{', b'}', b'\\', &record[1..name]).is_none().then_some(name + DATA.len())
}
