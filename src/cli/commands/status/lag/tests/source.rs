//! A stream in memory whose reads can be throttled, small or slow, and which has enhanced fan-out.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::time::sleep;

use super::secs;
use crate::source::fan_out::api::{
    ConsumerId, EventEnd, EventPart, Interruption, MayHold, RegisteredConsumer, ShardEvents,
};
use crate::source::{
    KinesisApi, MemoryStream, Page, Shard, SourceError, SourceErrorKind, Start, StreamDescription,
    StreamName,
};
use crate::time::Timestamp;
use crate::util::sync::lock;

/// What happens to the reads of a reader that polls.
#[derive(Clone, Copy, Default)]
pub(super) struct Reads {
    /// So many reads are throttled after each one that succeeds.
    pub(super) throttled_in_a_row: u32,
    pub(super) largest_page: Option<u32>,
    pub(super) latency: Duration,
    /// Replaces each record's arrival time.
    pub(super) arrival: Option<fn(Timestamp) -> Timestamp>,
}

/// Clones share everything.
#[derive(Clone)]
pub(super) struct TroubledSource {
    stream: MemoryStream,
    reads: Arc<Mutex<Reads>>,
    /// How many reads were throttled since the last one that succeeded.
    throttled: Arc<Mutex<u32>>,
}

impl TroubledSource {
    pub(super) fn new(stream: MemoryStream) -> Self {
        Self { stream, reads: Arc::default(), throttled: Arc::default() }
    }

    pub(super) fn set(&self, reads: Reads) {
        *lock(&self.reads) = reads;
    }

    fn throttle_if_due(&self, reads: Reads) -> Result<(), SourceError> {
        let mut throttled = lock(&self.throttled);
        if *throttled < reads.throttled_in_a_row {
            *throttled += 1;
            return Err(SourceError::new(SourceErrorKind::Throttled, "rate exceeded"));
        }
        *throttled = 0;
        Ok(())
    }
}

#[async_trait]
impl KinesisApi for TroubledSource {
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError> {
        self.stream.describe(stream).await
    }

    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        self.stream.list_shards(stream).await
    }

    async fn iterator(
        &self,
        stream: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError> {
        self.stream.iterator(stream, shard, start).await
    }

    async fn records(
        &self,
        stream: &StreamName,
        iterator: &str,
        limit: u32,
    ) -> Result<Page, SourceError> {
        let reads = *lock(&self.reads);
        self.throttle_if_due(reads)?;
        sleep(reads.latency).await;

        let limit = reads.largest_page.map_or(limit, |largest| largest.min(limit));
        let mut page = self.stream.records(stream, iterator, limit).await?;
        if let Some(replace) = reads.arrival {
            page.records.iter_mut().for_each(|it| it.arrived_at = it.arrived_at.map(replace));
        }
        Ok(page)
    }

    async fn describe_consumer(
        &self,
        _: &StreamName,
        _: &ConsumerId,
    ) -> Result<Option<RegisteredConsumer>, SourceError> {
        Ok(Some(RegisteredConsumer { arn: "consumer".to_owned(), status: "ACTIVE".to_owned() }))
    }

    /// Pushes an event each second. The consumer has a quota of its own, so nothing is throttled.
    async fn subscribe_to_shard(
        &self,
        name: &StreamName,
        _: &str,
        shard: &str,
        start: &Start,
    ) -> Result<Box<dyn ShardEvents>, Interruption> {
        let first = self.stream.iterator(name, shard, start).await.map_err(Interruption::Failed)?;
        let source = self.stream.clone();
        let name = name.clone();
        let next_event = move |iterator: String| {
            let source = source.clone();
            let name = name.clone();
            async move {
                sleep(secs(1)).await;
                let Page { records, next, behind_ms, .. } =
                    source.records(&name, &iterator, 20).await.unwrap();
                let Some(last) = records.last() else { return Some((Vec::new(), next?)) };
                let continuation = Some(last.sequence.clone());
                let end = EventPart::End(EventEnd { continuation, behind_ms, has_children: false });
                let parts = records.into_iter().map(EventPart::Record).chain([end]);
                Some((Vec::from_iter(parts), next?))
            }
        };
        Ok(Box::new(Events(stream::unfold(first, next_event).flat_map(stream::iter).boxed())))
    }
}

struct Events(BoxStream<'static, EventPart>);

impl ShardEvents for Events {
    fn poll_part(
        &mut self,
        context: &mut Context<'_>,
        _: MayHold<'_>,
    ) -> Poll<Result<EventPart, Interruption>> {
        self.0.poll_next_unpin(context).map(|part| part.ok_or(Interruption::Expired))
    }
}
