//! The event of AWS's event source mapping (ESM), for Kinesis and for DynamoDB Streams.
//!
//! Source of the shape: "Using Lambda to process records from Amazon Kinesis Data Streams" in the
//! Lambda developer guide (the example event).

#[cfg(feature = "json")]
mod change;
#[cfg(feature = "json")]
mod event;
mod id;
#[cfg(any(feature = "lambda", feature = "cli"))]
mod parse;
#[cfg(feature = "json")]
mod window;
#[cfg(feature = "lambda-target")]
mod writer;

#[cfg(feature = "json")]
pub(crate) use event::{Base64, EventSource};
pub(crate) use id::EventId;
#[cfg(any(feature = "lambda", feature = "cli"))]
pub(crate) use parse::records_of;
#[cfg(feature = "json")]
pub(crate) use window::WindowMembers;

use crate::record::Record;

/// The most bytes of an event. Lambda accepts 6 MiB, which leaves a margin for what is added in transit.
pub(crate) const PAYLOAD_LIMIT: usize = 6_000_000;

/// The bytes of an entry's constant members. It is an upper bound if the stream, shard and role have names of the usual
/// lengths.
const ENTRY_OVERHEAD: usize = 448;

/// Estimates the bytes of a record's entry in an event. The estimate is rarely too low.
pub(crate) fn size_of(record: &Record) -> usize {
    let key = record.partition_key.as_ref().map_or(0, String::len);
    ENTRY_OVERHEAD + 2 * record.sequence.as_str().len() + key + base64_len(record.data.len())
}

pub(crate) fn base64_len(bytes: usize) -> usize {
    bytes.div_ceil(3).saturating_mul(4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::testing::{SHARD, STREAM_ARN, plain};

    #[test]
    fn an_entrys_size_is_slightly_overestimated() {
        let source = EventSource::new(SHARD, STREAM_ARN, "");
        for (data, key) in [(0, None), (100, Some("a key")), (100_000, Some("another"))] {
            let mut record = plain(1_000);
            record.data = vec![0; data].into();
            record.partition_key = key.map(str::to_owned);
            let written = serde_json::to_vec(&source.entry(&record)).unwrap().len();
            let estimate = size_of(&record);
            assert!((written..written + 100).contains(&estimate), "{written} {estimate}");
        }
    }
}
