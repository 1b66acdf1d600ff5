//! An attempt counts for the records that were handled together, and not for later ones in the
//! batch (§what-is-an-attempt).

use leasehold::handler::mark_done;
use leasehold::{Handled, Handler, Record, each};

use super::*;

/// How the handler fails on the bad record.
#[derive(Clone, Copy, Debug)]
enum FailureMode {
    Fails,
    Names,
    Panics,
    Hangs,
}

const FAILURE_MODES: [FailureMode; 4] =
    [FailureMode::Fails, FailureMode::Names, FailureMode::Panics, FailureMode::Hangs];

impl FailureMode {
    async fn fail_on(self, bad: &Record) -> Result<Handled, HandlerError> {
        match self {
            Self::Fails => Err(HandlerError::new("poison")),
            Self::Names => Ok(Handled::Failed(vec![bad.sequence.clone()])),
            Self::Panics => panic!("poison"),
            Self::Hangs => std::future::pending().await,
        }
    }
}

/// Handles a batch in requests of three records, like a function with a small payload limit.
#[derive(Clone)]
struct Requests {
    notes: Notes,
    way: FailureMode,
    bad: &'static str,
}

impl Handler for Requests {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        let mut done = 0;
        for request in batch.chunks(3) {
            if let Some(bad) = request.iter().find(|record| record.data == self.bad) {
                return self.way.fail_on(bad).await;
            }
            request.iter().for_each(|record| self.notes.add("", &record.data));
            done += request.len();
            mark_done(&batch, done);
        }
        Ok(Handled::All)
    }

    fn together(&self, batch: &Batch, done: usize) -> usize {
        3.min(batch.len() - done)
    }
}

fn one_by_one(notes: &Notes, way: FailureMode, bad: &'static str) -> impl Handler + use<> {
    let notes = notes.clone();
    each(move |record: Record| {
        let notes = notes.clone();
        async move {
            if record.data == bad {
                return way.fail_on(&record).await;
            }
            notes.add("", &record.data);
            Ok(Handled::All)
        }
    })
}

fn numbers(numbers: impl IntoIterator<Item = u64>) -> Vec<String> {
    numbers.into_iter().map(|n| n.to_string()).collect()
}

#[seeded::test]
async fn unstarted_records_are_not_given_up_after_a_failure() {
    for way in FAILURE_MODES {
        for (in_requests, given_up) in [(true, 4..=6), (false, 4..=4)] {
            let scene = Scene::new(1);
            let (shard, letters) = (scene.shard(0), Letters::default());
            scene.put(&shard, 1..=9);
            let subscription = subscription(&letters).maximum_retry_attempts(0);
            // A large budget lets the first page hold all records.
            let broker = scene.broker().read_ahead(1 << 30);
            let broker = if in_requests {
                let handler = Requests { notes: scene.notes.clone(), way, bad: "4" };
                broker.subscribe(subscription, handler)
            } else {
                broker.subscribe(subscription, one_by_one(&scene.notes, way, "4"))
            };
            // A hanging call counts as an attempt only when the first run ends.
            let _ = broker.run(Run::lasting(secs(30)).stop_when_caught_up(true)).await;
            let _ = broker.run(Run::lasting(secs(30)).stop_when_caught_up(true)).await;
            let case = format!("{way:?}, in requests: {in_requests}");
            let exhausted = (numbers(given_up.clone()), 1, GivenUp::RetryAttemptsExhausted);
            assert_eq!(letters.texts(), [exhausted], "{case}");
            let rest = numbers((1..=9).filter(|n| !given_up.contains(n)));
            assert_eq!(scene.notes.all(), rest, "each once, {case}");
        }
    }
}

/// The batch takes longer than a run, so every run ends in the middle of it.
#[seeded::test]
async fn call_that_progresses_until_the_deadline_has_not_failed() {
    let scene = Scene::new(1);
    let (shard, letters) = (scene.shard(0), Letters::default());
    scene.put(&shard, 1..=300);
    let notes = scene.notes.clone();
    let handler = each(move |record: Record| {
        let notes = notes.clone();
        async move {
            sleep(Duration::from_millis(800)).await;
            notes.add("", &record.data);
        }
    });
    let subscription = subscription(&letters).maximum_retry_attempts(0);
    let broker = scene.broker().read_ahead(1 << 30).subscribe(subscription, handler);
    for _ in 0..3 {
        broker.run(Run::lasting(secs(75))).await.unwrap();
        assert_eq!(scene.table.row(&shard).await.attempts, None);
    }
    let handled = scene.notes.all();
    assert!(handled.len() > 250, "{}", handled.len());
    assert_eq!(handled, numbers(1..=handled.len() as u64), "each once");
    assert!(letters.texts().is_empty());
}

/// §counted-ahead
#[seeded::test]
async fn unstarted_records_are_not_given_up_after_a_crash() {
    for (in_requests, expected) in [(true, 55..=57), (false, 55..=55)] {
        let scene = Scene::new(1);
        let letters = Letters::default();
        scene.put(&scene.shard(0), 1..=60);
        let mut crashes = 0;
        while letters.put.lock().unwrap().is_empty() {
            let subscription = subscription(&letters).maximum_retry_attempts(1);
            let broker = scene.broker().read_ahead(1 << 30);
            let broker = if in_requests {
                let handler =
                    Requests { notes: scene.notes.clone(), way: FailureMode::Hangs, bad: "55" };
                broker.subscribe(subscription, handler)
            } else {
                broker.subscribe(subscription, one_by_one(&scene.notes, FailureMode::Hangs, "55"))
            };
            killed_after(broker, Duration::from_millis(2_500)).await;
            crashes += 1;
            assert!(crashes < 10, "{:?}", scene.table.row(&scene.shard(0)).await);
        }
        let exhausted = (numbers(expected), 2, GivenUp::RetryAttemptsExhausted);
        assert_eq!(letters.texts(), [exhausted], "in requests: {in_requests}");
    }
}
