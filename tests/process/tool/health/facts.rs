//! The facts that an owner stores. None is a problem.

use aws_sdk_dynamodb::types::AttributeValue::S;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::target::Reply;

use super::*;
use crate::processes::{self, LONG_MARGIN};

impl Probe {
    /// Waits until the first shard's `field` is set, and asserts that the text has `part` and nothing is wrong.
    /// Returns the field.
    async fn shows(&self, field: &str, part: &str) -> Value {
        let mut status = self.until(field, |status| is_set(status, field)).await;
        assert!(kinds(&status).is_empty(), "{status:#}");
        let text = self.text().await;
        assert!(text.contains(part), "{part}: {text}");
        status["shards"][0][field].take()
    }

    async fn stops_showing(&self, field: &str) {
        self.until(&format!("end of {field}"), |status| !is_set(status, field)).await;
    }
}

fn is_set(status: &Value, field: &str) -> bool {
    !matches!(status["shards"][0][field], Value::Null | Value::Bool(false))
}

#[tokio::test]
async fn wait_for_a_crashed_owners_call_is_shown() {
    let world = world(1).await;
    let expiry = now_ms() - 2_000;
    let crashed = [("lease_owner", S("crashed".into())), ("lease_expiry", N(expiry.to_string()))];
    edit_row(&world, &row_key(SHARD), crashed).await;
    let target = Target::start(|_| Reply::ok(Value::Null)).await;
    let function = reader_of(&world, &target).env("LEASEHOLD_TARGET_TIMEOUT_MS", "300000");
    let function = function.spawn().await;
    begin_run(&function, "next");

    let probe = Probe::of(&world);
    let end = probe.shows("waits_until", "s for an earlier call").await.as_i64().unwrap();
    assert!((290_000..330_000).contains(&(end - expiry)), "{end} {expiry}");
}

#[tokio::test]
async fn wait_after_a_lost_reply_is_shown() {
    let world = world(1).await;
    put(&world, 1).await;
    let target = Target::start(|_| Reply::ok(Value::Null)).await;
    let lambda = leasehold_testkit::proxy::FaultProxy::start(&target.url()).await;
    lambda.rule(Rule::any().drop_reply());
    let function = reader_of(&world, &target)
        .env("LEASEHOLD_TARGET_TIMEOUT_MS", "300000")
        .env("AWS_ENDPOINT_URL_LAMBDA", lambda.url());
    let function = function.spawn().await;
    begin_run(&function, "run");
    Probe::of(&world).shows("waits_until", "s for an earlier call").await;
}

#[tokio::test]
async fn throttled_reads_are_shown_after_ten_seconds_until_one_succeeds() {
    let world = world(1).await;
    world.kinesis_proxy.rule(Rule::on("GetRecords").answer(Error::throttled_kinesis()));
    let function = reader(&world).spawn().await;
    begin_run(&function, "run");

    let probe = Probe::of(&world);
    let since = probe.shows("throttled_since", "reads throttled for ").await.as_i64().unwrap();
    // The table's clock has whole seconds.
    assert!(now_ms() - since >= 9_000);
    world.kinesis_proxy.clear();
    probe.stops_showing("throttled_since").await;
}

#[tokio::test]
async fn shard_that_is_polled_despite_fan_out_is_shown() {
    let world = world(1).await;
    let consumer = world.kinesis.register_consumer(STREAM, "app").await;
    world.kinesis_proxy.rule(Rule::on("SubscribeToShard").answer(Error::internal_kinesis()));
    let function = reader(&world).env("LEASEHOLD_CONSUMER", consumer).spawn().await;
    begin_run(&function, "run");
    Probe::of(&world).shows("polled", "polled").await;
}

#[tokio::test]
async fn filters_verdicts_are_those_of_the_last_lease() {
    let world = world(1).await;
    for kind in ["view", "buy", "view"] {
        processes::put(&world, json!({ "kind": kind }).to_string().as_bytes()).await;
    }
    let function = reader(&world).env("LEASEHOLD_FILTER", r#"{"data":{"kind":["buy"]}}"#);
    let function = function.envs([LONG_MARGIN]).spawn().await;
    catch_up(&function).await.unwrap();
    let probe = Probe::of(&world);
    let tally = probe.shows("filter", "the filter matched 1 of 3 records in ").await;
    assert_eq!((&tally["matched"], &tally["dropped"]), (&json!(1), &json!(2)));
    assert!(!probe.text().await.contains("pause"));

    begin_run(&function, "next");
    holds(&world, "next", 1).await;
    assert!(!is_set(&probe.json().await, "filter"), "that was an earlier owner's");
    processes::put(&world, br#"{"kind": "view"}"#).await;
    probe.shows("filter", "the filter matched 0 of 1 record in ").await;
    probe.shows("filter", "if it is wrong, pause before you correct it").await;
}

#[tokio::test]
async fn commits_do_not_hide_the_facts() {
    let world = world(1).await;
    world.dynamo.create_table("totals", "id", None).await;
    let write = json!({ "Put": { "TableName": "totals", "Item": { "id": { "S": "a" } } } });
    let target = Target::start(move |_| Reply::ok(json!({ "TransactItems": [write] }))).await;
    let function = reader_of(&world, &target)
        .env("LEASEHOLD_TRANSACTION_TABLES", "totals")
        .env("LEASEHOLD_FILTER", r#"{"data":{"kind":["buy"]}}"#);
    let function = function.spawn().await;
    begin_run(&function, "run");
    let buy = async || processes::put(&world, br#"{"kind": "buy"}"#).await;
    buy().await;
    let probe = Probe::of(&world);
    probe.shows("filter", "the filter matched 1 of 1 record").await;

    for _ in 0..3 {
        let sequence = buy().await;
        let is_committed = async || {
            let row = world.dynamo.row(TABLE, &row_key(SHARD)).await.unwrap();
            processes::text(&row, "checkpoint") == Some(&sequence)
        };
        wait::until("a commit", is_committed).await;
        assert!(is_set(&probe.json().await, "filter"));
    }
    assert!(world.dynamo_proxy.count("TransactWriteItems") > 0);
}

#[tokio::test]
async fn open_window_is_shown() {
    let world = world(1).await;
    let target = Target::start(|_| Reply::ok(json!({ "state": { "total": 7 } }))).await;
    let function = reader_of(&world, &target).env("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900");
    let function = function.spawn().await;
    // A window that ended now would never be seen open.
    wait::until("a window with time left", async || now_ms() % 900_000 < 840_000).await;
    put(&world, 1).await;
    begin_run(&function, "run");

    let window = Probe::of(&world).shows("window", ":00Z, state 11 B").await;
    let end = (now_ms() / 900_000 + 1) * 900_000;
    assert_eq!(window, json!({ "end": end, "state_bytes": 11 }));
}
