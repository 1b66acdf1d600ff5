//! An earlier release opens a row in which this one has stored a shard's pace (§lag-is-measured).

use aws_sdk_dynamodb::types::AttributeValue::{M, N, S};
use leasehold_testkit::{child, wait};

use super::*;
use crate::processes::{LONG_MARGIN, now_ms, put};

const STORED_ROWS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/v19/pace-rows.json");

fn attributes(members: &Value) -> Row {
    let attribute = |json: &Value| match (json["S"].as_str(), json["N"].as_str()) {
        (Some(text), _) => S(text.to_owned()),
        (_, Some(number)) => N(number.to_owned()),
        _ => M(attributes(&json["M"])),
    };
    members
        .as_object()
        .unwrap()
        .iter()
        .map(|(name, json)| (name.clone(), attribute(json)))
        .collect()
}

/// Stores the fixture's row, with a `checkpoint` of this stream and a lease that ends at `expiry`.
async fn put_row(world: &World, checkpoint: &str, expiry: i64) {
    let mut rows: Value = serde_json::from_slice(&std::fs::read(STORED_ROWS).unwrap()).unwrap();
    let row = &mut rows["behind: shard"];
    assert!(row["owner_notes"]["M"]["pace"]["S"].is_string(), "{row}");
    row["owner_notes"]["M"]["expiry"]["N"] = json!(expiry.to_string());
    row["lease_expiry"]["N"] = json!(expiry.to_string());
    row["checkpoint"]["S"] = json!(checkpoint);
    row["resume"]["M"]["checkpoint"]["S"] = json!(checkpoint);
    // A further note shows whether the earlier release still reads the notes that it knows.
    row["owner_notes"]["M"]["polled"] = json!({ "N": "1" });
    row["checkpoint_at"]["N"] = json!((now_ms() - 1_200_000).to_string());
    world.dynamo.put_row(TABLE, &format!("{STREAM}:shardId-000000000000"), attributes(row)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the binaries of an earlier release: make upgrade"]
async fn earlier_release_shows_and_continues_a_row_with_a_pace() {
    let world = processes::world(1).await;
    let done = put(&world, b"done").await;
    put(&world, b"left").await;

    put_row(&world, &done, now_ms() + 3_600_000).await;
    let mut status = child::command(old_binary("OLD_TOOL"));
    status.envs(world.env(STREAM, TABLE)).args(["status", "--json"]);
    let output = wait::output(status).await;
    let status: Value = serde_json::from_slice(&output.stdout).expect("a status");
    assert_eq!(status["shards"][0]["state"], "held", "{status:#}");
    assert_eq!(status["shards"][0]["polled"], true, "{status:#}");
    assert_eq!(status["problems"][0]["kind"], "lag", "{status:#}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("owner_notes"), "{output:?}");

    put_row(&world, &done, now_ms() - 60_000).await;
    let function = world.function(old_binary("OLD_PROCESSOR"), STREAM, TABLE);
    let function = function.env("LEASEHOLD_HANDLER", "count").envs([LONG_MARGIN]).spawn().await;
    let once = Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900));
    let summary = function.invoke(once).await.expect("the run succeeds");
    let log = processes::final_output(&function).await;
    assert!(!log.contains("invalid_row") && !log.contains("attribute_ignored"), "{log}");
    processes::assert_read(&summary, 1);
}
