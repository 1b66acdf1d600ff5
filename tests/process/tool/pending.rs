//! How the commands show a pending call. `src/cli/operator/tests/pending.rs` has the runs that report one.

use aws_sdk_dynamodb::types::AttributeValue::{M, N, S};
use serde_json::json;

use super::health::Probe;
use super::*;
use crate::processes::{self, now_ms};

const RELEASE: &str = "`leasehold release 0 --force`";

#[tokio::test]
async fn a_pending_call_is_shown_but_is_no_blockage() {
    let world = world(1).await;
    processes::put(&world, b"of another lane").await;
    let sequence = processes::put(&world, b"unanswered").await;
    let call = [
        ("since", N((now_ms() - 125_000).to_string())),
        ("first", S(sequence.clone())),
        ("records", N("3".into())),
        ("counter", N("7".into())),
    ];
    let row = [
        ("pending_call", M(call.map(|(name, value)| (name.to_owned(), value)).into())),
        ("lease_owner", S("reader".into())),
        ("lease_expiry", N((now_ms() + 3_600_000).to_string())),
        ("lease_counter", N("7".into())),
    ];
    let row = row.map(|(name, value)| (name.to_owned(), value)).into();
    world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row).await;
    let tool = Tool::of(&world);

    let status = tool.ok("status").await;
    let probe = Probe::new(&tool, "");
    probe.assert_has("pending", "1 shard with a PENDING call: see `leasehold inspect 0`").await;
    probe.assert_has("pending", r#"See "A call that hangs" in docs/repairs.md"#).await;
    let line = status.lines().last().unwrap();
    assert!(line.contains(" pending ") && line.contains("no progress for "), "{status}");

    let json: Value = serde_json::from_str(&tool.ok("status --json").await).unwrap();
    let shard = &json["shards"][0];
    assert_eq!((&shard["state"], &shard["blocked"]), (&json!("pending"), &Value::Null));
    assert_eq!(shard["pending"]["first"], sequence);
    assert_eq!(shard["pending"]["records"], 3);

    let [shown, note] = tool.run("inspect 0", 0).await;
    assert!(shown.contains("has a pending call") && shown.contains("3 records"), "{shown}");
    assert!(shown.contains("unanswered") && !shown.contains("another lane"), "{shown}");
    assert!(note.contains(RELEASE) && note.contains("TargetTimeoutMs"), "{note}");
    assert_eq!(sequences(&tool.ok("inspect 0 --json").await), [sequence]);
    let next = tool.ok("inspect 0 --records 1").await;
    assert!(next.contains("has a pending call") && next.contains("another lane"), "{next}");

    tool.fails("skip 0", 5, RELEASE).await;
    tool.fails("pause --wait --timeout 1", 5, &format!("`leasehold release {SHARD} --force`"))
        .await;

    tool.ok("release 0 --force --yes").await;
    probe.assert_lacks("pending").await;
}
