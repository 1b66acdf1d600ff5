//! `--edit` on a queue or bucket stops where the editor stopped, and that stop discards no correction.

use super::*;
use crate::moto_destinations::{bucket, queue};

const EDIT: &str = "redrive --edit --apply --out-of-order";
const NOT_SHOWN: &str = "which the editor did not show";

/// An editor that corrects every malformed change, and copies the originals to the file `shown`.
fn correcting_and_noting() -> String {
    format!("sed -i.old -e '/?]/w shown' -e '{CORRECT_ALL}'")
}

/// The queue shows at most ten batches of each shard.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn hidden_batches_stay_and_every_shard_gets_its_corrections() {
    let queue = queue("corrections-hidden.fifo").await;
    let mut shop = Shop::giving_up_to(&queue.arn, 2).await;
    shop.set("LEASEHOLD_BATCH_SIZE", 1);
    for key in ["a", "b"] {
        shop.put(&Vec::from_iter((1..=11).map(|value| format!("{key}={value}?")))).await;
    }
    shop.tick().await;

    // Unedited records would now be accepted.
    shop.database().is_lenient = true;
    shop.set("VISUAL", correcting_and_noting());
    let stopped = shop.scripted(EDIT, ANY_CODE).await;
    let shown = shop.read("shown");
    let last_shown = |key: &str| format!("{key}={}", shown.matches(&format!("[{key}=")).count());
    shop.assert_values(&["a", "b"].map(last_shown).join(" "), &stopped);
    assert_ends(&stopped, 1, NOT_SHOWN);
    assert!(!stopped.stderr.contains("UNEDITED") && !stopped.stderr.contains("text is kept"));

    let rest = shop.follow(&stopped, "without --edit", Some(0)).await;
    shop.assert_values("a=11? b=11?", &rest);
    assert!(queue.bodies().await.is_empty());
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn batch_that_arrives_during_the_edit_stops_only_its_shard() {
    let bucket = bucket("corrections-arriving").await;
    let mut shop = Shop::giving_up_to(&bucket.arn, 2).await;
    shop.handle(&["a=1?", "b=1?"]).await;

    let wait = "touch opened; until [ -e arrived ]; do sleep 0.1; done";
    shop.set("VISUAL", format!("{wait}; sed -i.old -e '{CORRECT_ALL}'"));
    let arrive = async {
        until("the editor", async || shop.path("opened").exists()).await;
        shop.put(&["a=2", "b=2"]).await;
        shop.give_all_up().await;
        std::fs::write(shop.path("arrived"), "").unwrap();
    };
    let (stopped, ()) = tokio::join!(shop.scripted(EDIT, ANY_CODE), arrive);
    shop.assert_values("a=1 b=1", &stopped);
    assert_ends(&stopped, 1, NOT_SHOWN);
    assert_eq!(bucket.objects().await.len(), 2);
}

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn correction_behind_a_healthy_aggregate_arrives() {
    let bucket = bucket("corrections-aggregate").await;
    let mut shop = Shop::giving_up_to(&bucket.arn, 1).await;
    shop.put_aggregate(&["a=1", "b=1"]).await;
    shop.give_all_up().await;
    shop.handle(&["a=2?"]).await;

    shop.set("VISUAL", "touch opened");
    let refusal = shop.scripted(EDIT, ANY_CODE).await;
    assert!(!shop.path("opened").exists(), "{refusal}");
    assert_ends(&refusal, 5, "--deaggregate --keep-going");
    assert_ends(&refusal, 5, "--skip ");

    shop.scripted("redrive --apply --deaggregate --keep-going --out-of-order", 1).await;
    shop.edit_with(CORRECT_ALL);
    let edited = shop.scripted(EDIT, 0).await;
    shop.assert_values("a=2 b=1", &edited);
}

/// The parked batches fill the editor, so the failed record behind them has to wait for the second round.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn corrections_around_parked_batches_arrive() {
    let bucket = bucket("corrections-parked").await;
    let mut shop = Shop::giving_up_to(&bucket.arn, 1).await;
    shop.set("LEASEHOLD_PARK_FAILING_KEYS", true);
    shop.handle(&["a=0?"]).await;
    shop.handle(&Vec::from_iter((1..=120).map(|value| format!("a={value}")))).await;
    shop.handle(&["b=1?"]).await;

    shop.set("VISUAL", correcting_and_noting());
    let first = shop.scripted("redrive --edit --apply", ANY_CODE).await;
    assert_ends(&first, 1, NOT_SHOWN);
    assert!(shop.read("shown").contains("a=0?") && !shop.read("shown").contains("b=1?"));
    shop.assert_values("a=100", &first);

    let second = shop.scripted("redrive --edit --apply", 0).await;
    shop.assert_values("a=120 b=1", &second);
}
