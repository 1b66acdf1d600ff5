//! Options that must not pass the guard.

use super::*;
use crate::moto_destinations::bucket;

#[tokio::test]
async fn unconfirmed_delete_stops_at_the_rest_of_a_marked_aggregate() {
    let shop = Shop::start(1).await;
    shop.put_aggregate(&["b=1", "a=1?"]).await;
    shop.pause_and_skip().await;
    shop.scripted("redrive --from skipped --apply --keep-going --deaggregate", 1).await;
    shop.scripted("resume", 0).await;
    shop.handle(&["a=2"]).await;

    shop.database().is_lenient = true;
    let line = "redrive --from skipped --apply --unconfirmed delete";
    let redrive = shop.scripted(line, ANY_CODE).await;
    shop.assert_values("a=2 b=1", &redrive);
    assert_ends(&redrive, 5, "the stream is not paused");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn unpark_stops_at_the_records_of_another_table() {
    let bucket = bucket("corrections-old-table").await;
    let mut shop = Shop::giving_up_to(&bucket.arn, 1).await;
    shop.set("LEASEHOLD_PARK_FAILING_KEYS", true);
    shop.put(&["a=1"]).await;
    shop.give_all_up().await;

    // The key is parked only in the old table.
    shop.world.dynamo.create_lease_table("newer").await;
    shop.set("LEASEHOLD_TABLE", "newer");
    shop.handle(&["a=2"]).await;
    shop.deploy().await;

    let line = format!("redrive --table {TABLE} --apply --unpark --yes");
    let redrive = shop.scripted(&line, ANY_CODE).await;
    shop.assert_values("a=2", &redrive);
    assert_ends(&redrive, 5, "the reader uses another lease table or namespace");
    assert_eq!(bucket.objects().await.len(), 1);
}
