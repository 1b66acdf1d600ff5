//! What the health check says after a real run has failed. It must never quote the handler's error.

use std::sync::Arc;

use tokio::time::{Instant, sleep, sleep_until};

use super::*;
use crate::broker::Broker;
use crate::cli::operator::StreamContext;
use crate::cli::operator::survey::Survey;
use crate::engine::testing::SharedTable;
use crate::handler::{Batch, Handled, Handler, HandlerError};
use crate::lease::MemoryLeaseStore;
use crate::record::position::Position;
use crate::source::{MemoryStream, StreamName};
use crate::subscription::Subscription;
use crate::subscription::run::Run;
use crate::time::TestClock;

/// The handler's error, which quotes a payload.
const SECRET: &str = "card 4111";

const RUN: Duration = Duration::from_secs(40);

/// One shard with one record.
struct Site {
    clock: Arc<TestClock>,
    stream: MemoryStream,
    table: Arc<MemoryLeaseStore>,
}

impl Site {
    fn new() -> Self {
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let stream = MemoryStream::new(Self::name(), 1, clock.clone());
        stream.put(&stream.shards()[0], "key", "order").unwrap();
        let table = Arc::new(MemoryLeaseStore::with_clock(clock.clone()));
        Self { clock, stream, table }
    }

    fn name() -> StreamName {
        "orders".parse().unwrap()
    }

    /// Plays a run, and returns its error if it fails.
    async fn run(&self, subscription: Subscription, handler: impl Handler) -> Option<String> {
        let table = SharedTable::new(self.table.clone(), || async {});
        let broker = Broker::new(self.stream.clone(), table).clock(self.clock.clone());
        let broker = broker.subscribe(subscription.start_at(Position::TrimHorizon), handler);
        broker.run(Run::lasting(RUN)).await.err().map(|error| error.to_string())
    }

    async fn status(&self) -> StreamStatus {
        let context = StreamContext {
            store: self.table.clone(),
            scan: self.table.clone(),
            source: Arc::new(self.stream.clone()),
            stream: Self::name(),
            namespace: None,
            is_previous: false,
            is_transactional: false,
            target_timeout: None,
        };
        StreamStatus::of(&context, &Survey::read(&context).await.unwrap())
    }

    /// Asserts that the shard is blocked by this `cause`, and that only a plain `status` shows the handler's error.
    async fn assert_blocked_by(&self, cause: BlockedBy) {
        // A blockage fails the health check only once it has lasted.
        sleep(Duration::from_secs(60)).await;
        let mut status = self.status().await;
        let health_check = Circumstances { hides_blockage_errors: true, ..defaults() };
        let table = drawn_with(&status, &health_check, usize::MAX, usize::MAX).join("\n");
        assert!(!table.contains(SECRET), "{table}");
        assert_eq!(kinds(&status, &health_check), [ProblemKind::Blocked], "{table}");
        assert_eq!(status.shards[0].failure().unwrap().cause, cause);
        assert!(messages(&status, &defaults()).contains(SECRET));

        status.shards[0].hide_data_of_records();
        let json = serde_json::to_string(&status).unwrap();
        assert!(!json.contains(SECRET), "{json}");
    }
}

/// A failure can become lasting while its retry waits, so that no later failure reports it.
#[seeded::test]
async fn batch_that_begins_to_fail_in_the_last_seconds_is_blocked() {
    let mut failed_runs = 0;
    for half_seconds in 8..30 {
        let site = Site::new();
        let fails_at = Instant::now() + RUN - Duration::from_millis(500) * half_seconds;
        let handler = move |_: Batch| async move {
            sleep_until(fails_at).await;
            Err::<(), _>(HandlerError::new(SECRET))
        };
        let error = site.run(Subscription::new("orders"), handler).await;
        if error.is_some_and(|error| error.contains(SECRET)) {
            failed_runs += 1;
            site.assert_blocked_by(BlockedBy::Records).await;
        }
    }
    assert!(failed_runs >= 5, "{failed_runs} runs have failed");
}

/// The final call fails at the last moment of each run, which leaves no time for a retry.
#[seeded::test]
async fn final_call_that_fails_once_in_each_run_is_blocked() {
    let handler = |batch: Batch| async move {
        if !batch.is_empty() {
            return batch.window().unwrap().set_state(&[batch.len()]);
        }
        sleep(batch.time_left().unwrap() - Duration::from_millis(10)).await;
        Err(HandlerError::new(SECRET))
    };
    let site = Site::new();
    site.stream.split(&site.stream.shards()[0]);
    let windows = || Subscription::new("orders").tumbling_window(Duration::from_secs(60));

    assert_eq!(site.run(windows(), handler).await, None);
    let error = site.run(windows(), handler).await.unwrap();
    assert!(error.contains(SECRET), "{error}");
    site.assert_blocked_by(BlockedBy::FinalCall).await;
}

#[seeded::test]
async fn run_that_only_lacked_time_stays_failed() {
    let declining = |_: Batch| async {
        sleep(RUN / 2).await;
        Handled::NotStarted
    };
    let site = Site::new();
    site.run(Subscription::new("orders"), declining).await;
    let error = site.run(Subscription::new("orders"), declining).await.unwrap();
    assert!(error.contains("the run before had too little time too"), "{error}");
    assert_eq!(kinds(&site.status().await, &defaults()), [ProblemKind::Failed]);
}
