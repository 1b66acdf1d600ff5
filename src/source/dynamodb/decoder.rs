//! Slices the records out of a `GetRecords` reply while it arrives, and keeps those that fit in memory. Pure.
//!
//! What remains is the same reply with an empty list, and the SDK reads that. A record loses only its white space. The
//! SDK alone would build a hash map for every attribute of every image, which the handler may never look at.

use memchr::memchr2;

use crate::record::change;
use crate::source::bound::{Overflow, PageBound, PageBuilder};
use crate::source::sdk::ReplyDecoder;

/// The reply up to its first record.
const LIST: &[u8] = br#""Records":["#;

/// The nesting depth between two records.
const LIST_DEPTH: usize = 2;

/// Text up to this size is not counted as memory. The rest of a reply, which is an iterator, must fit in it.
const UNCOUNTED: usize = 32 << 10;

/// What a record takes in memory beside its text, at most: see `Record::size`.
const OVERHEAD: usize = 512;

/// What the SDK reads in place of a malformed reply, so that the call fails.
const MALFORMED: &[u8] = b"a record is malformed";

/// A reply, as far as it has arrived.
#[derive(Debug)]
pub(super) struct ChangeDecoder {
    page: PageBuilder,
    /// The reply without its records.
    rest: Vec<u8>,
    /// The current record, unless it is being discarded, and its length so far.
    record: Vec<u8>,
    length: usize,
    depth: usize,
    in_list: bool,
    in_string: bool,
    /// Whether the next byte follows a backslash.
    is_escaped: bool,
    is_malformed: bool,
}

impl ReplyDecoder for ChangeDecoder {
    fn new(bound: &PageBound) -> Self {
        Self {
            page: PageBuilder::new(bound),
            rest: Vec::new(),
            record: Vec::new(),
            length: 0,
            depth: 0,
            in_list: false,
            in_string: false,
            is_escaped: false,
            is_malformed: false,
        }
    }

    fn push(&mut self, mut chunk: &[u8]) {
        while let Some((&byte, after)) = chunk.split_first().filter(|_| !self.is_malformed) {
            chunk = match self.in_list {
                true if self.depth > LIST_DEPTH => self.continue_record(chunk),
                true => {
                    self.between_records(byte);
                    after
                }
                false => {
                    self.outside_list(byte);
                    after
                }
            };
        }
    }

    fn finish(self) -> (PageBuilder, Vec<u8>) {
        (self.page, if self.is_malformed { MALFORMED.to_vec() } else { self.rest })
    }
}

impl ChangeDecoder {
    /// Follows one byte through strings and nesting. Returns `false` for white space between tokens.
    fn track(&mut self, byte: u8) -> bool {
        match byte {
            _ if self.is_escaped => self.is_escaped = false,
            b'"' => self.in_string = !self.in_string,
            b'\\' => self.is_escaped = self.in_string,
            _ if self.in_string => {}
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            b' ' | b'\t' | b'\n' | b'\r' => return false,
            _ => {}
        }
        true
    }

    fn outside_list(&mut self, byte: u8) {
        if self.track(byte) {
            self.rest.push(byte);
        }
        let before = self.rest.strip_suffix(LIST).and_then(<[u8]>::last);
        self.in_list = self.depth == LIST_DEPTH && matches!(before, Some(b'{' | b','));
        self.is_malformed = self.rest.len() > UNCOUNTED;
    }

    fn between_records(&mut self, byte: u8) {
        match byte {
            _ if !self.track(byte) => {}
            b',' => {}
            b'{' => self.append(b"{"),
            b']' => {
                self.in_list = false;
                self.rest.push(byte);
            }
            _ => self.is_malformed = true,
        }
    }

