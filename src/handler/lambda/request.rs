//! Splits a batch into requests within Lambda's size limit.

use std::io::{self, Write};

use serde::Serialize;

use crate::esm::{EventSource, PAYLOAD_LIMIT};
use crate::record::{Record, SequenceNumber};

/// The most bytes of a request's body (§same-event).
pub(super) const REQUEST_LIMIT: usize = PAYLOAD_LIMIT;

#[derive(Debug)]
pub(super) struct Request {
    /// The number of leading records in the event.
    pub(super) records: usize,
    pub(super) body: Vec<u8>,
}

/// Why no request could be built.
#[derive(Debug)]
pub(super) enum Unfit {
    /// The first record is too large for a request of its own.
    TooLarge {
        sequence: SequenceNumber,
        /// The size of its payload, in bytes.
        data: usize,
        /// The size of its request, in bytes.
        request: usize,
        limit: usize,
    },
    /// Serialization failed.
    Json(serde_json::Error),
}

impl From<serde_json::Error> for Unfit {
    fn from(error: serde_json::Error) -> Self {
        Self::Json(error)
    }
}

/// Builds a request of as many leading `records` as fit in `limit` bytes.
///
/// The body is allocated once, from an estimate. Each entry is written straight into it, and removed again if it
/// exceeds the limit.
pub(super) fn next_request(
    source: &EventSource<'_>,
    records: &[Record],
    limit: usize,
) -> Result<Request, Unfit> {
    let mut frame = serde_json::to_vec(&source.event(&[]))?;
    let end = frame.split_off(frame.len() - EMPTY_END.len());
    debug_assert_eq!(end, EMPTY_END, "an event ends with its records");
    let mut body = Vec::with_capacity(estimated_size(source, records, limit)?);
    body.append(&mut frame);
    let writer = source.writer()?;
    let mut fitting = 0;
    for record in records {
        let before = body.len();
        let comma = usize::from(fitting > 0);
        // A payload that cannot fit may be large, so it is not encoded at all.
        let is_too_large = before + comma + source.payload_len(record) + end.len() > limit;
        if !is_too_large {
            body.extend(std::iter::repeat_n(b',', comma));
            writer.write(&mut body, record)?;
        }
        if is_too_large || body.len() + end.len() > limit {
            body.truncate(before);
            break;
        }
        fitting += 1;
    }
    if let (0, Some(record)) = (fitting, records.first()) {
        let request = body.len() + entry_size(source, record)? + end.len();
        return Err(Unfit::TooLarge {
            sequence: record.sequence.clone(),
            data: record.data.len(),
            request,
            limit,
        });
    }
    body.extend_from_slice(&end);
    Ok(Request { records: fitting, body })
}

/// The number of leading `records` in the next request: zero if the first is too large.
pub(super) fn fitting(
    source: &EventSource<'_>,
    records: &[Record],
    limit: usize,
) -> Result<usize, serde_json::Error> {
    let mut size = size_of(&source.event(&[]))?;
    for (count, record) in records.iter().enumerate() {
        size += usize::from(count > 0) + entry_size(source, record)?;
        if size > limit {
            return Ok(count);
        }
    }
    Ok(records.len())
}

/// The bytes that follow an event's last entry.
const EMPTY_END: &[u8] = b"]}";

/// Estimates a body's size. Apart from their payloads, entries differ by only a few bytes.
fn estimated_size(
    source: &EventSource<'_>,
    records: &[Record],
    limit: usize,
) -> Result<usize, serde_json::Error> {
    const DIFFERENCE: usize = 16;
    let Some(first) = records.first() else { return Ok(0) };
    let bare = size_of(&source.bare_entry(first))? + DIFFERENCE;
    let mut size = size_of(&source.event(&[]))?;
    for record in records {
        size = size.saturating_add(bare + source.payload_len(record));
        if size >= limit {
            // The entry that exceeds the limit is written before it is removed.
            return Ok(limit + bare);
        }
    }
    Ok(size)
}

