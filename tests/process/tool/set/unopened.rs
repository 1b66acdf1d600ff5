//! What `set --wait` says about a stream whose start no run has fixed yet.

use super::Stack;
use crate::tool::fixture::scripted;

const CHECK: &str = "leasehold --function reader check --wait";

#[tokio::test]
async fn wait_names_the_check_that_waits_for_an_added_stream() {
    let stack = Stack::start().await;
    stack.give("StartAt", "START_AT", "latest");
    stack.read_a_record().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    let added = stack.scripted_set("--wait StreamName=orders,refunds", 0).await;
    assert!(added.stderr.contains("note: no run has opened refunds yet"), "{added}");
    assert!(added.stderr.contains(&format!("run `{CHECK}`")), "{added}");

    stack.tick_with(&[("LEASEHOLD_STREAMS", "orders,refunds")]).await;
    scripted(stack.shell(CHECK), 0).await;
    let repeated = stack.scripted_set("--wait", 0).await;
    assert!(!repeated.stderr.contains("check --wait"), "{repeated}");
}

#[tokio::test]
async fn wait_names_no_check_if_the_reader_starts_at_the_horizon() {
    let stack = Stack::start().await;
    stack.give("StartAt", "START_AT", "trim_horizon");
    let finished = stack.scripted_set("--wait BatchSize=7", 0).await;
    assert!(!finished.stderr.contains("check --wait"), "{finished}");
}

#[tokio::test]
async fn hidden_stream_is_not_named() {
    let stack = Stack::start().await;
    stack.give("StartAt", "START_AT", "latest");
    stack.world.kinesis.create_stream("secret", 1).await;
    stack.state().hidden = ["StreamName"].into();
    let changed = stack.scripted("set --wait --yes StreamName=secret", 0).await;
    assert!(changed.stderr.contains("no run has opened **** yet"), "{changed}");
    assert!(!changed.text().contains("secret"), "{changed}");
}
