//! A handler that seems to succeed without having handled the items (§program-must-handle).

use super::*;

/// One item, and a tool without transactions.
async fn with_one_item(handler: impl Fn(Value) -> Reply + Send + Sync + 'static) -> Orders {
    let mut orders = Orders::start(StreamViewType::NewAndOldImages, handler).await;
    orders.tool.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    orders.fill([AttributeValue::Null(true)]).await;
    orders
}

/// Asserts that the backfill retries the item for this `cause`, and has not counted it when it is interrupted.
async fn assert_is_retried(orders: &Orders, line: &str, cause: &str) {
    let notes = orders.tool.interrupt_after(line, cause).await.concat();
    assert_has(&notes, [cause, "retrying for up to", "continues after 0 of 1"]);
}

#[tokio::test]
async fn program_that_reads_no_item_is_rejected() {
    let Orders { tool, .. } = &with_one_item(|_| Reply::raw("")).await;
    let [_, error] = tool.run(&format!("{APPLY} -- /bin/sh /dev/null"), 2).await;
    assert_has(&error, ["use --runtime with", "the corrected command continues after 0 of 1"]);
    assert!(!error.contains("interrupted") && !error.contains("same command"), "{error}");

    assert_has(&tool.ok(&format!("{APPLY} -- /bin/cat")).await, ["NewImage", "Delivered 1 item."]);
}

#[tokio::test]
async fn printed_error_document_fails_the_item() {
    let orders = with_one_item(|_| Reply::raw("")).await;
    let script = tempfile::NamedTempFile::new().unwrap();
    let text = r#"read -r event; echo '{"errorMessage": "no id", "errorType": "KeyError"}'"#;
    std::fs::write(&script, text).unwrap();
    let line = format!("{APPLY} -- /bin/sh {}", script.path().display());
    assert_is_retried(&orders, &line, "printed Lambda's error document").await;
}

#[tokio::test]
async fn failure_inside_a_string_fails_the_item() {
    let handler = |event: Value| {
        let sequence = &event["Records"][0]["dynamodb"]["SequenceNumber"];
        Reply::ok(
            json!({ "batchItemFailures": [{ "itemIdentifier": sequence }] }).to_string().into(),
        )
    };
    assert_is_retried(&with_one_item(handler).await, APPLY, "inside a string").await;
}

#[tokio::test]
async fn server_error_fails_the_item() {
    let orders = with_one_item(|_| Reply::ok(json!({ "statusCode": 500 }))).await;
    assert_is_retried(&orders, APPLY, "statusCode from 400 to 599").await;
}
