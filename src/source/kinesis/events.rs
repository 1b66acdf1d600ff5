//! Decodes the events of a subscription record by record, so that no event has to be in memory whole. Pure.
//!
//! As in a `GetRecords` reply, well-formed records are taken from the front of the list. `serde_json` reads what
//! remains when the event is complete.

use std::collections::VecDeque;
use std::ops::Range;

use aws_smithy_types::DateTime;
use bytes::Bytes;
use memchr::memchr;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::decoder::{first_record, list_start};
use super::frames::{FrameKind, FramePart, FrameReader, PAYLOAD_PIECE};
use super::record::arrival_time;
use crate::record::{Record, SequenceNumber};
use crate::source::fan_out::api::{EventEnd, EventPart, MayHold};

/// The capacity that the text keeps between large records.
const USUAL_TEXT: usize = 2 * PAYLOAD_PIECE;

/// Why no more can be decoded.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum EventFault {
    /// Kinesis sent an error.
    Service {
        code: String,
        message: String,
    },
    Malformed(String),
    NoMemory,
}

#[derive(Default)]
pub(super) struct EventDecoder {
    frames: FrameReader,
    kind: Option<FrameKind>,
    /// The payload so far.
    text: Vec<u8>,
    /// The part of `text` whose records were taken, once the list is found.
    taken: Option<Range<usize>>,
    /// Whether a record may have been completed since the last attempt to take one. A large record must not be
    /// scanned again for each piece.
    may_have_record: bool,
    /// The rest of a complete event.
    ready: VecDeque<EventPart>,
}

impl EventDecoder {
    /// Supplies the next chunk, after [`EventDecoder::next_part`] has returned `None`.
    pub(super) fn supply(&mut self, chunk: Bytes) {
        self.frames.supply(chunk);
    }

    pub(super) fn is_between_events(&self) -> bool {
        self.frames.is_between_frames()
    }

    /// The next part, or `None` if more input is needed. A part stays covered by the last `may_hold` until the next call.
    pub(super) fn next_part(
        &mut self,
        may_hold: MayHold<'_>,
    ) -> Result<Option<EventPart>, EventFault> {
        loop {
            if let Some(part) = self.ready.pop_front().or_else(|| self.take_record()) {
                return Ok(Some(part));
            }
            let part =
                self.frames.next_part().map_err(|what| EventFault::Malformed(what.into()))?;
            let incoming =
                if let Some(FramePart::Payload(piece)) = &part { piece.len() } else { 0 };
            self.make_room(incoming, may_hold)?;
            match part {
                None => return Ok(None),
                Some(FramePart::Start(kind)) => self.kind = Some(kind),
                Some(FramePart::Payload(piece)) => self.append(&piece),
                Some(FramePart::End) => self.finish()?,
            }
        }
    }

    fn take_record(&mut self) -> Option<EventPart> {
        let taken = self.taken.as_mut().filter(|_| self.may_have_record)?;
        let found = first_record(&self.text[taken.end..]);
        self.may_have_record = found.is_some();
        let (record, length) = found?;
        taken.end += length;
        if length > USUAL_TEXT {
            // The record now takes the memory of its text.
            self.drop_taken();
            self.text.shrink_to(USUAL_TEXT);
        }
        Some(EventPart::Record(record))
    }

    fn drop_taken(&mut self) {
        if let Some(taken) = self.taken.as_mut().filter(|taken| taken.start < taken.end) {
            self.text.drain(taken.start..taken.end);
            taken.end = taken.start;
        }
    }

    fn make_room(&mut self, incoming: usize, may_hold: MayHold<'_>) -> Result<(), EventFault> {
        self.drop_taken();
        let needed = self.text.len() + incoming;
        if needed <= USUAL_TEXT {
            self.text.shrink_to(USUAL_TEXT);
        }
        let capacity = match needed {
            _ if needed <= self.text.capacity() => self.text.capacity(),
            ..=USUAL_TEXT => needed.next_power_of_two(),
            _ => needed + needed / 4,
        };
        if !may_hold(capacity) {
            return Err(EventFault::NoMemory);
        }
        self.text.reserve_exact(capacity - self.text.len());
        Ok(())
    }

