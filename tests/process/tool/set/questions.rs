//! Each row of the table of risks asks in its state, and only there (§set-checks-first).

use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;

use super::*;
use crate::processes::{final_output, secs};

const NOT_PAUSED: &str = "orders is not paused, or a run still holds a shard";

#[tokio::test]
async fn leaving_checkpoints_behind_asks() {
    let stack = Stack::start().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.world.dynamo.create_lease_table("other").await;
    stack.assert_passes("StreamName=refunds Namespace=new ExistingLeaseTable=other").await;

    stack.read_a_record().await;
    for (change, parts) in [
        ("StreamName=refunds", ["NEVER gets that stream's unread records", "starts at StartAt"]),
        ("Namespace=new", ["refuses a new namespace until", "reset --namespace NEW --restore"]),
        (
            "ExistingLeaseTable=other",
            ["older checkpoints, the reader REPEATS", "refuses the stream"],
        ),
    ] {
        let asked = stack.assert_asks(change, "leads away from the rows of orders").await;
        assert!(parts.iter().all(|part| asked.stderr.contains(part)), "{asked}");
    }
    stack.assert_passes(&format!("StreamName=orders,refunds ExistingLeaseTable={TABLE}")).await;
}

#[tokio::test]
async fn answer_decides_whether_the_stack_changes() {
    let stack = Stack::start().await;
    let declined = stack.declining("set ReportBatchItemFailures=false", 5).await;
    assert_eq!(declined.questions, ["Change the stack anyway?"]);
    assert!(stack.state().updates.is_empty());

    stack.agreeing("set ReportBatchItemFailures=false", 0).await;
    assert_eq!(stack.state().parameters["ReportBatchItemFailures"], "false");
}

#[tokio::test]
async fn new_mode_asks_unless_the_stream_is_unread_or_stopped() {
    let stack = Stack::start().await;
    stack.world.dynamo.create_table("counts", "id", None).await;
    stack.give_trial_handler();
    let trials_end = "HandlerSetting=lambda:worker TargetTimeoutMs=3000";
    let with_transactions = format!("{trials_end} Deaggregate=true TransactionTables=counts");
    stack.assert_passes(&with_transactions).await;

    stack.read_a_record().await;
    stack.assert_asks(trials_end, "the trial goes on until the next tick").await;
    stack.give("HandlerSetting", "HANDLER", "lambda:handle");
    stack.give("TargetTimeoutMs", "TARGET_TIMEOUT_MS", "5000");
    // Only a record that is given up can be overtaken.
    stack.assert_passes("Deaggregate=true").await;
    stack.give("OnFailure", "ON_FAILURE", QUEUE);
    for change in ["TransactionTables=counts", "Deaggregate=true", "TumblingWindowInSeconds=60"] {
        stack.assert_asks(change, NOT_PAUSED).await;
    }

    stack.scripted("pause", 0).await;
    stack.assert_passes("TumblingWindowInSeconds=60 Deaggregate=true").await;
    stack.hold_shard(0).await;
    stack.assert_asks("TransactionTables=counts", NOT_PAUSED).await;
}

#[tokio::test]
async fn new_destination_asks_if_records_wait_in_the_old_one() {
    let stack = Stack::start().await;
    stack.give("OnFailure", "ON_FAILURE", QUEUE);
    stack.state().messages = Some(Ok(2));
    let asked = stack.assert_asks("OnFailure=discard", "has 2 messages").await;
    assert!(asked.stderr.contains("reads only the new destination"), "{asked}");

    stack.state().messages = Some(Err("AccessDeniedException"));
    stack.assert_asks("OnFailure=discard", "cannot see whether given-up records wait").await;
    for nothing in [Ok(0), Err("QueueDoesNotExist")] {
        stack.state().messages = Some(nothing);
        stack.assert_passes("OnFailure=discard").await;
    }
}

#[tokio::test]
async fn parked_keys_ask() {
    let stack = Stack::start().await;
    stack.give("OnFailure", "ON_FAILURE", QUEUE);
    stack.give("ParkFailingKeys", "PARK_FAILING_KEYS", "true");
    stack.state().messages = Some(Ok(0));
    stack.read_a_record().await;
    stack.scripted("pause", 0).await;
    let other_queue = format!("OnFailure={QUEUE}-2");
    let changes = [other_queue.as_str(), "ParkFailingKeys=false", "Deaggregate=true"];
    stack.assert_passes(&changes.join(" ")).await;

    stack.edit_shard("parked", AttributeValue::Ss(vec!["tea".to_owned()])).await;
    for change in changes {
        stack.assert_asks(change, "orders has parked keys").await;
    }
}

#[tokio::test]
async fn lanes_that_are_ahead_ask() {
    let stack = Stack::start().await;
    stack.give("ParallelizationFactor", "PARALLELIZATION_FACTOR", "4");
    stack.read_a_record().await;
    stack.assert_passes("ParallelizationFactor=2").await;

    // Of four lanes, `b` is in another one than `x`.
    stack.put_record("x", "{}").await;
    stack.put_record("b", "{}").await;
    let reader = stack.reader(&[("LEASEHOLD_PARALLELIZATION_FACTOR", "4")]).await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
    let is_blocked = async || {
        let row = stack.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
        row.is_some_and(|row| row.contains_key("blocked") && row.contains_key("lanes"))
    };
    until("a blocked shard", is_blocked).await;
    final_output(&reader).await;
    for change in ["ParallelizationFactor=2", "Deaggregate=true"] {
        stack.assert_asks(change, "lanes of orders are ahead").await;
    }
}

