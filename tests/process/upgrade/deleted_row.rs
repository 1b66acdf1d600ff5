//! An earlier release obeys the pause that this one sets after a shard's row was deleted (§deleted-row-pauses).

use super::*;
use crate::processes::{LONG_MARGIN, put, text};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function of an earlier release: make upgrade"]
async fn earlier_release_obeys_the_pause_for_a_deleted_row() {
    let world = processes::world(1).await;
    let key = format!("{STREAM}:{}", world.kinesis.shard_ids(STREAM).await[0]);
    let output = tempfile::NamedTempFile::new().unwrap();
    let start = async |binary: &str| {
        let function = world
            .function(binary, STREAM, TABLE)
            .env("LEASEHOLD_HANDLER", format!("jsonl:{}", output.path().display()))
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .envs([LONG_MARGIN]);
        function.spawn().await
    };

    put(&world, b"handled").await;
    let reader = start(&processes::binary()).await;
    let run = reader.invoke(Invocation::default().within(secs(900)));
    let deletion = async {
        let has_checkpoint = async || {
            world.dynamo.row(TABLE, &key).await.is_some_and(|row| row.contains_key("checkpoint"))
        };
        until("a checkpoint", has_checkpoint).await;
        world.dynamo.delete_row(TABLE, &key).await;
    };
    let (outcome, ()) =
        tokio::join!(leasehold_testkit::wait::within("the run's end", run), deletion);
    assert!(outcome.is_err(), "{outcome:?}");
    let paused = world.dynamo.row(TABLE, STREAM).await.unwrap();
    assert!(text(&paused, "paused").is_some(), "{paused:?}");

    // Without the pause, the earlier release would start the shard again, and repeat its record.
    let old = start(&old_binary("OLD_PROCESSOR")).await;
    let once = Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900));
    let summary = old.invoke(once).await.expect("the earlier release's run succeeds");
    assert_eq!(summary["reason"], "paused", "{summary:#}");
    assert_eq!(std::fs::read_to_string(&output).unwrap().lines().count(), 1);
    assert_eq!(world.dynamo.row(TABLE, &key).await, None);
    assert_eq!(world.dynamo.row(TABLE, STREAM).await.unwrap()["paused"], paused["paused"]);
}
