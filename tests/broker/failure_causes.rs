//! A run's failures give a program the stream, the shard and a typed cause.

use std::assert_matches;
use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use leasehold::destination::{DestinationError, DestinationErrorKind, FailedBatch};
use leasehold::lease::StoreErrorKind;
use leasehold::stream::SourceErrorKind;
use leasehold::{
    Batch, Broker, Cause, Destination, Error, Failure, Handled, HandlerError, Position, Run,
    Subscription,
};

use crate::support::{STREAM, Scene, name};

struct Full;

impl Destination for Full {
    async fn put(&self, _: &FailedBatch) -> Result<(), DestinationError> {
        Err(DestinationError::new(DestinationErrorKind::Destination, "the queue is gone"))
    }
}

/// A scene with two shards and a record in the first.
fn scene() -> Scene {
    let scene = Scene::new(2);
    scene.put(&scene.shard(0), ["one"]);
    scene
}

fn subscription() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon)
}

/// Runs the broker and returns its only failure.
async fn failure(broker: Broker) -> Failure {
    let result = broker.run(Run::lasting(Duration::from_secs(20))).await;
    let Err(Error::Failed { mut failures, .. }) = result else { panic!("{result:?}") };
    assert_eq!(failures.len(), 1, "{failures:?}");
    failures.remove(0)
}

/// The message ends with the handler's own text, after the location.
#[seeded::test]
async fn handler_error_is_the_cause_of_a_shard_failure() {
    let scene = scene();
    let handler = |_: Batch| std::future::ready(Err::<(), _>(HandlerError::new("no such table")));
    let Failure { stream, shard, problem, .. } =
        failure(scene.broker().subscribe(subscription(), handler)).await;
    assert_eq!((stream.as_str(), shard), (STREAM, Some(scene.shard(0))));
    let said = HandlerError::new("no such table");
    assert_eq!(problem.cause(), &Cause::Handler(said.clone()));
    assert_eq!(problem.source().unwrap().to_string(), said.text());
    assert!(problem.to_string().ends_with(": no such table"), "{problem}");
}

/// The run has no deadline, so lack of time cannot be the reason.
#[seeded::test]
async fn not_started_without_a_deadline_is_a_handler_failure() {
    let handler = |_: Batch| std::future::ready(Handled::NotStarted);
    let broker = scene().broker().subscribe(subscription(), handler);
    let run = broker.run(Run::until_stopped().stop_when_caught_up(true));
    let result = tokio::time::timeout(Duration::from_secs(3_600), run).await.unwrap();
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    assert_matches!(failures[0].problem.cause(), Cause::Handler(_), "{failures:?}");
}

#[seeded::test]
async fn failing_destination_replaces_the_handler_as_the_cause() {
    let scene = scene();
    let handler = |_: Batch| std::future::ready(Err::<(), _>(HandlerError::new("no such table")));
    let gives_up = subscription().maximum_retry_attempts(0).on_failure(Arc::new(Full));
    let failure = failure(scene.broker().subscribe(gives_up, handler)).await;
    assert_eq!(failure.shard, Some(scene.shard(0)));
    let Cause::Destination(error) = failure.problem.cause() else { panic!("{failure:?}") };
    assert_eq!(error.kind(), DestinationErrorKind::Destination);
}

#[seeded::test]
async fn missing_stream_and_invalid_row_have_distinct_causes() {
    let scene = scene();
    scene.table.mark_invalid(&scene.shard(0));
    let row = failure(scene.noting(Position::TrimHorizon)).await;
    assert_eq!(row.shard, Some(scene.shard(0)));
    let Cause::Store(error) = row.problem.cause() else { panic!("{row:?}") };
    assert_eq!(error.kind(), StoreErrorKind::Row);

    let payments = Subscription::new("payments");
    let stream = failure(scene.broker().subscribe(payments, scene.notes.handler())).await;
    assert_eq!((stream.stream.as_str(), &stream.shard), ("payments", &None));
    let Cause::Source(error) = stream.problem.cause() else { panic!("{stream:?}") };
    assert_eq!(error.kind(), SourceErrorKind::Stream);
}
