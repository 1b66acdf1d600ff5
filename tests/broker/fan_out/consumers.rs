//! Consumers that are not active, missing, or of another stream.

use leasehold::Error;

use super::service::STREAM_ARN;
use super::*;
use crate::support::warnings::Warnings;

/// Asserts that all failures have the same message, and returns it.
fn only_failure(result: Result<Summary, Error>) -> String {
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    let text = failures[0].problem.to_string();
    assert!(failures.iter().all(|failure| failure.problem.to_string() == text), "{failures:?}");
    assert!(text.contains("LEASEHOLD_CONSUMER"), "{text}");
    text
}

#[seeded::test]
async fn shards_are_polled_until_the_consumer_is_active() {
    let (scene, warnings) = (Pushed::new(3), Warnings::listen());
    scene.service.register(1, "CREATING");
    let meanwhile = async {
        scene.produce(0..20).await;
        assert!(scene.notes.all().len() >= 19 && scene.service.fan_out.calls().is_empty());
        scene.service.register(1, "ACTIVE");
        scene.produce(20..32).await;
        let polls = scene.polls();
        scene.produce(32..40).await;
        assert_eq!((scene.polls(), scene.service.fan_out.calls().len()), (polls, 3));
    };
    scene.read(50, meanwhile).await;
    assert_eq!(scene.notes.all(), texts(0..40));
    let text = warnings.text();
    assert!(text.lines().count() == 1 && text.contains("consumer_not_active"), "{text}");
}

#[seeded::test]
async fn deleted_consumer_fails_the_run_and_finishes_no_shard() {
    let scene = Pushed::new(3);
    let broker = scene.noting(subscription());
    let meanwhile = async {
        scene.produce(0..10).await;
        scene.service.deregister();
        scene.produce(10..20).await;
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(40))), meanwhile);
    let error = only_failure(result);
    assert!(error.contains("the consumer app of stream orders does not exist"), "{error}");
    for shard in scene.stream.shards() {
        let row = scene.table.row(&shard).await;
        assert!(!row.is_finished() && row.owner.is_none(), "{row:?}");
    }
    let polling = Subscription::new(name()).start_at(Position::TrimHorizon);
    scene.noting(polling).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), texts(0..20));
}

#[seeded::test]
async fn reregistered_consumer_is_found_by_name() {
    let scene = Pushed::new(1);
    let meanwhile = async {
        scene.produce(0..10).await;
        scene.service.register(2, "ACTIVE");
        scene.produce(10..20).await;
    };
    scene.read(40, meanwhile).await;
    assert_eq!((scene.notes.all(), scene.polls()), (texts(0..20), 0));
}

#[seeded::test]
async fn consumer_of_another_stream_is_rejected_before_reading() {
    let scene = Pushed::new(3);
    scene.put(&scene.shard(0), 0..5);
    let other = format!("{}/consumer/app:1", STREAM_ARN.replace("orders", "payments"));
    let error = only_failure(scene.noting(subscription().consumer(&other)).run(scene.once()).await);
    assert!(error.contains(&format!("has no consumer of stream {STREAM_ARN}")), "{error}");
    assert_eq!((scene.service.count("SubscribeToShard"), scene.polls()), (0, 0));

    let both = format!("{other},{}", scene.service.register(1, "ACTIVE"));
    scene.noting(subscription().consumer(both)).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), texts(0..5));
}

#[seeded::test]
async fn invalid_consumer_and_unsupported_source_are_rejected() {
    let scene = Pushed::new(1);
    let result = scene.noting(subscription().consumer("a b")).run(scene.once()).await;
    let Err(Error::Config(error)) = result else { panic!("{result:?}") };
    assert!(
        error.to_string().contains("Subscription::consumer: give a consumer's name"),
        "{error}"
    );

    let broker = scene.scene.broker().subscribe(subscription(), scene.notes.handler());
    let error = only_failure(broker.run(scene.once()).await);
    assert!(error.contains("does not support enhanced fan-out"), "{error}");
}