#[tokio::test]
async fn turning_windows_off_asks_if_one_is_open() {
    let stack = Stack::start().await;
    stack.give("TumblingWindowInSeconds", "TUMBLING_WINDOW_IN_SECONDS", "900");
    stack.read_a_record().await;
    stack.assert_asks("TumblingWindowInSeconds=0", NOT_PAUSED).await;
    stack.scripted("pause", 0).await;
    stack.assert_passes("TumblingWindowInSeconds=0").await;

    stack.scripted("resume", 0).await;
    stack.put_record("key", "{}").await;
    stack.tick_with(&[("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900")]).await;
    stack.scripted("pause", 0).await;
    stack.assert_asks("TumblingWindowInSeconds=0", "orders has open windows").await;
}

#[tokio::test]
async fn until_asks_once_a_stream_has_been_read() {
    let stack = Stack::start().await;
    let until = "Until=2099-01-01T00:00:00Z";
    stack.assert_passes(until).await;
    stack.read_a_record().await;
    stack.assert_asks(until, "the reader STOPS for good at Until").await;

    assert!(!stack.scripted("status", 0).await.text().contains("Until"));
    stack.scripted(&format!("set {until} --yes"), 0).await;
    let status = stack.scripted("status", 0).await.text();
    assert!(status.contains("; OnFailure: none; Until: 2099-01-01T00:00:00"), "{status}");
    stack.assert_passes("Until=").await;
}

#[tokio::test]
async fn discarding_asks_when_it_first_has_a_limit() {
    let stack = Stack::start().await;
    let lost = "the records that reach the retry or age limit are LOST";
    stack.assert_asks("OnFailure=discard MaximumRetryAttempts=3", lost).await;
    stack.scripted("set OnFailure=discard", 0).await;
    stack.assert_asks("MaximumRecordAgeInSeconds=3600", lost).await;

    stack.give("MaximumRetryAttempts", "MAXIMUM_RETRY_ATTEMPTS", "3");
    stack.assert_passes("MaximumRetryAttempts=5 MaximumRecordAgeInSeconds=3600").await;
    stack.give("OnFailure", "ON_FAILURE", QUEUE);
    stack.assert_asks("OnFailure=discard", lost).await;
}

#[tokio::test]
async fn new_start_asks_once_a_stream_has_been_read() {
    let stack = Stack::start().await;
    stack.assert_passes("StartAt=trim_horizon").await;
    stack.read_a_record().await;
    stack.assert_asks("StartAt=trim_horizon", "only the shards that have no checkpoint").await;
}

#[tokio::test]
async fn filter_asks_only_if_the_sample_warns() {
    let stack = Stack::start().await;
    stack.give("Filter", "FILTER", TEA);
    stack.put_record("key", r#"{"product":"tea"}"#).await;
    stack.put_record("key", r#"{"product":"coffee"}"#).await;
    let edited = stack.assert_passes(&format!("Filter={}", TEA.replace("tea", "coffee"))).await;
    assert!(edited.stdout.contains("The filter matches 1 of 2 records"), "{edited}");

    let mistyped = TEA.replace("product", "prodcut");
    stack.assert_asks(&format!("Filter={mistyped}"), "matches no sampled record of orders").await;
    stack.give("Filter", "FILTER", &mistyped);
    stack.assert_passes("Deaggregate=true").await;
    let mistyped_again = format!("Filter={}", TEA.replace("product", "porduct"));
    stack.assert_asks(&mistyped_again, "matches no sampled record of orders").await;

    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.give("StreamName", "STREAMS", "refunds");
    stack.assert_asks("StreamName=orders,refunds", "matches no sampled record of orders").await;
    stack.assert_passes("Filter=").await;
}

#[tokio::test]
async fn trial_own_handler_and_ignored_failures_always_ask() {
    let stack = Stack::start().await;
    let trial = "HandlerSetting=jsonl:- TargetFunctionName= TargetTimeoutMs=";
    stack.assert_asks(trial, "is for trials").await;
    stack.assert_asks("ReportBatchItemFailures=false", "count as handled").await;
    stack.assert_asks("HandlerSetting=own TargetFunctionName=", "keeps the reader's code").await;
    stack.assert_passes("TargetFunctionName=other").await;

    stack.give("TargetFunctionName", "HANDLER", "");
    stack.state().parameters.insert("HandlerSetting".to_owned(), "own".to_owned());
    stack.assert_asks("HandlerSetting=lambda:worker", "keeps the reader's code").await;
}

#[tokio::test]
async fn unseen_state_asks_only_where_it_matters() {
    let stack = Stack::start().await;
    stack.world.dynamo_proxy.rule(Rule::any().answer(Error::denied_dynamo("GetItem")));
    stack.assert_asks("ParallelizationFactor=2", "cannot see whether lanes are ahead").await;

    // The operator cannot assume this role.
    stack.give("StreamRoleArn", "STREAM_ROLE_ARN", "arn:aws:iam::111122223333:role/stream");
    stack.assert_asks("Namespace=new", "cannot see whether").await;
    stack.assert_asks(&format!("Filter={TEA}"), "the filter was not tried").await;
    stack.assert_stops("TargetFunctionName=missing --yes", 2, "was not found").await;
    stack.assert_passes("BatchSize=500").await;
}
