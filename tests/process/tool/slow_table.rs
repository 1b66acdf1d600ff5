//! A lease table that answers late, or loses a reply.

use aws_sdk_dynamodb::types::AttributeValue::{M, N, S};
use leasehold_testkit::proxy::{Gate, Rule};

use super::*;
use crate::processes::{millis, now_ms};

#[tokio::test]
async fn commands_wait_longer_for_the_table_than_a_reader() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    world.dynamo_proxy.rule(Rule::any().delay_reply(millis(1_200)));
    tool.ok("pause").await;
    assert!(tool.ok("status").await.contains("PAUSED"));
    tool.ok("resume").await;
    assert!(!world.dynamo.row(TABLE, STREAM).await.unwrap().contains_key("paused"));
}

async fn skip_without_the_reply_to(operation: &str) {
    let world = world(1).await;
    let all = put(&world, 2).await;
    let blocked = [
        ("since", N(now_ms().to_string())),
        ("cause", S("records".into())),
        ("first", S(all[0].clone())),
        ("last", S(all[0].clone())),
        ("records", N("1".into())),
    ];
    let blocked = M(blocked.map(|(name, value)| (name.to_owned(), value)).into());
    let row = [("blocked".to_owned(), blocked)];
    world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row.into()).await;

    let never = Gate::new();
    let lost = world.dynamo_proxy.rule(Rule::on(operation).nth(1).hold_reply(&never));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("skipped");
    Tool::of(&world).ok(&format!("skip 0 --output {}", file.display())).await;

    assert_eq!(lost.hits(), 1);
    assert!(std::fs::read_to_string(file).unwrap().contains(&all[0]));
    assert_eq!(handled(&world).await, all[1..]);
}

/// The first write places the claim, and a transaction moves the shard and issues the receipt.
#[tokio::test]
async fn skip_survives_a_lost_reply() {
    tokio::join!(
        skip_without_the_reply_to("UpdateItem"),
        skip_without_the_reply_to("TransactWriteItems")
    );
}
