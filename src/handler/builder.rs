//! Builds batches outside a run, for testing a handler.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Batch, BatchContext, BatchParts};
use crate::record::{Record, SequenceNumber};
use crate::source::StreamName;

/// Builds a [`Batch`] for testing a handler: see [`Batch::of`].
#[derive(Clone, Debug)]
#[must_use = "call `build` to get the batch"]
pub struct BatchBuilder(BatchParts, BatchContext);

impl Batch {
    /// Builds a batch of these payloads, for testing a handler. The records are numbered 1, 2 and so on, share one
    /// partition key, and come from shard `shardId-000000000000` of stream `test`.
    ///
    /// ```
    /// use leasehold::{Batch, Handled, Handler, HandlerError};
    ///
    /// async fn handle(batch: Batch) -> Result<(), HandlerError> {
    ///     for record in &batch {
    ///         std::str::from_utf8(&record.data)?;
    ///     }
    ///     Ok(())
    /// }
    ///
    /// # tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
    /// assert_eq!(handle.handle(Batch::of(["one", "two"]).build()).await, Ok(Handled::All));
    /// assert!(handle.handle(Batch::of([[0xFF_u8]]).build()).await.is_err());
    /// # });
    /// ```
    pub fn of<D: AsRef<[u8]>>(payloads: impl IntoIterator<Item = D>) -> BatchBuilder {
        let record = |(number, data): (u64, D)| Record {
            sequence: SequenceNumber::from(number),
            sub_sequence: None,
            partition_key: Some("key".to_owned()),
            data: Bytes::copy_from_slice(data.as_ref()),
            arrived_at: None,
        };
        Self::of_records((1..).zip(payloads).map(record))
    }

    /// Builds a batch of these records, for testing a handler.
    pub fn of_records(records: impl IntoIterator<Item = Record>) -> BatchBuilder {
        let parts = BatchParts {
            records: records.into_iter().collect(),
            stream: StreamName::unchecked("test"),
            stream_arn: "arn:aws:kinesis:eu-west-1:123456789012:stream/test".into(),
            shard: "shardId-000000000000".into(),
            invocation: "test".into(),
            behind_ms: None,
            deadline: None,
            cancelled: CancellationToken::new(),
        };
        BatchBuilder(parts, BatchContext::default())
    }
}

impl BatchBuilder {
    /// Sets the stream and its ARN.
    pub fn stream(mut self, stream: StreamName, arn: &str) -> Self {
        self.0.stream = stream;
        self.0.stream_arn = arn.into();
        self
    }

    /// Sets the shard id.
    pub fn shard(mut self, shard: &str) -> Self {
        self.0.shard = shard.into();
        self
    }

    /// Sets the name of the invocation (or run).
    pub fn invocation(mut self, invocation: &str) -> Self {
        self.0.invocation = invocation.into();
        self
    }

    /// Sets how far behind the shard's tip the records were when read, in milliseconds; unknown by default.
    pub fn behind_ms(mut self, behind: u64) -> Self {
        self.0.behind_ms = Some(behind);
        self
    }

    /// Sets the time from now until running handlers are cancelled. By default the run has no deadline.
    pub fn time_left(mut self, time: Duration) -> Self {
        self.0.deadline = Instant::now().checked_add(time);
        self
    }

    /// Sets the cancellation token that the handler sees.
    pub fn cancelled_by(mut self, token: CancellationToken) -> Self {
        self.0.cancelled = token;
        self
    }

    /// Sets the fencing token; there is none by default.
    pub fn fencing_token(mut self, token: u64) -> Self {
        self.1.fencing_token = Some(token);
        self
    }

    /// Sets whether the handler must return [`Writes`](super::Writes); `false` by default.
    pub fn transactional(mut self, is_transactional: bool) -> Self {
        self.1.is_transactional = is_transactional;
        self
    }

    /// Returns the batch.
    pub fn build(self) -> Batch {
        Batch::from(self.0).with_context(self.1)
    }
}
