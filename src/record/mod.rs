//! Kinesis records and their positions.
//!
//! [`kpl`] unpacks records in which a producer has aggregated many user records. [`HashRange`] is
//! the range of keys that a shard receives.

#[cfg(feature = "dynamodb-streams")]
pub(crate) mod change;
pub(crate) mod compression;
mod hash;
pub(crate) mod kpl;
pub(crate) mod position;
mod sequence;

pub use hash::{HashRange, NotAHashRange};
#[cfg(any(test, feature = "test-util"))]
pub use kpl::Aggregate;
pub use sequence::{NotASequenceNumber, SequenceNumber};

use bytes::Bytes;

use crate::time::Timestamp;

/// One record, as a handler sees it.
///
/// `data` is bytes: nothing assumes UTF-8, and payloads are never logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's position in its shard.
    pub sequence: SequenceNumber,
    /// The zero-based index of this user record within its KPL aggregate, or `None` for a plain record.
    pub sub_sequence: Option<u64>,
    /// The partition key, or `None` if the service distributes the records itself. For a DynamoDB change, it is the
    /// item's primary key as `{"NAME":"VALUE",…}`, or a digest of that if it exceeds 256 bytes.
    pub partition_key: Option<String>,
    /// The payload. For a DynamoDB change, it is the change record as JSON.
    pub data: Bytes,
    /// The approximate time at which Kinesis received the record, if reported.
    pub arrived_at: Option<Timestamp>,
}

impl Record {
    /// Roughly what the record costs in memory: its payload, key and bookkeeping.
    pub(crate) fn size(&self) -> usize {
        self.data.len() + self.partition_key.as_ref().map_or(0, String::len) + 160
    }
}

/// Describes records by their sequence numbers, never by their content.
pub(crate) fn describe_records(records: &[Record]) -> String {
    match records {
        [] => "no record".to_owned(),
        [one] => format!("the record {}", one.sequence),
        [first, .., last] => {
            format!("{} records from {} to {}", records.len(), first.sequence, last.sequence)
        }
    }
}
