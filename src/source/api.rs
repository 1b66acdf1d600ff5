//! The calls that a source implements, and their replies.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::bound::{BoundedPage, PageBound, PageBuilder};
use super::fan_out::api::{ConsumerId, Interruption, RegisteredConsumer, ShardEvents, unsupported};
use super::{SourceError, SourceProfile, StreamName, TableFacts};
use crate::record::{HashRange, Record, SequenceNumber};
use crate::time::Timestamp;

/// A stream's identity. Values that the service omits are unknown, and are neither stored nor compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamDescription {
    /// The stream's ARN, or empty if not reported.
    pub arn: String,
    /// The creation time, if reported. It detects a stream that was deleted and recreated.
    pub created_at: Option<Timestamp>,
    /// The service's time when it replied, to the second, if reported.
    pub server_time: Option<Timestamp>,
    /// The retention period, if reported.
    pub retention: Option<Duration>,
    /// The maximum record size in bytes, if reported.
    pub largest_record: Option<usize>,
}

/// Whether two creation times belong to one stream. Versions of the SDK differ by a millisecond (§same-stream).
pub(crate) fn is_same_creation(one: Timestamp, other: Timestamp) -> bool {
    one.as_millis().abs_diff(other.as_millis()) <= 1
}

/// A shard in a stream's listing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// The shard's id.
    pub id: String,
    /// The shard that it was split from, or one of the two that it was merged from.
    pub parent: Option<String>,
    /// The second parent of a merged shard.
    pub adjacent_parent: Option<String>,
    /// Whether the shard was split or merged, and accepts no more records.
    pub closed: bool,
    /// The shard's range of partition key hashes, if the listing reported it.
    pub hash_range: Option<HashRange>,
}

impl Shard {
    /// The ids of this shard's parents.
    pub fn parents(&self) -> impl Iterator<Item = &str> {
        self.parent.iter().chain(&self.adjacent_parent).map(String::as_str)
    }

    /// Merges a second entry for this shard. A listing's page may come twice, with a reshard in between.
    pub(crate) fn learn(&mut self, again: Self) {
        self.closed |= again.closed;
        self.parent = self.parent.take().or(again.parent);
        self.adjacent_parent = self.adjacent_parent.take().or(again.adjacent_parent);
        self.hash_range = self.hash_range.or(again.hash_range);
    }
}

/// Where an iterator starts. The names follow Kinesis.
///
/// Deliberately exhaustive: a source that does not handle a new variant must fail to compile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the oldest record still in the stream.
    TrimHorizon,
    /// At the first record that arrived at or after this time.
    AtTimestamp(Timestamp),
    /// After the record with this sequence number.
    AfterSequenceNumber(SequenceNumber),
}

/// A page of records.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The records, in order.
    pub records: Vec<Record>,
    /// The next iterator. `None` means that this is the last page of a closed shard, or that the reply is malformed;
    /// [`Page::has_children`] or the listing shows which.
    pub next: Option<String>,
    /// How far behind the tip the page ends, in milliseconds, if known.
    pub behind_ms: Option<u64>,
    /// The service's time when it replied, to the second, if reported.
    pub server_time: Option<Timestamp>,
    /// Whether the reply names child shards (`ChildShards`), as it does for the last page of a closed shard.
    pub has_children: bool,
}

