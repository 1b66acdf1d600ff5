//! A source for tests that can differ from Kinesis, and can fail.

mod runs;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;

use super::profile::{ReadQuota, TipEvidence};
use super::{
    KinesisApi, MemoryStream, Page, Shard, SourceError, SourceErrorKind, SourceProfile, Start,
    StreamDescription, StreamName,
};
use crate::time::{TestClock, Timestamp};
use crate::util::sync::lock;

/// A source like DynamoDB Streams.
const LAGLESS: SourceProfile = SourceProfile {
    tip: TipEvidence::EmptyPages(6),
    quota: ReadQuota {
        call_interval: Duration::from_millis(250),
        bytes_per_second: 1 << 20,
        page_records: 1_000,
        full_page_bytes: None,
        is_shared: true,
    },
    least_children: 1,
    ..SourceProfile::KINESIS
};

/// A stream that starts with one shard. Clones share it.
#[derive(Clone)]
pub(crate) struct TestSource {
    pub(crate) stream: MemoryStream,
    pub(crate) clock: Arc<TestClock>,
    profile: SourceProfile,
    script: Arc<Mutex<Script>>,
}

#[derive(Default)]
struct Script {
    /// The empty pages that each new iterator starts with.
    empty_pages: u32,
    /// The lag that those pages report.
    empty_behind_ms: Option<u64>,
    failure: Option<SourceErrorKind>,
    /// A call with a lower limit than this gets an empty page.
    least_limit: u32,
    /// A call with a higher limit than this is cut short.
    largest_limit: Option<u32>,
    /// The limit of each call for records so far.
    limits: Vec<u32>,
    /// A shard, and how many more requests for its iterator fail.
    unopenable: Option<(String, u32)>,
    /// A shard that listings omit.
    unlisted: Option<String>,
    /// The open shard, once the first has rolled over.
    open: Option<String>,
}

impl TestSource {
    /// A source that behaves like Kinesis.
    pub(crate) fn kinesis() -> Self {
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let stream = MemoryStream::new(Self::name(), 1, clock.clone());
        Self { stream, clock, profile: SourceProfile::KINESIS, script: Arc::default() }
    }

    /// A source whose pages have no lag, and whose shards have one child each.
    pub(crate) fn lagless() -> Self {
        Self { profile: LAGLESS, ..Self::kinesis() }
    }

    pub(crate) fn name() -> StreamName {
        "orders".parse().unwrap()
    }

    pub(crate) fn open_shard(&self) -> String {
        lock(&self.script).open.clone().unwrap_or_else(|| self.stream.shards().remove(0))
    }

    /// Puts a record for each letter into the open shard.
    pub(crate) fn put(&self, letters: &str) {
        for letter in letters.chars() {
            self.stream.put(&self.open_shard(), "key", letter.to_string()).unwrap();
        }
    }

    /// Closes the open shard, and gives it a single child.
    pub(crate) fn roll_over(&self) {
        let [child, sibling] = self.stream.split(&self.open_shard());
        self.stream.forget(&sibling);
        lock(&self.script).open = Some(child);
    }

    /// Makes each new iterator return so many empty pages with this lag before any record.
    pub(crate) fn start_with_empty_pages(&self, pages: u32, behind_ms: Option<u64>) {
        let mut script = lock(&self.script);
        script.empty_pages = pages;
        script.empty_behind_ms = behind_ms;
    }

    /// Answers a call whose limit is lower than this with an empty page.
    pub(crate) fn hide_records_below(&self, limit: u32) {
        lock(&self.script).least_limit = limit;
    }

    /// Cuts short a call whose limit is higher than this.
    pub(crate) fn cut_short_above(&self, limit: u32) {
        lock(&self.script).largest_limit = Some(limit);
    }

    /// The limit of each call for records so far.
    pub(crate) fn limits(&self) -> Vec<u32> {
        lock(&self.script).limits.clone()
    }

    /// Makes all calls fail with this kind of error, or succeed again.
    pub(crate) fn fail(&self, failure: Option<SourceErrorKind>) {
        lock(&self.script).failure = failure;
    }

    /// Makes a shard's next requests for an iterator fail as in an outage.
    pub(crate) fn fail_to_open(&self, shard: &str, times: u32) {
        lock(&self.script).unopenable = Some((shard.to_owned(), times));
    }

    /// Omits a shard from all later listings.
    pub(crate) fn unlist(&self, shard: &str) {
        lock(&self.script).unlisted = Some(shard.to_owned());
    }

    /// Undoes [`Self::unlist`].
    pub(crate) fn list_all(&self) {
        lock(&self.script).unlisted = None;
    }

    fn check(&self) -> Result<(), SourceError> {
        lock(&self.script).failure.map_or(Ok(()), |kind| Err(SourceError::new(kind, "injected")))
    }
}

#[async_trait]
impl KinesisApi for TestSource {
    fn profile(&self, _: &StreamName) -> SourceProfile {
        self.profile
    }

    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError> {
        self.check()?;
        self.stream.describe(stream).await
    }

    async fn list_shards(&self, stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        self.check()?;
        let mut shards = self.stream.list_shards(stream).await?;
        shards.retain(|shard| Some(&shard.id) != lock(&self.script).unlisted.as_ref());
        Ok(shards)
    }

    async fn iterator(
        &self,
        stream: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError> {
        self.check()?;
        if let Some((failing, left @ 1..)) = &mut lock(&self.script).unopenable
            && failing == shard
        {
            *left -= 1;
            return Err(SourceError::new(SourceErrorKind::Unavailable, "injected"));
        }
        let iterator = self.stream.iterator(stream, shard, start).await?;
        Ok(format!("{}|{iterator}", lock(&self.script).empty_pages))
    }

    async fn records(
        &self,
        stream: &StreamName,
        iterator: &str,
        limit: u32,
    ) -> Result<Page, SourceError> {
        self.check()?;
        assert!(limit <= self.profile.quota.page_records, "a limit of {limit} exceeds the quota");
        lock(&self.script).limits.push(limit);
        if lock(&self.script).largest_limit.is_some_and(|largest| limit > largest) {
            return Err(SourceError::new(SourceErrorKind::Unavailable, "injected").cut_short());
        }

        let (empty_pages, iterator) = iterator.split_once('|').unwrap();
        if let Some(left) = empty_pages.parse::<u32>().unwrap().checked_sub(1) {
            // A lag that is not 0 falls by a minute with each page.
            let lag = lock(&self.script).empty_behind_ms;
            let behind_ms =
                lag.map(|lag| if lag == 0 { 0 } else { lag + u64::from(left) * 60_000 });
            return Ok(Page {
                next: Some(format!("{left}|{iterator}")),
                behind_ms,
                ..Page::default()
            });
        }
        if limit < lock(&self.script).least_limit {
            return Ok(Page { next: Some(format!("0|{iterator}")), ..Page::default() });
        }
        let page = self.stream.records(stream, iterator, limit).await?;
        let behind_ms = page.behind_ms.filter(|_| self.profile.tip == TipEvidence::Lag);
        Ok(Page { next: page.next.map(|next| format!("0|{next}")), behind_ms, ..page })
    }
}
