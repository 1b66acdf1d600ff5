//! What the owner's notes add to a row. `--nocapture` prints the figures.

use aws_sdk_dynamodb::types::AttributeValue::{M, S};
use leasehold_testkit::dynamo::Row;

use super::*;
use crate::processes::{self, checkpointed};

/// A write costs one unit for each started kilobyte.
const WRITE_UNIT: usize = 1_024;

/// The size of an item, by DynamoDB's rules.
fn size(row: &Row) -> usize {
    let of_value = |value: &AttributeValue| match value {
        S(text) => text.len(),
        N(digits) => 1 + digits.len().div_ceil(2),
        M(members) => 3 + members.len() + size(members),
        other => panic!("an ordinary row has no {other:?}"),
    };
    row.iter().map(|(name, value)| name.len() + of_value(value)).sum()
}

/// The size of a held shard's row, once its records are done.
async fn held_row_size(settings: &[(&str, &str)]) -> usize {
    let world = world(1).await;
    let function = reader(&world).envs(settings.iter().copied()).spawn().await;
    begin_run(&function, "8f14e45f-ceea-467f-a0e6-1c2b3d4e5f60");
    checkpointed(&world, &Producer::new(world.kinesis.client(), STREAM).put(200).await).await;

    let row = async || world.dynamo.row(TABLE, &row_key(SHARD)).await.unwrap();
    let counter = async || processes::number(&row().await, "lease_counter");
    let before = counter().await;
    wait::until("another renewal", async || counter().await > before).await;
    size(&row().await)
}

#[tokio::test]
async fn ordinary_row_costs_one_write_unit() {
    let filter = [("LEASEHOLD_FILTER", r#"{"partitionKey":[{"exists":true}]}"#)];
    let (plain, filtered) = tokio::join!(held_row_size(&[]), held_row_size(&filter));
    println!("a held row has {plain} bytes, and {filtered} with a filter");
    assert!(plain.max(filtered) < WRITE_UNIT, "{plain} {filtered}");
}
