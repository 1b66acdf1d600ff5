//! A shard that is blocked because its on-failure destination cannot be written.

use super::*;
use crate::processes::{final_output, put, secs};

#[tokio::test]
async fn skip_refuses_and_the_shard_continues_after_the_advised_fix() {
    let incident = Incident::start(1)
        .await
        .with("LEASEHOLD_START_AT", "trim_horizon")
        .with("LEASEHOLD_BATCH_SIZE", "1")
        .with("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0");
    incident.storage().fault = Some(("", "AccessDenied"));
    put(&incident.world, b"1?").await;
    put(&incident.world, b"2").await;
    let reader = incident.reader_of_whole_batches().await;
    let _ticket = reader.runtime().queue(Invocation::default().within(secs(900)));
    let is_blocked = async || {
        let row = incident.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
        row.is_some_and(|row| row.contains_key("blocked"))
    };
    wait::until("a blocked shard", is_blocked).await;

    let refusal = incident.scripted_in_shell("leasehold skip 0 --output saved", 5).await.error();
    let advice = "correct what the error names, and the shard continues by itself";
    assert!(refusal.contains(advice) && !refusal.contains("leasehold check"), "{refusal}");

    incident.end_faults();
    wait::until("the next record", async || incident.applied().await == [2]).await;
    final_output(&reader).await;
}
