//! A call of the reader that is denied, stops early or is cut off (§tool-call-only-handles).

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use serde_json::json;

use super::assert_has;
use super::program::Fault;
use super::stack::{REDRIVE_TRIAL, Stack};
use crate::tool::SHARD;

fn denial() -> Rule {
    let message = "User: operator is not authorized to perform: lambda:InvokeFunction";
    Rule::on("Invoke").answer(Error::new(403, "AccessDeniedException", message))
}

#[tokio::test]
async fn denied_check_ends_a_redrive_before_its_editor() {
    let stack = Stack::start().await.with_editor("touch editor-opened");
    stack.write("a", 1).await;
    stack.give_up_in_trial().await;
    stack.proxy().rule(denial());

    let error = stack.scripted(&format!("{REDRIVE_TRIAL} --edit"), 4).await.text();
    assert_has(&error, "lambda:InvokeFunction");
    assert!(!stack.path("editor-opened").exists(), "{error}");
}

#[tokio::test]
async fn backfill_reports_a_denial_once() {
    let stack = Stack::start().await;
    stack.world.dynamo.create_table_with_stream("orders", "id").await;
    let item = [("id".to_owned(), AttributeValue::S("a".to_owned()))].into();
    stack.world.dynamo.put_items("orders", &[item]).await;
    stack.lambda.set("LEASEHOLD_STREAMS", "dynamodb:orders");
    stack.proxy().rule(denial());

    let plan = stack.scripted("backfill --margin 1", 0).await.text();
    assert_eq!(plan.matches("--apply would fail: ").count(), 1, "{plan}");
    assert_has(&stack.scripted("backfill --margin 1 --apply", 4).await.text(), "InvokeFunction");
}

/// The reader replies like this if it has unpacked an aggregate itself, and the handler has dropped the result of `each`.
#[tokio::test]
async fn reply_that_stopped_early_without_a_failure_is_no_success() {
    let stack = Stack::start().await;
    stack.write_aggregate(&["a", "b"]).await;
    stack.give_up_in_trial().await;
    let batches = Rule::on("Invoke").matching(|event| event["leaseholdRequest"] == "batch");
    stack.proxy().rule(batches.change_reply(|reply| {
        reply["leaseholdStoppedAt"] = json!(format!("{SHARD}:1:1"));
    }));

    let error = stack.scripted(REDRIVE_TRIAL, 1).await.text();
    assert_has(&error, "If they are KPL aggregates, add --deaggregate");
    assert_has(&error, "0 records applied");
}

#[tokio::test]
async fn call_that_is_cut_off_logs_why_the_process_exits() {
    let stack = Stack::start().await;
    stack.write("a", 1).await;
    stack.give_up_in_trial().await;
    stack.scripted(REDRIVE_TRIAL, 0).await;
    let event = stack.lambda.calls().pop().unwrap().event;

    stack.lambda.set("LEASEHOLD_TARGET_TIMEOUT_MS", 1_000);
    stack.set_fault("a", Fault::Spawns);
    let reader = stack.lambda.start_process().await;
    reader.invoke(Invocation::new(event)).await.unwrap();
    let warning = r#""event":"tool_call_cut_off""#;
    assert!(reader.printed(warning).await, "{}", reader.output());
}
