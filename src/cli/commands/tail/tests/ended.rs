//! Which shards a read from a time leaves out.

use std::collections::HashMap;

use async_trait::async_trait;

use super::*;
use crate::source::{Page, Shard, SourceError, SourceErrorKind, Start, StreamDescription};

const HOUR: Duration = Duration::from_secs(3_600);

/// How the service treats a listing by time.
#[derive(Clone, Copy, Debug)]
enum TimeFilter {
    Applied,
    Ignored,
    Rejected,
    /// The listing is from before the first reshard.
    Stale,
}

/// A stream with one open shard, which knows when the others ended.
#[derive(Clone)]
struct Resharded {
    stream: MemoryStream,
    clock: Arc<TestClock>,
    open: String,
    ended_at: HashMap<String, Timestamp>,
    filter: TimeFilter,
}

impl Resharded {
    fn new(filter: TimeFilter) -> Self {
        let TailScene { stream, clock, mut shards } = TailScene::new(1);
        Self { stream, clock, open: shards.remove(0), ended_at: HashMap::new(), filter }
    }

    fn put(&self, text: &'static str) {
        self.stream.put(&self.open, "key", text).unwrap();
    }

    /// Splits the open shard, and merges its children while they are empty.
    fn reshard(&mut self) {
        let [left, right] = self.stream.split(&self.open);
        let parent = std::mem::replace(&mut self.open, self.stream.merge(&left, &right));
        self.ended_at.extend([parent, left, right].map(|shard| (shard, self.clock.wall())));
    }

    /// The payloads of the last ten minutes, and how often a shard was opened.
    async fn recent(&self) -> (String, u64) {
        let since = (self.clock.wall() - SECOND * 600).to_string();
        let words = ["leasehold", "tail", "--no-follow", "--payload", "--since", &since];
        let Command::Tail(options) = Arguments::parse_from(words).command else { panic!() };
        let name = "orders".parse().unwrap();
        let mut output = Vec::new();
        tail(Arc::new(self.clone()), &name, &options, &*self.clock, &mut output).await.unwrap();
        (String::from_utf8(output).unwrap().replace('\n', ""), self.stream.calls()["iterator"])
    }
}

#[async_trait]
impl KinesisApi for Resharded {
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError> {
        self.stream.describe(stream).await
    }

    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        self.stream.list_shards(stream).await
    }

    async fn list_shards_since(
        &self,
        stream: &StreamName,
        time: Timestamp,
    ) -> Result<Option<Vec<Shard>>, SourceError> {
        let mut shards = self.list_shards(stream).await?;
        match self.filter {
            TimeFilter::Applied => {
                shards.retain(|it| self.ended_at.get(&it.id).is_none_or(|at| *at >= time))
            }
            TimeFilter::Ignored => {}
            TimeFilter::Stale => shards.truncate(1),
            TimeFilter::Rejected => {
                return Err(SourceError::new(SourceErrorKind::Stream, "no filters"));
            }
        }
        Ok(Some(shards))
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
        self.stream.records(stream, iterator, limit).await
    }
}

#[seeded::test]
async fn old_shards_are_not_opened() {
    // Without the filter, the four recent shards are probed before they are read.
    for (filter, opened) in
        [(TimeFilter::Applied, 4), (TimeFilter::Ignored, 8), (TimeFilter::Rejected, 8)]
    {
        for rounds in [5, 100] {
            let mut stream = Resharded::new(filter);
            (0..rounds).for_each(|_| stream.reshard());
            stream.put("old");
            sleep(HOUR).await;
            stream.put("a");
            stream.reshard();
            stream.put("b");
            assert_eq!(stream.recent().await, ("ab".into(), opened), "{filter:?}");
        }
    }
}

#[seeded::test]
async fn shard_that_ended_within_the_skew_is_read() {
    for (filter, age, opened) in [
        // Three probes prove nothing either, so all four shards are read.
        (TimeFilter::Applied, 660, 3 + 4),
        (TimeFilter::Applied, 661, 1),
        (TimeFilter::Ignored, 661, 2),
    ] {
        let mut stream = Resharded::new(filter);
        stream.reshard();
        stream.put("old");
        sleep(SECOND * age).await;
        assert_eq!(stream.recent().await, (String::new(), opened), "{filter:?} after {age} s");
    }
}

#[seeded::test]
async fn stale_listing_hides_no_record() {
    let mut stream = Resharded::new(TimeFilter::Stale);
    for text in ["a", "b", "c"] {
        stream.reshard();
        stream.put(text);
    }
    assert_eq!(stream.recent().await.0, "abc");
}

#[seeded::test]
async fn empty_descendants_hide_no_record() {
    for filter in [TimeFilter::Applied, TimeFilter::Ignored] {
        let mut stream = Resharded::new(filter);
        stream.put("old");
        sleep(HOUR).await;
        stream.put("a");
        (0..10).for_each(|_| stream.reshard());
        assert_eq!(stream.recent().await.0, "a");
    }
}
