//! §within-the-limits: all streams of a run share one pace for calls with an account-wide quota.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::stream::{MemoryStream, SourceErrorKind};
use leasehold::{Batch, Position, Run, Subscription, Summary};
use tokio::time::Instant;

use crate::support::Scene;
use crate::support::scripted::{Meets, Scripted};

const SECOND: Duration = Duration::from_secs(1);

/// An account that allows `limit` `DescribeStreamSummary` calls in any second.
#[derive(Clone)]
struct Account {
    limit: usize,
    /// The times of the calls answered in the last second.
    lately: Arc<Mutex<VecDeque<Instant>>>,
    /// When each call came, and whether it was answered.
    calls: Arc<Mutex<Vec<(Instant, bool)>>>,
}

impl Account {
    fn limited_to(limit: usize) -> Self {
        Self { limit, lately: Arc::default(), calls: Arc::default() }
    }

    fn is_answered(&self) -> bool {
        let now = Instant::now();
        let mut lately = self.lately.lock().unwrap();
        while lately.front().is_some_and(|at| now - *at >= SECOND) {
            lately.pop_front();
        }
        let answered = lately.len() < self.limit;
        if answered {
            lately.push_back(now);
        }
        self.calls.lock().unwrap().push((now, answered));
        answered
    }

    fn calls(&self) -> (usize, usize) {
        let calls = self.calls.lock().unwrap();
        (calls.len(), calls.iter().filter(|(_, answered)| *answered).count())
    }
}

/// Runs a broker on `streams` empty streams until it has caught up.
async fn run(account: &Account, streams: usize) -> Summary {
    let scene = Scene::new(1);
    let names: Vec<String> = (0..streams).map(|n| format!("stream-{n}")).collect();
    let quiet = |name: &String| {
        (name.clone(), MemoryStream::new(name.parse().unwrap(), 1, scene.clock.clone()))
    };
    let limited = account.clone();
    let source = Scripted::of(names.iter().map(quiet)).meeting_at(move |call| {
        if call.name != "describe" || limited.is_answered() {
            return Meets::Nothing;
        }
        let text = format!("DescribeStreamSummary on stream {} was throttled", call.stream);
        Meets::error(SourceErrorKind::Throttled, text)
    });
    let broker = names.into_iter().fold(source.broker(&scene), |broker, name| {
        let subscription = Subscription::new(name).start_at(Position::TrimHorizon);
        broker.subscribe(subscription, |_: Batch| async {})
    });
    broker.run(Run::lasting(60 * SECOND).stop_when_caught_up(true)).await.unwrap()
}

#[seeded::test]
async fn forty_streams_are_described_without_throttling() {
    let account = Account::limited_to(20);
    let summary = run(&account, 40).await;
    assert_eq!((summary.shards.len(), summary.throttled), (40, 0));
    assert_eq!(account.calls(), (40, 40));
    let calls = account.calls.lock().unwrap();
    let most = calls
        .iter()
        .map(|(from, _)| calls.iter().filter(|(at, _)| at >= from && *at < *from + SECOND).count());
    assert!(most.max().unwrap() <= 15, "some quota is left for other runs");
}

#[seeded::test]
async fn throttling_slows_the_calls_of_all_streams() {
    // Other clients use most of the account's quota.
    let account = Account::limited_to(5);
    let summary = run(&account, 40).await;
    assert_eq!(summary.shards.len(), 40);
    let (calls, answered) = account.calls();
    assert_eq!(answered, 40);
    assert!(calls <= 60, "{calls} calls for 40 replies");
    assert_eq!(summary.throttled, (calls - 40) as u64);
}

#[seeded::test]
async fn a_few_streams_are_not_slowed() {
    let account = Account::limited_to(20);
    let began = Instant::now();
    run(&account, 5).await;
    let calls = account.calls.lock().unwrap();
    assert!(calls.iter().all(|(at, _)| *at == began), "{calls:?}");
}
