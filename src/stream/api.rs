//! The calls to Kinesis that reading takes, and what they answer.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::bound::{BoundedPage, PageBound, PageBuilder};
use super::{SourceError, StreamName};
use crate::record::{HashRange, Record, SequenceNumber};
use crate::time::Timestamp;

/// A stream's identity. What the service leaves out is unknown: it is neither stored nor compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamDescription {
    /// The stream's ARN; empty if the service did not tell.
    pub arn: String,
    /// When it was created: tells a stream that was deleted and created anew; `None` if the service
    /// did not tell.
    pub created_at: Option<Timestamp>,
    /// The service's own clock when it answered, to the second; `None` if it did not tell.
    pub server_time: Option<Timestamp>,
    /// How long it keeps records; `None` if it did not tell.
    pub retention: Option<Duration>,
    /// How many bytes a record of it may have; `None` if it did not tell.
    pub largest_record: Option<usize>,
}

/// A shard as the stream lists it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shard {
    /// The shard's id.
    pub id: String,
    /// The shard that it was split from, or one of the two that it was merged from.
    pub parent: Option<String>,
    /// The other one of two that it was merged from.
    pub adjacent_parent: Option<String>,
    /// Whether it takes no more records: it was split or merged.
    pub closed: bool,
    /// Which records it takes, by the hash of their partition key; `None`: the listing did not tell.
    pub hash_range: Option<HashRange>,
}

impl Shard {
    /// The shards that this one goes on from.
    pub fn parents(&self) -> impl Iterator<Item = &str> {
        self.parent.iter().chain(&self.adjacent_parent).map(String::as_str)
    }

    /// The same listing names the shard again, and says this: a page may come twice, and a reshard lie in
    /// between. What one entry leaves out another may tell, and what is closed stays so.
    pub(crate) fn learn(&mut self, again: Self) {
        self.closed |= again.closed;
        self.parent = self.parent.take().or(again.parent);
        self.adjacent_parent = self.adjacent_parent.take().or(again.adjacent_parent);
        self.hash_range = self.hash_range.or(again.hash_range);
    }
}

/// Where an iterator starts. The names are Kinesis's.
///
/// Exhaustive on purpose: a source that missed a new case would be wrong, so it must not compile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// At the oldest record that the stream still has.
    TrimHorizon,
    /// At the first record that arrived at this time or later.
    AtTimestamp(Timestamp),
    /// Behind this record.
    AfterSequenceNumber(SequenceNumber),
}

/// A page of records.
#[derive(Clone, Debug, Default)]
pub struct Page {
    /// The records, in order.
    pub records: Vec<Record>,
    /// The iterator to go on with. `None`: the shard is closed and this was its last page, or the reply
    /// is malformed. Which of the two it is, [`Page::has_children`] or the listing says.
    pub next: Option<String>,
    /// How far behind the tip the page ends, in milliseconds; `None`: unknown.
    pub behind_ms: Option<u64>,
    /// The service's own clock when it answered, to the second; `None` if it did not tell.
    pub server_time: Option<Timestamp>,
    /// Whether the reply names shards that go on from this one (`ChildShards`), as that with the last
    /// page of a closed shard does.
    pub has_children: bool,
}

/// Kinesis, as a reader needs it.
#[async_trait]
pub trait KinesisApi: Send + Sync + 'static {
    /// Tells which stream this is (`DescribeStreamSummary`).
    ///
    /// # Errors
    /// If the stream is missing, may not be read, or the service does not answer.
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError>;

    /// Lists all of its shards, closed ones too, as far as retention goes (`ListShards`).
    ///
    /// # Errors
    /// As [`KinesisApi::describe`].
    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError>;

    /// Opens a shard (`GetShardIterator`).
    ///
    /// # Errors
    /// As [`KinesisApi::describe`], or if the shard cannot be opened at `start`.
    async fn iterator(
        &self,
        stream: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError>;

    /// Reads a page of at most `limit` records (`GetRecords`).
    ///
    /// # Errors
    /// As [`KinesisApi::describe`], if the call was throttled, or if the iterator has expired.
    async fn records(
        &self,
        stream: &StreamName,
        iterator: &str,
        limit: u32,
    ) -> Result<Page, SourceError>;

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
}

/// A service that several brokers read from, or whose type was chosen while the program ran.
#[async_trait]
impl<K: KinesisApi + ?Sized> KinesisApi for Arc<K> {
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError> {
        (**self).describe(stream).await
    }

    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        (**self).list_shards(stream).await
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

    async fn records_within(
        &self,
        stream: &StreamName,
        iterator: &str,
        bound: &PageBound,
    ) -> Result<BoundedPage, SourceError> {
        (**self).records_within(stream, iterator, bound).await
    }
}
