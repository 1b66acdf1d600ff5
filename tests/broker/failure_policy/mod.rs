//! Which records are given up, and when (§given-up-by-the-policy, §blocks-by-default).

mod attempts;
mod common_conditions;
mod crashes;
mod cut_off;
mod expired;
mod filters;
mod first_crash;
mod given_up;
mod invalid;
mod isolation;
mod lanes;
mod new_settings;
mod old_and_large;
mod parked;
mod parking_limit;
mod parking_order;
mod partial_batches;
mod rejections;
mod shared_state;
mod suspects;
mod timeouts;
mod too_large;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::warnings::Warnings;
use crate::support::{Applied, Notes, Scene, WriteFault, name};
use leasehold::destination::{DestinationError, DestinationErrorKind, FailedBatch, GivenUp};
use leasehold::lease::{Change, Edit, Row};
use leasehold::{
    Batch, Broker, Destination, Discard, Error, HandlerError, Outcome, Position, Reason, Run,
    Subscription, Summary,
};
use tokio::time::sleep;

const HORIZON: Position = Position::TrimHorizon;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// A destination in memory, which may be down.
#[derive(Clone, Default)]
struct Letters {
    put: Arc<Mutex<Vec<FailedBatch>>>,
    fault: Arc<Mutex<Option<DestinationErrorKind>>>,
}

impl Destination for Letters {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        sleep(Duration::from_millis(20)).await;
        let fault = *self.fault.lock().unwrap();
        if let Some(kind) = fault {
            return Err(DestinationError::new(kind, "the queue is down"));
        }
        self.put.lock().unwrap().push(batch.clone());
        Ok(())
    }
}

impl Letters {
    /// Makes every write fail with this kind of error, or succeed with `None`.
    fn fail(&self, kind: Option<DestinationErrorKind>) {
        *self.fault.lock().unwrap() = kind;
    }

    /// The texts, attempt count and reason of each received batch.
    fn texts(&self) -> Vec<(Vec<String>, u32, GivenUp)> {
        let put = self.put.lock().unwrap();
        put.iter().map(|batch| (texts(&batch.records), batch.attempts, batch.reason)).collect()
    }
}

fn texts(records: &[leasehold::Record]) -> Vec<String> {
    records.iter().map(|record| String::from_utf8(record.data.to_vec()).unwrap()).collect()
}

/// A handler that fails on batches containing one of these texts, and records all others.
fn failing_on(notes: &Notes, poison: &'static [&'static str]) -> impl leasehold::Handler + use<> {
    let notes = notes.clone();
    move |batch: Batch| {
        let bad = texts(&batch).iter().any(|text| poison.contains(&text.as_str()));
        if !bad {
            notes.note(&batch);
        }
        std::future::ready(if bad { Err("poison".into()) } else { Ok(()) })
    }
}

fn subscription(letters: &Letters) -> Subscription {
    Subscription::new(name()).start_at(HORIZON).on_failure(letters.clone())
}

fn summary(result: Result<Summary, Error>) -> Summary {
    match result {
        Ok(summary) => summary,
        Err(Error::Failed { summary, .. }) => *summary,
        Err(other) => panic!("{other}"),
    }
}

/// Kills a run after `time`, as a process crash would, and waits for its leases to expire.
async fn killed_after(broker: Broker, time: Duration) {
    let broker = Arc::new(broker);
    let running = {
        let broker = broker.clone();
        tokio::spawn(async move { broker.run(Run::lasting(secs(600))).await })
    };
    sleep(time).await;
    running.abort();
    let _ = running.await;
    sleep(secs(11)).await;
}

/// Starts runs until something is given up. Each crashes on reaching the record `fatal`. `takes`
/// is a call's duration before and after that point. Returns the crashes, and panics after `most`.
async fn crash_until_given_up(
    scene: &Scene,
    (letters, subscription): (&Letters, &Subscription),
    fatal: &'static str,
    takes: [Duration; 2],
    run: impl Fn() -> Run,
    most: u32,
) -> u32 {
    let (mut deaths, mut survived) = (0, 0);
    while letters.put.lock().unwrap().is_empty() {
        let dead = Arc::new(tokio::sync::Notify::new());
        let dying = dead.clone();
        let handler = move |batch: Batch| {
            let dying = dying.clone();
            async move {
                sleep(takes[0]).await;
                if texts(&batch).contains(&fatal.to_owned()) {
                    dying.notify_one();
                    std::future::pending::<()>().await;
                }
                sleep(takes[1]).await;
            }
        };
        let broker = scene.broker().subscribe(subscription.clone(), handler);
        tokio::select! {
            biased;
            _ = broker.run(run()) => survived += 1,
            () = dead.notified() => deaths += 1,
        }
        drop(broker);
        sleep(secs(11)).await;
        assert!(deaths < most, "{deaths} crashes on {fatal}");
        assert!(survived < 100, "{fatal} neither kills a run nor is given up");
    }
    deaths
}

/// The text and reason of each received record, in order.
fn letters_in_order(letters: &Letters) -> Vec<(String, GivenUp)> {
    let received = letters.texts().into_iter();
    received
        .flat_map(|(texts, _, reason)| texts.into_iter().map(move |text| (text, reason)))
        .collect()
}