    /// Takes bytes up to the record's end, white space or the chunk's end. Returns the others.
    fn continue_record<'a>(&mut self, chunk: &'a [u8]) -> &'a [u8] {
        let mut at = 0;
        while at < chunk.len() && self.depth > LIST_DEPTH {
            if self.in_string && !self.is_escaped {
                let Some(plain) = memchr2(b'"', b'\\', &chunk[at..]) else {
                    at = chunk.len();
                    break;
                };
                at += plain;
            }
            if !self.track(chunk[at]) {
                self.append(&chunk[..at]);
                return &chunk[at + 1..];
            }
            at += 1;
        }
        self.append(&chunk[..at]);
        if self.depth == LIST_DEPTH {
            self.end_record();
        }
        &chunk[at..]
    }

    /// Keeps more of the current record, if all of it so far was kept and there is room.
    fn append(&mut self, text: &[u8]) {
        let is_kept = self.record.len() == self.length && !self.page.has_overflowed();
        self.length += text.len();
        if is_kept && (self.length <= UNCOUNTED || self.page.try_fit(self.length)) {
            self.record.extend_from_slice(text);
        } else {
            self.record = Vec::new();
        }
    }

    fn end_record(&mut self) {
        let length = std::mem::take(&mut self.length);
        if self.record.len() < length {
            return self.page.discard(Overflow { first_record: length + OVERHEAD, bytes: length });
        }
        // A small record is copied, so that its buffer can be reused and it has no spare capacity.
        let json = if length <= UNCOUNTED {
            self.record.clone()
        } else {
            std::mem::take(&mut self.record)
        };
        self.record.clear();
        match change::parse(json) {
            Ok(record) => self.page.push(record),
            Err(_) => self.is_malformed = true,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::record::Record;
    use crate::source::Page;
    use crate::source::bound::BoundedPage;
    use crate::source::bound::tests::within;

    fn change(sequence: usize, text: String) -> Value {
        json!({ "dynamodb": {
            "Keys": { "id": { "S": "a" } },
            "NewImage": { "Records": { "L": [{ "S": text }] } },
            "SequenceNumber": sequence.to_string(),
        }})
    }

    fn decode(reply: &str, chunk: usize, room: usize) -> (BoundedPage, String) {
        let mut decoder = ChangeDecoder::new(&within(room));
        for chunk in reply.as_bytes().chunks(chunk) {
            decoder.push(chunk);
            assert!(decoder.record.len() <= room.max(UNCOUNTED));
        }
        let (page, rest) = decoder.finish();
        (page.finish(Page::default()), String::from_utf8(rest).unwrap())
    }

    #[test]
    fn any_reply_in_any_chunks_yields_its_records() {
        for seed in 0..300 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut text = || {
                let characters = ['a', ' ', '"', '\\', '{', '}', '[', ']', ',', '\n', 'é', '😀'];
                (0..rng.usize(..12)).map(|_| rng.choice(characters).unwrap()).collect::<String>()
            };
            let changes: Vec<_> = (0..seed as usize % 5).map(|n| change(n, text())).collect();
            let mut reply = json!({ "A": { "Records": [1] }, "B\"Records": [2], "NextShardIterator": text(), "Records": changes });
            let sent = if seed % 2 == 0 { format!("{reply}") } else { format!("{reply:#}") };
            let (read, rest) = decode(&sent, rng.usize(1..200), usize::MAX);
            let kept: Vec<_> = read.page.records.iter().map(|record| record.data.clone()).collect();
            assert_eq!(
                kept,
                changes.iter().map(Value::to_string).collect::<Vec<_>>(),
                "seed {seed}"
            );
            reply["Records"] = json!([]);
            assert_eq!(rest, reply.to_string(), "seed {seed}");
        }
    }

    /// §read-ahead-in-bounds
    #[test]
    fn a_reply_stays_within_its_memory_and_reports_what_the_next_record_needs() {
        for seed in 0..100 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut size = || rng.usize(..1 << [8, 12, 17][seed as usize % 3]);
            let changes: Vec<_> = (0..6).map(|n| change(n, "x".repeat(size()))).collect();
            let room = size() * 3;
            let chunk = size() + 100;
            let read =
                |changes, room| decode(&json!({ "Records": changes }).to_string(), chunk, room).0;
            let BoundedPage { page, overflow, .. } = read(&changes[..], room);
            assert!(page.records.iter().map(Record::size).sum::<usize>() <= room, "seed {seed}");
            let (kept, left) = changes.split_at(page.records.len());
            assert!(
                kept.iter().zip(&page.records).all(|(sent, read)| read.data == sent.to_string())
            );
            assert_eq!(overflow.is_some(), !left.is_empty(), "seed {seed}");
            if let Some(Overflow { first_record, .. }) = overflow {
                assert!(!read(left, first_record).page.records.is_empty(), "seed {seed}");
            }
        }
    }

    /// §distrust-one-reply
    #[test]
    fn a_truncated_or_malformed_reply_is_not_json() {
        let whole = json!({ "Records": [change(1, "a".into())] }).to_string();
        let truncated = (1..whole.len()).map(|length| &whole[..length]);
        for reply in truncated.chain([r#"{"Records":[{}]}"#, r#"{"Records":[null]}"#]) {
            let (_, rest) = decode(reply, 7, usize::MAX);
            assert!(serde_json::from_str::<Value>(&rest).is_err(), "{reply}");
        }
    }
}
