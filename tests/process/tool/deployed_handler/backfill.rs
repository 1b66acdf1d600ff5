//! A backfill of a table whose reader has a Rust handler.

use aws_sdk_dynamodb::types::AttributeValue;

use super::assert_has;
use super::lambda::Code;
use super::program::Fault;
use super::stack::Stack;
use crate::processes::{TABLE, secs};

const DRY_RUN: &str = "backfill --margin 1";
const APPLY: &str = "backfill --margin 1 --apply";

async fn put_item(stack: &Stack, id: &str) {
    let item = [("id".to_owned(), AttributeValue::S(id.to_owned()))].into();
    stack.world.dynamo.put_items("orders", &[item]).await;
}

async fn backfill(has_transactions: bool) {
    let stack = Stack::start().await.with_transactions(has_transactions).await;
    stack.world.dynamo.create_table_with_stream("orders", "id").await;
    stack.lambda.set("LEASEHOLD_STREAMS", "dynamodb:orders");
    for id in ["a", "b", "c"] {
        put_item(&stack, id).await;
    }
    // The items must be older than the backfill's position.
    tokio::time::sleep(secs(3)).await;

    // Users empty their view after the dry run, so that must find out that the reader could not fill it again.
    stack.lambda.deploy(Code::EarlierReader);
    let plan = stack.scripted(DRY_RUN, 0).await.text();
    assert_has(&plan, "takes no batches");
    assert_has(&plan, "--apply would FAIL, so do not empty a view");
    assert_has(&stack.scripted(APPLY, 2).await.text(), "nothing was changed");
    assert!(stack.world.dynamo.rows(TABLE).await.is_empty(), "the stream was paused");

    stack.lambda.deploy(Code::RustReader);
    assert_has(&stack.scripted(DRY_RUN, 0).await.text(), "add --apply");
    assert_eq!(stack.lambda.requests(), ["check"; 3]);

    stack.set_fault("b", Fault::IsUnavailableOnce);
    assert_has(&stack.scripted(APPLY, 0).await.text(), "Delivered 3 items");
    put_item(&stack, "d").await;
    stack.tick().await;
    assert_eq!(stack.stored().await, "a=1 (1), b=1 (1), c=1 (1), d=1 (1)");

    // If Lambda refuses the check, an earlier release must refuse a table's batch too, and not start a run.
    let batch = stack.lambda.calls().pop().unwrap().event;
    stack.lambda.deploy(Code::ReadyMade);
    assert_eq!(stack.lambda.invoke(batch).await.unwrap_err().error_type, "Event");
}

#[tokio::test]
async fn backfill_checks_the_reader_and_then_passes_it_each_item_once() {
    tokio::join!(backfill(false), backfill(true));
}
