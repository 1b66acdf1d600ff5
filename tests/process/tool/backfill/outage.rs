//! A backfill whose function reports an outage (§what-is-an-attempt) or an invalid item, or whose table loses a reply.

use std::sync::atomic::{AtomicBool, Ordering};

use leasehold_testkit::proxy::Gate;

use super::*;

/// Any other error would halve the batch.
#[tokio::test]
async fn a_backfill_repeats_the_whole_batch_after_an_outage() {
    let is_down = AtomicBool::new(true);
    let handler = move |event: Value| match is_down.swap(false, Ordering::SeqCst) {
        true => Reply::function_error("LeaseholdUnavailable", "no database"),
        false => count_items(&event),
    };
    let orders = Orders::start(StreamViewType::NewImage, handler).await;
    orders.fill(vec![AttributeValue::Bool(true); 4]).await;
    orders.target.keep(true);
    assert_has(&orders.tool.ok(APPLY_INEXACT).await, ["Delivered 4 items."]);

    let events = orders.target.payloads();
    assert_eq!(events[0].1["Records"].as_array().unwrap().len(), 4);
    assert_eq!(events[0].1["Records"], events[1].1["Records"]);
    assert_eq!(orders.counted().await, "4");
}

#[tokio::test]
async fn throttled_backfill_continues_with_the_advised_batch_size() {
    let handler = |event: Value| match event["Records"].as_array().unwrap().len() {
        ..=3 => count_items(&event),
        _ => Reply::function_error("LeaseholdThrottled", "429"),
    };
    let orders = Orders::start(StreamViewType::NewImage, handler).await;
    orders.fill(vec![AttributeValue::Bool(true); 20]).await;
    let printed = orders.tool.interrupt_after(APPLY_INEXACT, "429").await.join("\n");
    println!("{printed}");
    assert_has(&printed, ["press Ctrl-C", "a retry repeats the whole batch"]);

    let setting = printed.split([' ', ',']).find(|word| word.starts_with("LEASEHOLD_")).unwrap();
    let (name, size) = setting.split_once('=').unwrap();
    assert_has(&orders.tool.clone().with(name, size).ok(APPLY).await, ["It continues"]);
    assert_eq!(orders.counted().await, "20");
}

/// §size-is-no-fault
#[tokio::test]
async fn backfill_without_transactions_learns_the_size_from_timeouts() {
    let handler = |event: Value| match event["Records"].as_array().unwrap().len() {
        ..=2 => Reply::raw(""),
        _ => Reply::function_error("Sandbox.Timedout", "Task timed out after 3.00 seconds"),
    };
    let mut orders = Orders::start(StreamViewType::NewAndOldImages, handler).await;
    orders.tool.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    orders.fill(vec![AttributeValue::Bool(true); 16]).await;
    orders.target.keep(true);
    let tool = orders.tool.clone().with("LEASEHOLD_BATCH_SIZE", "4");
    assert_has(&tool.ok(APPLY).await, ["Delivered 16 items."]);

    let events = orders.target.payloads();
    let sizes = events.iter().map(|(_, event)| event["Records"].as_array().unwrap().len());
    assert_eq!(Vec::from_iter(sizes), [4, 2, 2, 4, 2, 2, 2, 2, 2, 2]);
}

/// §invalid-records
#[tokio::test]
async fn a_backfill_retries_an_item_that_is_declared_invalid() {
    let is_first_call = AtomicBool::new(true);
    let handler = move |event: Value| match is_first_call.swap(false, Ordering::SeqCst) {
        true => Reply::function_error("LeaseholdInvalid", "not an order"),
        false => count_items(&event),
    };
    let orders = Orders::start(StreamViewType::NewImage, handler).await;
    orders.fill(vec![AttributeValue::Bool(true)]).await;
    orders.tool.ok(APPLY_INEXACT).await;
    assert_eq!(orders.counted().await, "1");
}

#[tokio::test]
async fn a_backfill_survives_a_lost_reply() {
    let orders = Orders::start(StreamViewType::NewImage, |event| count_items(&event)).await;
    orders.put(0, AttributeValue::Null(true)).await;
    let never = Gate::new();
    let new_phase = Rule::on("UpdateItem").containing("delivering").once();
    let lost = orders.world.dynamo_proxy.rule(new_phase.hold_reply(&never));
    orders.tool.ok(APPLY_INEXACT).await;
    assert_eq!(lost.hits(), 1);
    assert_eq!(orders.counted().await, "1");
}
