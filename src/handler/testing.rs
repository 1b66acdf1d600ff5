//! Records and batches for the handlers' own tests.

use tokio::time::Instant;

use super::{Batch, BatchBuilder};
use crate::record::{Record, SequenceNumber};
use crate::source::StreamName;
use crate::time::Timestamp;

pub(crate) const SHARD: &str = "shardId-000000000000";
pub(crate) const STREAM_ARN: &str = "arn:aws:kinesis:eu-west-1:123456789012:stream/orders";

pub(crate) fn plain(sequence: u64) -> Record {
    Record {
        sequence: SequenceNumber::parse(&sequence.to_string()).unwrap(),
        sub_sequence: None,
        partition_key: Some("customer-1".to_owned()),
        data: format!("payload {sequence}").into_bytes().into(),
        arrived_at: Some(Timestamp::from_millis(1_700_000_000_000)),
    }
}

/// A batch without a deadline.
pub(crate) fn batch(records: impl Into<Vec<Record>>) -> Batch {
    batch_until(records, None)
}

pub(crate) fn batch_until(records: impl Into<Vec<Record>>, deadline: Option<Instant>) -> Batch {
    let batch = Batch::of_records(records.into()).invocation("invocation-1").shard(SHARD);
    let batch = batch.stream(StreamName::parse("orders").unwrap(), STREAM_ARN);
    let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
    left.into_iter().fold(batch, BatchBuilder::time_left).build()
}