/// The exact size of a record's entry, calculated without encoding its payload.
fn entry_size(source: &EventSource<'_>, record: &Record) -> Result<usize, serde_json::Error> {
    Ok(size_of(&source.bare_entry(record))? + source.payload_len(record))
}

fn size_of(value: &impl Serialize) -> Result<usize, serde_json::Error> {
    let mut counter = ByteCount(0);
    serde_json::to_writer(&mut counter, value)?;
    Ok(counter.0)
}

/// A writer that only counts bytes.
struct ByteCount(usize);

impl Write for ByteCount {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::handler::Batch;
    use crate::handler::testing::{SHARD, STREAM_ARN, batch, plain};
    use crate::source::StreamName;
    use crate::time::Timestamp;

    fn source<'a>(batch: &'a Batch, identity_arn: &'a str) -> EventSource<'a> {
        EventSource::new(batch.shard(), batch.stream_arn(), identity_arn)
    }

    const ROLE: &str = "arn:aws:iam::123456789012:role/orders";

    fn event(records: Vec<Record>) -> Value {
        let batch = batch(records);
        let request = next_request(&source(&batch, ROLE), &batch, REQUEST_LIMIT).unwrap();
        assert_eq!(request.records, batch.len());
        serde_json::from_slice(&request.body).unwrap()
    }

    #[test]
    fn the_event_is_that_of_the_event_source_mapping() {
        let mut record = plain(0);
        let sequence = "49590338271490256608559692538361571095921575989136588898";
        record.sequence = SequenceNumber::parse(sequence).unwrap();
        record.partition_key = Some("1".to_owned());
        record.data = bytes::Bytes::from_static(b"Hello, this is a test.");
        record.arrived_at = Some(Timestamp::from_millis(1_545_084_650_987));
        let expected = json!({ "Records": [{
            "kinesis": {
                "kinesisSchemaVersion": "1.0",
                "partitionKey": "1",
                "sequenceNumber": sequence,
                "data": "SGVsbG8sIHRoaXMgaXMgYSB0ZXN0Lg==",
                "approximateArrivalTimestamp": 1_545_084_650.987,
            },
            "eventSource": "aws:kinesis",
            "eventVersion": "1.0",
            "eventID": format!("{SHARD}:{sequence}"),
            "eventName": "aws:kinesis:record",
            "invokeIdentityArn": ROLE,
            "awsRegion": "eu-west-1",
            "eventSourceARN": STREAM_ARN,
        }]});
        assert_eq!(event(vec![record]), expected);
    }

