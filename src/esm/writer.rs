//! Writes the entries of an event for the `lambda:` handler.
//!
//! The result is the same as that of [`EventSource::event`](super::EventSource::event), to the byte. `serde_json`
//! would scan every payload and every constant for characters to escape, which was an eighth of the function's CPU.

use serde_json::{to_string, to_writer};

use super::EventId;
use super::change::ChangeEntries;
use crate::record::Record;

/// Holds the parts that all entries of a shard have in common, as JSON.
pub(crate) struct EntryWriter {
    /// From the end of `kinesis` up to the sequence number in `eventID`.
    middle: String,
    end: String,
    changes: Option<ChangeEntries>,
}

impl EntryWriter {
    pub(super) fn new(
        shard: &str,
        identity_arn: &str,
        region: &str,
        stream_arn: &str,
    ) -> Result<Self, serde_json::Error> {
        let identity = to_string(identity_arn)?;
        let region = to_string(region)?;
        let stream = to_string(stream_arn)?;
        let mut open_id = to_string(shard)?;
        open_id.pop();
        Ok(Self {
            middle: format!(
                r#"}},"eventSource":"aws:kinesis","eventVersion":"1.0","eventID":{open_id}:"#
            ),
            end: format!(
                r#"","eventName":"aws:kinesis:record","invokeIdentityArn":{identity},"awsRegion":{region},"eventSourceARN":{stream}}}"#
            ),
            changes: None,
        })
    }

    pub(super) fn for_changes(self, changes: Option<ChangeEntries>) -> Self {
        Self { changes, ..self }
    }

    /// Appends the entry of `record`.
    pub(crate) fn write(
        &self,
        out: &mut Vec<u8>,
        record: &Record,
    ) -> Result<(), serde_json::Error> {
        if cfg!(feature = "dynamodb-streams")
            && let Some(changes) = &self.changes
        {
            return changes.write(out, record);
        }
        // Only digits, so nothing in it needs an escape.
        let sequence = record.sequence.as_str().as_bytes();
        out.extend_from_slice(br#"{"kinesis":{"kinesisSchemaVersion":"1.0","partitionKey":"#);
        to_writer(&mut *out, &record.partition_key)?;
        out.extend_from_slice(br#","sequenceNumber":""#);
        out.extend_from_slice(sequence);
        out.push(b'"');
        if let Some(sub_sequence) = record.sub_sequence {
            out.extend_from_slice(br#","subSequenceNumber":"#);
            to_writer(&mut *out, &sub_sequence)?;
        }
        out.extend_from_slice(br#","data":""#);
        base64_simd::STANDARD.encode_append(&record.data, out);
        out.extend_from_slice(br#"","approximateArrivalTimestamp":"#);
        to_writer(&mut *out, &record.arrived_at.map(super::event::epoch_seconds))?;
        out.extend_from_slice(self.middle.as_bytes());
        out.extend_from_slice(sequence);
        if let Some(index) = EventId::suffix(record) {
            out.push(b':');
            to_writer(&mut *out, &index)?;
        }
        out.extend_from_slice(self.end.as_bytes());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::esm::EventSource;
    use crate::time::Timestamp;

    /// §same-event
    #[test]
    fn an_entry_is_what_serde_writes() {
        let mut rng = fastrand::Rng::with_seed(40);
        let text = |rng: &mut fastrand::Rng| -> String {
            let characters = ['a', ':', '"', '\\', '\n', '\u{1}', 'é', '😀'];
            (0..rng.usize(..9)).map(|_| rng.choice(characters).unwrap()).collect()
        };
        for _ in 0..500 {
            let shard = text(&mut rng);
            let stream = text(&mut rng);
            let identity = text(&mut rng);
            let record = Record {
                sequence: rng.u64(..).into(),
                sub_sequence: rng.bool().then(|| rng.u64(..) >> rng.u32(..64)),
                partition_key: rng.bool().then(|| text(&mut rng)),
                data: (0..rng.usize(..200)).map(|_| rng.u8(..)).collect(),
                arrived_at: rng.bool().then(|| Timestamp::from_millis(rng.i64(0..1 << 42))),
            };
            let source = EventSource::new(&shard, &stream, &identity);
            let mut written = Vec::new();
            source.writer().unwrap().write(&mut written, &record).unwrap();
            assert_eq!(
                String::from_utf8(written).unwrap(),
                to_string(&source.entry(&record)).unwrap()
            );
        }
    }
}
