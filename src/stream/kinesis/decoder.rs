//! Takes the records out of a `GetRecords` reply while it arrives. Pure.
//!
//! Only well-formed records at the front of the list are taken. What remains is the same reply without them, and the
//! SDK reads that: it alone decides what the other members, an unusual record or a broken reply mean.
//! (Of a reply with two lists, the SDK alone would drop the first.)

use std::borrow::Cow;

use aws_sdk_kinesis::types;
use aws_smithy_types::{Blob, DateTime, base64};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::record::Record;

const LIST: &[u8] = br#""Records":["#;

/// The list is looked for this far. An iterator and two child shards may stand before it.
const LONGEST_HEAD: usize = 16 << 10;

/// A reply, as far as it has come.
#[derive(Default)]
pub(super) struct PageDecoder {
    records: Vec<Record>,
    /// The reply without these.
    rest: Vec<u8>,
    /// Where in it the next record begins, once the list is found.
    next_at: Option<usize>,
    /// Its length at which decoding is worth another try.
    due: usize,
}

impl PageDecoder {
    pub(super) fn push(&mut self, chunk: &[u8]) {
        self.rest.extend_from_slice(chunk);
        if self.rest.len() >= self.due {
            self.decode();
            // A record of 10 MiB must not be scanned again for each chunk.
            self.due = 2 * self.rest.len();
        }
    }

    /// The first records of the reply, and the reply without them.
    pub(super) fn finish(mut self) -> (Vec<Record>, Vec<u8>) {
        self.decode();
        self.records.shrink_to_fit();
        (self.records, self.rest)
    }

    fn decode(&mut self) {
        self.next_at = self.next_at.or_else(|| list_start(&self.rest));
        let Some(start) = self.next_at else { return };
        let mut end = start;
        while let Some((record, length)) = first_record(&self.rest[end..]) {
            self.records.push(record);
            end += length;
        }
        self.rest.drain(start..end);
    }
}

/// Where the first record of this reply begins.
fn list_start(reply: &[u8]) -> Option<usize> {
    let name = reply.windows(LIST.len()).take(LONGEST_HEAD).position(|text| text == LIST)?;
    let start = name + LIST.len();
    // The same bytes may end a longer name, or stand in a nested object.
    let is_whole_name = matches!(reply[..name].last(), Some(b'{' | b','));
    let closed = [&reply[..start], b"]}"].concat();
    (is_whole_name && serde_json::from_slice::<IgnoredAny>(&closed).is_ok()).then_some(start)
}

/// The record that a list goes on with, and its length with its comma; `None`: it is incomplete or unusual.
fn first_record(list: &[u8]) -> Option<(Record, usize)> {
    if !list.starts_with(b"{") {
        return None;
    }
    let mut values = serde_json::Deserializer::from_slice(list).into_iter::<JsonRecord<'_>>();
    let wire = values.next()?.ok()?;
    let length = match list[values.byte_offset()..] {
        [b',', b'{', ..] => values.byte_offset() + 1,
        [b']', ..] => values.byte_offset(),
        _ => return None,
    };
    Some((wire.decoded()?, length))
}

/// <https://docs.aws.amazon.com/kinesis/latest/APIReference/API_Record.html>
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct JsonRecord<'a> {
    sequence_number: String,
    partition_key: Option<String>,
    #[serde(borrow)]
    data: Cow<'a, str>,
    /// As text: `serde_json` may round a fraction otherwise than the SDK, and that may be another millisecond.
    #[serde(borrow)]
    approximate_arrival_timestamp: &'a RawValue,
}

impl JsonRecord<'_> {
    fn decoded(self) -> Option<Record> {
        let secs = self.approximate_arrival_timestamp.get().parse().ok();
        let secs: f64 = secs.filter(|secs| (1.0..1e11).contains(secs))?;
        let record = types::Record::builder()
            .sequence_number(self.sequence_number)
            .set_partition_key(self.partition_key)
            .data(Blob::new(base64::decode(self.data).ok()?))
            .approximate_arrival_timestamp(DateTime::from_secs_f64(secs));
        super::record(record.build().ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_as_the_service_writes_it_is_never_in_memory_whole() {
        let record = r#"{"ApproximateArrivalTimestamp":1.7000000005E9,"Data":"b25l","EncryptionType":"KMS","PartitionKey":"k","SequenceNumber":"7"}"#;
        let head = r#"{"MillisBehindLatest":0,"NextShardIterator":"next","Records":["#;
        let reply = format!("{head}{}]}}", [record; 100].join(","));
        for size in [1, 7, 500] {
            let mut decoder = PageDecoder::default();
            for chunk in reply.as_bytes().chunks(size) {
                decoder.push(chunk);
                assert!(decoder.rest.len() < 2 * (head.len() + record.len() + 1));
            }
            let (records, rest) = decoder.finish();
            assert_eq!((records.len(), rest), (100, format!("{head}]}}").into_bytes()));
        }
    }
}
