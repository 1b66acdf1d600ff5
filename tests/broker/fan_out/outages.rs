//! The calls of enhanced fan-out fail while `GetRecords` works.

use super::service::STREAM_ARN;
use super::*;
use crate::support::warnings::Warnings;

const SUBSCRIBE: &str = "SubscribeToShard";
const INTERNAL: Option<(u16, &str)> = Some((500, "InternalFailure"));
const DENIED: Option<(u16, &str)> = Some((400, "AccessDeniedException"));

#[seeded::test]
async fn a_shard_is_polled_within_its_share_after_thirty_seconds_until_subscribing_works() {
    let (scene, warnings) = (Pushed::new(1), Warnings::listen());
    scene.service.fail(SUBSCRIBE, INTERNAL);
    let meanwhile = async {
        scene.produce(0..29).await;
        assert_eq!((scene.notes.all().len(), scene.polls()), (0, 0));
        scene.produce(29..40).await;
        assert!(scene.notes.all().len() >= 38, "{:?}", scene.notes.all());
        let subscriptions = scene.service.count(SUBSCRIBE);
        scene.produce(40..130).await;
        assert!(scene.service.count(SUBSCRIBE) >= subscriptions + 2, "subscribing is retried");
        assert!(scene.polls() <= 51, "a tenth of five calls a second: {}", scene.polls());
        scene.service.fail(SUBSCRIBE, None);
        scene.produce(130..165).await;
        let polls = scene.polls();
        scene.produce(165..200).await;
        assert_eq!(scene.polls(), polls);
    };
    let broker = scene.noting(subscription().read_share(0.1));
    tokio::join!(broker.run(Run::lasting(secs(220))), meanwhile).0.unwrap();
    assert_eq!(scene.notes.all(), texts(0..200));
    assert_eq!(warnings.text().matches("subscription_failing").count(), 1);
}

#[seeded::test]
async fn a_short_run_is_polled_too() {
    let scene = Pushed::new(1);
    scene.service.fail(SUBSCRIBE, INTERNAL);
    scene.read(20, scene.produce(0..5)).await;
    assert_eq!(scene.notes.all(), texts(0..5));
}

#[seeded::test]
async fn a_denied_subscription_fails_the_run_and_is_not_polled() {
    let scene = Pushed::new(1);
    scene.service.fail(SUBSCRIBE, DENIED);
    let error = scene.noting(subscription()).run(Run::lasting(secs(120))).await.unwrap_err();
    assert!(error.to_string().contains("kinesis:SubscribeToShard"), "{error}");
    assert_eq!(scene.polls(), 0);
}

#[seeded::test]
async fn the_limit_of_one_call_a_second_does_not_fail_a_short_run_at_a_hand_over() {
    let scene = Pushed::new(1);
    scene.read(1, async {}).await;
    scene.service.fail(SUBSCRIBE, Some((400, "LimitExceededException")));
    let hand_over = async {
        sleep(Duration::from_millis(200)).await;
        scene.service.fail(SUBSCRIBE, None);
    };
    // The previous subscription blocks this run's until it ends.
    scene.read(4, hand_over).await;
    assert!(scene.service.count(SUBSCRIBE) > 2);
}

#[seeded::test]
async fn a_denied_look_up_by_name_gives_both_arns() {
    let scene = Pushed::new(1);
    scene.service.fail("DescribeStreamConsumer", DENIED);
    let error = scene.noting(subscription()).run(scene.once()).await.unwrap_err();
    let both = format!("{STREAM_ARN}/consumer/app and {STREAM_ARN}/consumer/app:*");
    assert!(error.to_string().contains(&both), "{error}");
}
