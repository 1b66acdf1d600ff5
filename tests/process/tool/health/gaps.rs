//! §gap-is-stored: the probe keeps failing after records have expired unread, until an operator clears that.

use aws_sdk_dynamodb::types::AttributeValue::{M, S};
use leasehold_testkit::streams::{Options, Streams};

use super::*;
use crate::processes::{self, LONG_MARGIN};
use crate::upgrade::gap::{gap_at, lose_a_record};

/// A stream whose reader has found a gap, and has then caught up.
async fn world_with_gap() -> World {
    let world = world(1).await;
    let left = lose_a_record(&world).await;
    Probe::of(&world).assert_lacks("gap").await;
    assert_eq!(handled(&world).await, [left]);
    world
}

#[tokio::test]
async fn gap_is_a_problem_until_it_is_cleared() {
    let world = world_with_gap().await;
    let probe = Probe::of(&world);
    probe.assert_has("gap", "records may have expired unread").await;
    probe.assert_has("gap", "clear this with `leasehold resume --clear-gap`").await;
    let status = probe.json().await;
    assert_eq!(kinds(&status), ["gap"]);
    assert_eq!(status["gap_at"].as_i64(), gap_at(&world).await);

    probe.tool.ok("pause").await;
    let [report, warning] = probe.tool.run("resume", 0).await;
    assert!(report.contains("Resumed orders"), "{report}");
    assert!(warning.contains("warning: orders still has the GAP"), "{warning}");
    handled(&world).await;
    assert_eq!(kinds(&probe.json().await), ["gap"]);

    let [report, warning] = probe.tool.run("resume --clear-gap", 0).await;
    assert!(
        report.contains("Cleared the gap of orders") && warning.is_empty(),
        "{report}{warning}"
    );
    handled(&world).await;
    probe.assert_healthy().await;
    assert!(probe.tool.ok("resume --clear-gap").await.contains("orders has no gap."));
}

#[tokio::test]
async fn other_commands_keep_the_gap() {
    let world = world_with_gap().await;
    let found_at = gap_at(&world).await;
    assert!(found_at.is_some());
    lasting::block(&world).await;
    edit_row(&world, &row_key(SHARD), [("lease_expiry", hours_ago(1))]).await;
    let folder = tempfile::tempdir().unwrap();
    let skipped = folder.path().join("skipped");
    let skip = format!("skip 0 --yes --output {}", skipped.display());
    let reset = "reset --to trim_horizon --apply --yes";
    for line in [&skip, reset, "clean --apply", "pause", "resume --force"] {
        Tool::of(&world).ok(line).await;
        assert_eq!(gap_at(&world).await, found_at, "{line}");
    }
}

#[tokio::test]
async fn advice_clears_the_gap_of_only_one_stream() {
    let world = world_with_gap().await;
    world.kinesis.create_stream("clicks", 1).await;
    edit_row(&world, "clicks", [("gap_at", hours_ago(1))]).await;
    let tool = Tool::of(&world).with("LEASEHOLD_STREAMS", "orders,clicks");

    let advice = "--stream clicks resume --clear-gap";
    assert!(tool.ok("status").await.contains(&format!("`leasehold {advice}`")));
    tool.ok(advice).await;
    let text = tool.ok("status").await;
    assert!(
        text.contains("--stream orders resume --clear-gap") && !text.contains(advice),
        "{text}"
    );
}

/// The status of a table's reader that has found the change at its checkpoint expired. Before that run, the shard was
/// last seen without further changes so many `hours` ago.
async fn status_of_table_after(hours: i64) -> Value {
    let world = world(1).await;
    let service = Streams::new(Options::default());
    let table = service.enable(STREAM, 1);
    let server = service.serve().await;
    let tool = Tool(world.env(&table.stream_arn(), TABLE))
        .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
        .with("LEASEHOLD_HANDLER", "count")
        .with("LEASEHOLD_START_AT", "trim_horizon");
    let function = Function::builder(binary()).envs(tool.0.clone()).envs([LONG_MARGIN]);
    let function = function.spawn().await;
    let checkpoint = table.put(json!({ "id": { "S": "a" } }));
    catch_up(&function).await.unwrap();

    let shard = table.open_shards().remove(0);
    table.trim(&shard);
    table.put(json!({ "id": { "S": "b" } }));
    let resume = [("checkpoint", S(checkpoint)), ("waits_since", hours_ago(hours))];
    let resume = M(resume.map(|(name, value)| (name.to_owned(), value)).into());
    let position = [("checkpoint_at", hours_ago(26)), ("resume", resume)];
    edit_row(&world, &format!("orders@dynamodb:{shard}"), position).await;

    assert_eq!(processes::count(&catch_up(&function).await.unwrap(), "gaps"), 1);
    Probe::new(&tool, "").json().await
}

#[tokio::test]
async fn tables_gap_is_a_problem_only_if_the_shard_was_behind_the_retention() {
    let (behind, idle) = tokio::join!(status_of_table_after(25), status_of_table_after(22));
    assert_eq!(kinds(&behind), ["gap"]);
    assert!(kinds(&idle).is_empty(), "{idle:#}");
}
