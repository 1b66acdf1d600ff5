//! §says-what-to-do: if a run ends while it is still opening a stream, its error names the pending
//! call and its stream or row.

use std::time::Duration;

use crate::support::hooked::Hooked;
use crate::support::scripted::{Meets, Scripted};
use crate::support::{STREAM, Scene, name};
use leasehold::stream::{SourceError, SourceErrorKind};
use leasehold::{Broker, Error, Position, Reason, Run, Subscription};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// A broker whose `call` always returns `error`, or hangs if that is `None`.
fn broker(scene: &Scene, call: &'static str, error: Option<SourceError>) -> Broker {
    let answer = error.clone();
    let source = Scripted::new(scene).meeting(move |met| match (met, &answer) {
        ("describe", _) if call != "DescribeStreamSummary" => Meets::Nothing,
        ("list_shards", _) if call != "ListShards" => Meets::Nothing,
        ("describe" | "list_shards", Some(error)) => Meets::Error(error.clone()),
        ("describe" | "list_shards", None) => Meets::Silence,
        _ => Meets::Nothing,
    });
    let store = Hooked::new(scene.table.clone()).before(move |made| {
        let is_it = made.name() == call && (made.is_of_stream() || call == "BatchGetItem");
        if is_it && error.is_none() { Meets::Silence } else { Meets::Nothing }
    });
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    Broker::new(source, store)
        .clock(scene.clock.clone())
        .subscribe(subscription, scene.notes.handler())
}

/// The error of a 30-second run of that broker.
async fn error_of(call: &'static str, error: Option<SourceError>) -> String {
    let began = Instant::now();
    let broker = broker(&Scene::new(2), call, error);
    let result = broker.run(Run::lasting(Duration::from_secs(30))).await;
    assert!(began.elapsed() <= Duration::from_secs(30), "{call}");
    let Err(Error::Failed { failures, summary }) = result else { panic!("{call}: {result:?}") };
    assert_eq!((failures.len(), summary.reason), (1, Reason::Failed), "{failures:?}");
    failures[0].to_string()
}

#[seeded::test]
async fn error_names_the_unanswered_opening_call() {
    for call in ["DescribeStreamSummary", "ListShards", "GetItem", "UpdateItem", "BatchGetItem"] {
        let text = error_of(call, None).await;
        assert!(text.contains(call) && text.contains(STREAM), "{text}");
        assert_eq!(text.lines().count(), 1, "{text}");
    }
}

#[seeded::test]
async fn error_repeats_the_last_failure_of_an_opening_call() {
    for call in ["DescribeStreamSummary", "ListShards"] {
        for kind in [SourceErrorKind::Unavailable, SourceErrorKind::Throttled] {
            let error = SourceError::new(kind, format!("{call} on stream {STREAM}: no luck"));
            assert_eq!(error_of(call, Some(error.clone())).await, error.to_string());
        }
    }
}

/// Only a call that has been pending for a while makes a stopped run fail.
#[seeded::test]
async fn stop_during_opening_fails_only_after_a_long_wait() {
    for (secs, expected) in [(1, Reason::Stopped), (10, Reason::Failed)] {
        let broker = broker(&Scene::new(1), "DescribeStreamSummary", None);
        let stop = CancellationToken::new();
        let stopping = async {
            sleep(Duration::from_secs(secs)).await;
            stop.cancel();
        };
        let run = broker.run(Run::until_stopped().stopped_by(stop.clone()));
        let reason = match tokio::join!(run, stopping).0 {
            Ok(summary) => summary.reason,
            Err(Error::Failed { summary, .. }) => summary.reason,
            Err(error) => panic!("{error}"),
        };
        assert_eq!(reason, expected);
    }
}
