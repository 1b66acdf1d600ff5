//! What `--replay` advises if it cannot repair everything.

use leasehold::time::{Clock, SystemClock};
use leasehold_testkit::proxy::Rule;

use super::*;
use crate::moto_destinations::bucket;

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn later_batches_are_replayed_without_the_expired_ones() {
    let shop = Shop::giving_up_to(&bucket("corrections-expired").await.arn, 1).await;
    let created_at = (SystemClock.wall() - secs(48 * 3_600)).as_millis() / 1_000;
    shop.world.kinesis_proxy.rule(Rule::on("DescribeStreamSummary").change_reply(move |reply| {
        reply["StreamDescriptionSummary"]["StreamCreationTimestamp"] = created_at.into();
    }));
    for change in ["a=1", "b=1"] {
        shop.put(&[change]).await;
        shop.give_all_up().await;
    }
    shop.handle(&["b=2"]).await;
    shop.scripted("pause", 0).await;

    let exported = shop.scripted("redrive --export -", 0).await.stdout;
    let (first, second) = exported.split_once('\n').unwrap();
    let mut first: Value = serde_json::from_str(first).unwrap();
    let arrived_at = (SystemClock.wall() - secs(25 * 3_600)).to_string();
    first["KinesisBatchInfo"]["approximateArrivalOfFirstRecord"] = arrived_at.into();
    std::fs::write(shop.path("aged"), format!("{first}\n{second}")).unwrap();

    let refusal = shop.scripted("redrive --from aged --apply --replay", ANY_CODE).await;
    assert_ends(&refusal, 5, "may have expired");
    let replay = shop.follow(&refusal, "--skip 1`", Some(0)).await;
    shop.assert_values("b=1", &replay);
    shop.scripted("resume", 0).await;
    shop.tick().await;
    assert_eq!(shop.database().values["b"], "2");
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn replay_without_a_batch_says_that_no_shard_has_moved() {
    let shop = Shop::giving_up_to(&bucket("corrections-empty").await.arn, 1).await;
    shop.handle(&["a=1"]).await;
    shop.scripted("pause", 0).await;
    let replay = shop.scripted("redrive --apply --replay", ANY_CODE).await;
    assert_ends(&replay, 0, "no shard is moved");
    assert_ends(&replay, 0, r#"follow "Replay" in docs/wrong-data.md"#);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn replay_after_an_earlier_rewind_says_that_no_shard_has_moved() {
    let shop = Shop::giving_up_to(&bucket("corrections-rewound").await.arn, 1).await;
    shop.put(&["a=1"]).await;
    shop.give_all_up().await;
    shop.scripted("pause", 0).await;
    shop.scripted("reset --to trim_horizon --apply --yes", 0).await;

    // A shard stays in place if it has an unhandled record from before the replay's start, which is a minute before
    // the batch's time.
    let mut batch = shop.scripted("redrive --export -", 0).await.json();
    let arrived_at = (SystemClock.wall() + secs(62)).to_string();
    batch["KinesisBatchInfo"]["approximateArrivalOfFirstRecord"] = arrived_at.into();
    std::fs::write(shop.path("later"), batch.to_string()).unwrap();

    let replay = shop.scripted("redrive --from later --apply --replay", ANY_CODE).await;
    assert_ends(&replay, 0, "no shard was past the replay's start");
    shop.assert_values("a=1", &replay);
}
