//! §check-samples-the-filter

use leasehold::Aggregate;
use leasehold::time::Timestamp;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::streams::{Options, Streams};
use serde_json::json;

use super::*;
use crate::processes::{final_output, now_ms, put, secs};

const FILTER: &str = "LEASEHOLD_FILTER";
const START_AT: &str = "LEASEHOLD_START_AT";
const SALES: &str = r#"{"data":{"type":["sale"]}}"#;
const SALE: &str = r#"{"type":"sale","card":"secret"}"#;
const VIEW: &str = r#"{"type":"view","card":"secret"}"#;
const MALFORMED: &str = r#"{"type":"sale","card":"secret","cents":NaN}"#;
const NO_MATCH: &str = "warning: the filter matches no sampled record";

fn filtering(world: &World) -> Tool {
    Tool::of(world).with(FILTER, SALES)
}

/// All that `check` prints, which must have no payload.
async fn check(tool: &Tool, options: &str, code: i32) -> String {
    let printed = tool.run(&format!("check {options}"), code).await.concat();
    assert!(!printed.contains("secret"), "{printed}");
    printed
}

#[track_caller]
fn assert_has(printed: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| printed.contains(part)), "{parts:?}: {printed}");
}

#[tokio::test]
async fn check_counts_matches_and_warns_of_none() {
    let world = world(1).await;
    let tool = filtering(&world);
    let printed = check(&tool, "", 0).await;
    assert_has(&printed, &["The filter was not tried on orders: no recent record was found.\n"]);
    assert!(!printed.contains("warning"), "{printed}");

    put(&world, VIEW.as_bytes()).await;
    assert_has(&check(&tool, "", 0).await, &["matches 0 of 1 record of orders", NO_MATCH]);

    put(&world, SALE.as_bytes()).await;
    world.kinesis_proxy.record(true);
    let printed = check(&tool, "", 0).await;
    assert_has(&printed, &["The filter matches 1 of 2 records of orders, from 20"]);
    assert!(!printed.contains("warning"), "{printed}");
    // An older start would raise the stream's iterator age.
    let calls = world.kinesis_proxy.take_log();
    let mut starts = calls.iter().filter(|call| call.operation == "GetShardIterator");
    assert!(starts.all(|call| is_recent(&call.body)), "{calls:?}");

    put(&world, b"secret text").await;
    let [lines, notices] = tool.run("check --json", 0).await;
    let lines = Vec::from_iter(lines.lines().map(|it| serde_json::from_str::<Value>(it).unwrap()));
    assert!(lines.iter().all(|line| line["result"] == "ok"), "{lines:?}");
    let read = lines.iter().find(|line| line["action"] == "kinesis:GetRecords").unwrap();
    assert_eq!(read["filter"], json!({ "sampled": 3, "matched": 1, "unreadable": 1 }));
    assert_has(&notices, &["would drop 1 sampled record of orders whose payload is not JSON"]);
}

fn is_recent(request: &Value) -> bool {
    request["Timestamp"].as_f64().is_some_and(|time| time > now_ms() as f64 / 1_000.0 - 600.0)
}

#[tokio::test]
async fn quiet_stream_is_sampled_further_back_and_in_parents() {
    let world = world(1).await;
    put(&world, SALE.as_bytes()).await;
    world.kinesis.split(STREAM, SHARD).await;
    assert_has(&check(&filtering(&world), "", 0).await, &["matches 1 of 1 record"]);

    put(&world, VIEW.as_bytes()).await;
    let hide_the_last_minute = |request: &mut Value| request["ShardIteratorType"] = "LATEST".into();
    let rule = Rule::on("GetShardIterator").matching(is_recent);
    world.kinesis_proxy.rule(rule.change_request(hide_the_last_minute));
    assert_has(&check(&filtering(&world), "", 0).await, &["matches 1 of 2 records"]);
}

