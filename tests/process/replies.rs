//! Replies that report a failure (§failure-in-reply), or that the reader would drop (§reply-not-dropped), in whole runs.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use leasehold_testkit::World;
use leasehold_testkit::function::Function;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};

use crate::processes::{BINARY, LONG_MARGIN, STREAM, TABLE, WHOLE_BATCHES, count, put, world};

const TRANSACTIONS: (&str, &str) = ("LEASEHOLD_TRANSACTION_TABLES", "counts");
const WINDOWS: (&str, &str) = ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900");
const TEN_LANES: (&str, &str) = ("LEASEHOLD_PARALLELIZATION_FACTOR", "10");
const SHARD: &str = "shardId-000000000000";

/// A stream with five records, and their sequence numbers.
async fn five_records() -> (World, Vec<String>) {
    let world = world(1).await;
    world.dynamo.create_table("counts", "id", None).await;
    let mut sequences = Vec::new();
    for _ in 0..5 {
        sequences.push(put(&world, b"order").await);
    }
    (world, sequences)
}

async fn reader(world: &World, target: &Target, settings: &[(&str, &str)]) -> Function {
    let reader = world.function(BINARY, STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:orders"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        ("LEASEHOLD_POLL_MS", "200"),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
        LONG_MARGIN,
        WHOLE_BATCHES,
    ]);
    reader.envs(settings.iter().copied()).spawn().await
}

/// Returns the run's summary.
async fn catch_up(world: &World, target: &Target, settings: &[(&str, &str)]) -> Value {
    reader(world, target, settings).await.invoke(Invocation::default()).await.unwrap()
}

