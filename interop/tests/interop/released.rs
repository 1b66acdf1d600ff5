//! The function releases a shard while it waits for a crashed run's call. That row has an expiry and no owner.

use leasehold_testkit::dynamo::Row;
use leasehold_testkit::function::Function;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::json;

use crate::rows::untakeable;
use crate::scene::{STREAM, Scene, TABLE, seconds};

async fn shard_row(scene: &Scene) -> Row {
    let key = format!("{STREAM}:shardId-000000000000");
    scene.world.dynamo.row(TABLE, &key).await.expect("the shard has a row")
}

/// Starts a run with a handler function whose timeout outlasts the test, and waits until it holds the shard.
async fn holding(scene: &Scene, target: &Target, id: &str) -> Function {
    let function = scene
        .function_builder()
        .env("LEASEHOLD_HANDLER", "lambda:copy")
        .env("LEASEHOLD_TARGET_TIMEOUT_MS", "300000")
        .env("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .spawn()
        .await;
    // The run goes on without its outcome being awaited.
    drop(function.invoke(Invocation::default().within(seconds(900)).request_id(id)));
    let holds = async || {
        let row = shard_row(scene).await;
        let owner = row.get("lease_owner").and_then(|owner| owner.as_s().ok());
        owner.is_some_and(|owner| owner.starts_with(id))
    };
    until(format!("the lease of the run {id}"), holds).await;
    function
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_takes_a_row_released_during_the_wait() {
    let (scene, mut producer, mut put) = Scene::begin(1).await;
    let target = Target::start(|_| Reply::ok(json!(null))).await;
    let crashing = holding(&scene, &target, "crashing").await;
    crashing.kill();
    crashing.wait().await;

    put += producer.put(100).await;
    // A run that finds the lease live would return, with nothing to take.
    tokio::time::sleep(seconds(11)).await;
    let waiting = holding(&scene, &target, "waiting").await;
    waiting.terminate();
    waiting.wait().await;
    let row = shard_row(&scene).await;
    assert!(row.contains_key("lease_expiry") && !row.contains_key("lease_owner"), "{row:?}");
    assert_eq!((untakeable(&row), target.calls()), (None, 0));

    let peer = scene.peer().await;
    scene.all_handled(&put, &peer).await;
    scene.audit(&put).assert_clean(0);
}
