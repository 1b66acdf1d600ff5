//! Rows belong to one stream, and another stream of the same name is rejected (§same-stream).

use leasehold::lease::{LeaseKey, LeaseStore, StreamRow};
use leasehold::stream::{MemoryStream, StreamDescription};
use leasehold::time::Timestamp;
use leasehold::{Broker, Cause, Error, Position, Subscription};

use super::secs;
use crate::support::scripted::Scripted;
use crate::support::{STREAM, Scene, name};

const OTHER: &str = "arn:aws:kinesis:eu-west-1:999999999999:stream/orders";

/// A scene whose stream has been read to its tip.
async fn read_once() -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["first"]);
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["first"]);
    tokio::time::advance(secs(60)).await;
    scene
}

/// A stream of the same name in another account or region uses the same table.
#[seeded::test]
async fn different_arn_is_rejected_with_a_namespace_hint() {
    let scene = read_once().await;
    let other = Scene { stream: MemoryStream::new(name(), 1, scene.clock.clone()), ..scene };
    other.put(&other.shard(0), ["of the other"]);
    let before =
        (other.table.row(&other.shard(0)).await, other.table.applied.lock().unwrap().len());
    let stream = Scripted::new(&other)
        .describing(|description| StreamDescription { arn: OTHER.to_owned(), ..description });
    let result = stream.noting_from(&other, Position::TrimHorizon).run(other.once()).await;
    let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
    assert!(failures[0].to_string().contains("LEASEHOLD_NAMESPACE"), "{failures:?}");
    let message = failures[0].to_string();
    assert!(message.contains(OTHER) && message.contains("us-east-1"), "{message}");
    assert_eq!(failures[0].problem.cause(), &Cause::OtherStream);
    assert_eq!((summary.records, other.notes.take().len()), (0, 0));
    assert_eq!(other.stream.calls().into_keys().collect::<Vec<_>>(), ["describe"]);
    let after = (other.table.row(&other.shard(0)).await, other.table.applied.lock().unwrap().len());
    assert_eq!(before, after, "and nothing was written");

    // The remedy that the message suggests works.
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = Broker::new(stream, other.table.clone())
        .clock(other.clock.clone())
        .subscribe(subscription.namespace("other"), other.notes.handler());
    assert_eq!(broker.run(other.once()).await.unwrap().records, 1);
}

/// The deleted stream's checkpoints would skip the new stream's records.
#[seeded::test]
async fn recreated_stream_is_rejected_with_a_reset_hint() {
    let scene = read_once().await;
    let new_scene = Scene { stream: MemoryStream::new(name(), 1, scene.clock.clone()), ..scene };
    new_scene.put(&new_scene.shard(0), ["of the new one"]);
    let broker = new_scene.noting(Position::TrimHorizon);
    for _ in 0..2 {
        let result = broker.run(new_scene.once()).await;
        let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
        assert!(failures[0].to_string().contains("deleted and recreated"), "{failures:?}");
        assert!(
            failures[0].to_string().contains("leasehold reset --to trim_horizon"),
            "{failures:?}"
        );
        assert_eq!(summary.records, 0);
    }
    assert_eq!(new_scene.notes.take().len(), 0);
}

#[seeded::test]
async fn missing_creation_time_is_stored_once_known() {
    let scene = Scene::new(1);
    let stream = Scripted::new(&scene)
        .describing(|description| StreamDescription { created_at: None, ..description });
    stream.noting_from(&scene, Position::Latest).run(scene.once()).await.unwrap();
    scene.noting(Position::Latest).run(scene.once()).await.unwrap();
    tokio::time::advance(secs(60)).await;
    let new_scene = Scene { stream: MemoryStream::new(name(), 1, scene.clock.clone()), ..scene };
    let error = new_scene.noting(Position::Latest).run(new_scene.once()).await.unwrap_err();
    assert!(error.to_string().contains("recreated"), "{error}");
}

/// The stream's own row.
async fn stored(scene: &Scene) -> StreamRow {
    scene.table.read_stream(&LeaseKey::stream(None, STREAM)).await.unwrap()
}

/// §distrust-one-reply: a field that a description omits is unknown, whether or not an earlier one
/// had it.
#[seeded::test]
async fn incomplete_description_is_neither_stored_nor_a_mismatch() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["first"]);
    let thin = Scripted::new(&scene).describing(|description| {
        let created_at = Some(Timestamp::default());
        StreamDescription { arn: String::new(), created_at, ..description }
    });
    thin.noting_from(&scene, Position::TrimHorizon).run(scene.once()).await.unwrap();
    let row = stored(&scene).await;
    assert_eq!((&row.arn, row.created_at), (&None, None));
    assert!(row.opened_at.is_some());

    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    let row = stored(&scene).await;
    assert!(row.arn.is_some() && row.created_at.is_some(), "filled in: {row:?}");

    let summary = thin.noting_from(&scene, Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!((summary.gaps, scene.notes.take()), (0, vec!["first".to_owned()]));
    assert_eq!(stored(&scene).await, row);
}

/// A row may hold the SDK's defaults for missing fields.
#[seeded::test]
async fn stored_empty_arn_and_epoch_count_as_unknown() {
    let scene = Scene::new(1);
    let empty = StreamRow {
        arn: Some(String::new()),
        created_at: Some(Timestamp::default()),
        ..StreamRow::default()
    };
    scene.table.open_stream(&LeaseKey::stream(None, STREAM), &empty).await.unwrap();
    scene.put(&scene.shard(0), ["first"]);
    for records in [1, 0] {
        let summary = scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
        assert_eq!(summary.records, records);
    }
}

/// The subscription's ARN identifies the stream even if the description omits it.
#[seeded::test]
async fn subscribed_arn_is_checked_despite_an_incomplete_description() {
    let scene = read_once().await;
    let subscription = Subscription::new(OTHER);
    let broker = Scripted::new(&scene)
        .describing(|description| StreamDescription { arn: String::new(), ..description })
        .broker(&scene)
        .subscribe(subscription, scene.notes.handler());
    let error = broker.run(scene.once()).await.unwrap_err().to_string();
    assert!(error.contains(OTHER) && error.contains("LEASEHOLD_NAMESPACE"), "{error}");
}

/// §distrust-one-reply
#[seeded::test]
async fn zero_retention_counts_as_unknown() {
    let scene = read_once().await;
    tokio::time::advance(secs(3_600)).await;
    scene.put(&scene.shard(0), ["second"]);
    let stream = Scripted::new(&scene).describing(|description| StreamDescription {
        retention: Some(std::time::Duration::ZERO),
        ..description
    });
    let summary =
        stream.noting_from(&scene, Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!((summary.records, summary.gaps), (1, 0));
}
