//! `set` reports what `check` finds for the new settings, less what it finds for the present ones (§set-checks-first).

use leasehold::Aggregate;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::streams::{Options, Streams};

use super::aws::function_arn;
use super::*;
use crate::processes::secs;
use crate::tool::fixture::agreeing;

const AGE_LIMIT: &str = "MaximumRecordAgeInSeconds";
const MALFORMED: &str = r#"{"product":"tea","cents":NaN}"#;

impl Stack {
    fn give_age_limit(&self, seconds: &str) {
        self.give("OnFailure", "ON_FAILURE", QUEUE);
        self.give(AGE_LIMIT, "MAXIMUM_RECORD_AGE_IN_SECONDS", seconds);
    }

    fn give_table_stream(&self, arn: &str) {
        self.give("StreamName", "STREAMS", "");
        self.give("SourceTable", "STREAMS", arn);
    }
}

/// A finding's `reset` or `backfill` would act on the present checkpoints.
#[track_caller]
fn assert_prints_no_repair(finished: &Finished, finding: &str) {
    let line = finished.stderr.lines().find(|line| line.contains(finding)).unwrap();
    assert!(!line.contains("reset") && !line.contains("backfill"), "{finished}");
    assert!(
        line.ends_with("check` prints the remedy") && !finished.stderr.contains("help:"),
        "{finished}"
    );
}

/// `set` has no code for Lambda Managed Instances.
#[tokio::test]
async fn warning_of_check_asks_only_if_it_is_new() {
    let stack = Stack::start().await;
    let warning = "managed runs on Lambda Managed Instances";
    stack.assert_asks("TargetFunctionName=managed", warning).await;
    stack.scripted("set TargetFunctionName=managed --yes", 0).await;
    assert!(stack.scripted("check", 0).await.stderr.contains(warning));
    stack.assert_passes("TargetTimeoutMs=6000").await;
}