#[tokio::test]
async fn check_fails_while_an_unreadable_record_would_block_its_shard() {
    let world = world(1).await;
    let queue = "--on-failure arn:aws:sqs:us-east-1:123456789012:failed";
    let sqs = serve(axum::Router::new().fallback(async || "{}")).await;
    let tool = filtering(&world).with("AWS_ENDPOINT_URL_SQS", sqs).with(START_AT, "trim_horizon");
    put(&world, SALE.as_bytes()).await;
    let sequence = put(&world, MALFORMED.as_bytes()).await;
    let blocks = format!("Record {sequence} of {SHARD} would block its shard: the filter cannot");
    for options in ["", "--on-failure discard"] {
        assert_has(&check(&tool, options, 2).await, &["matches 1 of 2", &blocks]);
    }
    assert_has(&check(&tool, queue, 0).await, &["warning: 1 sampled", "would go to OnFailure"]);

    let reader = appending(&world, "/dev/null".as_ref()).env(FILTER, SALES).spawn().await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
    let is_blocked = async || {
        tokio::time::sleep(STATUS_PAUSE).await;
        tool.ok("status").await.contains("BLOCKED")
    };
    wait::until("a blocked shard", is_blocked).await;
    final_output(&reader).await;
    let inspected = tool.run("inspect 0", 0).await.concat();
    assert_has(
        &inspected,
        &["the filter cannot read a record.", "set --wait Filter=", "to save this record"],
    );

    let folder = tempfile::tempdir().unwrap();
    tool.ok(&format!("skip 0 --output {}", folder.path().join("skipped").display())).await;
    assert_has(&check(&tool, "", 0).await, &["warning: 1 sampled", "is before the checkpoint"]);

    let too_large = format!("{MALFORMED}{}", " ".repeat(300_000));
    put(&world, too_large.as_bytes()).await;
    let topic = "--on-failure arn:aws:sns:us-east-1:123456789012:failed";
    let published = "<PublishResponse><PublishResult></PublishResult></PublishResponse>";
    let sns = serve(axum::Router::new().fallback(async move || published)).await;
    let tool = tool.with("AWS_ENDPOINT_URL_SNS", sns);
    assert_has(&check(&tool, topic, 2).await, &["would block its shard"]);
}

#[tokio::test]
async fn start_decides_whether_a_malformed_record_blocks_a_new_reader() {
    let world = world(1).await;
    let from = |start: &str| filtering(&world).with(START_AT, start);
    let is_before = "is before the checkpoint or the start";
    let earlier = Timestamp::from_millis(now_ms() - 60_000);
    for _ in 0..9 {
        put(&world, MALFORMED.as_bytes()).await;
    }
    assert_has(&check(&filtering(&world), "", 0).await, &[is_before]);
    put(&world, MALFORMED.as_bytes()).await;
    assert_has(&check(&filtering(&world), "", 2).await, &["a new one like it would block"]);

    put(&world, SALE.as_bytes()).await;
    let later = Timestamp::from_millis(now_ms() + 1_000);
    for start in ["latest", &later.to_string()] {
        assert_has(&check(&from(start), "", 0).await, &[is_before]);
    }
    for start in ["trim_horizon", &earlier.to_string()] {
        assert_has(&check(&from(start), "", 2).await, &["would block its shard"]);
    }

    // The first run fixes what `latest` means, also for a shard that it does not reach.
    for (opened_at, code) in [(earlier, 2), (later, 0)] {
        let opened_at =
            aws_sdk_dynamodb::types::AttributeValue::N(opened_at.as_millis().to_string());
        world.dynamo.put_row(TABLE, STREAM, [("opened_at".to_owned(), opened_at)].into()).await;
        check(&from("latest"), "", code).await;
    }

    // A run from the horizon has blocked before its first checkpoint, and a later start is deployed.
    let since = aws_sdk_dynamodb::types::AttributeValue::N("0".to_owned());
    let key = format!("{STREAM}:{SHARD}");
    world.dynamo.put_row(TABLE, &key, [("since".to_owned(), since)].into()).await;
    assert_has(&check(&from(&later.to_string()), "", 0).await, &[is_before]);

    // `latest` does not move a started shard (§checkpoint-wins).
    assert_has(&check(&from("latest"), "", 2).await, &["would block its shard"]);

    // A tool that does not know the setting goes by the row.
    assert_has(&check(&filtering(&world), "", 2).await, &["would block its shard"]);

    // A reset overrides the setting.
    from("latest").ok("reset --to trim_horizon --apply --yes").await;
    assert_has(&check(&from(&later.to_string()), "", 2).await, &["would block its shard"]);
    assert_has(&check(&from("latest"), "", 2).await, &["would block its shard"]);
}

#[tokio::test]
async fn summary_has_the_first_and_last_time_of_the_sample() {
    let world = world(1).await;
    let first = put(&world, SALE.as_bytes()).await;
    put(&world, VIEW.as_bytes()).await;
    let make_old = move |page: &mut Value| {
        for record in page["Records"].as_array_mut().unwrap() {
            let is_first = record["SequenceNumber"] == first;
            let arrival = if is_first { 1_700_000_000.25 } else { 1_700_003_600.75 };
            record["ApproximateArrivalTimestamp"] = json!(arrival);
        }
    };
    world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(make_old));
    let period = "2 records of orders, from 2023-11-14T22:13:20Z to 2023-11-14T23:13:20Z.\n";
    assert_has(&check(&filtering(&world), "", 0).await, &[period]);
}