/// Runs a reader that would discard a batch after one attempt, until it has logged `cause`.
async fn wait_for(cause: &str, world: &World, target: &Target, setting: (&str, &str)) {
    let settings =
        [("LEASEHOLD_ON_FAILURE", "discard"), ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"), setting];
    let reader = reader(world, target, &settings).await;
    let run = reader.invoke(Invocation::default());
    assert!(reader.printed("shard_blocked").await, "{}", reader.output());
    reader.terminate();
    run.await.unwrap_err();
    // `status` prints the row's error.
    let rows = format!("{:?}", world.dynamo.rows(TABLE).await);
    assert!(rows.contains(cause), "{rows}");
}

fn records(event: &Value) -> &[Value] {
    event["Records"].as_array().unwrap()
}

fn add(count: usize) -> Value {
    json!([{ "Update": {
        "TableName": "counts", "Key": { "id": { "S": "all" } }, "UpdateExpression": "ADD n :count",
        "ExpressionAttributeValues": { ":count": { "N": count.to_string() } },
    }}])
}

async fn total(world: &World) -> String {
    let items = world.dynamo.items("counts").await;
    items.first().map_or("0", |item| item["n"].as_n().unwrap()).to_owned()
}

/// The indices of the records that a handler stores, if it once fails at the third, and returns `reply` of that record.
/// Also returns the run's summary.
async fn stored_after(
    reply: fn(&Value) -> Value,
    settings: &[(&str, &str)],
) -> (Vec<usize>, Value) {
    let (world, sequences) = five_records().await;
    let stored = Arc::new(Mutex::new(Vec::new()));
    let store = stored.clone();
    let is_down = AtomicBool::new(true);
    let target = Target::start(move |event| {
        for record in records(&event) {
            let index = sequences.iter().position(|it| record["kinesis"]["sequenceNumber"] == *it);
            if index == Some(2) && is_down.swap(false, Ordering::SeqCst) {
                return Reply::ok(reply(record));
            }
            store.lock().unwrap().extend(index);
        }
        Reply::ok(json!({ "statusCode": 200 }))
    })
    .await;
    let summary = catch_up(&world, &target, settings).await;
    (stored.lock().unwrap().clone(), summary)
}

/// Asserts what [`stored_after`] finds. Only after a lost lease may records repeat.
async fn assert_stored(reply: fn(&Value) -> Value, expected: &[usize]) {
    let (stored, summary) = stored_after(reply, &[]).await;
    let is_repeat = count(&summary, "lost") > 0 && expected.iter().all(|it| stored.contains(it));
    assert!(stored == expected || is_repeat, "{stored:?} is not {expected:?}: {summary:#}");
}

fn list(record: &Value) -> Value {
    json!([{ "itemIdentifier": record["kinesis"]["sequenceNumber"] }])
}

#[tokio::test]
async fn reported_failure_is_retried() {
    let replies: [fn(&Value) -> Value; 6] = [
        |_| json!({ "statusCode": 500 }),
        |_| json!({ "errorMessage": "down", "errorType": "Timeout" }),
        |record| json!({ "BatchItemFailures": list(record) }),
        |record| json!({ "body": json!({ "batchItemFailures": list(record) }).to_string() }),
        |record| json!({ "a": "x".repeat(100_000), "batch_item_failures": list(record) }),
        list,
    ];
    join_all(replies.map(|reply| assert_stored(reply, &[0, 1, 0, 1, 2, 3, 4]))).await;

    let (in_lanes, _) = stored_after(|_| json!({ "statusCode": "503" }), &[TEN_LANES]).await;
    assert!((0..5).all(|index| in_lanes.contains(&index)), "{in_lanes:?}");
}

#[tokio::test]
async fn other_forms_of_a_server_error_are_retried() {
    let replies: [fn(&Value) -> Value; 5] = [
        |_| json!({ "StatusCode": 500 }),
        |_| json!({ "status_code": 503 }),
        |_| json!(r#"{"statusCode": 500}"#),
        |_| json!({ "status": 500, "error": "Internal Server Error", "path": "/events" }),
        |_| json!({ "title": "An error occurred", "status": 500 }),
    ];
    join_all(replies.map(|reply| assert_stored(reply, &[0, 1, 0, 1, 2, 3, 4]))).await;
}

#[tokio::test]
async fn throttle_and_server_error_beside_an_empty_list_are_retried() {
    let replies: [fn(&Value) -> Value; 3] = [
        |_| json!({ "statusCode": 429 }),
        |_| json!({ "statusCode": 500, "batchItemFailures": [] }),
        |_| json!({ "statusCode": 503, "batchItemFailures": null }),
    ];
    join_all(replies.map(|reply| assert_stored(reply, &[0, 1, 0, 1, 2, 3, 4]))).await;
}

#[tokio::test]
async fn client_error_is_retried() {
    let replies: [fn(&Value) -> Value; 2] =
        [|_| json!({ "statusCode": 403 }), |_| json!({ "status": 404, "error": "Not Found" })];
    join_all(replies.map(|reply| assert_stored(reply, &[0, 1, 0, 1, 2, 3, 4]))).await;
}

#[tokio::test]
async fn list_that_names_a_record_decides_despite_a_status() {
    let reply = |record: &Value| json!({ "statusCode": 500, "batchItemFailures": list(record) });
    assert_stored(reply, &[0, 1, 2, 3, 4]).await;
}

#[tokio::test]
async fn record_with_a_status_is_a_success() {
    assert_stored(|_| json!({ "id": 7, "status": 500 }), &[0, 1]).await;
}

#[tokio::test]
async fn event_id_names_the_first_record_to_retry() {
    let reply = |it: &Value| json!({ "batchItemFailures": [{ "itemIdentifier": it["eventID"] }] });
    assert_stored(reply, &[0, 1, 2, 3, 4]).await;
}

#[tokio::test]
async fn writes_beside_a_failed_status_are_not_committed() {
    let (world, _) = five_records().await;
    let statuses = Mutex::new(vec![500, 403]);
    let target = Target::start(move |event| match statuses.lock().unwrap().pop() {
        Some(status) => Reply::ok(json!({ "statusCode": status, "TransactItems": add(2) })),
        None => Reply::ok(json!({ "TransactItems": add(records(&event).len()) })),
    })
    .await;
    catch_up(&world, &target, &[TRANSACTIONS]).await;
    assert_eq!(total(&world).await, "5");
}

#[tokio::test]
async fn writes_wait_for_transactions() {
    let (world, _) = five_records().await;
    let counting = |event| Reply::ok(json!({ "TransactItems": add(records(&event).len()) }));
    let target = Target::start(counting).await;
    let ignoring = ("LEASEHOLD_REPORT_BATCH_ITEM_FAILURES", "false");
    wait_for("transactions are off", &world, &target, ignoring).await;
    catch_up(&world, &target, &[TRANSACTIONS]).await;
    assert_eq!(total(&world).await, "5");
}

/// A handler that counts each window's records, and the sum of its results. Its first `failures` final calls fail.
async fn counting_windows(failures: usize) -> (Target, Arc<Mutex<u64>>) {
    let results = Arc::new(Mutex::new(0));
    let sum = results.clone();
    let final_calls = AtomicUsize::new(0);
    let target = Target::start(move |event| {
        let count = event["state"]["count"].as_u64().unwrap_or(0) + records(&event).len() as u64;
        if event["isFinalInvokeForWindow"] == true {
            if final_calls.fetch_add(1, Ordering::SeqCst) < failures {
                return Reply::ok(json!({ "statusCode": 500 }));
            }
            *sum.lock().unwrap() += count;
        }
        Reply::ok(json!({ "state": { "count": count } }))
    });
    (target.await, results)
}

#[tokio::test]
async fn state_waits_for_windows() {
    let (world, _) = five_records().await;
    let (target, results) = counting_windows(0).await;
    wait_for("tumbling windows are off", &world, &target, TEN_LANES).await;
    // The end of the shard ends its window.
    world.kinesis.split(STREAM, SHARD).await;
    catch_up(&world, &target, &[WINDOWS]).await;
    assert_eq!(*results.lock().unwrap(), 5);
}

#[tokio::test]
async fn final_call_with_a_server_error_is_retried() {
    let (world, _) = five_records().await;
    let (target, results) = counting_windows(1).await;
    world.kinesis.split(STREAM, SHARD).await;
    catch_up(&world, &target, &[WINDOWS]).await;
    assert_eq!(*results.lock().unwrap(), 5);
}
