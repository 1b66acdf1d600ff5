//! What `redrive --replay` refuses before any change, and what it asks (§replay-follows-redrive). The guard meets some
//! of the same streams.

use leasehold::time::{Clock, SystemClock};
use leasehold_testkit::streams::{Options, Streams};

use super::*;
use crate::processes::text;
use crate::tool::reader_settings::for_function_at;

/// Asserts that a replay with these `options` is refused with these `words` and a remedy, and changes nothing.
async fn assert_refused(stack: &Stack, options: &str, words: &str) {
    let rows = stack.world.dynamo.rows(TABLE).await;
    let calls = stack.target.calls();
    let error = stack.scripted(&format!("redrive --apply --replay {options}"), 5).await.text();
    assert_has(&error, words);
    assert!(!help_lines(&error).is_empty(), "{error}");
    assert_eq!(stack.world.dynamo.rows(TABLE).await, rows);
    assert_eq!(stack.target.calls(), calls);
}

async fn settings_that_rule_a_replay_out() {
    let mut stack = Stack::with_bucket("refused-settings").await;
    stack.have_outage().await;
    assert_refused(&stack, "", "needs a paused stream").await;
    stack.scripted("pause", 0).await;
    for option in
        ["--edit", "--unpark", "--out-of-order", "--include-mapping", "--unconfirmed delete"]
    {
        stack.scripted(&format!("redrive --apply --replay {option}"), 2).await;
    }

    let mut with = async |name, value: &str, words| {
        stack.set(name, value);
        assert_refused(&stack, "--handler lambda:copy", words).await;
        stack.unset(name);
    };
    with("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "60", "tumbling windows").await;
    with("LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS", "3600", "the age limit").await;
    assert_eq!(stack.waiting().await, 3);

    stack.export().await;
    let variables = json!({ "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": "newer" });
    let arn = "arn:aws:lambda:us-east-1:123456789012:function:reader";
    let tool = for_function_at(&stack.world, arn, variables).await;
    stack.tool = tool.with("AWS_ENDPOINT_URL", stack.storage.url()).with("PATH", "/usr/bin:/bin");
    let options = format!("--function reader --table {TABLE} --from {EXPORT} -- true");
    assert_refused(&stack, &options, "the reader uses another lease table or namespace").await;
}

async fn parked_keys() {
    let mut stack = Stack::with_bucket("refused-parked").await;
    stack.set("LEASEHOLD_PARK_FAILING_KEYS", "true");
    stack.give_up(&["a=1"]).await;
    stack.scripted("pause", 0).await;
    assert_refused(&stack, "", "keys are parked").await;
}

async fn start_that_the_stream_lacks(hours_ago: f64, words: &str) {
    let stack = Stack::with_bucket(&format!("refused-{}", hours_ago.trunc())).await;
    let created_at = (SystemClock.wall() - secs(48 * 3_600)).as_millis() / 1_000;
    stack.world.kinesis_proxy.rule(Rule::on("DescribeStreamSummary").change_reply(move |reply| {
        reply["StreamDescriptionSummary"]["StreamCreationTimestamp"] = created_at.into();
    }));
    stack.give_up(&["a=1"]).await;
    stack.scripted("pause", 0).await;
    stack.export().await;

    let arrived_at = SystemClock.wall() - secs(3_600).mul_f64(hours_ago);
    stack.copy_export("old", |document| {
        let first = &mut document["KinesisBatchInfo"]["approximateArrivalOfFirstRecord"];
        *first = json!(arrived_at.to_string());
    });
    assert_refused(&stack, "--from old", words).await;
}

async fn recreated_stream() {
    let stack = Stack::with_bucket("refused-recreated").await;
    stack.give_up(&["a=1"]).await;
    stack.scripted("pause", 0).await;
    // Creation times are whole seconds.
    tokio::time::sleep(secs(1)).await;
    stack.world.kinesis.delete_stream(STREAM).await;
    stack.world.kinesis.create_stream(STREAM, 2).await;
    assert_refused(&stack, "", "disabled or replaced").await;
}

/// `pause` refuses such a stream, so the guard must not ask for one.
async fn guard_on_a_recreated_stream() {
    let stack = Stack::with_bucket("guard-recreated").await;
    stack.give_up(&["a=1"]).await;
    tokio::time::sleep(secs(1)).await;
    stack.world.kinesis.delete_stream(STREAM).await;
    stack.world.kinesis.create_stream(STREAM, 2).await;

    let error = stack.scripted("redrive --apply", 5).await.text();
    assert_has(&error, "Repair without a replay");
    assert!(!error.contains("pause --wait"), "{error}");
    stack.assert_values(&[]);
}

/// The old table's rows are paused at the batch, but the reader has gone on in its new table.
async fn guard_on_rows_that_the_reader_has_left(parks: bool) {
    let mut stack = Stack::with_bucket(&format!("guard-left-{parks}")).await;
    stack.set("LEASEHOLD_PARK_FAILING_KEYS", parks);
    stack.give_up(&["a=1"]).await;
    stack.scripted("pause --wait", 0).await;
    stack.export().await;
    let variables = json!({ "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": "newer" });
    let arn = "arn:aws:lambda:us-east-1:123456789012:function:reader";
    let tool = for_function_at(&stack.world, arn, variables).await;
    stack.tool = tool.with("AWS_ENDPOINT_URL", stack.storage.url()).with("PATH", "/usr/bin:/bin");

    let redrive =
        format!("--function reader --table {TABLE} redrive --from {EXPORT} --apply --yes");
    let error = stack.scripted(&format!("{redrive} -- tee delivered"), 5).await.text();
    assert_has(&error, "uses another lease table or namespace than these records");
    assert!(!stack.path("delivered").exists());

    stack.scripted(&format!("{redrive} --out-of-order -- tee delivered"), 0).await;
    assert_has(&stack.read("delivered"), "Records");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn guard_relies_on_no_pause_that_the_reader_would_ignore() {
    tokio::join!(
        Box::pin(guard_on_a_recreated_stream()),
        Box::pin(guard_on_rows_that_the_reader_has_left(false)),
        Box::pin(guard_on_rows_that_the_reader_has_left(true)),
    );
}

async fn disabled_stream() {
    let mut stack = Stack::with_bucket("refused-disabled").await;
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    let table = service.enable("orders", 1);
    table.disable();
    stack.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url());
    stack.set("LEASEHOLD_STREAMS", table.stream_arn());
    assert_refused(&stack, "", "disabled or replaced").await;
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn replay_that_cannot_repair_is_refused_before_any_change() {
    tokio::join!(
        Box::pin(settings_that_rule_a_replay_out()),
        Box::pin(parked_keys()),
        Box::pin(start_that_the_stream_lacks(23.5, "expire within an hour")),
        Box::pin(start_that_the_stream_lacks(25.0, "have expired")),
        Box::pin(start_that_the_stream_lacks(50.0, "when the stream was created")),
        Box::pin(recreated_stream()),
        Box::pin(disabled_stream()),
    );
}

async fn marked_records_need_no_answer() {
    let stack = Stack::with_bucket("marked").await;
    stack.have_outage().await;
    stack.export().await;
    let out_of_order = format!("redrive --from {EXPORT} --apply --out-of-order");
    stack.scripted(&out_of_order, 0).await;
    stack.assert_values(&["a=1", "b=1", "c=1"]);
    assert_has(&stack.scripted(&out_of_order, 5).await.text(), "marked records");

    stack.replay(&format!("--from {EXPORT}")).await;
    stack.assert_values(REPAIRED);
}

/// The batch of `d` was given up before transactions were turned on, which any other redrive would ask about too.
async fn transactions_need_one_answer() {
    let mut stack = Stack::with_queue("transactions").await;
    stack.give_up(&["d=1"]).await;
    stack.world.dynamo.create_table(VIEW, "id", None).await;
    stack.set("LEASEHOLD_TRANSACTION_TABLES", VIEW);
    stack.have_outage().await;
    stack.scripted("pause", 0).await;
    let rows = stack.world.dynamo.rows(TABLE).await;
    assert_has(&stack.scripted("redrive --apply --replay", 5).await.text(), "count twice");
    assert_eq!(stack.world.dynamo.rows(TABLE).await, rows);

    let typed = stack.agreeing("redrive --apply --replay", 0).await;
    assert_eq!(typed.questions, ["Redrive anyway?"]);
    stack.resume().await;
    let view = stack.world.dynamo.items(VIEW).await;
    let change = |item| format!("{}={}", text(item, "id").unwrap(), text(item, "value").unwrap());
    let values = last_values(&Vec::from_iter(view.iter().map(change)));
    assert_eq!(values, last_values(&[REPAIRED, &["d=1"]].concat()));
    assert_eq!(stack.waiting().await, 0);
    assert!(!stack.scripted("status", 0).await.text().contains("A REDRIVE"));
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn replay_asks_only_with_transactions_and_only_once() {
    tokio::join!(
        Box::pin(marked_records_need_no_answer()),
        Box::pin(transactions_need_one_answer())
    );
}
