//! Which events reach the handler, and what else such an invocation does.

use leasehold_testkit::runtime::Invocation;
use serde_json::{Value, json};

use super::assert_has;
use super::program::Fault;
use super::stack::{REDRIVE_TRIAL, Stack};
use crate::processes::final_output;

/// The event with which the tool passes the value 1 of `a`. The handler has failed on it, and so has written nothing.
async fn event_of_tool(stack: &Stack) -> Value {
    stack.write("a", 1).await;
    stack.give_up_in_trial().await;
    stack.set_fault("a", Fault::Fails);
    stack.scripted(REDRIVE_TRIAL, 1).await;
    stack.clear_fault("a");
    stack.lambda.calls().pop().unwrap().event
}

#[tokio::test]
async fn invocation_only_calls_the_handler() {
    let stack = Stack::start().await.with_transactions(true).await;
    let event = event_of_tool(&stack).await;
    let proxies = [&stack.world.kinesis_proxy, &stack.world.dynamo_proxy];
    proxies.iter().for_each(|proxy| proxy.reset_counts());

    let reader = stack.lambda.start_process().await;
    // An emulator may pass the event on with other spacing.
    let reply = reader.invoke(Invocation::written(format!("{event:#}"))).await.unwrap();
    let writes = &reply["leaseholdReplied"]["TransactItems"];
    assert_eq!(writes[0]["Update"]["Key"]["id"]["S"], "a", "{reply}");

    let log = final_output(&reader).await;
    assert_has(&log, r#""event":"tool_batch""#);
    assert!(!log.contains("run_ended") && !log.contains("CloudWatchMetrics"), "{log}");
    for proxy in proxies {
        assert!(proxy.counts().is_empty(), "{:?}", proxy.counts());
    }
    assert_eq!(stack.stored().await, "");
}

#[tokio::test]
async fn events_of_a_mapping_or_a_run_are_refused() {
    let stack = Stack::start().await;
    let event = event_of_tool(&stack).await;
    let with = |members: Value| {
        let mut event = event.clone();
        event.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
        event
    };

    // A mapping must see a failure, or it would move its checkpoint.
    let of_mapping = json!({ "Records": event["Records"] });
    assert_eq!(stack.lambda.invoke(of_mapping).await.unwrap_err().error_type, "Event");

    let window = json!({ "start": "2026-01-01T00:00:00Z", "end": "2026-01-01T00:01:00Z" });
    let arn = &event["Records"][0]["eventSourceARN"];
    let of_run = "not that of a redrive or a backfill";
    for (members, reason) in [
        (json!({ "fencingToken": 7 }), of_run),
        (json!({ "window": window, "state": {} }), of_run),
        (json!({ "Records": [], "eventSourceARN": arn, "shardId": "0" }), of_run),
        (json!({ "Records": 7 }), "the event is no batch"),
        (json!({ "leaseholdRequest": "later" }), "older than the tool"),
    ] {
        let reply = stack.lambda.invoke(with(members)).await.unwrap();
        assert_has(&reply["leaseholdFailed"]["errorMessage"].to_string(), reason);
    }
    assert_eq!(stack.ledger(), "");

    stack.lambda.invoke(event).await.unwrap();
    assert_eq!(stack.ledger(), "a=1\n");
}
