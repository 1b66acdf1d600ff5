//! Tests of whole runs on a source that reports no lag and whose shards have one child each.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::TestSource;
use crate::broker::Broker;
use crate::handler::Batch;
use crate::lease::{Guarded, LeaseKey, LeaseStore, MemoryLeaseStore};
use crate::record::position::Position;
use crate::subscription::Subscription;
use crate::subscription::run::Run;
use crate::util::sync::lock;

const SECOND: Duration = Duration::from_secs(1);

struct TestApp {
    source: TestSource,
    table: Arc<dyn LeaseStore>,
}

impl TestApp {
    fn of(source: &TestSource) -> Self {
        let table = Arc::new(MemoryLeaseStore::with_clock(source.clock.clone()));
        Self { source: source.clone(), table }
    }

    /// The letters that a run handles, and how long it takes.
    async fn run(&self, run: Run) -> (String, Duration) {
        let letters = Arc::new(Mutex::new(String::new()));
        let seen = letters.clone();
        let handler = move |batch: Batch| {
            lock(&seen).extend(batch.iter().map(|record| char::from(record.data[0])));
            std::future::ready(())
        };
        let subscription = Subscription::new("orders").start_at(Position::TrimHorizon);
        let broker =
            Broker::new(self.source.clone(), Guarded::new(self.table.clone(), &TestSource::name()));
        let broker = broker.clock(self.source.clock.clone()).subscribe(subscription, handler);
        let began = Instant::now();
        broker.run(run).await.unwrap();
        (lock(&letters).clone(), began.elapsed())
    }

    async fn catch_up(&self) -> (String, Duration) {
        self.run(Run::lasting(600 * SECOND).stop_when_caught_up(true)).await
    }
}

/// §caught-up, §parents-first
#[seeded::test]
async fn a_run_catches_up_through_roll_overs_and_later_runs_wait_for_no_sibling() {
    let source = TestSource::lagless();
    source.put("ab");
    source.roll_over();
    source.put("cd");
    source.roll_over();
    source.put("e");
    let app = TestApp::of(&source);
    let (letters, took) = app.catch_up().await;
    assert!(letters == "abcde" && took < 4 * SECOND, "{letters} in {took:?}");

    let listings = source.stream.calls()["list_shards"];
    let (letters, took) = app.catch_up().await;
    assert!(letters.is_empty() && took < 2 * SECOND, "{letters} in {took:?}");
    assert_eq!(source.stream.calls()["list_shards"], listings + 1);
}

#[seeded::test]
async fn an_idle_run_exits_and_polls_slowly_until_then() {
    let source = TestSource::lagless();
    let app = TestApp::of(&source);
    let producing = async {
        sleep(10 * SECOND).await;
        source.put("a");
    };
    let run = app.run(Run::lasting(600 * SECOND).idle_exit(30 * SECOND));
    let ((letters, took), ()) = tokio::join!(run, producing);
    assert_eq!(letters, "a");
    assert!((40 * SECOND..43 * SECOND).contains(&took), "{took:?}");
    assert!(source.stream.calls()["records"] < 60, "{:?}", source.stream.calls());
}

/// §distrust-one-reply
#[seeded::test]
async fn silence_stores_no_position_and_later_runs_find_the_record_after_it() {
    let source = TestSource::lagless();
    source.start_with_empty_pages(60, None);
    source.put("a");
    let app = TestApp::of(&source);
    let key = LeaseKey::shard(None, "orders", &source.open_shard());
    for _ in 0..10 {
        assert_eq!(app.catch_up().await.0, "");
        let rows = app.table.rows(std::slice::from_ref(&key)).await.unwrap();
        let row = rows[0].clone().unwrap().unwrap();
        assert_eq!(row.progress().resume.and_then(|resume| resume.empty_at), None);
        assert_eq!(row.checkpoint, None);
    }
    assert_eq!(app.catch_up().await.0, "a");
}

/// §caught-up: a single empty page does not prove that the shard has been read to its tip.
#[seeded::test]
async fn one_empty_page_does_not_end_a_run() {
    for lag in [Some(0), None] {
        let source = TestSource::kinesis();
        source.start_with_empty_pages(1, lag);
        source.put("abc");
        assert_eq!(TestApp::of(&source).catch_up().await.0, "abc", "{lag:?}");
    }
}
