//! How the handler's errors and progress reach the tool.

use futures_util::future::join_all;

use super::program::Fault;
use super::stack::{REDRIVE_TRIAL, Stack};
use super::{assert_has, suggested};

/// A stack whose trial has given up the value 1 of `a`, `b` and `c`.
async fn with_three_records(has_transactions: bool) -> Stack {
    let stack = Stack::start().await.with_transactions(has_transactions).await;
    for key in ["a", "b", "c"] {
        stack.write(key, 1).await;
    }
    stack.give_up_in_trial().await;
    stack
}

#[tokio::test]
async fn error_or_panic_is_a_successful_invocation_that_keeps_earlier_progress() {
    let fail = async |(fault, has_transactions, message): (Fault, bool, &str)| {
        let stack = with_three_records(has_transactions).await;
        stack.set_fault("b", fault);
        let error = stack.scripted(REDRIVE_TRIAL, 1).await.text();
        assert_has(&error, message);
        assert_eq!(stack.stored().await, "a=1 (1)");

        stack.clear_fault("b");
        let (_, advice) = error.split_once("if the handler is wrong").expect(&error);
        stack.agreeing(&suggested(advice, "redrive"), 0).await;
        assert_eq!(stack.stored().await, "a=1 (1), b=1 (1), c=1 (1)");
        stack.lambda.assert_no_call_failed();
        assert_eq!(stack.lambda.exits(), 0);
    };
    let cases = [
        (Fault::Fails, false, "the database refused the connection"),
        (Fault::Fails, true, "the database refused the connection"),
        (Fault::Panics, false, "a bug"),
        (Fault::FailsAtLength, false, "xxxxxxxx"),
    ];
    join_all(cases.map(fail)).await;
}

#[tokio::test]
async fn invalid_record_is_set_aside_with_its_error() {
    let stack = with_three_records(false).await;
    stack.set_fault("b", Fault::Rejects);
    stack.scripted(&format!("{REDRIVE_TRIAL} --keep-going --kept rest.jsonl"), 1).await;
    assert_eq!(stack.ledger(), "a=1\nc=1\n");
    let rest = std::fs::read_to_string(stack.path("rest.jsonl")).unwrap();
    assert_has(&rest, "LeaseholdInvalid: an unknown product");
}

/// An ordinary error would end the command.
#[tokio::test]
async fn throttle_and_outage_are_retried() {
    for fault in [Fault::IsUnavailableOnce, Fault::IsThrottledOnce] {
        let stack = with_three_records(false).await;
        stack.set_fault("a", fault);
        stack.scripted(REDRIVE_TRIAL, 0).await;
        assert_eq!(stack.ledger(), "a=1\nb=1\nc=1\n");
        assert_eq!(stack.lambda.requests(), ["check", "batch", "batch"]);
    }
}

#[tokio::test]
async fn handler_gets_the_user_records_of_an_aggregate() {
    let redrive = async |(has_run, has_transactions): (bool, bool)| {
        let stack = Stack::start().await.with_transactions(has_transactions).await;
        if has_run {
            stack.tick().await;
        }
        stack.write_aggregate(&["a", "b", "c"]).await;
        stack.give_up_in_trial().await;
        stack.scripted(REDRIVE_TRIAL, 0).await;
        assert_eq!(stack.stored().await, "a=1 (1), b=1 (1), c=1 (1)");

        // The tool unpacks aggregates if the stream's row says that runs do. Otherwise the reader does.
        let first_batch = &stack.lambda.calls()[1].event["Records"];
        assert_eq!(first_batch.as_array().unwrap().len(), if has_run { 3 } else { 1 });
    };
    join_all([(false, false), (true, false), (true, true)].map(redrive)).await;
}
