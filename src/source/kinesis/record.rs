//! Parses one record of a `GetRecords` reply
//! (<https://docs.aws.amazon.com/kinesis/latest/APIReference/API_Record.html>). Pure.
//!
//! `serde_json` checks each payload for escapes and for UTF-8 before it can be decoded, which costs more than the
//! decoding. So records without escapes or white space, as Kinesis writes them, are split here, and all others go
//! through `serde_json`.

use std::borrow::Cow;
use std::str::from_utf8;

use aws_smithy_types::DateTime;
use memchr::{memchr, memchr2};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::record::{Record, SequenceNumber};
use crate::source::sdk::timestamp;
use crate::time::Timestamp;

/// The record that `text` starts with, and the text after it; `None`: it is incomplete or unusual.
pub(super) fn parse_record(text: &[u8]) -> Option<(Record, &[u8])> {
    let members = text.strip_prefix(b"{")?;
    let compact = split_compact(members).and_then(|(fields, rest)| Some((fields.decode()?, rest)));
    // Without a closing brace the record is incomplete, as it is at the end of most chunks.
    compact.or_else(|| memchr(b'}', text).and_then(|_| parse_any(text)))
}

/// A record's arrival time. Kinesis sends whole milliseconds as a floating-point number, which is often slightly less,
/// so it is rounded to the microsecond first. Rounding further could place a record after its real arrival.
pub(super) fn arrival_time(time: &DateTime) -> Option<Timestamp> {
    timestamp(&DateTime::from_nanos(time.as_nanos() + 500).ok()?)
}

/// The members of a record, without JSON escapes.
#[derive(Default)]
struct RecordFields<'a> {
    sequence: Option<&'a str>,
    partition_key: Option<&'a str>,
    data: Option<&'a [u8]>,
    /// As text: `serde_json` may round a fraction differently from the SDK, to another millisecond.
    arrived_at: Option<&'a str>,
}

impl RecordFields<'_> {
    fn decode(self) -> Option<Record> {
        let secs = self.arrived_at?.parse().ok().filter(|secs| (1.0..1e11).contains(secs))?;
        Some(Record {
            sequence: SequenceNumber::parse(self.sequence?).ok()?,
            sub_sequence: None,
            partition_key: self.partition_key.filter(|key| !key.is_empty()).map(str::to_owned),
            data: base64_simd::STANDARD.decode_to_vec(self.data?).ok()?.into(),
            arrived_at: arrival_time(&DateTime::from_secs_f64(secs)),
        })
    }
}

/// Splits the members of a record that has only known members, no escapes and no white space.
fn split_compact(mut text: &[u8]) -> Option<(RecordFields<'_>, &[u8])> {
    let mut fields = RecordFields::default();
    loop {
        let (name, rest) = split_string(text)?;
        let value = rest.strip_prefix(b":")?;
        let (value, rest) = match name {
            b"ApproximateArrivalTimestamp" => split_number(value)?,
            _ => split_string(value)?,
        };
        let is_printable = || value.iter().all(|byte| *byte >= b' ');
        match name {
            b"Data" if fields.data.is_none() => fields.data = Some(value),
            b"SequenceNumber" => fields.sequence = Some(from_utf8(value).ok()?),
            b"ApproximateArrivalTimestamp" => fields.arrived_at = Some(from_utf8(value).ok()?),
            b"PartitionKey" if is_printable() => {
                fields.partition_key = Some(from_utf8(value).ok()?)
            }
            b"EncryptionType" if matches!(value, b"KMS" | b"NONE") => {}
            _ => return None,
        }
        match rest {
            [b',', rest @ ..] => text = rest,
            [b'}', rest @ ..] => return Some((fields, rest)),
            _ => return None,
        }
    }
}

fn split_string(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let text = text.strip_prefix(b"\"")?;
    let (value, rest) = text.split_at(memchr2(b'"', b'\\', text)?);
    Some((value, rest.strip_prefix(b"\"")?))
}

fn split_number(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let is_numeric = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'.' | b'E' | b'e' | b'+' | b'-');
    let length = text.iter().take_while(is_numeric).count();
    text.first()?.is_ascii_digit().then(|| text.split_at(length))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct JsonRecord<'a> {
    sequence_number: String,
    partition_key: Option<String>,
    #[serde(borrow)]
    data: Cow<'a, str>,
    #[serde(borrow)]
    approximate_arrival_timestamp: &'a RawValue,
}

fn parse_any(text: &[u8]) -> Option<(Record, &[u8])> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<JsonRecord<'_>>();
    let json = values.next()?.ok()?;
    let fields = RecordFields {
        sequence: Some(&json.sequence_number),
        partition_key: json.partition_key.as_deref(),
        data: Some(json.data.as_bytes()),
        arrived_at: Some(json.approximate_arrival_timestamp.get()),
    };
    Some((fields.decode()?, &text[values.byte_offset()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_millisecond_of_an_arrival_time_is_kept() {
        for (millis, space) in (0..1_000).flat_map(|millis| [(millis, ""), (millis, " ")]) {
            let json = format!(
                r#"{{{space}"SequenceNumber":"1","Data":"","ApproximateArrivalTimestamp":1.700000000{millis:03}E9}}"#
            );
            let (record, _) = parse_record(json.as_bytes()).unwrap();
            assert_eq!(record.arrived_at, Some(Timestamp::from_millis(1_700_000_000_000 + millis)));
        }
    }
}
