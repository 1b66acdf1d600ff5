//! What the tool does with the pause that a run sets for a deleted row (§deleted-row-pauses).

use aws_sdk_dynamodb::types::AttributeValue::S;

use super::*;
use crate::processes::checkpointed;

const REASON: &str = "PAUSED by a run, because a shard's row was deleted";
const ORDINARY: &str = "PAUSED until `leasehold resume`";

/// Pauses the stream as a run does.
async fn pause_for_deleted_row(world: &World) {
    edit_row(world, STREAM, [("paused", S("a shard's row was deleted".into()))]).await;
}

/// Asserts that `status` gives the reason, and that `resume` refuses because of these `shards`.
async fn assert_refused(probe: &Probe, shards: &str) {
    probe.assert_has("paused", REASON).await;
    probe.assert_has("paused", r#""Deleted rows" in docs/lost-lease-table.md"#).await;
    let [_, error] = probe.tool.run("resume", 5).await;
    assert!(error.contains(&format!("no position (shard {shards})\n")), "{error}");
    assert_eq!(error.matches("\n  help: ").count(), 2, "{error}");
}

#[tokio::test]
async fn resume_refuses_until_each_shard_has_a_position_again() {
    let world = world(3).await;
    let handler = Handler::start().await;
    let mut producer = Producer::new(world.kinesis.client(), STREAM).keys(30);
    let before = producer.put(30).await;
    let function = handler.reader(&world).spawn().await;
    let delete_rows = async {
        checkpointed(&world, &before).await;
        for shard in before.shards.keys() {
            world.dynamo.delete_row(TABLE, &row_key(shard)).await;
        }
    };
    let (run, ()) =
        tokio::join!(function.invoke(Invocation::default().within(secs(900))), delete_rows);
    run.unwrap_err();
    handler.take_arrived();
    let after = producer.put(30).await;

    let probe = Probe::of(&world);
    assert_refused(&probe, "0, 1, 2").await;
    for (shard, records) in &before.shards {
        // A second pause must not replace the reason.
        probe.tool.ok("pause").await;
        probe.tool.run("resume", 5).await;
        let (checkpoint, _) = records.last().unwrap();
        probe.tool.ok(&format!("reset --shard {shard} --after {checkpoint} --apply --yes")).await;
    }

    probe.tool.ok("resume").await;
    let mut unread = Vec::from_iter(after.shards.into_values().flatten().map(|(it, _)| it));
    let mut arrived = handler.run(&world, &[]).await;
    unread.sort();
    arrived.sort();
    assert_eq!(arrived, unread);
    probe.assert_healthy().await;
}

/// A reader whose shards have all lost their rows, with the record that it has not read.
async fn emptied(shards: usize) -> (World, Vec<String>) {
    let world = world(shards).await;
    handled(&world).await;
    for shard in world.kinesis.shard_ids(STREAM).await {
        world.dynamo.delete_row(TABLE, &row_key(&shard)).await;
    }
    pause_for_deleted_row(&world).await;
    let unread = put(&world, 1).await;
    (world, unread)
}

#[tokio::test]
async fn only_a_reset_of_all_shards_leaves_an_ordinary_pause() {
    // One write moves a single shard. For several, the reset makes the pause its own meanwhile.
    let repair = async |shards| {
        let (world, unread) = emptied(shards).await;
        let probe = Probe::of(&world);
        if shards == 3 {
            probe.tool.ok("reset --shard 0,1 --to trim_horizon --apply --yes").await;
            assert_refused(&probe, "2").await;
        } else {
            assert_refused(&probe, "0").await;
        }

        probe.tool.ok("reset --to trim_horizon --apply --yes").await;
        probe.assert_has("paused", ORDINARY).await;
        assert_eq!(probe.tool.run("resume", 0).await[1], "");
        assert_eq!(handled(&world).await, unread);
    };
    tokio::join!(repair(1), repair(3));
}

#[tokio::test]
async fn force_starts_a_shard_without_a_row_like_a_new_one() {
    let (world, unread) = emptied(1).await;
    let probe = Probe::of(&world);
    assert_refused(&probe, "0").await;

    let [_, warning] = probe.tool.run("resume --force", 0).await;
    assert!(warning.contains("may SKIP or REPEAT records of orders"), "{warning}");
    assert_eq!(handled(&world).await, unread);
}

#[tokio::test]
async fn children_of_an_unfinished_shard_need_no_row() {
    let (world, mut unread) = emptied(1).await;
    world.kinesis.split(STREAM, SHARD).await;
    unread.extend(put(&world, 1).await);
    let probe = Probe::of(&world);
    assert_refused(&probe, "0").await;

    probe.tool.ok(&format!("reset --shard 0 --at {} --apply --yes", unread[0])).await;
    probe.tool.ok("resume").await;
    assert_eq!(handled(&world).await, unread);
}

#[tokio::test]
async fn reset_below_an_ancestor_without_a_row_points_to_the_manual() {
    let (world, mut unread) = emptied(1).await;
    let children = world.kinesis.split(STREAM, SHARD).await;
    let later = Producer::new(world.kinesis.client(), STREAM).put(1).await;
    let (child, records) = later.shards.first_key_value().unwrap();
    assert!(children.contains(child));
    let (sequence, _) = &records[0];

    let tool = Tool::of(&world);
    let reset = format!("reset --shard {child} --after {sequence} --apply --yes");
    let [_, error] = tool.run(&reset, 5).await;
    assert!(error.contains("the ancestor") && error.contains(r#""Deleted rows""#), "{error}");
    assert!(!error.contains("let a run read it"), "{error}");

    tool.ok("reset --to trim_horizon --apply --yes").await;
    tool.ok("resume").await;
    unread.push(sequence.clone());
    assert_eq!(handled(&world).await, unread);
}

#[tokio::test]
async fn interrupted_reset_keeps_the_reason() {
    let (world, unread) = emptied(3).await;
    let probe = Probe::of(&world);
    let reset = "reset --shard 0,1 --to trim_horizon --apply --yes";
    let mut command = tokio::process::Command::from(probe.tool.command(reset));
    let command = command.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    // The reset cannot write a shard's row, so it cannot end before it is killed.
    let hang = leasehold_testkit::proxy::Rule::on("UpdateItem").shard(SHARD).hang();
    let hang = world.dynamo_proxy.rule(hang);
    let mut process = command.spawn().unwrap();
    probe.until("the reset's pause", |status| status["editing"] == true).await;
    process.kill().await.unwrap();
    hang.remove();

    // The pause does not say which command has moved the shards.
    probe.assert_has("paused", "a reset or an import, or by redrive --replay").await;
    let [_, error] = probe.tool.run("resume", 5).await;
    assert!(
        error.contains("a reset or an import") && error.contains("redrive --replay"),
        "{error}"
    );

    probe.tool.ok(reset).await;
    assert_refused(&probe, "2").await;
    probe.tool.ok("reset --shard 2 --to trim_horizon --apply --yes").await;
    probe.tool.ok("resume").await;
    assert_eq!(handled(&world).await, unread);
}
