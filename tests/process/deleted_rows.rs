//! The real binary, when its lease table is emptied under a run (§deleted-row-pauses).

use aws_sdk_dynamodb::types::AttributeValue::S;
use leasehold_testkit::deliveries::Log;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::{until, within};
use serde_json::json;

use crate::processes::{STREAM, TABLE, appending, put, secs, summary_of, text, world};

const SHARD_ROW: &str = "orders:shardId-000000000000";

/// Without the pause, the next run would start at `latest`, and skip the record that arrives in between.
#[tokio::test]
async fn emptied_table_pauses_the_stream_and_no_record_is_skipped() {
    let world = world(1).await;
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("out.jsonl");
    let function = appending(&world, &output).env("LEASEHOLD_START_AT", "latest").spawn().await;
    let catching_up = || Invocation::new(json!({ "stop_when_caught_up": true }));
    let handled = || -> Vec<String> {
        let log = Log::read(&output).unwrap();
        log.deliveries.iter().map(|it| it.sequence.clone()).collect()
    };

    // `latest` means the time of this first run.
    function.invoke(catching_up()).await.unwrap();
    let before = put(&world, b"before").await;
    let run = tokio::spawn(function.invoke(Invocation::default()));
    let is_stored = async || {
        let row = world.dynamo.row(TABLE, SHARD_ROW).await;
        row.is_some_and(|row| text(&row, "checkpoint") == Some(&before))
    };
    until("the first record's checkpoint", is_stored).await;
    for key in [STREAM, SHARD_ROW] {
        world.dynamo.delete_row(TABLE, key).await;
    }
    let failed = within("the end of the run", run).await.unwrap();

    let between = put(&world, b"between").await;
    // The stream's clock has whole seconds, so `latest` reaches up to two seconds back.
    tokio::time::sleep(secs(3)).await;
    let next = function.invoke(catching_up()).await.unwrap();
    let stream_row = world.dynamo.row(TABLE, STREAM).await.unwrap();

    // The operator restores the checkpoint, unless that run has stored a position, and resumes.
    if world.dynamo.row(TABLE, SHARD_ROW).await.is_none() {
        let checkpoint = summary_of(&failed)["shards"][0]["checkpoint"].as_str().unwrap().into();
        let row = [("checkpoint".to_owned(), S(checkpoint))];
        world.dynamo.put_row(TABLE, SHARD_ROW, row.into()).await;
    }
    let mut resumed = stream_row.clone();
    resumed.remove("paused");
    world.dynamo.put_row(TABLE, STREAM, resumed).await;
    function.invoke(catching_up()).await.unwrap();

    assert_eq!(handled(), [before, between]);
    assert_eq!(next["reason"], "paused", "{next:#}");
    assert_eq!(text(&stream_row, "paused"), Some("a shard's row was deleted"));
    let error = failed.unwrap_err();
    assert!(error.message.contains("The stream is now paused"), "{error}");
}
