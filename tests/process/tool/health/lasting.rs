//! A blockage and failing reads are shown at once, but fail the probe only after a minute.
//!
//! A real run stores each failure. The tests then stop that run and backdate its report, instead of waiting.

use aws_sdk_dynamodb::types::AttributeValue::M;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::target::Reply;

use super::*;

/// Sets a member of a map in the shard's row.
pub(super) async fn edit_member(world: &World, map: &str, member: &str, value: AttributeValue) {
    let row = world.dynamo.row(TABLE, &row_key(SHARD)).await.unwrap();
    let mut members = row[map].as_m().unwrap().clone();
    members.insert(member.to_owned(), value);
    edit_row(world, &row_key(SHARD), [(map, M(members))]).await;
}

/// Kills the run, and extends its lease so that it still seems to hold the shard. Returns the new expiry.
async fn freeze_row(world: &World, function: &Function) -> AttributeValue {
    function.kill();
    function.wait().await;
    let expiry = hours_ago(-1);
    edit_row(world, &row_key(SHARD), [("lease_expiry", expiry.clone())]).await;
    expiry
}

/// Blocks the shard with a new record. Its run is then gone, but its lease lasts.
pub(super) async fn block(world: &World) {
    put(world, 1).await;
    let target = Target::start(|_| Reply::function_error("KeyError", "'total'")).await;
    let function = reader_of(world, &target).spawn().await;
    begin_run(&function, "run");
    Probe::of(world).until("blockage", |it| it["shards"][0]["blocked"].is_object()).await;
    freeze_row(world, &function).await;
}

/// A shard whose handler has just begun to fail.
async fn blocked_world() -> World {
    let world = world(1).await;
    block(&world).await;
    edit_member(&world, "blocked", "since", seconds_ago(0)).await;
    world
}

#[tokio::test]
async fn blockage_is_shown_at_once_but_is_a_problem_after_a_minute() {
    let world = blocked_world().await;
    let probe = Probe::new(&with_queue_of(Tool::of(&world), 0).await, "");
    probe.assert_healthy().await;
    let text = probe.tool.ok("status --exit-code").await;
    assert!(text.contains("1 shard BLOCKED: see `leasehold inspect 0`"), "{text}");

    edit_member(&world, "blocked", "since", seconds_ago(62)).await;
    assert!(probe.text().await.contains("Shard 0: KeyError: 'total'"));
    probe.assert_has("blocked", r#""A poison record blocks a shard" in docs/operations.md"#).await;
}

#[tokio::test]
async fn blockage_is_a_problem_at_once_only_if_given_up_records_cannot_be_counted() {
    let world = blocked_world().await;
    let with_destination = async |destination: &str| {
        Probe::of_function(&world, json!({ "LEASEHOLD_ON_FAILURE": destination })).await
    };
    for destination in ["discard", "arn:aws:sns:us-east-1:123456789012:failed"] {
        with_destination(destination).await.assert_has("blocked", "1 shard BLOCKED").await;
    }

    edit_member(&world, "blocked", "since", seconds_ago(0)).await;
    let tool = with_queue_of(Tool::of(&world), 0).await;
    Probe::new(&tool, "").assert_healthy().await;
}

#[tokio::test]
async fn blocked_shard_has_that_state_in_json() {
    let world = blocked_world().await;
    assert_eq!(Probe::of(&world).json().await["shards"][0]["state"], "blocked");
}

#[tokio::test]
async fn failing_reads_show_their_error_and_are_a_problem_after_a_minute() {
    let world = world(1).await;
    world.kinesis_proxy.rule(Rule::on("GetRecords").answer(Error::internal_kinesis()));
    let function = reader(&world).spawn().await;
    begin_run(&function, "run");
    let probe = Probe::of(&world);
    probe.until("failing reads", |it| it["shards"][0]["failing_reads"].is_object()).await;
    let expiry = freeze_row(&world, &function).await;
    edit_member(&world, "owner_notes", "expiry", expiry).await;

    edit_member(&world, "owner_notes", "failing_since", seconds_ago(10)).await;
    let text = probe.tool.ok("status --exit-code").await;
    assert!(text.contains("reads failing for ") && text.contains("GetRecords"), "{text}");
    assert!(!text.contains("throttled"), "{text}");

    edit_member(&world, "owner_notes", "failing_since", seconds_ago(62)).await;
    probe.assert_has("failed", "GetRecords").await;
}
