//! An earlier release redrives a kept file that has `batchEndSequenceNumber` (§redrive-not-overtaken).

use leasehold_testkit::{child, wait};

use super::*;

/// Has the records c and d, which were given up with transactions.
const KEPT: &str = include_str!("../../stored/v19/kept-with-batch-end.jsonl");

/// The stream that the file names. The emulator has another account.
const STORED_ARN: &str = "arn:aws:kinesis:us-east-1:123456789012:stream/orders";

/// That release does not go by the batch's end, so it needs `--out-of-order`.
#[tokio::test]
#[ignore = "needs the tool of an earlier release: make upgrade"]
async fn earlier_release_redrives_a_kept_file_that_has_its_batchs_end() {
    let world = processes::world(1).await;
    let folder = tempfile::tempdir().unwrap();
    let kept = KEPT.replace(STORED_ARN, &world.kinesis.arn(STREAM));
    std::fs::write(folder.path().join("kept"), kept).unwrap();

    let mut tool = child::command(old_binary("OLD_TOOL"));
    tool.envs(world.env(STREAM, TABLE)).current_dir(&folder);
    tool.args(["redrive", "--from", "kept", "--apply", "--out-of-order", "--unconfirmed", "apply"]);
    tool.args(["--", "/bin/dd", "of=event"]);
    let output = wait::output(tool).await;
    assert!(output.status.success(), "{output:?}");

    let event = std::fs::read(folder.path().join("event")).unwrap();
    let event: Value = serde_json::from_slice(&event).unwrap();
    let data = |record: &Value| record["kinesis"]["data"].as_str().unwrap().to_owned();
    let delivered = Vec::from_iter(event["Records"].as_array().unwrap().iter().map(data));
    assert_eq!(delivered, ["c", "d"].map(|text| BASE64_STANDARD.encode(text)));
}
