//! The tool with tumbling windows. `reset`, `skip` and `clean` are tested in `src/operator`.

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold::time::Timestamp;
use serde_json::json;

use super::*;
use crate::processes::{number, put};

const WINDOW: &str = "LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS";

/// Leaves a window with one record open. Returns a tool with the reader's settings.
async fn open_a_window(world: &World) -> Tool {
    let tool = Tool::of(world).with(WINDOW, 900).with("LEASEHOLD_POLL_MS", 200);
    put(world, b"one").await;
    let mut run = tool.command("run --start-at trim_horizon --no-follow --");
    run.args(["sh", "-c", r#"cat; echo '{"state": {"seen": 1}}'"#]);
    let output = wait::output(run).await;
    assert!(output.status.success(), "{output:?}");
    assert!(
        String::from_utf8(output.stdout).unwrap().contains(r#""isFinalInvokeForWindow":false"#)
    );
    tool
}

#[tokio::test]
async fn rewind_only_names_the_window_for_which_a_shard_stays() {
    let world = world(1).await;
    let tool = open_a_window(&world).await;
    let rows = world.dynamo.rows(TABLE).await;
    let window = rows[&format!("orders:{SHARD}")]["window"].as_m().unwrap();
    let start = Timestamp::from_millis(number(window, "start").unwrap());

    let [json, plan] = tool.run("reset --to latest --rewind-only --apply --json", 0).await;
    assert!(plan.contains(&format!("or an open window from {start}\n")), "{plan}");
    assert!(!plan.contains("DISCARDS"), "{plan}");
    let outcome: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((&outcome["applied"], &outcome["unmoved"]), (&json!(false), &json!([SHARD])));
    assert_eq!(world.dynamo.rows(TABLE).await, rows);
}

#[tokio::test]
async fn positions_name_an_open_window_only_while_windows_are_on() {
    let world = world(1).await;
    let with_windows = open_a_window(&world).await;
    let without_setting = Tool::of(&world);
    let names_window = async |tool: &Tool| tool.ok("positions").await.contains("open_window");
    assert!(names_window(&without_setting).await);

    // The shard is quiet, so its row keeps the window.
    without_setting.ok("run --no-follow -- cat").await;
    assert!(!names_window(&without_setting).await);
    assert!(names_window(&with_windows).await, "the variable wins");
}

#[tokio::test]
async fn warnings_allow_for_results_that_are_deleted_already() {
    let world = world(1).await;
    let tool = open_a_window(&world).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("positions.json").display().to_string();
    let [_, warnings] = tool.run("reset --to trim_horizon", 0).await;
    assert!(warnings.contains("unless you have deleted them during this pause"), "{warnings}");

    tool.ok("reset --to latest --apply --yes").await;
    tool.ok(&format!("positions --output {file}")).await;
    tool.ok("reset --to trim_horizon --apply --yes").await;
    let [_, warnings] = tool.run(&format!("reset --restore {file}"), 0).await;
    assert!(warnings.contains("has begun, or you have deleted results for it"), "{warnings}");
}

#[tokio::test]
async fn commands_account_for_tumbling_windows() {
    let world = world(1).await;
    let tool = open_a_window(&world).await;
    let key = format!("orders:{SHARD}");
    let mut row = world.dynamo.rows(TABLE).await.remove(&key).unwrap();
    let checkpoint = row["checkpoint"].as_s().unwrap().clone();
    let [_, warnings] = tool.run("reset --to latest", 0).await;
    assert!(warnings.contains("DISCARDS the state of open tumbling windows"), "{warnings}");
    assert!(
        warnings.contains("replay them in full, repeat this command with `--to 2"),
        "{warnings}"
    );
    let [_, warnings] = tool.run(&format!("reset --shard {SHARD} --after {checkpoint}"), 0).await;
    assert!(warnings.contains("INSIDE a tumbling window"), "{warnings}");
    let [_, warnings] = tool.run("reset --to trim_horizon", 0).await;
    assert!(!warnings.contains("tumbling window"), "{warnings}");

    assert!(tool.ok("check").await.contains("dynamodb:DeleteItem"));
    let with_function = tool.clone().with("LEASEHOLD_HANDLER", "lambda:totals");
    let saved = tempfile::NamedTempFile::new().unwrap();
    with_function
        .fails(&format!("redrive --from {} --apply", saved.path().display()), 2, "tumbling windows")
        .await;

    let orphan = format!("orders:window/{SHARD}/1000-ab/0");
    world
        .dynamo
        .put_row(TABLE, &orphan, [("state".to_owned(), AttributeValue::S("{}".into()))].into())
        .await;
    row.insert("checkpoint".to_owned(), AttributeValue::S(format!("{checkpoint}0")));
    world.dynamo.put_row(TABLE, &key, row).await;
    let plan = tool.ok("clean").await;
    assert!(plan.contains(&orphan) && plan.contains("the unused window"), "{plan}");
    assert!(world.dynamo.rows(TABLE).await[&key].contains_key("window"));
    tool.ok("clean --apply").await;
    assert!(!world.dynamo.rows(TABLE).await[&key].contains_key("window"));
    assert_eq!(world.dynamo.rows(TABLE).await.len(), 2, "the stream's row and the shard's");
}