    fn append(&mut self, piece: &[u8]) {
        // A record is taken once the start of the next one has arrived.
        let recent = self.text.len().saturating_sub(2);
        self.text.extend_from_slice(piece);
        self.may_have_record = memchr(b'}', &self.text[recent..]).is_some();
        if self.taken.is_none() && self.may_have_record && self.kind == Some(FrameKind::Records) {
            self.taken = list_start(&self.text).map(|start| start..start);
        }
    }

    fn finish(&mut self) -> Result<(), EventFault> {
        match self.kind.take() {
            Some(FrameKind::Records) => {
                self.ready = parse_rest(&self.text).map_err(|what| {
                    EventFault::Malformed(format!("an event is malformed: {what}"))
                })?;
            }
            Some(FrameKind::Error { code, message }) => {
                let payload = serde_json::from_slice::<ErrorJson>(&self.text).ok();
                let message = message.or(payload.map(|error| error.message)).unwrap_or_default();
                return Err(EventFault::Service { code, message });
            }
            Some(FrameKind::Other) | None => {}
        }
        self.text.clear();
        self.text.shrink_to(USUAL_TEXT);
        self.taken = None;
        Ok(())
    }
}

#[derive(Deserialize)]
struct ErrorJson {
    #[serde(alias = "Message")]
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EventJson {
    records: Option<Vec<UnusualRecord>>,
    continuation_sequence_number: Option<String>,
    millis_behind_latest: Option<i64>,
    child_shards: Option<Vec<IgnoredAny>>,
}

/// A record that may lack any member but its number.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UnusualRecord {
    sequence_number: String,
    partition_key: Option<String>,
    data: Option<String>,
    approximate_arrival_timestamp: Option<f64>,
}

impl UnusualRecord {
    fn decode(self) -> Result<Record, String> {
        let data = base64_simd::STANDARD.decode_to_vec(self.data.unwrap_or_default());
        let secs = self.approximate_arrival_timestamp.filter(|secs| (1.0..1e11).contains(secs));
        Ok(Record {
            sequence: SequenceNumber::parse(&self.sequence_number).map_err(|e| e.to_string())?,
            sub_sequence: None,
            partition_key: self.partition_key.filter(|key| !key.is_empty()),
            data: data.map_err(|_| "a record's data is not base64")?.into(),
            arrived_at: secs.and_then(|secs| arrival_time(&DateTime::from_secs_f64(secs))),
        })
    }
}

/// The records that remain in an event, and its end.
fn parse_rest(text: &[u8]) -> Result<VecDeque<EventPart>, String> {
    // serde's message could quote a payload.
    let invalid =
        |error: serde_json::Error| format!("unexpected JSON at column {}", error.column());
    let event: EventJson = serde_json::from_slice(text).map_err(invalid)?;
    let end = EventEnd {
        continuation: event.continuation_sequence_number.and_then(|text| text.try_into().ok()),
        behind_ms: event.millis_behind_latest.and_then(|millis| u64::try_from(millis).ok()),
        has_children: event.child_shards.is_some_and(|children| !children.is_empty()),
    };
    let records = event.records.into_iter().flatten();
    records
        .map(|record| record.decode().map(EventPart::Record))
        .chain([Ok(EventPart::End(end))])
        .collect()
}

#[cfg(test)]
mod tests {
    use leasehold_testkit::kinesis::frame;
    use serde_json::json;

    use super::*;

    fn record(sequence: usize, size: usize) -> String {
        let data = base64_simd::STANDARD.encode_to_string(vec![sequence as u8; size]);
        format!(
            r#"{{"ApproximateArrivalTimestamp":1.7000000005E9,"Data":"{data}","PartitionKey":"}},{{","SequenceNumber":"{sequence}"}}"#
        )
    }

    fn event(records: &[String]) -> Vec<u8> {
        let records = records.join(",");
        let payload = format!(
            r#"{{"ContinuationSequenceNumber":"9","Records":[{records}],"MillisBehindLatest":4}}"#
        );
        frame::event("SubscribeToShardEvent", payload.as_bytes())
    }

