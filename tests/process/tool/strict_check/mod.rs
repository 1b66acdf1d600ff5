//! `check` fails when it knows that the timeouts are wrong, and with `--strict` after any warning.

mod duplicates;

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::json;

use super::*;

const CHECK: &str = "--function reader check";

/// A tool for a reader with a `timeout` in seconds, and with this `setting` for its `handler`'s. Without a `handler`,
/// reading that function's configuration is denied.
async fn for_reader(world: &World, timeout: u32, setting: u32, handler: Option<Value>) -> Tool {
    let variables = json!({
        "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE, "LEASEHOLD_HANDLER": "lambda:worker",
        "LEASEHOLD_TARGET_TIMEOUT_MS": setting.to_string(),
    });
    let reader = json!({ "Timeout": timeout, "Environment": { "Variables": variables } });
    let status = if handler.is_some() { StatusCode::OK } else { StatusCode::FORBIDDEN };
    let handler = (status, Json(handler.unwrap_or(json!({}))));
    let lambda = Router::new()
        .route("/2015-03-31/functions/reader/configuration", get(Json(reader)))
        .route("/2015-03-31/functions/{name}/configuration", get(handler))
        .fallback(StatusCode::NO_CONTENT);
    Tool::of(world).with("AWS_ENDPOINT_URL_LAMBDA", serve(lambda).await)
}

fn lasting(seconds: u32) -> Value {
    json!({ "Timeout": seconds })
}

#[tokio::test]
async fn check_approves_only_timeouts_that_fit_into_a_run() {
    let world = world(1).await;
    for (reader, setting, handler, advice) in [
        (900, 30_000, 900, "under half of the reader's 900 s: lower it"),
        (900, 900_000, 900, "under half of the reader's 900 s: lower it"),
        (900, 450_000, 450, "lower it, or raise the stack's Timeout"),
        (900, 900_000, 30, "so records may wait: set it to 30000"),
        (900, 10, 10, "overwrite newer results: set it to 10000"),
        (1_800, 30_000, 450, "set it to 450000"),
    ] {
        let tool = for_reader(&world, reader, setting, Some(lasting(handler))).await;
        tool.fails(CHECK, 2, advice).await;
    }
    for (reader, handler) in [(900, 449), (1_800, 450)] {
        let tool = for_reader(&world, reader, handler * 1_000, Some(lasting(handler))).await;
        assert_eq!(tool.run(&format!("{CHECK} --strict"), 0).await[1], "");
    }
}

#[tokio::test]
async fn impossible_setting_fails_without_the_handlers_timeout() {
    let world = world(1).await;
    let tool = for_reader(&world, 900, 900_000, None).await;
    tool.fails(CHECK, 2, "900000 ms, which is not under half of the reader's 900 s").await;
    let tool = for_reader(&world, 900, 10, None).await;
    tool.fails(CHECK, 2, "10 ms, which is less than any function's timeout").await;

    let [_, warning] = for_reader(&world, 900, 30_000, None).await.run(CHECK, 0).await;
    assert!(warning.contains("was not compared") && warning.lines().count() == 1, "{warning}");
}

#[tokio::test]
async fn timeouts_that_may_not_be_the_readers_only_warn() {
    let world = world(1).await;
    let tool = for_reader(&world, 900, 10, Some(lasting(10))).await;
    tool.fails(&format!("{CHECK} --handler lambda:worker"), 2, "set it to 10000").await;

    let local = tool.clone().with("LEASEHOLD_TARGET_TIMEOUT_MS", 10);
    for (tool, line) in [(&tool, CHECK), (&local, "check")] {
        let [_, warning] = tool.run(&format!("{line} --handler lambda:other"), 0).await;
        assert!(warning.starts_with("warning: ") && warning.contains("only 10 ms"), "{warning}");
    }
}

#[tokio::test]
async fn strict_check_fails_after_a_warning_but_not_for_a_pause() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    tool.ok("pause").await;
    let [_, note] = tool.run("check --strict", 0).await;
    assert!(note.contains("is paused"), "{note}");

    put(&world, 1).await;
    let tool = tool.with("LEASEHOLD_FILTER", r#"{"partitionKey":["typo"]}"#);
    tool.ok("check").await;
    let [report, error] = tool.run("check --strict", 6).await;
    assert!(error.contains("leave --strict out"), "{error}");
    assert!(!report.contains("No call was denied"), "{report}");
    let [lines, _] = tool.run("check --strict --json", 6).await;
    assert!(lines.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{lines}");

    // A failed call keeps its own exit code.
    tool.run("check --strict --table absent", 3).await;
}

#[tokio::test]
async fn check_warns_of_managed_instances_unless_transactions_are_on() {
    let world = world(1).await;
    let provider = json!({ "CapacityProviderArn": "arn:aws:lambda:us-east-1:123456789012:capacity-provider:own" });
    let handler = json!({
        "Timeout": 30,
        "CapacityProviderConfig": { "LambdaManagedInstancesCapacityProviderConfig": provider },
    });
    let tool = for_reader(&world, 900, 30_000, Some(handler)).await;
    let [_, warning] = tool.run(CHECK, 0).await;
    assert!(warning.starts_with("warning: worker runs on Lambda Managed Instances"), "{warning}");

    world.dynamo.create_table("totals", "id", None).await;
    let tool = tool.with("LEASEHOLD_TRANSACTION_TABLES", "totals");
    let [_, warnings] = tool.run("check --handler lambda:worker", 0).await;
    assert!(!warnings.contains("Managed Instances"), "{warnings}");
}
