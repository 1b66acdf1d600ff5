//! Takes the records out of a `GetRecords` reply while it arrives, and keeps those that fit in memory.
//!
//! Only well-formed records at the front of the list are taken. What remains is the same reply without them, and the
//! SDK reads that: it alone decides what the other members, an unusual record or a broken reply mean.
//! (Of a reply with two lists, the SDK alone would drop the first.)

use memchr::{memchr, memmem};
use serde::de::IgnoredAny;

use super::payload::PartialPayload;
use super::record::parse_record;
use crate::record::Record;
use crate::source::bound::{Overflow, PageBound, PageBuilder};
use crate::source::sdk::ReplyDecoder;

const LIST: &[u8] = br#""Records""#;

/// How many bytes are searched for the record list. An iterator and two child shards may precede it.
const LONGEST_HEAD: usize = 16 << 10;

/// A chunk is decoded in pieces of this size, and this much undecoded text is not counted as memory.
const PIECE: usize = 32 << 10;

/// What the SDK reads in place of a reply that did not fit.
const EMPTY_REPLY: &[u8] = br#"{"Records":[]}"#;

/// A partially received reply.
pub(super) struct PageDecoder {
    page: PageBuilder,
    /// The reply without the records in `page`, and without `payload`.
    rest: Vec<u8>,
    /// What has arrived of the next record's payload, if it is large.
    payload: PartialPayload,
    /// The offset of the next record in `rest`, once the list is found.
    next_at: Option<usize>,
    /// The length of `rest` at which decoding is attempted again.
    due: usize,
    /// The length so far of a record that did not fit and has not ended yet.
    oversized: Option<usize>,
}

impl ReplyDecoder for PageDecoder {
    fn new(bound: &PageBound) -> Self {
        Self {
            page: PageBuilder::new(bound),
            rest: Vec::new(),
            payload: PartialPayload::default(),
            next_at: None,
            due: 0,
            oversized: None,
        }
    }

    fn push(&mut self, chunk: &[u8]) {
        for piece in chunk.chunks(PIECE) {
            match self.is_discarding() {
                false => self.keep(piece),
                true => self.discard(piece),
            }
        }
    }

    fn abandon(&mut self, unread: usize) -> bool {
        // Without a record the next call gets further only if it knows the size of the first.
        let may_stop =
            self.page.has_overflowed() || (self.is_discarding() && !self.page.is_empty());
        if may_stop {
            let begun = self.oversized.take().unwrap_or(0);
            [begun, unread].into_iter().for_each(|text| self.page.discard(overflow(text)));
        }
        may_stop
    }

    fn finish(mut self) -> (PageBuilder, Vec<u8>) {
        self.decode();
        if let Some(length) = self.oversized {
            self.page.discard(overflow(length));
        }
        if self.page.has_overflowed() {
            return (self.page, EMPTY_REPLY.to_vec());
        }
        self.payload.restore(&mut self.rest);
        (self.page, self.rest)
    }
}

impl PageDecoder {
    fn is_discarding(&self) -> bool {
        self.oversized.is_some() || self.page.has_overflowed()
    }

    fn keep(&mut self, piece: &[u8]) {
        self.rest.extend_from_slice(piece);
        if self.rest.len() < self.due && self.text_fits() {
            return;
        }
        self.decode();
        // An unusual record of 10 MiB must not be scanned again for each chunk.
        self.due = 2 * self.rest.len();
        if self.page.has_overflowed() {
            let rest = std::mem::take(&mut self.rest);
            self.discard(&rest);
        } else if !self.text_fits() {
            self.oversized = Some(self.text_len());
            self.rest = Default::default();
            self.payload = Default::default();
        }
    }

    /// The length of the text that no record in `page` accounts for.
    fn text_len(&self) -> usize {
        self.rest.len() + self.payload.text_len()
    }

    /// Makes room for that text, if there is any.
    fn text_fits(&self) -> bool {
        self.text_len() <= PIECE || self.page.try_fit(self.text_len() - PIECE)
    }

    /// Measures the first discarded record, so that the next call can reserve enough for it. Base64 has no braces.
    fn discard(&mut self, piece: &[u8]) {
        let Some(length) = self.oversized else { return self.page.discard(overflow(piece.len())) };
        let Some(end) = memchr(b'}', piece) else {
            self.oversized = Some(length + piece.len());
            return;
        };
        self.oversized = None;
        self.page.discard(overflow(length + end));
        self.page.discard(overflow(piece.len() - end));
    }

    fn decode(&mut self) {
        self.next_at = self.next_at.or_else(|| list_start(&self.rest));
        let Some(start) = self.next_at.filter(|_| !self.is_discarding()) else { return };
        let mut end = start;
        while !self.page.has_overflowed()
            && let Some((mut record, length)) = first_record(&self.rest[end..])
        {
            self.payload.prepend_to(&mut record);
            self.page.push(record);
            end += length;
        }
        self.rest.drain(start..end);
        if self.text_len() > PIECE && !self.page.has_overflowed() {
            self.payload.extend_from(&mut self.rest, start);
        }
        if self.rest.capacity() > 4 * self.rest.len().max(PIECE) {
            self.rest.shrink_to(2 * PIECE);
        }
    }
}

/// So many bytes of a reply's text, which is mostly base64.
fn overflow(text: usize) -> Overflow {
    Overflow { first_record: text, bytes: text / 4 * 3 }
}

