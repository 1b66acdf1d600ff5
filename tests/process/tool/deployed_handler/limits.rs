//! A call has the limits of a run, and overlaps neither another call nor a later run (§calls-never-overlap).

use std::time::Instant;

use futures_util::future::join_all;
use leasehold_testkit::proxy::Rule;

use super::program::{ALL_KEYS, Fault, THAW};
use super::stack::{REDRIVE_SKIPPED, REDRIVE_TRIAL, Stack};
use super::{assert_has, suggested};
use crate::moto_destinations::bucket;
use crate::processes::secs;

const TARGET_TIMEOUT: &str = "LEASEHOLD_TARGET_TIMEOUT_MS";

/// What cuts a call off.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Limit {
    TargetTimeout,
    FunctionTimeout,
}

async fn cut_off((fault, limit): (Fault, Limit)) {
    let stack = Stack::start().await;
    stack.skip_into_file("a").await;
    match limit {
        Limit::TargetTimeout => stack.lambda.set(TARGET_TIMEOUT, 3_000),
        Limit::FunctionTimeout => stack.lambda.set_timeout_secs(4),
    }
    stack.set_fault("a", fault);
    let error = stack.scripted(REDRIVE_SKIPPED, 1).await.text();
    stack.clear_fault("a");

    // A process that had not exited would make these runs, and its old call would write last.
    stack.scripted("resume", 0).await;
    stack.write("a", 2).await;
    stack.tick().await;
    std::fs::write(stack.path(THAW), "").unwrap();
    stack.tick().await;
    assert_eq!(stack.ledger(), "a=2\n");
    assert_eq!(stack.lambda.exits(), 1);
    stack.lambda.assert_no_call_failed();

    // A higher TargetTimeoutMs would not help against the function's timeout.
    let advises_setting = error.contains("set --wait TargetTimeoutMs=MS");
    assert_eq!(advises_setting, limit == Limit::TargetTimeout, "{error}");
    assert_eq!(error.contains("the reader's own timeout"), !advises_setting, "{error}");
}

#[tokio::test]
async fn work_that_was_cut_off_never_reaches_a_later_run() {
    let cases = [
        (Fault::Blocks, Limit::TargetTimeout),
        (Fault::Spawns, Limit::TargetTimeout),
        (Fault::Blocks, Limit::FunctionTimeout),
    ];
    join_all(cases.map(cut_off)).await;
}

/// Of the 9 s before the cut-off, two records take 7 s. Together they also outlast `TargetTimeoutMs`.
#[tokio::test]
async fn each_stops_before_the_deadline_and_the_tool_continues_after_the_done_records() {
    let redrive = async |is_aggregate: bool| {
        let stack = Stack::start().await;
        stack.tick().await;
        let keys = ["a", "b", "c", "d"];
        if is_aggregate {
            stack.write_aggregate(&keys).await;
        } else {
            for key in keys {
                stack.write(key, 1).await;
            }
        }
        stack.give_up_in_trial().await;

        stack.lambda.set(TARGET_TIMEOUT, 6_000);
        stack.lambda.set_timeout_secs(10);
        stack.set_fault("a", Fault::SleepsMs(3_500));
        stack.set_fault("b", Fault::SleepsMs(3_500));
        stack.scripted(REDRIVE_TRIAL, 0).await;
        assert_eq!(stack.ledger(), "a=1\nb=1\nc=1\nd=1\n");
        assert_eq!(stack.lambda.requests(), ["check", "batch", "batch"]);
        assert_eq!(stack.lambda.exits(), 0);
    };
    tokio::join!(redrive(false), redrive(true));
}

#[tokio::test]
async fn lost_reply_is_waited_out_for_the_functions_timeout_unless_nothing_was_written() {
    let lose_reply = async |has_transactions: bool| {
        let stack = Stack::start().await.with_transactions(has_transactions).await;
        stack.write("a", 1).await;
        stack.give_up_in_trial().await;
        stack.lambda.set(TARGET_TIMEOUT, 1_000);
        // A wait with transactions would exceed the test's patience.
        stack.lambda.set_timeout_secs(if has_transactions { 900 } else { 5 });
        let batches = Rule::on("Invoke").matching(|event| event["leaseholdRequest"] == "batch");
        stack.proxy().rule(batches.drop_reply());

        let began = Instant::now();
        let error = stack.scripted(REDRIVE_TRIAL, 1).await.text();
        assert_has(&error, "got no reply");
        assert_eq!(stack.lambda.requests(), ["check", "batch"]);
        (began.elapsed(), error.contains("may still be running; waiting"))
    };
    let ((waited, has_explained), (_, has_waited)) =
        tokio::join!(lose_reply(false), lose_reply(true));
    // The function's timeout, and 10 s for a cold start.
    assert!(waited >= secs(15) && has_explained, "{waited:?}");
    assert!(!has_waited);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn hint_of_parked_keys_works_as_printed_with_one_call_at_a_time() {
    let bucket = bucket("deployed-handler-one-call").await;
    let stack = Stack::with_shards(4).await.giving_up_to(&bucket.arn);
    stack.lambda.set("LEASEHOLD_PARK_FAILING_KEYS", true);
    let keys = ["a", "b", "c", "d", "e", "f", "g", "h"];
    stack.set_fault(ALL_KEYS, Fault::Fails);
    for key in keys {
        stack.write(key, 1).await;
    }
    stack.tick().await;

    stack.set_fault(ALL_KEYS, Fault::SleepsMs(200));
    let status = stack.scripted("status", 0).await.text();
    assert!(!status.contains("PROGRAM"), "{status}");
    let printed = stack.scripted(&suggested(&status, "--unpark"), 0).await.text();
    assert_has(&printed, "Released 8 parked keys");
    assert_eq!(stack.stored().await, keys.map(|key| format!("{key}=1 (1)")).join(", "));
    assert_eq!(stack.lambda.most_running(), 1);
}
