//! *A restored database*, with transactions.

use serde_json::Value;

use super::page::Section;
use super::shop::{Shop, keep_total};
use crate::processes::TABLE;

/// Skips a valid order, which then awaits its redrive in the `file`.
async fn skip_order(shop: &Shop, file: &str, cents: u32) {
    shop.deploy(|_| None);
    shop.order(file, cents).await;
    shop.site.tick_until_status_says("BLOCKED").await;
    let [status, _] = shop.site.run("status --json", 0).await;
    let status: Value = serde_json::from_str(&status).unwrap();
    let shard = status["shards"][0]["shard"].as_str().unwrap();
    shop.site.notices(&format!("skip {shard} --output {file}")).await;
    shop.deploy(keep_total);
}

#[tokio::test]
async fn copy_of_the_lease_table_completes_a_restored_view() {
    let shop = Shop::start(keep_total).await;
    let site = &shop.site;
    let dynamo = &site.world.dynamo;
    shop.order("in the backup", 100).await;
    site.tick().await;
    skip_order(&shop, "before.jsonl", 50_000).await;
    let leases = dynamo.rows(TABLE).await;
    let view = dynamo.client().scan().table_name("view").send().await.unwrap();
    shop.order("after the backup", 20).await;
    site.tick().await;
    skip_order(&shop, "after.jsonl", 4_000).await;

    site.notices("pause --wait").await;
    shop.order("in the pause", 3).await;
    dynamo.create_lease_table("COPY").await;
    for (key, row) in leases {
        dynamo.put_row("COPY", &key, row).await;
    }
    for item in view.items.unwrap() {
        dynamo.client().put_item().table_name("view").set_item(Some(item)).send().await.unwrap();
    }
    assert_eq!(shop.total().await, 100);

    let section = Section::of("repairs", "A restored database");
    site.notices(section.step(2).code()).await;
    site.notices("reset --restore saved.json --apply").await;
    site.notices("resume").await;
    site.tick().await;
    assert_eq!(shop.total().await, 4_123);

    for file in ["before.jsonl", "after.jsonl"] {
        site.notices(&format!("redrive --from {file} {} --apply", section.step(4).code())).await;
    }
    assert_eq!(shop.total().await, 54_123);
}