/// The Kinesis calls that a reader needs.
///
/// # Wrapping a source
///
/// The built-in sources also override hidden methods of this trait, which are not part of the public API. A wrapper
/// that forwards the four documented methods compiles and polls, but inherits the hidden defaults and loses:
///
/// - **Enhanced fan-out:** a subscription with a [consumer](crate::Subscription::consumer) fails, with an error that
///   says so.
/// - **Bounded decoding:** each reply is decoded whole before the memory budget applies, so the process can exceed the
///   budget by the replies in flight. No error reports this.
/// - **Detection of a disabled DynamoDB stream:** runs keep succeeding once the stream is read to its end, although the
///   table's changes no longer arrive.
/// - **Opening a shard at a given record:** the shard is opened after the preceding sequence number, which the service
///   may reject.
///
/// A wrapper cannot forward fan-out or bounded decoding, because their types are not exported. To observe or change the
/// calls and lose nothing, add an interceptor to the SDK client from which the source is built. `Arc<K>` forwards
/// every method, and `DynamoStreamsSource::beside` keeps all of the above for both of its sources.
#[async_trait]
pub trait KinesisApi: Send + Sync + 'static {
    /// Describes the stream (`DescribeStreamSummary`).
    ///
    /// # Errors
    /// If the stream is missing, access is denied, or the service does not respond.
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError>;

    /// Lists all shards within the retention period, including closed ones (`ListShards`).
    ///
    /// # Errors
    /// See [`KinesisApi::describe`].
    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError>;

    /// Returns an iterator for a shard (`GetShardIterator`).
    ///
    /// # Errors
    /// As for [`KinesisApi::describe`], or if the shard cannot be opened at `start`.
    async fn iterator(
        &self,
        stream: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError>;

    /// Reads a page of at most `limit` records (`GetRecords`).
    ///
    /// # Errors
    /// As for [`KinesisApi::describe`], or if the call was throttled or the iterator has expired.
    async fn records(
        &self,
        stream: &StreamName,
        iterator: &str,
        limit: u32,
    ) -> Result<Page, SourceError>;

    /// How this stream differs from a Kinesis stream.
    #[doc(hidden)]
    fn profile(&self, stream: &StreamName) -> SourceProfile {
        if stream.table().is_some() { SourceProfile::DYNAMODB } else { SourceProfile::KINESIS }
    }

    /// Whether the last listing showed that the stream will get no new shards.
    #[doc(hidden)]
    fn is_disabled(&self, _stream: &StreamName) -> bool {
        false
    }

    /// What the last description of a table's stream showed.
    #[doc(hidden)]
    fn table_facts(&self, _stream: &StreamName) -> Option<TableFacts> {
        None
    }

    /// Lists at least the shards that are open or ended at `time` or later, or returns `None` if the source cannot
    /// select shards by time.
    #[doc(hidden)]
    async fn list_shards_since(
        &self,
        _stream: &StreamName,
        _time: Timestamp,
    ) -> Result<Option<Vec<Shard>>, SourceError> {
        Ok(None)
    }

    /// Returns an iterator that starts with this record (`AT_SEQUENCE_NUMBER`). By default it starts after the
    /// preceding number, which suits a source that accepts numbers without a record.
    #[doc(hidden)]
    async fn iterator_at(
        &self,
        stream: &StreamName,
        shard: &str,
        sequence: &SequenceNumber,
    ) -> Result<String, SourceError> {
        let start = sequence.preceding().map_or(Start::TrimHorizon, Start::AfterSequenceNumber);
        self.iterator(stream, shard, &start).await
    }

    /// Reads a page and keeps the records that fit in memory. A source that decodes records as they arrive applies
    /// the bound meanwhile; for any other it is applied afterwards.
    #[doc(hidden)]
    async fn records_within(
        &self,
        stream: &StreamName,
        iterator: &str,
        bound: &PageBound,
    ) -> Result<BoundedPage, SourceError> {
        let page = self.records(stream, iterator, bound.limit).await?;
        Ok(PageBuilder::new(bound).finish(page))
    }

    /// Describes a consumer (`DescribeStreamConsumer`), or returns `None` if it does not exist.
    #[doc(hidden)]
    async fn describe_consumer(
        &self,
        stream: &StreamName,
        _consumer: &ConsumerId,
    ) -> Result<Option<RegisteredConsumer>, SourceError> {
        Err(unsupported(stream))
    }

    /// Subscribes to a shard (`SubscribeToShard`).
    #[doc(hidden)]
    async fn subscribe_to_shard(
        &self,
        stream: &StreamName,
        _consumer_arn: &str,
        _shard: &str,
        _start: &Start,
    ) -> Result<Box<dyn ShardEvents>, Interruption> {
        Err(Interruption::Failed(unsupported(stream)))
    }
}

/// Lets several brokers share a source, or a program choose one at run time.
#[async_trait]
impl<K: KinesisApi + ?Sized> KinesisApi for Arc<K> {
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError> {
        (**self).describe(stream).await
    }

    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        (**self).list_shards(stream).await
    }

    async fn list_shards_since(
        &self,
        stream: &StreamName,
        time: Timestamp,
    ) -> Result<Option<Vec<Shard>>, SourceError> {
        (**self).list_shards_since(stream, time).await
    }

    async fn iterator(
        &self,
        stream: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError> {
        (**self).iterator(stream, shard, start).await
    }

    async fn records(
        &self,
        stream: &StreamName,
        iterator: &str,
        limit: u32,
    ) -> Result<Page, SourceError> {
        (**self).records(stream, iterator, limit).await
    }

    fn profile(&self, stream: &StreamName) -> SourceProfile {
        (**self).profile(stream)
    }

    fn is_disabled(&self, stream: &StreamName) -> bool {
        (**self).is_disabled(stream)
    }

    fn table_facts(&self, stream: &StreamName) -> Option<TableFacts> {
        (**self).table_facts(stream)
    }

    async fn iterator_at(
        &self,
        stream: &StreamName,
        shard: &str,
        sequence: &SequenceNumber,
    ) -> Result<String, SourceError> {
        (**self).iterator_at(stream, shard, sequence).await
    }

    async fn records_within(
        &self,
        stream: &StreamName,
        iterator: &str,
        bound: &PageBound,
    ) -> Result<BoundedPage, SourceError> {
        (**self).records_within(stream, iterator, bound).await
    }

    async fn describe_consumer(
        &self,
        stream: &StreamName,
        consumer: &ConsumerId,
    ) -> Result<Option<RegisteredConsumer>, SourceError> {
        (**self).describe_consumer(stream, consumer).await
    }

    async fn subscribe_to_shard(
        &self,
        stream: &StreamName,
        consumer_arn: &str,
        shard: &str,
        start: &Start,
    ) -> Result<Box<dyn ShardEvents>, Interruption> {
        (**self).subscribe_to_shard(stream, consumer_arn, shard, start).await
    }
}
