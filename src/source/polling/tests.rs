//! A shard that is polled, without a run around it.

use std::future::ready;
use std::pin::pin;

use tokio::time::sleep;

use super::*;
use crate::source::bound::tests::within;
use crate::source::{MemoryStream, PageSettings, Source, Start, StreamFacts};
use crate::time::{Clock, TestClock, Timestamp};

/// The facts of a stream with this clock.
struct Facts(Arc<TestClock>);

impl StreamFacts for Facts {
    fn arn(&self) -> Arc<str> {
        "".into()
    }

    fn now(&self, server_time: Option<Timestamp>) -> Timestamp {
        server_time.unwrap_or_else(|| self.0.wall())
    }

    fn record_read(&self, _: Timestamp, _: Timestamp) {}

    fn retention(&self) -> Option<Duration> {
        None
    }
}

/// A stream of one shard with so many records, and its clock.
fn stream(records: usize) -> (MemoryStream, Arc<TestClock>) {
    let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
    let stream = MemoryStream::new("orders".parse().unwrap(), 1, clock.clone());
    for _ in 0..records {
        stream.put(&stream.shards()[0], "key", "data").unwrap();
    }
    (stream, clock)
}

fn open(
    (stream, clock): &(MemoryStream, Arc<TestClock>),
    bookmark: Option<String>,
) -> Box<dyn ShardCursor> {
    let pages = PageSettings::default();
    let source = Source::from(stream.clone());
    let from =
        Opening { bookmark, ..Opening::at(Start::TrimHorizon, Arc::new(Facts(clock.clone()))) };
    let shard = stream.shards()[0].as_str().into();
    source
        .cursor_factory(&"orders".parse().unwrap(), &pages, None, false, Default::default())
        .open(&shard, from)
}

#[seeded::test]
async fn a_shard_resumes_at_a_bookmark_and_is_read_to_its_end() {
    let of = stream(5);
    let mut pages = open(&of, None);
    let page = pages.next(pin!(ready(PageBound::records(2)))).await.unwrap();
    assert_eq!((page.records.len(), page.phase, page.more.is_some()), (2, ShardPhase::Open, true));

    let mut later = open(&of, pages.bookmark());
    let page = later.next(pin!(ready(PageBound::records(10)))).await.unwrap();
    assert_eq!((page.records.len(), page.more), (3, None));
    assert_eq!(of.0.calls()["iterator"], 1, "a bookmark is gone on with as it is");

    of.0.split(&of.0.shards()[0]);
    let page = later.next(pin!(ready(PageBound::records(10)))).await.unwrap();
    assert_eq!((page.records.len(), page.phase), (0, ShardPhase::Ended));
    assert_eq!(later.bookmark(), None);
}

/// §read-ahead-in-bounds
#[seeded::test]
async fn an_iterator_that_ages_while_waiting_for_room_is_replaced() {
    let of = stream(1);
    let mut pages = open(&of, None);
    let room = async {
        assert!(!of.0.calls().contains_key("records"));
        sleep(Duration::from_secs(400)).await;
        PageBound::records(10)
    };
    let page = pages.next(pin!(room)).await.unwrap();
    assert_eq!((page.records.len(), of.0.calls()["iterator"]), (1, 2));
}

#[seeded::test]
async fn an_unusable_bookmark_is_silently_discarded() {
    for bookmark in ["nonsense", "shardId-000000000000/0/0/0"] {
        let page = open(&stream(1), Some(bookmark.to_owned()))
            .next(pin!(ready(PageBound::records(10))))
            .await;
        assert_eq!(
            page.unwrap().records.len(),
            1,
            "{bookmark}: one is no iterator, one has expired"
        );
    }
}

/// §read-ahead-in-bounds: the reply names the shard's children, but its last records were discarded.
#[seeded::test]
async fn a_truncated_last_page_does_not_end_a_closed_shard() {
    let of = stream(5);
    of.0.split(&of.0.shards()[0]);
    let mut pages = open(&of, None);
    let mut read = Vec::new();
    let mut ends = Vec::new();
    for room in [0, 400, 0, 400, 400] {
        let page = pages.next(pin!(ready(within(room)))).await.unwrap();
        assert_eq!(page.overflow.is_some(), page.more.is_some());
        ends.push((page.records.len(), page.phase == ShardPhase::Ended, page.behind_ms));
        read.extend(page.records.into_iter().map(|record| record.sequence));
    }
    let cut = |records| (records, false, None);
    assert_eq!(ends, [cut(0), cut(2), cut(0), cut(2), (1, true, Some(0))]);
    assert!(read.is_sorted_by(|one, next| one < next), "{read:?}");
    assert_eq!(of.0.calls()["iterator"], 3, "it is reopened only after records were kept");
}
