//! What the guard makes of pauses, owners, parked keys and late batches.

use super::*;
use crate::cli::operator::leases;
use crate::cli::operator::pause::Editor;

const GONE_PAST: &str = "the reader has gone past";

#[seeded::test]
async fn last_batch_needs_a_lasting_pause_and_a_free_shard() {
    let outage = Outage::start(Store::Bucket, WITHOUT_PARKING).await;
    outage.shop.while_reading(outage.give_up(&["tea"])).await;
    sleep(CATCH_UP).await;
    assert_fails(outage.redrive().await, Exit::Refused, "the stream is not paused");

    let editor = Editor::new(outage.context());
    editor.begin().await.unwrap();
    assert_fails(outage.redrive().await, Exit::Refused, "the stream is not paused");
    editor.end(|_| PauseState::Paused).await.unwrap();

    outage.shop.site.take(0, "slow").await;
    assert_fails(outage.redrive().await, Exit::Refused, "a run still holds");
    assert_eq!(outage.stale_keys(), ["tea"]);

    outage.pause().await;
    outage.redrive().await.unwrap();
    outage.assert_newest_values();
}

#[seeded::test]
async fn shard_without_a_row_counts_as_gone_past() {
    play_outage(Store::Bucket, async |outage| {
        outage.give_up(&["tea"]).await;
        outage.pause().await;
        let site = &outage.shop.site;
        site.table.remove(&site.key(0)).await.unwrap();
        assert_fails(outage.redrive().await, Exit::Refused, GONE_PAST);
    })
    .await;
}

/// The first shard's batch alone would pass.
#[seeded::test]
async fn all_batches_are_checked_before_the_first_delivery() {
    let outage = Outage::start(Store::Bucket, Setup { shards: 2, ..WITHOUT_PARKING }).await;
    let story = async {
        outage.give_up(&["key0", "key1"]).await;
        outage.handle(&["key1"]).await;
        outage.pause().await;
        assert_fails(outage.redrive().await, Exit::Refused, GONE_PAST);
        assert_eq!((outage.stale_keys(), outage.stored_batches()), (vec!["key0".to_owned()], 2));
    };
    outage.shop.while_reading(story).await;
}

#[seeded::test]
async fn late_batch_of_a_fifo_queue_is_checked_in_its_turn() {
    let outage = Outage::start(Store::FifoQueue, Setup::BUCKET).await;
    let story = async {
        outage.give_up(&["milk"]).await;
        for _ in 1..10 {
            outage.handle(&["milk"]).await;
        }
        outage.give_up(&["tea"]).await;
        release(&outage, "tea").await;
        outage.handle(&["tea"]).await;
        outage.pause().await;

        assert_fails(outage.redrive().await, Exit::Refused, GONE_PAST);
        outage.assert_newest_values();
        assert_eq!(outage.stored_batches(), 1);
    };
    outage.shop.while_reading(story).await;
}

/// The survey is from the command's start, and an editor may stay open for long.
#[seeded::test]
async fn key_that_was_released_since_the_survey_is_not_protected() {
    let outage = Outage::start(Store::Bucket, Setup::BUCKET).await;
    let story = async {
        outage.give_up(&["tea"]).await;
        outage.shop.until_parked(1).await;
        let survey = outage.shop.site.survey().await;
        release(&outage, "tea").await;
        outage.handle(&["tea"]).await;

        assert_fails(outage.redrive_by(&survey).await, Exit::Refused, "the stream is not paused");
        outage.assert_newest_values();
    };
    outage.shop.while_reading(story).await;
}

async fn release(outage: &Outage, key: &str) {
    outage.pause().await;
    let key = outage.shop.record(key, 1).partition_key.unwrap();
    leases::unpark(outage.context(), &outage.shop.site.survey().await, &key).await.unwrap();
    outage.resume().await;
}

#[seeded::test]
async fn unpark_delivers_a_batch_that_only_lacks_the_pause() {
    for store in [Store::Bucket, Store::FifoQueue] {
        play_outage(store, async |outage| {
            outage.give_up(&["tea"]).await;
            assert!(outage.shop.unpark().await.unwrap().has_paused);
            outage.assert_newest_values();

            sleep(CATCH_UP).await;
            outage.overtake_tea().await;
            assert_fails(outage.shop.unpark().await, Exit::Refused, "the stream is not paused");
            outage.assert_newest_values();
            assert_eq!(outage.shop.site.survey().await.pause, PauseState::Running);
        })
        .await;
    }
}
