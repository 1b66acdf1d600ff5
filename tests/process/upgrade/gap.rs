//! An earlier release shares a table in which this one has stored a gap (§gap-is-stored).

use aws_sdk_dynamodb::types::AttributeValue::{N, S};
use leasehold_testkit::proxy::Rule;

use super::*;
use crate::processes::{LONG_MARGIN, now_ms, number, put};

const TWO_DAYS_MS: i64 = 48 * 3_600_000;

/// Gives the only shard a checkpoint from two days ago, and hides its record and the next one as if they had expired.
/// Returns the sequence number of the record that is left.
pub async fn lose_a_record(world: &World) -> String {
    let done = put(world, b"done").await;
    let lost = put(world, b"lost").await;
    let left = put(world, b"left").await;

    let shard = world.kinesis.shard_ids(STREAM).await.remove(0);
    let checkpoint_at = N((now_ms() - TWO_DAYS_MS).to_string());
    let row = [("checkpoint", S(done.clone())), ("checkpoint_at", checkpoint_at)];
    let row = row.map(|(name, value)| (name.to_owned(), value));
    world.dynamo.put_row(TABLE, &format!("{STREAM}:{shard}"), row.into()).await;

    let expire = move |reply: &mut Value| {
        if let Some(records) = reply["Records"].as_array_mut() {
            records.retain(|it| it["SequenceNumber"] != done && it["SequenceNumber"] != lost);
        }
    };
    world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(expire));
    left
}

/// The time of the gap in the stream's row.
pub async fn gap_at(world: &World) -> Option<i64> {
    number(&world.dynamo.row(TABLE, STREAM).await?, "gap_at")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the function of an earlier release: make upgrade"]
async fn earlier_release_reads_on_and_keeps_the_gap() {
    let world = processes::world(1).await;
    let run = async |binary: &str, filter: &str| {
        let function = world
            .function(binary, STREAM, TABLE)
            .env("LEASEHOLD_HANDLER", "count")
            .env("LEASEHOLD_FILTER", filter)
            .envs([LONG_MARGIN]);
        let function = function.spawn().await;
        let once = Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900));
        let summary = function.invoke(once).await.expect("the run succeeds");
        let output = processes::final_output(&function).await;
        assert!(
            !output.contains("invalid_row") && !output.contains("attribute_ignored"),
            "{output}"
        );
        processes::assert_read(&summary, 1);
    };
    lose_a_record(&world).await;
    run(&processes::binary(), "").await;
    let found_at = gap_at(&world).await;
    assert!(found_at.is_some());

    // A new filter makes the earlier release write to the stream's row.
    let before = world.dynamo.row(TABLE, STREAM).await;
    put(&world, b"for the earlier release").await;
    run(&old_binary("OLD_PROCESSOR"), r#"{"partitionKey":[{"exists":true}]}"#).await;
    assert_ne!(world.dynamo.row(TABLE, STREAM).await, before);
    assert_eq!(gap_at(&world).await, found_at);

    put(&world, b"for this release").await;
    run(&processes::binary(), "").await;
    assert_eq!(gap_at(&world).await, found_at);
}