#[tokio::test]
async fn missing_resource_is_refused() {
    let stack = Stack::start().await;
    stack.world.dynamo.create_table("counts", "id", None).await;
    for (change, text) in [
        ("StreamName=orders,missing", "missing does not exist"),
        ("StreamName= SourceTable=missing", "table missing does not exist"),
        ("ExistingLeaseTable=missing", "table missing does not exist"),
        ("ExistingLeaseTable=counts", "is not a lease table"),
        ("TransactionTables=counts,missing", "with the new settings"),
        ("TargetFunctionName=missing", "function missing was not found"),
        ("OnFailure=arn:aws:sqs:us-east-1:123456789012:missing", ":missing was not found"),
        ("OnFailure=arn:aws:s3:::missing", ":::missing was not found"),
    ] {
        let refused = stack.assert_stops(&format!("{change} --yes"), 2, text).await;
        // `set` refuses these options.
        assert!(
            !refused.stderr.contains("--stream") && !refused.stderr.contains("--table"),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn resource_that_the_update_creates_is_not_missed() {
    let stack = Stack::start().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.world.dynamo.create_table("counts", "id", None).await;
    stack.give("ExistingLeaseTable", "TABLE", TABLE);
    stack.assert_passes("ExistingLeaseTable= TransactionTables=counts EnhancedFanOut=true").await;
    stack.assert_stops("ExistingLeaseTable= TransactionTables=missing", 2, "table missing").await;

    let consumer = stack.world.kinesis.register_consumer(STREAM, "reader").await;
    stack.state().parameters.insert("EnhancedFanOut".to_owned(), "true".to_owned());
    stack.write_in("CONSUMER", &consumer);
    stack.assert_passes("StreamName=orders,refunds").await;
}

#[tokio::test]
async fn resource_that_is_missing_already_blocks_no_change() {
    let stack = Stack::start().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.give("StreamName", "STREAMS", "orders,missing");
    stack.assert_passes("StreamName=orders,missing,refunds").await;
    stack.assert_passes("StreamName=orders").await;
}

#[tokio::test]
async fn resource_that_is_denied_at_present_may_be_missing_already() {
    let stack = Stack::start().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.give("StreamName", "STREAMS", "orders,missing");
    // The new settings are tried first, and find the stream missing.
    let proxy = &stack.world.kinesis_proxy;
    let describe = || Rule::on("DescribeStreamSummary").containing("missing");
    let first = proxy
        .rule(describe().answer(Error::new(400, "ResourceNotFoundException", "not found")).once());
    let later = proxy.rule(describe().answer(Error::denied_kinesis("DescribeStreamSummary")));
    stack.assert_passes("StreamName=orders,missing,refunds").await;
    assert!(first.hits() == 1 && later.hits() > 0);
}

#[tokio::test]
async fn second_missing_consumer_is_refused() {
    let stack = Stack::start().await;
    let consumer = |name| format!("{}/consumer/{name}:1700000000", stack.world.kinesis.arn(STREAM));
    stack.give("ConsumerArn", "CONSUMER", &consumer("deleted"));
    stack.assert_stops(&format!("ConsumerArn={}", consumer("mistyped")), 2, "mistyped").await;
}

#[tokio::test]
async fn other_lasting_failure_asks_but_a_denial_or_a_throttle_does_not() {
    let stack = Stack::start().await;
    stack.world.dynamo.create_table("plain", "id", None).await;
    stack.assert_asks("StreamName= SourceTable=plain", "table plain has no stream").await;

    let denial = Error::denied_kinesis("DescribeStreamSummary");
    stack.world.kinesis_proxy.rule(Rule::any().containing("private").answer(denial));
    let passed = stack.assert_passes("StreamName=orders,private").await;
    assert!(!passed.stderr.contains("note:"), "{passed}");

    stack.world.kinesis.create_stream("busy", 1).await;
    let throttle = Rule::on("GetRecords").answer(Error::throttled_kinesis()).times(8);
    stack.world.kinesis_proxy.rule(throttle);
    let passed = stack.assert_passes("StreamName=busy").await;
    assert!(passed.stderr.contains("note: with the new settings: kinesis:GetRecords"), "{passed}");
}

#[tokio::test]
async fn new_overlap_with_a_mapping_asks_unless_the_schedule_is_disabled() {
    let stack = Stack::start().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.add_mapping(STREAM, "other");
    stack.add_mapping("refunds", "handle");
    for change in ["TargetFunctionName=other", "StreamName=orders,refunds"] {
        stack.assert_asks(change, "records arrive TWICE").await;
        stack.assert_passes(&format!("{change} ScheduleState=DISABLED")).await;
    }

    stack.give_handler("other");
    stack.assert_passes("TargetFunctionName=other:live").await;
    stack.disable_schedule();
    stack.assert_asks("ScheduleState=ENABLED", "records arrive TWICE").await;
}

#[tokio::test]
async fn new_overlap_with_another_reader_asks_but_a_smaller_one_does_not() {
    let stack = Stack::start().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.state().functions.push(json!({
        "FunctionName": "twin",
        "FunctionArn": function_arn("twin"),
        "Environment": { "Variables": {
            "LEASEHOLD_STREAMS": "orders,refunds", "LEASEHOLD_TABLE": "its-own", "LEASEHOLD_HANDLER": "lambda:handle",
        }},
    }));
    stack.assert_asks("StreamName=orders,refunds", "the reader twin also sends").await;
    stack.give("StreamName", "STREAMS", "orders,refunds");
    stack.assert_passes("StreamName=orders").await;
}

/// §aggregates-need-a-choice
#[tokio::test]
async fn whole_aggregates_fail_check_but_only_make_set_ask() {
    let stack = Stack::start().await;
    stack.give("OnFailure", "ON_FAILURE", "arn:aws:s3:::failed");
    stack.write_in("ON_FAILURE_BUCKET_OWNER", ACCOUNT);
    let aggregate = Aggregate::default().user("a", r#"{"product":"tea"}"#).seal();
    stack.put_record("key", aggregate).await;
    stack.scripted("check --strict", 0).await;

    let filter = format!("Filter={TEA}");
    for change in ["ParallelizationFactor=4", "ParkFailingKeys=true", &filter] {
        let before = stack.state().clone();
        stack.assert_asks(change, "cannot see inside the KPL aggregates of orders").await;
        stack.assert_passes(&format!("{change} Deaggregate=true")).await;

        stack.scripted(&format!("set {change} --yes"), 0).await;
        assert!(stack.scripted("check", 2).await.error().contains("which block their shards"));
        stack.assert_passes("Deaggregate=false").await;
        *stack.state() = before;
    }
}

#[tokio::test]
async fn stray_record_asks_when_it_begins_to_block() {
    let stack = Stack::start().await;
    stack.give("StartAt", "START_AT", "trim_horizon");
    stack.put_record("key", r#"{"product":"tea"}"#).await;
    stack.put_record("key", MALFORMED).await;
    stack.assert_asks(&format!("Filter={TEA}"), "would block its shard").await;

    stack.give("Filter", "FILTER", TEA);
    stack.scripted("check", 2).await;
    stack.scripted(&format!("set OnFailure={QUEUE}"), 0).await;
    stack.assert_asks("OnFailure=", "would block its shard").await;
}

#[tokio::test]
async fn both_filters_are_tried_on_one_sample() {
    let stack = Stack::start().await;
    stack.give("Filter", "FILTER", TEA);
    for data in ["heartbeat", r#"{"product":"tea"}"#, r#"{"product":"coffee"}"#] {
        stack.put_record("key", data).await;
    }
    // A second sample would fail, and so lack the heartbeat.
    let denial = Error::denied_kinesis("GetShardIterator");
    stack.world.kinesis_proxy.rule(Rule::on("GetShardIterator").nth(2).answer(denial));
    stack.world.kinesis_proxy.reset_counts();
    stack.assert_passes(&format!("Filter={} Deaggregate=true", TEA.replace("tea", "coffee"))).await;
    assert_eq!(stack.world.kinesis_proxy.count("GetShardIterator"), 1);
}

#[tokio::test]
async fn untried_filter_or_age_limit_asks_only_if_it_or_a_stream_changes() {
    let stack = Stack::start().await;
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.put_record("key", r#"{"product":"tea"}"#).await;
    stack.give("Filter", "FILTER", TEA);
    stack.give_age_limit("3600");
    // Only the attempt with the new settings fails.
    let deny_once = |action: &str| {
        let denial = Error::denied_kinesis(action);
        stack.world.kinesis_proxy.rule(Rule::on(action).answer(denial).once())
    };

    let denial = deny_once("GetShardIterator");
    let passed = stack.assert_passes("Deaggregate=true").await;
    assert!(denial.hits() == 1 && !passed.stdout.contains("The filter matches"), "{passed}");
    deny_once("GetShardIterator");
    stack.assert_asks(&format!("Filter={}", TEA.replace("tea", "milk")), "was not tried").await;
    deny_once("ListShards");
    stack.assert_asks(&format!("{AGE_LIMIT}=7200"), "was not compared with the lag").await;

    let denial = Error::denied_kinesis("ListShards");
    stack.world.kinesis_proxy.rule(Rule::on("ListShards").answer(denial));
    stack.disable_schedule();
    stack.assert_passes("ScheduleState=ENABLED TargetFunctionName=other").await;
    let added = "ScheduleState=ENABLED StreamName=orders,refunds";
    let asked = stack.assert_asks(added, "the filter was not tried on refunds").await;
    assert!(asked.stderr.contains("not compared with the lag of refunds"), "{asked}");
}

#[tokio::test]
async fn role_that_the_operator_cannot_assume_stops_no_other_check() {
    let stack = Stack::start().await;
    stack.give("StreamRoleArn", "STREAM_ROLE_ARN", "arn:aws:iam::111122223333:role/stream");
    stack.give("StreamName", "STREAMS", "");
    stack.give("StreamArn", "STREAMS", &stack.world.kinesis.arn(STREAM));
    stack.add_mapping(STREAM, "other");
    stack.assert_stops("OnFailure=arn:aws:s3:::missing", 2, "was not found").await;
    stack.assert_stops("TargetTimeoutMs=2000", 2, "the handler's timeout is 3 s").await;
    stack.assert_asks("TargetFunctionName=other", "records arrive TWICE").await;
    stack.assert_passes("TargetFunctionName=third").await;
}

/// A record that no run reads can wait a minute for a tick, and so reaches a limit of 60 s.
#[tokio::test]
async fn age_limit_asks_if_the_lag_reaches_it() {
    let stack = Stack::start().await;
    stack.give_age_limit("60");
    stack.assert_asks("StartAt=trim_horizon", "orders is already").await;

    stack.give_age_limit("-1");
    stack.read_a_record().await;
    stack.put_record("key", "{}").await;
    stack.assert_asks(&format!("{AGE_LIMIT}=60"), "orders is already").await;
    stack.assert_passes(&format!("{AGE_LIMIT}=3600")).await;

    // The lag is an old finding, although its figure has grown.
    stack.give_age_limit("60");
    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.assert_passes("StreamName=orders,refunds").await;
    stack.assert_passes(&format!("{AGE_LIMIT}=-1")).await;
}

#[tokio::test]
async fn age_limit_asks_if_polling_a_crash_or_the_schedule_reaches_it() {
    let stack = Stack::start().await;
    stack.give_age_limit("60");
    stack.assert_asks("PollMs=60000", "an idle shard is not read more often").await;
    stack.assert_asks("TargetTimeoutMs=60000", "one crash stops a shard").await;
    stack.assert_asks("StopWhenCaughtUp=true", "records can wait 2m00s for a run").await;

    stack.give_age_limit("3600");
    stack.assert_asks("Schedule='rate(2 hours)'", "records can wait 1h46m for a run").await;
    let nightly = "Schedule='cron(0 2 * * ? *)'";
    stack.assert_asks(nightly, "records can wait that long for a run").await;
    stack.assert_passes("Schedule='cron(0,30 * * * ? *)' StopWhenCaughtUp=true").await;

    stack.scripted_in_shell(&format!("set {nightly} ScheduleState=DISABLED"), 0).await;
    stack.assert_passes(&format!("{AGE_LIMIT}=60 PollMs=60000")).await;
    stack.assert_asks("ScheduleState=ENABLED", "with this Schedule").await;
}

#[tokio::test]
async fn start_in_the_future_asks() {
    let stack = Stack::start().await;
    stack.assert_asks("StartAt=2099-01-01T00:00:00Z", "which is in the future").await;
}

#[tokio::test]
async fn error_about_a_streams_state_only_asks() {
    let stack = Stack::start().await;
    stack.read_a_record().await;
    let asked = stack.assert_asks("Namespace=new", "NAMESPACE has changed").await;
    assert_prints_no_repair(&asked, "NAMESPACE has changed");
    stack.scripted("set Namespace=new --yes", 0).await;
    stack.scripted("check", 5).await;
    stack.assert_passes("TargetFunctionName=other").await;
    stack.scripted("set Namespace=", 0).await;

    stack.world.kinesis.create_stream("refunds", 1).await;
    stack.give("StreamName", "STREAMS", "refunds");
    stack.world.kinesis.delete_stream(STREAM).await;
    // The creation time has whole seconds.
    tokio::time::sleep(secs(1)).await;
    stack.world.kinesis.create_stream(STREAM, 1).await;
    let asked = stack.assert_asks("StreamName=refunds,orders", "deleted and recreated").await;
    assert_prints_no_repair(&asked, "deleted and recreated");
}

#[tokio::test]
async fn handler_with_checkpoints_in_another_table_only_asks() {
    let stack = Stack::start().await;
    let table = "old-LeaseTable-1";
    stack.world.dynamo.create_lease_table(table).await;
    stack.put_record("key", "{}").await;
    stack.tick_with(&[("LEASEHOLD_TABLE", table)]).await;

    let asked = stack.assert_asks("TargetFunctionName=worker", "ANOTHER lease table").await;
    assert_prints_no_repair(&asked, "ANOTHER lease table");
    stack.scripted("set TargetFunctionName=worker --yes", 0).await;
    stack.assert_passes(&format!("ExistingLeaseTable={table}")).await;
}

#[tokio::test]
async fn tables_new_stream_can_be_set_before_its_reset() {
    let mut stack = Stack::start().await;
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    stack.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url());
    let old = service.enable("items", 1);
    old.put(json!({ "id": { "S": "a" } }));
    stack.tick_with(&[("LEASEHOLD_STREAMS", &old.stream_arn())]).await;
    old.disable();

    let to_old = format!("StreamName= SourceTable={}", old.stream_arn());
    assert_prints_no_repair(&stack.assert_asks(&to_old, "is DISABLED").await, "is DISABLED");

    stack.give_table_stream(&old.stream_arn());
    let to_new = format!("SourceTable={}", service.enable("items", 1).stream_arn());
    stack.assert_passes(&to_new).await;
    old.remove_stream();
    assert_prints_no_repair(&stack.assert_asks(&to_new, "its rows in").await, "its rows in");
    stack.scripted(&format!("set {to_new} --yes"), 0).await;
}

#[tokio::test]
async fn warning_of_existing_items_prints_no_backfill() {
    let mut stack = Stack::start().await;
    let dynamo = stack.world.dynamo.url();
    stack.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", dynamo);
    let dynamo = &stack.world.dynamo;
    dynamo.create_table_with_stream("items", "id").await;
    dynamo
        .put_items("items", &[[("id".to_owned(), AttributeValue::S("a".to_owned()))].into()])
        .await;
    dynamo.create_table("counts", "id", None).await;

    let change = "StreamName= SourceTable=items TransactionTables=counts";
    assert_prints_no_repair(&stack.assert_asks(change, "items has items").await, "items has items");
    stack.scripted(&format!("set {change} --yes"), 0).await;
    assert!(stack.scripted("check", 0).await.stderr.contains("backfill --apply"));
}

#[tokio::test]
async fn unrelated_change_calls_no_stream_or_table() {
    let stack = Stack::start().await;
    stack.give("Filter", "FILTER", TEA);
    stack.give("ParallelizationFactor", "PARALLELIZATION_FACTOR", "4");
    stack.give("StreamRoleArn", "STREAM_ROLE_ARN", "arn:aws:iam::111122223333:role/stream");
    stack.give_age_limit("3600");
    stack.scripted("set BatchSize=500", 0).await;
    assert_eq!(stack.state().other_calls, [""; 0]);

    stack.give("StreamRoleArn", "STREAM_ROLE_ARN", "");
    stack.scripted("set BatchSize=400", 0).await;
    assert_eq!(stack.state().other_calls, [""; 0]);
    for proxy in [&stack.world.kinesis_proxy, &stack.world.dynamo_proxy] {
        assert!(proxy.counts().is_empty(), "{:?}", proxy.counts());
    }
}

#[tokio::test]
async fn unfinished_checks_ask_and_show_their_progress() {
    let stack = Stack::start().await;
    stack.world.kinesis_proxy.rule(Rule::any().hang());
    // The tests' terminal is a dumb one, which shows no progress.
    let tool = "env TERM=xterm leasehold --function reader";
    let line = format!("{tool} set StreamName=refunds ReportBatchItemFailures=false");
    let agreed = agreeing(stack.shell(&line), 0).await;
    for part in ["Checking the change", "the checks are unfinished after 30 s", "count as handled"]
    {
        assert!(agreed.stderr.contains(part), "{agreed}");
    }
    assert_eq!(agreed.questions.len(), 1, "{agreed}");
    assert_eq!(stack.state().parameters["StreamName"], "refunds");
}
