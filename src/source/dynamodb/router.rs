//! One source for both kinds of stream.

use async_trait::async_trait;

use super::DynamoStreamsSource;
use crate::record::SequenceNumber;
use crate::source::bound::{BoundedPage, PageBound};
use crate::source::fan_out::api::{ConsumerId, Interruption, RegisteredConsumer, ShardEvents};
use crate::source::{
    KinesisApi, Page, Shard, SourceError, Start, StreamDescription, StreamName, TableFacts,
};
use crate::time::Timestamp;

/// Reads tables with one source, and all other streams with another.
struct Router<K> {
    tables: DynamoStreamsSource,
    others: K,
}

impl DynamoStreamsSource {
    /// A source that reads tables with this one, and Kinesis streams with `kinesis`.
    pub fn beside<K: KinesisApi>(self, kinesis: K) -> impl KinesisApi + use<K> {
        Router { tables: self, others: kinesis }
    }
}

impl<K: KinesisApi> Router<K> {
    fn of(&self, stream: &StreamName) -> &dyn KinesisApi {
        if stream.table().is_some() { &self.tables } else { &self.others }
    }
}

#[async_trait]
impl<K: KinesisApi> KinesisApi for Router<K> {
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError> {
        self.of(stream).describe(stream).await
    }

    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        self.of(stream).list_shards(stream).await
    }

    async fn list_shards_since(
        &self,
        stream: &StreamName,
        time: Timestamp,
    ) -> Result<Option<Vec<Shard>>, SourceError> {
        self.of(stream).list_shards_since(stream, time).await
    }

    fn is_disabled(&self, stream: &StreamName) -> bool {
        self.of(stream).is_disabled(stream)
    }

    fn table_facts(&self, stream: &StreamName) -> Option<TableFacts> {
        self.of(stream).table_facts(stream)
    }

    async fn iterator(
        &self,
        stream: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError> {
        self.of(stream).iterator(stream, shard, start).await
    }

    async fn iterator_at(
        &self,
        stream: &StreamName,
        shard: &str,
        sequence: &SequenceNumber,
    ) -> Result<String, SourceError> {
        self.of(stream).iterator_at(stream, shard, sequence).await
    }

    async fn records(
        &self,
        stream: &StreamName,
        iterator: &str,
        limit: u32,
    ) -> Result<Page, SourceError> {
        self.of(stream).records(stream, iterator, limit).await
    }

    async fn records_within(
        &self,
        stream: &StreamName,
        iterator: &str,
        bound: &PageBound,
    ) -> Result<BoundedPage, SourceError> {
        self.of(stream).records_within(stream, iterator, bound).await
    }

    async fn describe_consumer(
        &self,
        stream: &StreamName,
        consumer: &ConsumerId,
    ) -> Result<Option<RegisteredConsumer>, SourceError> {
        self.of(stream).describe_consumer(stream, consumer).await
    }

    async fn subscribe_to_shard(
        &self,
        stream: &StreamName,
        consumer_arn: &str,
        shard: &str,
        start: &Start,
    ) -> Result<Box<dyn ShardEvents>, Interruption> {
        self.of(stream).subscribe_to_shard(stream, consumer_arn, shard, start).await
    }
}