/// Where the first record of this reply begins.
pub(super) fn list_start(reply: &[u8]) -> Option<usize> {
    let name = memmem::find(&reply[..reply.len().min(LONGEST_HEAD)], LIST)?;
    let value = reply[name + LIST.len()..].trim_ascii_start().strip_prefix(b":")?;
    let start = reply.len() - value.trim_ascii_start().strip_prefix(b"[")?.len();
    // The same bytes may be the end of a longer name, or appear in a nested object.
    let is_whole_name = matches!(reply[..name].trim_ascii_end().last(), Some(b'{' | b','));
    let closed = [&reply[..start], b"]}"].concat();
    (is_whole_name && serde_json::from_slice::<IgnoredAny>(&closed).is_ok()).then_some(start)
}

/// The next record of a list, and its length with its comma; `None`: it is incomplete or unusual.
pub(super) fn first_record(list: &[u8]) -> Option<(Record, usize)> {
    let (record, after) = parse_record(skip_space(list))?;
    let rest = match skip_space(after) {
        [b',', next @ ..] if skip_space(next).starts_with(b"{") => next,
        end @ [b']', ..] => end,
        _ => return None,
    };
    Some((record, list.len() - rest.len()))
}

fn skip_space(text: &[u8]) -> &[u8] {
    let is_space = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
    &text[text.iter().take_while(is_space).count()..]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::Page;
    use crate::source::bound::tests::within;

    const HEAD: &str = r#"{"MillisBehindLatest":0,"NextShardIterator":"next","Records":["#;

    fn record(sequence: usize, size: usize) -> String {
        let data = base64_simd::STANDARD.encode_to_string(vec![b'.'; size]);
        format!(
            r#"{{"ApproximateArrivalTimestamp":1.7000000005E9,"Data":"{data}","EncryptionType":"KMS","PartitionKey":"k","SequenceNumber":"{sequence}"}}"#
        )
    }

    fn reply(sizes: &[usize]) -> String {
        let records: Vec<_> = sizes.iter().enumerate().map(|(n, size)| record(n, *size)).collect();
        format!("{HEAD}{}]}}", records.join(","))
    }

    #[test]
    fn a_reply_is_never_in_memory_whole() {
        let compact = reply(&[3; 100]);
        let spaced = compact.replace("\":", "\": ").replace(',', ", ");
        for (reply, size) in [(&compact, 1), (&compact, 7), (&compact, 500), (&spaced, 7)] {
            let mut decoder = PageDecoder::new(&PageBound::records(100));
            for chunk in reply.as_bytes().chunks(size) {
                decoder.push(chunk);
                assert!(decoder.rest.len() < 2 * (HEAD.len() + record(100, 3).len() + 20));
            }
            let (page, rest) = decoder.finish();
            assert_eq!(page.finish(Page::default()).page.records.len(), 100);
            assert_eq!(String::from_utf8(rest).unwrap().replace(' ', ""), format!("{HEAD}]}}"));
        }
    }

    #[test]
    fn the_text_of_a_large_payload_is_never_in_memory_whole() {
        let sizes = [1_000_000, 5, 999_998, 99_999];
        let mut decoder = PageDecoder::new(&PageBound::records(100));
        for chunk in reply(&sizes).as_bytes().chunks(16_383) {
            decoder.push(chunk);
            assert!(decoder.rest.len() <= 2 * PIECE, "{}", decoder.rest.len());
        }
        let records = decoder.finish().0.finish(Page::default()).page.records;
        assert!(records.into_iter().map(|record| record.data).eq(sizes.map(|n| vec![b'.'; n])));
    }

    /// §read-ahead-in-bounds
    #[test]
    fn any_reply_stays_within_its_memory_and_reports_what_the_next_record_needs() {
        for seed in 0..200 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let size = |rng: &mut fastrand::Rng| rng.usize(..1 << [8, 12, 18][seed as usize % 3]);
            let sizes: Vec<_> = (0..rng.usize(1..12)).map(|_| size(&mut rng)).collect();
            let room = size(&mut rng) * 3;
            let chunk = rng.usize(100..100_000);
            let decode = |sizes: &[usize], room: usize| {
                let mut decoder = PageDecoder::new(&within(room));
                for chunk in reply(sizes).as_bytes().chunks(chunk) {
                    decoder.push(chunk);
                    assert!(decoder.text_len() <= room + PIECE, "seed {seed}");
                }
                decoder.finish().0.finish(Page::default())
            };
            let read = decode(&sizes, room);
            let kept: Vec<_> = read.page.records.iter().map(|record| record.data.len()).collect();
            assert_eq!(kept, sizes[..kept.len()], "seed {seed}");
            assert!(read.page.records.iter().map(Record::size).sum::<usize>() <= room);
            assert_eq!(read.overflow.is_some(), kept.len() < sizes.len(), "seed {seed}");
            if let Some(Overflow { first_record, bytes }) = read.overflow {
                let discarded = &sizes[kept.len()..];
                assert!(bytes + 8 >= discarded.iter().sum::<usize>(), "seed {seed}");
                let again = decode(discarded, first_record.div_ceil(3) * 4);
                assert!(!again.page.records.is_empty(), "seed {seed}");
            }
        }
    }
}
