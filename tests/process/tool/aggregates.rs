//! A KPL aggregate that blocks a shard, because the handler does not unpack it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::Aggregate;
use leasehold_testkit::function::Function;
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;

use super::*;
use crate::processes::{binary, final_output, secs};

/// Runs a reader until `inspect` shows `text`, and returns the notes that it prints then.
async fn notes_once_it_shows(tool: &Tool, text: &str) -> String {
    let reader = Function::builder(binary()).envs(tool.0.clone()).spawn().await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
    let shows = async || {
        tokio::time::sleep(STATUS_PAUSE).await;
        tool.ok("inspect 0").await.contains(text)
    };
    wait::until(text, shows).await;
    final_output(&reader).await;
    let [_, notes] = tool.run("inspect 0", 0).await;
    notes
}

#[tokio::test]
async fn advised_setting_gets_past_a_whole_aggregate() {
    let world = world(1).await;
    let aggregate = Aggregate::default().user("a", "1").user("b", "2").user("c", "three");
    crate::processes::put(&world, &aggregate.seal()).await;
    let handled = Arc::new(Mutex::new(Vec::new()));
    let shared = handled.clone();
    let target = Target::start(move |event: Value| {
        let data =
            STANDARD.decode(event["Records"][0]["kinesis"]["data"].as_str().unwrap()).unwrap();
        let Ok(number) = String::from_utf8_lossy(&data).parse::<u64>() else {
            let shown = if data == b"three" { "three" } else { "binary data" };
            return Reply::function_error("ValueError", shown);
        };
        shared.lock().unwrap().push(number);
        Reply::ok(Value::Null)
    })
    .await;
    let tool = Tool::of(&world)
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .with("LEASEHOLD_HANDLER", "lambda:handler")
        .with("LEASEHOLD_START_AT", "trim_horizon")
        .with("LEASEHOLD_BATCH_SIZE", 1);
    let notes = notes_once_it_shows(&tool, "ValueError: binary data").await;
    assert!(notes.lines().next().unwrap().contains("set --wait Deaggregate=true`"), "{notes}");
    assert!(notes.contains("pause, and repair any parked keys. Then run"), "{notes}");

    let tool = tool.with("LEASEHOLD_DEAGGREGATE", true);
    let notes = notes_once_it_shows(&tool, "ValueError: three").await;
    assert!(notes.contains("skip 0") && !notes.contains("Deaggregate"), "{notes}");
    // A lost lease may repeat a call.
    assert_eq!(BTreeSet::from_iter(handled.lock().unwrap().clone()), [1, 2].into());
}

#[tokio::test]
async fn aggregate_is_not_blamed_for_an_outage() {
    let world = world(1).await;
    crate::processes::put(&world, &Aggregate::default().user("a", "1").seal()).await;
    let target =
        Target::start(|_| Reply::function_error("LeaseholdUnavailable", "no database")).await;
    let tool = Tool::of(&world)
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .with("LEASEHOLD_HANDLER", "lambda:handler")
        .with("LEASEHOLD_START_AT", "trim_horizon");
    let notes = notes_once_it_shows(&tool, "no database").await;
    assert!(!notes.contains("Deaggregate"), "{notes}");
}

/// Counts an event's user records in the table `counts`, and unpacks an aggregate of ten by itself. Until it is fixed, it
/// fails on the eighth.
fn count_users(event: &Value, is_fixed: bool) -> Reply {
    let data = STANDARD.decode(event["Records"][0]["kinesis"]["data"].as_str().unwrap()).unwrap();
    let (users, error) = match String::from_utf8_lossy(&data).parse::<u32>() {
        Ok(user) => (user..=user, "the eighth"),
        Err(_) => (1..=10, "the aggregate"),
    };
    if users.contains(&8) && !is_fixed {
        return Reply::function_error("ValueError", error);
    }
    if event["transactional"] != true {
        return Reply::ok(Value::Null);
    }
    let add = |user: u32| {
        json!({ "Update": {
            "TableName": "counts", "Key": { "id": { "S": user.to_string() } },
            "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
        }})
    };
    Reply::ok(json!({ "TransactItems": Vec::from_iter(users.map(add)) }))
}

/// Blocks a shard at the eighth of ten user records, turns `Deaggregate` off, and skips and redrives with these
/// settings. Returns what `skip` has printed, and the counts.
async fn skip_inside_an_aggregate(settings: &[(&str, &str)]) -> (String, Vec<String>) {
    let world = world(1).await;
    world.dynamo.create_table("counts", "id", None).await;
    let users = (1..=10).fold(Aggregate::default(), |all, n| all.user("key", n.to_string()));
    let aggregate = crate::processes::put(&world, &users.seal()).await;
    let is_fixed = Arc::new(AtomicBool::new(false));
    let shared = is_fixed.clone();
    let target =
        Target::start(move |event| count_users(&event, shared.load(Ordering::SeqCst))).await;
    let tool = (settings.iter().fold(Tool::of(&world), |all, (name, value)| all.with(name, value)))
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .with("LEASEHOLD_HANDLER", "lambda:handler")
        .with("LEASEHOLD_START_AT", "trim_horizon")
        .with("LEASEHOLD_BATCH_SIZE", 1);
    notes_once_it_shows(&tool.clone().with("LEASEHOLD_DEAGGREGATE", true), "the eighth").await;

    // A whole aggregate passes every filter, so the handler is owed all its user records.
    let tool = (tool.with("LEASEHOLD_DEAGGREGATE", false))
        .with("LEASEHOLD_FILTER", r#"{"partitionKey":["other"]}"#);
    notes_once_it_shows(&tool, "the aggregate").await;
    assert_eq!(tool.ok("inspect 0 --json").await.lines().count(), 1);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("skipped.jsonl").display().to_string();
    let printed = tool.ok(&format!("skip 0 --records 1 --output {file}")).await;
    let positions: Value = serde_json::from_str(&tool.ok("positions").await).unwrap();
    assert_eq!(positions["shards"][SHARD]["checkpoint"], aggregate);
    assert_eq!(positions["shards"][SHARD]["partial"], Value::Null);

    is_fixed.store(true, Ordering::SeqCst);
    tool.ok(&format!("redrive --from {file} --apply --out-of-order")).await;
    let counts = world.dynamo.items("counts").await;
    (printed, counts.iter().map(|item| item["n"].as_n().unwrap().clone()).collect())
}

/// §redrive-once
#[tokio::test]
async fn skip_leaves_out_an_aggregates_committed_user_records() {
    let ((printed, counts), (without_transactions, _)) = tokio::join!(
        skip_inside_an_aggregate(&[("LEASEHOLD_TRANSACTION_TABLES", "counts")]),
        skip_inside_an_aggregate(&[]),
    );
    assert_eq!(counts, ["1"; 10]);
    assert!(printed.contains("Skipped 3 records"), "{printed}");
    assert!(without_transactions.contains("Skipped 1 record"), "{without_transactions}");
}
