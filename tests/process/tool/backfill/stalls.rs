//! A backfill stops at a lost reply, so its connection outlasts a stall that would end a run's.

use leasehold_testkit::stall::StallingRelay;

use super::*;
use crate::tool::left_calls::{STALLED_DATA, outlasting_a_stall};

#[tokio::test]
async fn backfill_outlasts_a_stalled_request() {
    let orders = Orders::start(StreamViewType::NewAndOldImages, |event| count_items(&event)).await;
    orders.fill([AttributeValue::S("x".repeat(STALLED_DATA))]).await;
    let relay = StallingRelay::start(&orders.target.url());
    outlasting_a_stall(&orders.tool, APPLY, &relay).await;
    assert_eq!((orders.target.calls(), orders.counted().await), (1, "1".to_owned()));
}