#[tokio::test]
async fn check_fails_if_all_records_are_unreadable_and_already_handled() {
    let world = world(1).await;
    put(&world, b"\x1f\x8b\x08secret").await;
    assert_eq!(handled(&world).await.len(), 1);
    assert_has(&check(&filtering(&world), "", 2).await, &["would block", "compressed"]);
}

#[tokio::test]
async fn aggregates_are_sampled_as_the_reader_would_see_them() {
    let world = world(1).await;
    put(&world, &Aggregate::default().user("a", SALE).user("b", VIEW).seal()).await;
    let lambda = serve(axum::Router::new().fallback(async || r#"{"Timeout":3}"#)).await;
    let tool = filtering(&world)
        .with("AWS_ENDPOINT_URL_LAMBDA", lambda)
        .with("LEASEHOLD_HANDLER", "lambda:totals")
        .with("LEASEHOLD_TARGET_TIMEOUT_MS", 3_000);
    let choosing = |mode| tool.clone().with("LEASEHOLD_DEAGGREGATE", mode);

    assert_has(
        &check(&tool, "", 2).await,
        &["block their shards. First pause, and repair any parked keys. Then set Deaggregate"],
    );
    assert_has(&check(&choosing(true), "", 0).await, &["matches 1 of 2 records"]);
    let printed = check(&choosing(false), "", 0).await;
    assert_has(&printed, &["matches 1 of 1", "the handler gets all their user records"]);
}

#[tokio::test]
async fn tables_changes_are_sampled() {
    let world = world(1).await;
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    let table = service.enable("orders", 1);
    let tool = Tool(world.env(&table.stream_arn(), TABLE))
        .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
        .with(FILTER, r#"{"dynamodb.Keys.id.S":["a"]}"#);
    let item = |id| json!({ "id": { "S": id }, "card": { "S": "secret" } });
    table.put(item("b"));
    table.roll_over(&table.open_shards()[0]);
    assert_has(&check(&tool, "", 0).await, &["matches 0 of 1 record", NO_MATCH]);

    // Only the newest changes of a shard count.
    for id in ["b"; 600].into_iter().chain(["a"]) {
        table.put(item(id));
    }
    assert_has(&check(&tool, "--json", 0).await, &[" of 500 records", r#""sampled":500"#]);
}

#[tokio::test]
async fn sample_is_bounded() {
    let world = world(40).await;
    Producer::new(world.kinesis.client(), STREAM).keys(1_000).put(25_000).await;
    let tool = Tool::of(&world).with(FILTER, r#"{"partitionKey":[{"exists":true}]}"#);
    world.kinesis_proxy.reset_counts();
    assert_has(&check(&tool, "", 0).await, &["The filter matches", "The sample leaves out"]);
    assert!(world.kinesis_proxy.count("GetShardIterator") < 40);
}

#[tokio::test]
async fn sample_leaves_a_live_reader_its_quota() {
    let world = world(1).await;
    let mut producer = Producer::new(world.kinesis.client(), STREAM).size(20_000);
    producer.put(100).await;
    let reader = appending(&world, "/dev/null".as_ref()).spawn().await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
    world.kinesis_proxy.reached("GetRecords", 6).await;

    let throttle = world.kinesis_proxy.rule(Rule::read_limit(5));
    world.kinesis_proxy.record(true);
    let tool = Tool::of(&world).with(FILTER, r#"{"partitionKey":[{"exists":true}]}"#);
    assert_has(&check(&tool, "", 0).await, &["The filter matches"]);
    let calls = world.kinesis_proxy.take_log();
    assert!(calls.iter().all(|call| call.status != Some(400)), "{calls:?}");
    throttle.remove();
    final_output(&reader).await;
}

#[tokio::test]
async fn failed_sample_is_not_taken_for_an_empty_stream() {
    let world = world(1).await;
    put(&world, SALE.as_bytes()).await;
    let tool = filtering(&world);
    let not_tried = "warning: the filter was not tried on orders: ";

    // The first read is that of the permissions.
    let after_the_first = [&[false][..], &[true; 100]].concat();
    let rule = Rule::on("GetRecords").pattern(&after_the_first).answer(Error::throttled_kinesis());
    let throttle = world.kinesis_proxy.rule(rule);
    assert_has(&check(&tool, "", 0).await, &[not_tried]);
    // Five seconds at two reads a second, and the first read.
    assert!(world.kinesis_proxy.count("GetRecords") <= 12);
    throttle.remove();

    world.kinesis_proxy.rule(Rule::on("GetRecords").answer(Error::denied_kinesis("GetRecords")));
    assert_has(&check(&tool, "", 4).await, &[not_tried, "not permitted: kinesis:GetRecords"]);
}