    /// Decodes `input` in chunks. Returns the parts, either the fault or whether the input ends between events, and the
    /// peak number of buffered bytes.
    fn decode(input: &[u8], chunk: usize) -> (Vec<EventPart>, Result<bool, EventFault>, usize) {
        let mut decoder = EventDecoder::default();
        let mut parts = Vec::new();
        let mut max_bytes = 0;
        for chunk in input.chunks(chunk) {
            decoder.supply(Bytes::copy_from_slice(chunk));
            loop {
                let part = decoder.next_part(&mut |bytes| {
                    max_bytes = max_bytes.max(bytes);
                    true
                });
                assert!(decoder.text.capacity() <= max_bytes);
                match part {
                    Ok(Some(part)) => parts.push(part),
                    Ok(None) => break,
                    Err(fault) => return (parts, Err(fault), max_bytes),
                }
            }
        }
        (parts, Ok(decoder.is_between_events()), max_bytes)
    }

    fn sizes(parts: &[EventPart]) -> Vec<Option<usize>> {
        let size = |part: &EventPart| match part {
            EventPart::Record(record) => Some(record.data.len()),
            EventPart::End(_) => None,
        };
        parts.iter().map(size).collect()
    }

    /// §read-ahead-in-bounds
    #[test]
    fn any_events_in_any_chunks_take_the_memory_of_one_record() {
        for seed in 0..60 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let largest = [40, 3_000, 200_000][seed as usize % 3];
            let mut input = frame::event("initial-response", b"{}");
            let mut expected = Vec::new();
            for _ in 0..3 {
                let sizes: Vec<_> = (0..rng.usize(..8)).map(|_| rng.usize(..largest)).collect();
                let records: Vec<_> =
                    sizes.iter().enumerate().map(|(n, size)| record(n, *size)).collect();
                input.extend(event(&records));
                expected.extend(sizes.into_iter().map(Some).chain([None]));
            }
            let (parts, end, max_bytes) = decode(&input, rng.usize(1..largest));
            assert_eq!((sizes(&parts), end), (expected, Ok(true)), "seed {seed}");
            assert!(max_bytes <= USUAL_TEXT.max(2 * largest), "seed {seed}: {max_bytes}");
        }
        let (parts, _, max_bytes) = decode(&event(&vec![record(1, 1_000); 1_000]), usize::MAX);
        assert_eq!((parts.len(), max_bytes), (1_001, USUAL_TEXT));
    }

    #[test]
    fn no_event_ends_if_any_byte_is_changed_or_missing() {
        let whole = event(&[record(1, 3), record(2, 3)]);
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 4;
            let (parts, end, _) = decode(&changed, 7);
            assert!(end.is_err() && !sizes(&parts).contains(&None), "byte {at}");
            let (parts, end, _) = decode(&whole[..at], 7);
            assert!(end == Ok(at == 0) && !sizes(&parts).contains(&None), "{at} bytes");
        }
    }

    #[test]
    fn missing_members_and_unknown_events_are_tolerated() {
        let last = json!({
            "ChildShards": [{"ShardId": "child"}],
            "ContinuationSequenceNumber": "",
            "Records": [{"SequenceNumber": "7", "Data": "b25l"}],
        });
        let last = frame::event("SubscribeToShardEvent", format!("{last:#}").as_bytes());
        let unknown =
            frame::event("Later", format!(r#"{{"Records":[{}]}}"#, record(1, 1)).as_bytes());
        let (parts, _, _) = decode(&[unknown, last].concat(), 5);
        assert_eq!(sizes(&parts), [Some(3), None]);
        let end = EventEnd { continuation: None, behind_ms: None, has_children: true };
        assert_eq!(parts[1], EventPart::End(end));
    }

    #[test]
    fn both_forms_of_an_error_have_their_code_and_message() {
        let headers =
            [(":message-type", "error"), (":error-code", "Code"), (":error-message", "why")];
        for input in [frame::exception("Code", "why"), frame::encode(&headers, b"")] {
            let fault = EventFault::Service { code: "Code".into(), message: "why".into() };
            assert_eq!(decode(&input, 3).1, Err(fault));
        }
    }
}
