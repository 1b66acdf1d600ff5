//! Invalid rows, end to end. The real binary names the table, key and attribute, continues with the
//! other shards, and leaves the row unchanged (§invalid-row-skipped).

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use crate::processes::{STREAM, TABLE, now_ms, writes};
use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::World;
use leasehold_testkit::deliveries::Log;
use leasehold_testkit::dynamo::Row;
use leasehold_testkit::function::Function;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::{Invocation, InvocationError};
use leasehold_testkit::wait::until;
use serde_json::Value;

fn s(text: &str) -> AttributeValue {
    AttributeValue::S(text.to_owned())
}

fn n(number: i64) -> AttributeValue {
    AttributeValue::N(number.to_string())
}

/// A shard's row with these attributes, and one that leasehold does not know.
fn row(attributes: &[(&str, AttributeValue)]) -> Row {
    let named = |(name, value): &(&str, AttributeValue)| ((*name).to_owned(), value.clone());
    attributes.iter().map(named).chain([("theirs".to_owned(), s("x"))]).collect()
}

/// Invalid rows, each with the attribute that its error must name.
fn invalid_rows() -> Vec<(&'static str, Row)> {
    let expired = ("lease_expiry", n(now_ms() - 60_000));
    vec![
        ("checkpoint", row(&[("lease_counter", n(7)), ("checkpoint", n(12))])),
        ("checkpoint", row(&[("lease_counter", n(7)), ("checkpoint", s("TRIM_HORIZON"))])),
        ("lease_expiry", row(&[("lease_owner", s("someone")), ("lease_counter", n(7))])),
        ("lease_owner", row(&[("lease_owner", s("")), expired.clone(), ("lease_counter", n(7))])),
        ("lease_counter", row(&[("lease_counter", s("seven"))])),
    ]
}

/// A stream with `invalid` shards to corrupt and as many good ones, all with records. Also returns
/// the row keys of both groups.
async fn world(invalid: usize) -> (World, Vec<String>, Vec<String>) {
    let world = crate::processes::world(2 * invalid).await;
    Producer::new(world.kinesis.client(), STREAM).keys(200).put(2_000).await;
    let shards = world.kinesis.shard_ids(STREAM).await;
    let mut keys: Vec<String> = shards.iter().map(|shard| format!("{STREAM}:{shard}")).collect();
    let good = keys.split_off(invalid);
    (world, keys, good)
}

async fn stored(world: &World, key: &str) -> Row {
    world.dynamo.row(TABLE, key).await.expect("the row")
}

/// A shard's error in the summary.
fn error_of(error: &InvocationError, key: &str) -> String {
    let (_, summary) = error.message.split_once("\nsummary: ").expect("a summary");
    let summary: Value = serde_json::from_str(summary).expect("JSON");
    let shards = summary["shards"].as_array().expect("shards");
    let of_key = |shard: &&Value| key.ends_with(shard["shard"].as_str().unwrap_or("?"));
    let shard = shards.iter().rfind(of_key).expect("the shard");
    assert_eq!(shard["outcome"], "failed", "{shard:#}");
    shard["error"].as_str().expect("an error").to_owned()
}

fn assert_named(error: &InvocationError, key: &str, attribute: &str) {
    let text = error_of(error, key);
    for name in [TABLE, key, attribute] {
        assert!(text.contains(name), "{name} is not named: {text}");
    }
}

/// The shard id in a row key.
fn shard_of(key: &str) -> &str {
    key.rsplit(':').next().unwrap_or_default()
}

/// Asserts that all of a shard's records were handled, and that it was released.
async fn assert_done(world: &World, log: &Log, key: &str) {
    let shard = shard_of(key);
    let there = world.kinesis.records(STREAM).await[shard].len();
    let handled = log.deliveries.iter().filter(|delivery| delivery.shard == shard);
    let handled = handled.map(|delivery| &delivery.sequence).collect::<BTreeSet<_>>().len();
    assert!(there > 20, "{shard} has its records");
    assert_eq!(handled, there, "{shard}");
    let row = stored(world, key).await;
    assert!(row.contains_key("checkpoint") && !row.contains_key("lease_owner"), "{row:?}");
}

