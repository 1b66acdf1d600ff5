//! A deployed handler's report of failed records that the reader ignores raises `FailedRunsAlarm`.

use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};

use crate::processes::{LONG_MARGIN, STREAM, TABLE, binary, final_output, put, world};

const EVENT: &str = "batch_item_failures_misspelled";
const ALARM: [&str; 1] = ["ERROR"];

/// The levels at which a run of two calls logs [`EVENT`]. `reply` gets the event, and a list that names its record.
async fn levels(is_transactional: bool, reply: fn(&Value, Value) -> Value) -> Vec<String> {
    let world = world(1).await;
    world.dynamo.create_table("counts", "id", None).await;
    put(&world, b"one").await;
    put(&world, b"two").await;
    let target = Target::start(move |event: Value| {
        let sequence = &event["Records"][0]["kinesis"]["sequenceNumber"];
        let mut reply = reply(&event, json!([{ "itemIdentifier": sequence }]));
        if is_transactional {
            reply["TransactItems"] = json!([]);
        }
        Reply::ok(reply)
    })
    .await;
    let function = world
        .function(binary(), STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "lambda:billing")
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
        .env("LEASEHOLD_BATCH_SIZE", "1")
        .env("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .envs([LONG_MARGIN])
        .envs(is_transactional.then_some(("LEASEHOLD_TRANSACTION_TABLES", "counts")));
    let function = function.spawn().await;
    let summary = function.invoke(Invocation::default()).await.unwrap();
    assert_eq!(summary["records"], 2, "{summary}");
    assert_eq!(target.calls(), 2, "none is retried");

    let output = final_output(&function).await;
    let lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let level = |line: Value| {
        // The pattern of the stack's metric filter is `{ $.FailedRuns > 0 }`.
        assert_eq!(line["FailedRuns"] == 1, line["level"] == "ERROR", "{line}");
        line["level"].as_str().unwrap().to_owned()
    };
    lines.filter(|line| line["event"] == EVENT).map(level).collect()
}

#[tokio::test]
async fn named_record_raises_the_alarm_once_per_run() {
    let replies: [fn(&Value, Value) -> Value; 5] = [
        |_, list| json!({ "body": { "batchItemFailures": list } }),
        |_, list| json!({ "body": json!({ "batchItemFailures": list }).to_string() }),
        |_, list| json!({ "BatchItemFailures": list }),
        |_, list| json!({ "batch_item_failures": list }),
        |_, list| json!({ "batchItemFailure": list }),
    ];
    for (index, reply) in replies.into_iter().enumerate() {
        let (plain, transactional) = tokio::join!(levels(false, reply), levels(true, reply));
        assert_eq!([plain, transactional], [ALARM; 2], "reply {index}");
    }
    assert_eq!(levels(false, |_, list| list).await, ALARM);
}

#[tokio::test]
async fn large_reply_raises_the_alarm_too() {
    let reply = |_: &Value, list: Value| {
        let padding = "x".repeat(100_000);
        json!({ "a": padding, "body": { "batchItemFailures": list }, "c": padding })
    };
    let (plain, transactional) = tokio::join!(levels(false, reply), levels(true, reply));
    assert_eq!([plain, transactional], [ALARM; 2]);
}

#[tokio::test]
async fn empty_list_or_echoed_event_raises_no_alarm() {
    let empty = |event: &Value, _| json!({ "body": { "batchItemFailures": [] }, "event": event });
    let echo = |event: &Value, _| event.clone();
    assert_eq!(levels(false, empty).await, ["WARN"]);
    assert_eq!(levels(true, empty).await, [""; 0]);
    assert_eq!(levels(false, echo).await, [""; 0]);
}
