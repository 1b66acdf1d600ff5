//! *Rebuild a view*, when the backfill cannot run.

use leasehold_testkit::proxy::{Error, FaultProxy, Rule};

use super::operator::follow;
use super::page::Section;
use super::parked::assert_has;
use super::shop::{BACKFILL, Shop, keep_total};

async fn rebuild(shop: &Shop) -> Result<(), String> {
    let steps = Section::of("guides/dynamodb-streams", "Rebuild a view");
    let steps = steps.replace("backfill --apply", BACKFILL);
    follow(&shop.site, &steps, "**Empty the view", async |_| shop.empty_view().await).await
}

/// The view lacks an order whose change expired unread. The first rebuild meets an `obstacle` in DynamoDB.
async fn rebuild_after_a_refusal(obstacle: Rule, reason: &str) {
    let mut shop = Shop::start(keep_total).await;
    shop.order("expired", 100).await;
    shop.expire_changes();
    shop.order("counted", 20).await;
    shop.site.tick().await;

    // A proxy applies one rule to a call, and the shop's proxy already changes the table's description.
    let proxy = FaultProxy::start(&shop.site.world.dynamo_proxy.url()).await;
    shop.site.set("AWS_ENDPOINT_URL_DYNAMODB", proxy.url());
    let obstacle = proxy.rule(obstacle);
    assert_has(&rebuild(&shop).await.unwrap_err(), &[reason]);
    assert_eq!(shop.view().await, [("total".into(), 20)].into());

    obstacle.remove();
    shop.wait_out_the_margin().await;
    rebuild(&shop).await.unwrap();
    shop.order("later", 3).await;
    shop.site.tick().await;
    assert_eq!(shop.total().await, 123);
}

#[tokio::test]
async fn view_is_kept_while_the_scan_is_denied() {
    let scans = Rule::on("Scan").matching(|request| request["TableName"] == "orders");
    let denial = scans.answer(Error::denied_dynamo("dynamodb:Scan"));
    rebuild_after_a_refusal(denial, "dynamodb:Scan").await;
}

#[tokio::test]
async fn view_is_kept_while_the_table_is_too_large() {
    let many_items = Rule::on("DescribeTable").containing("orders").change_reply(|reply| {
        reply["Table"]["ItemCount"] = 100_000_000.into();
        reply["Table"]["TableSizeBytes"] = 100_000_000_000_u64.into();
    });
    rebuild_after_a_refusal(many_items, "over half of the stream's retention").await;
}
