//! A redrive to the reader asks where the records could be lost or doubled (§risks-need-consent).

use super::assert_has;
use super::stack::{REDRIVE_SKIPPED, Stack};
use crate::processes::{STREAM, TABLE};
use crate::tool::fixture::scripted;

/// Asserts that the command gives this `warning` and one question, and that only a yes passes the value 1 of `a`.
async fn assert_asks(stack: &Stack, line: &str, warning: &str) {
    assert_has(&stack.scripted(line, 5).await.text(), warning);
    let declined = stack.declining(line, 5).await;
    assert_eq!(declined.questions, ["Redrive anyway?"]);
    assert_eq!(stack.ledger(), "");

    let accepted = stack.agreeing(line, 0).await;
    assert_eq!(accepted.questions, ["Redrive anyway?"]);
    assert_eq!(stack.ledger(), "a=1\n");
}

#[tokio::test]
async fn reader_with_windows_asks() {
    let stack = Stack::start().await;
    stack.skip_into_file("a").await;
    stack.lambda.set("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", 60);
    assert_asks(&stack, REDRIVE_SKIPPED, "without a tumbling window").await;
}

#[tokio::test]
async fn trials_file_asks() {
    let stack = Stack::start().await;
    stack.write("a", 1).await;
    stack.give_up_in_trial().await;
    let line = "redrive --from trial.jsonl --apply";
    assert_asks(&stack, line, "SENDS them to the deployed function").await;
}

/// §redrive-own-records
#[tokio::test]
async fn file_of_another_lease_table_asks() {
    let stack = Stack::start().await;
    stack.block_and_pause("a").await;
    // Without --function, the file names no function, like those that a Rust reader gives up.
    let file = stack.path("skipped.jsonl");
    let skip = format!("--stream {STREAM} --table {TABLE} skip 0 --output {}", file.display());
    scripted(stack.tool.command(&skip), 0).await;

    stack.world.dynamo.create_lease_table("other-leases").await;
    stack.lambda.set("LEASEHOLD_TABLE", "other-leases");
    let line = format!("{REDRIVE_SKIPPED} --out-of-order");
    assert_asks(&stack, &line, "the reader of lease table leases").await;
}