    #[test]
    fn the_manual_shows_a_real_event() {
        let sequence = "49590338271490256608559692538361571095921575989136588898";
        let record = Record {
            sequence: SequenceNumber::parse(sequence).unwrap(),
            sub_sequence: None,
            partition_key: Some("tea".to_owned()),
            data: bytes::Bytes::from_static(br#"{"product":"tea","quantity":2}"#),
            arrived_at: Some(Timestamp::from_millis(1_798_365_600_987)),
        };
        let stream = StreamName::parse("orders").unwrap();
        let batch = Batch::of_records(vec![record]).stream(stream, STREAM_ARN).shard(SHARD);
        let batch = batch.fencing_token(7).build();
        let request = next_request(&EventSource::of(&batch, ""), &batch, REQUEST_LIMIT).unwrap();

        let page = include_str!("../../../docs/handlers.md");
        let block = page.split("```json").find(|block| block.contains("fencingToken\":")).unwrap();
        let shown: Value = serde_json::from_str(block.split_once("```").unwrap().0).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&request.body).unwrap(), shown);
    }

    #[test]
    fn missing_fields_are_null() {
        let mut record = plain(1);
        record.partition_key = None;
        record.arrived_at = None;
        record.data = bytes::Bytes::new();
        let event = event(vec![record, plain(2)]);
        let kinesis = &event["Records"][0]["kinesis"];
        assert_eq!(kinesis["partitionKey"], Value::Null);
        assert_eq!(kinesis["approximateArrivalTimestamp"], Value::Null);
        assert_eq!(kinesis["data"], "");
        assert_eq!(event["Records"][1]["kinesis"]["sequenceNumber"], "2");
    }

    #[test]
    fn a_user_record_has_its_sub_sequence_number() {
        let event = event(vec![Record { sub_sequence: Some(7), ..plain(1) }, plain(2)]);
        assert_eq!(event["Records"][0]["kinesis"]["subSequenceNumber"], 7);
        assert_eq!(event["Records"][1]["kinesis"].get("subSequenceNumber"), None);
    }

    #[test]
    fn a_request_is_filled_to_the_last_byte() {
        let mut record = plain(1);
        record.data = bytes::Bytes::new();
        let batch = batch([record.clone()]);
        let source = source(&batch, "");
        let bare = next_request(&source, &batch, REQUEST_LIMIT).unwrap().body.len();

        record.data = vec![0; (REQUEST_LIMIT - bare) / 4 * 3].into();
        let full = next_request(&source, std::slice::from_ref(&record), REQUEST_LIMIT).unwrap();
        assert!((REQUEST_LIMIT - 3..=REQUEST_LIMIT).contains(&full.body.len()));
        record.data = vec![0; record.data.len() + 1].into();
        let refused = next_request(&source, std::slice::from_ref(&record), REQUEST_LIMIT);
        let Err(Unfit::TooLarge { data, request, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!((data, request), (record.data.len(), full.body.len() + 4));
    }

    prop_compose! {
        fn any_record()(
            sequence in "[1-9][0-9]{0,55}",
            partition_key in proptest::option::of(any::<String>()),
            data in proptest::collection::vec(any::<u8>(), 0..300),
            arrived_ms in proptest::option::of(0..4_000_000_000_000_i64),
        ) -> Record {
            Record {
                sequence: SequenceNumber::parse(&sequence).unwrap(),
                sub_sequence: None,
                partition_key,
                data: data.into(),
                arrived_at: arrived_ms.map(Timestamp::from_millis),
            }
        }
    }

    proptest! {
        #[test]
        fn requests_hold_all_records_in_order_and_never_exceed_the_limit(
            records in proptest::collection::vec(any_record(), 1..20),
            limit in 600_usize..3_000,
        ) {
            let batch = batch(records.clone());
            let source = source(&batch, ROLE);
            let mut done = 0;
            while done < records.len() {
                let fitting = fitting(&source, &records[done..], limit).unwrap();
                let request = match next_request(&source, &records[done..], limit) {
                    Ok(request) => request,
                    Err(Unfit::TooLarge { sequence, request, .. }) => {
                        prop_assert_eq!(&sequence, &records[done].sequence);
                        let alone = next_request(&source, &records[done..=done], usize::MAX);
                        prop_assert_eq!(alone.unwrap().body.len(), request);
                        prop_assert!(request > limit);
                        prop_assert_eq!(fitting, 0);
                        done += 1;
                        continue;
                    }
                    Err(Unfit::Json(error)) => panic!("{error}"),
                };
                prop_assert!(request.body.len() <= limit);
                prop_assert!(request.records > 0);
                prop_assert_eq!(fitting, request.records);
                let sent = &records[done..][..request.records];
                let event: Value = serde_json::from_slice(&request.body).unwrap();
                let entries = event["Records"].as_array().unwrap();
                prop_assert_eq!(entries.len(), sent.len());
                for (entry, record) in entries.iter().zip(sent) {
                    let kinesis = &entry["kinesis"];
                    prop_assert_eq!(&kinesis["sequenceNumber"], record.sequence.as_str());
                    prop_assert_eq!(kinesis["partitionKey"].as_str(), record.partition_key.as_deref());
                }
                done += request.records;
                if let Some(next) = records.get(done) {
                    let one_more = &records[done - request.records..=done];
                    let all = next_request(&source, one_more, usize::MAX).unwrap();
                    prop_assert!(all.body.len() > limit, "{} would have fitted", next.sequence);
                }
            }
        }
    }
}