/// Writes the invalid rows, and returns them as stored.
async fn put_invalid(world: &World, keys: &[String], invalid: &[(&str, Row)]) -> Vec<Row> {
    let mut before = Vec::new();
    for (key, (_, row)) in keys.iter().zip(invalid) {
        world.dynamo.put_row(TABLE, key, row.clone()).await;
        before.push(stored(world, key).await);
    }
    before
}

/// Asserts that each invalid row is reported, and still equals `before`.
async fn assert_named_and_left_alone(
    world: &World,
    error: &InvocationError,
    keys: &[String],
    invalid: &[(&str, Row)],
    before: Vec<Row>,
) {
    for ((key, (attribute, _)), before) in keys.iter().zip(invalid).zip(before) {
        assert_named(error, key, attribute);
        assert_eq!(stored(world, key).await, before, "{key} was written to");
    }
}

/// Stops a function once it has logged each of the `bad` rows, and the `good` ones have reached their last records.
async fn stop_when_done(world: &World, function: &Function, bad: &[String], good: &[String]) {
    for key in bad {
        assert!(function.printed(key).await, "{}", function.output());
    }
    let records = world.kinesis.records(STREAM).await;
    for key in good {
        let last = &records[shard_of(key)].last().expect("a record").sequence_number;
        let is_done = async || {
            let row = world.dynamo.row(TABLE, key).await;
            row.is_some_and(|row| row.get("checkpoint") == Some(&s(last)))
        };
        until(format!("the last checkpoint in {key}"), is_done).await;
    }
    function.terminate();
}

async fn assert_others_done(world: &World, output: &Path, good: &[String]) {
    let log = Log::read(output).unwrap();
    for key in good {
        assert_done(world, &log, key).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rows_are_reported_and_other_shards_are_read() {
    let invalid = invalid_rows();
    let (world, keys, good) = world(invalid.len()).await;
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("out.jsonl");
    let before = put_invalid(&world, &keys, &invalid).await;
    let function = crate::processes::appending(&world, &output).spawn().await;
    let run = function.invoke(Invocation::default());
    stop_when_done(&world, &function, &keys, &good).await;
    let error = run.await.unwrap_err();
    assert_named_and_left_alone(&world, &error, &keys, &invalid, before).await;
    assert_others_done(&world, &output, &good).await;
    let tried = writes(&world.dynamo_proxy.take_log());
    let is_invalid = |shard: &str| keys.iter().any(|key| shard_of(key) == shard);
    assert!(
        !tried.iter().any(|write| is_invalid(&write.shard)),
        "no write was even attempted: {tried:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_corrupted_mid_run_are_not_overwritten() {
    let counted = |row: Row| {
        let mut row: HashMap<_, _> = row;
        row.insert("lease_counter".to_owned(), n(700));
        row
    };
    let invalid: Vec<_> = invalid_rows()
        .into_iter()
        .map(|(attribute, row)| match attribute {
            "lease_counter" => (attribute, row),
            _ => (attribute, counted(row)),
        })
        .collect();
    let (world, keys, good) = world(invalid.len()).await;
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("out.jsonl");
    let function = crate::processes::appending(&world, &output).spawn().await;
    let run = function.invoke(Invocation::default());
    // Wait until the run holds every shard and has stored a checkpoint.
    for key in keys.iter().chain(&good) {
        let has_written = async || {
            let row = world.dynamo.row(TABLE, key).await;
            row.is_some_and(|row| row.contains_key("checkpoint"))
        };
        until(format!("a checkpoint in {key}"), has_written).await;
    }
    let before = put_invalid(&world, &keys, &invalid).await;
    Producer::new(world.kinesis.client(), STREAM).keys(200).put(1_000).await;
    stop_when_done(&world, &function, &keys, &good).await;
    let error = run.await.unwrap_err();
    assert_named_and_left_alone(&world, &error, &keys, &invalid, before).await;
    assert_others_done(&world, &output, &good).await;
}
