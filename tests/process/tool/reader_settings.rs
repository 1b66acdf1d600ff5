//! `check` reports the settings that a deployed reader refuses.

use axum::{Json, Router};
use leasehold_testkit::function::Function;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;

use super::input::s3;
use super::*;
use crate::moto_destinations::bucket;
use crate::processes::{LONG_MARGIN, binary, secs};

const CHECK: &str = "--function reader check";

/// A mapping's `FilterCriteria`, after SAM has removed its backslashes.
const MALFORMED: &str = r#"{"Filters":[{"Pattern":"{"data":{"a":[1]}}"}]}"#;

async fn for_function(world: &World, variables: Value) -> Tool {
    for_function_at(world, "arn:aws:lambda:us-east-1:123456789012:function:reader", variables).await
}

/// A tool for which any `--function` leads to this one.
pub(super) async fn for_function_at(world: &World, arn: &str, variables: Value) -> Tool {
    let configuration = json!({
        "FunctionArn": arn,
        "Environment": {"Variables": variables},
    });
    let lambda = Router::new().fallback(move || std::future::ready(Json(configuration.clone())));
    Tool::of(world).with("AWS_ENDPOINT_URL_LAMBDA", serve(lambda).await)
}

async fn for_stack_with(world: &World, name: &str, value: &str) -> Tool {
    let variables = json!({"LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE, name: value});
    for_function(world, variables).await
}

#[tokio::test]
async fn check_fails_after_its_probes_if_every_run_would() {
    let world = world(1).await;
    let tool = for_stack_with(&world, "LEASEHOLD_FILTER", MALFORMED).await;
    let [probes, error] = tool.run(CHECK, 2).await;
    assert!(probes.contains("dynamodb:UpdateItem") && !probes.contains("No call"), "{probes}");
    assert!(error.contains("every run fails") && error.contains(r#"{"$or": ["#), "{error}");
    assert_eq!(error.lines().count(), 1, "{error}");

    let lines = tool.fails(&format!("{CHECK} --json"), 2, "LEASEHOLD_FILTER").await;
    assert!(lines.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{lines}");
    tool.ok("--function reader status").await;

    // A stored time of opening would be a position, and the migration's later `StartAt` must still apply.
    assert!(world.dynamo.rows(TABLE).await.is_empty());
}

#[tokio::test]
async fn check_reports_a_fatal_setting_beside_a_failed_probe() {
    let world = world(1).await;
    let tool = for_stack_with(&world, "LEASEHOLD_FILTER", MALFORMED).await;
    let [_, error] = tool.run(&format!("{CHECK} --table absent"), 3).await;
    assert!(error.contains("every run fails"), "{error}");
}

#[tokio::test]
async fn check_only_warns_of_a_later_releases_setting() {
    let world = world(1).await;
    let tool = for_stack_with(&world, "LEASEHOLD_POLL_NS", "secret").await;
    let [_, warning] = tool.run(CHECK, 0).await;
    assert!(
        warning.contains("POLL_NS is not a setting") && !warning.contains("secret"),
        "{warning}"
    );
}

#[tokio::test]
async fn check_only_warns_if_the_reader_is_configured_in_code() {
    let world = world(1).await;
    let tool = for_function(&world, json!({"LEASEHOLD_FILTER": MALFORMED})).await;
    let [_, warning] = tool.run(&format!("{CHECK} --stream {STREAM} --table {TABLE}"), 0).await;
    assert!(
        warning.contains("cannot be read as JSON") && !warning.contains("missing"),
        "{warning}"
    );
}

#[tokio::test]
async fn check_validates_the_environment_with_its_flags() {
    let world = world(1).await;
    let tool = Tool::of(&world)
        .with("LEASEHOLD_STREAMS", "dynamodb:other")
        .with("LEASEHOLD_FILTER", r#"{"data":{"a":[1]}}"#)
        .with("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 3);
    let line = format!("check {STREAM} --on-failure discard");
    assert_eq!(tool.run(&line, 0).await[1], "");
    tool.with("LEASEHOLD_FILTER", MALFORMED).fails(&line, 2, "cannot be read as JSON").await;
}

#[tokio::test]
async fn check_fails_for_a_value_without_its_list() {
    let world = world(1).await;
    let tool = for_stack_with(&world, "LEASEHOLD_FILTER", r#"{"data":{"type":"buy"}}"#).await;
    tool.fails(CHECK, 2, "give a list").await;
}

#[tokio::test]
async fn check_fails_for_an_unknown_operator() {
    let world = world(1).await;
    let tool = for_stack_with(&world, "LEASEHOLD_FILTER", r#"{"data":{"a":[{"S":"b"}]}}"#).await;
    tool.fails(CHECK, 2, "every run fails").await;
}

#[tokio::test]
async fn check_warns_only_of_a_deployed_trial_handler() {
    let world = world(1).await;
    let warns = async |tool: &Tool, line: &str| {
        tool.run(line, 0).await[1].contains("without reaching a handler")
    };
    for (handler, is_trial) in [("count", true), (" jsonl:-", true), ("jsonl:/mnt/all", false)] {
        let tool = for_stack_with(&world, "LEASEHOLD_HANDLER", handler).await;
        assert_eq!(warns(&tool, CHECK).await, is_trial, "{handler}");
    }

    let in_rust = for_stack_with(&world, "LEASEHOLD_BATCH_SIZE", "10").await;
    assert!(!warns(&in_rust, CHECK).await);
    assert!(!warns(&in_rust, &format!("{CHECK} --handler count")).await);
    assert!(!warns(&Tool::of(&world).with("LEASEHOLD_HANDLER", "count"), "check").await);
}

#[tokio::test]
async fn check_warns_of_a_start_in_the_future() {
    let world = world(1).await;
    for hours in [2, -2] {
        let start =
            leasehold::time::Timestamp::from_millis(crate::processes::now_ms() + hours * 3_600_000);
        let tool = for_stack_with(&world, "LEASEHOLD_START_AT", &start.to_string()).await;
        let [_, warning] = tool.run(CHECK, 0).await;
        assert_eq!(warning.contains("is in the future"), hours > 0, "{warning}");
    }
}

#[tokio::test]
async fn tail_leaves_out_what_its_filter_cannot_read_and_warns_once() {
    use std::io::Read;

    let world = world(1).await;
    let mut gzip = Vec::new();
    flate2::read::GzEncoder::new(&br#"{"n":1}"#[..], Default::default())
        .read_to_end(&mut gzip)
        .unwrap();
    for _ in 0..2 {
        crate::processes::put(&world, &gzip).await;
    }
    for (filter, expected) in
        [(r#"{"data":{"n":[1]}}"#, (0, 1)), (r#"{"partitionKey":["key"]}"#, (2, 0))]
    {
        let line = format!("tail --since trim_horizon --no-follow --filter {filter}");
        let [records, notices] = Tool::of(&world).run(&line, 0).await;
        assert_eq!((records.lines().count(), notices.matches("would FAIL").count()), expected);
    }
}

#[tokio::test]
async fn pause_asks_if_it_would_not_stop_the_function() {
    let world = world(1).await;
    world.kinesis.create_stream("clicks", 1).await;
    world.dynamo.create_lease_table("other").await;
    let tool = for_stack_with(&world, "LEASEHOLD_STREAMS", STREAM).await;
    for (options, instead) in [
        ("clicks", "reads only orders"),
        ("--stream orders,clicks", "reads only orders"),
        ("--namespace trial", "has no namespace"),
        ("--table other", "the lease table leases"),
    ] {
        let [out, warning] = tool.run(&format!("--function reader pause {options}"), 5).await;
        assert!(warning.contains("does NOT stop") && warning.contains(instead), "{warning}");
        assert!(!out.contains("Paused"), "{out}");
    }
    for table in [TABLE, "other"] {
        assert!(world.dynamo.rows(table).await.is_empty());
    }

    // A stream may be paused before a deployment adds it.
    let [out, warning] = tool.run("--function reader pause clicks --wait --yes", 0).await;
    assert!(out.ends_with("No shard is held.\n"), "{out}");
    assert!(warning.contains("pausing clicks does NOT stop the function"), "{warning}");
    tool.ok("resume clicks").await;

    let own_rows = format!("--function reader pause orders --table {TABLE} --wait");
    for line in ["pause clicks --wait", "pause --namespace trial", &own_rows] {
        assert_eq!(tool.run(line, 0).await[1], "", "{line}");
    }
    tool.ok("resume").await;

    // As the warning advises.
    assert_eq!(tool.run("--function reader pause", 0).await[1], "");
    put(&world, 1).await;
    assert!(handled(&world).await.is_empty());
}

/// §calls-never-overlap
#[tokio::test]
async fn reader_and_check_refuse_a_handler_function_without_its_timeout() {
    let world = world(1).await;
    let missing = "LEASEHOLD_TARGET_TIMEOUT_MS is missing";
    let tool = for_stack_with(&world, "LEASEHOLD_HANDLER", "lambda:worker").await;
    tool.fails(CHECK, 2, missing).await;
    tool.ok("--function reader status").await;
    // A flag does not turn a Rust reader into one that lacks the timeout.
    let of_rust = for_stack_with(&world, "LEASEHOLD_BATCH_SIZE", "1").await;
    of_rust.ok(&format!("{CHECK} --handler lambda:worker")).await;

    let settings = [("LEASEHOLD_HANDLER", "lambda:worker"), ("LEASEHOLD_TARGET_TIMEOUT_MS", "")];
    let reader = Function::builder(binary()).envs(tool.0).envs(settings).spawn().await;
    let error = reader.invoke(Invocation::default().within(secs(10))).await.unwrap_err();
    assert!(error.message.contains(missing), "{error}");
}

#[tokio::test]
async fn check_fails_for_a_ready_made_reader_without_a_table() {
    let world = world(1).await;
    let variables = json!({"LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_HANDLER": "count"});
    let tool = for_function(&world, variables).await;
    tool.fails(&format!("{CHECK} --table {TABLE}"), 2, "LEASEHOLD_TABLE is missing").await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn bucket_gets_no_record_until_its_owner_is_named() {
    let world = world(1).await;
    let records = put(&world, 3).await;
    let bucket = bucket("without-owner").await;
    let target = Target::start(|_: Value| Reply::function_error("ValueError", "wrong")).await;
    let tool = Tool::of(&world)
        .with("AWS_ENDPOINT_URL_S3", Moto::shared().url())
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .with("LEASEHOLD_START_AT", "trim_horizon")
        .with("LEASEHOLD_STOP_WHEN_CAUGHT_UP", true)
        .with("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0)
        .with("LEASEHOLD_ON_FAILURE", &bucket.arn);
    let run = async |tool: &Tool| {
        let reader = Function::builder(binary()).envs(tool.0.clone()).envs([LONG_MARGIN]);
        let reader = reader.env("LEASEHOLD_HANDLER", "lambda:handler").spawn().await;
        reader.invoke(Invocation::default().within(secs(900))).await
    };

    let missing = "LEASEHOLD_ON_FAILURE_BUCKET_OWNER is missing";
    let error = run(&tool).await.unwrap_err();
    assert!(
        error.error_type.contains("Configuration") && error.message.contains(missing),
        "{error}"
    );
    let [_, error] = tool.run("run --no-follow -- false", 2).await;
    assert!(error.contains(missing), "{error}");
    let checking = tool.clone().with("AWS_ENDPOINT_URL_S3", s3().await);
    checking.fails("check", 2, "leasehold's template supplies it").await;
    assert!(bucket.objects().await.is_empty());

    let tool = tool.with(BUCKET_OWNER, ACCOUNT);
    run(&tool).await.unwrap();
    assert_eq!(sequences(&tool.exported("").await), records);
}
