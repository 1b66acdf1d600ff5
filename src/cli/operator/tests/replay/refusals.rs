//! Where `redrive --replay` stops, because its replay would not write all newer values again.

use super::*;
use crate::cli::operator::ErrorKind;
use crate::cli::operator::pause::Editor;
use crate::record::Record;

const HOUR: Duration = Duration::from_secs(3_600);

/// Asserts that the command is refused with these `words`, and writes nothing.
async fn assert_refused(outage: &Outage, words: &str) {
    let calls = Calls::default();
    assert_fails(outage.replay_with(&calls).await, Exit::Refused, words);
    let is_read = |name: &String| name == "read" || name == "GET";
    assert!(calls.names().iter().all(is_read), "{:?}", calls.names());
}

#[seeded::test]
async fn start_that_expires_within_an_hour_is_refused() {
    let outage = Outage::start(Store::Bucket, WITHOUT_PARKING).await;
    let incident = async {
        outage.overtake_tea().await;
        outage.pause().await;
    };
    outage.shop.while_reading(incident).await;

    sleep(DAY - HOUR).await;
    assert_refused(&outage, "expire within an hour").await;
    sleep(HOUR).await;
    assert_refused(&outage, "may have expired").await;
}

/// How many batches the advice leaves out with `--skip`, if it offers that.
fn named_as_old(kind: ErrorKind) -> Option<usize> {
    match kind {
        ErrorKind::TooOldToReplay { batches } => Some(batches.len()),
        _ => None,
    }
}

/// `--skip` does not work with a FIFO queue.
#[seeded::test]
async fn expired_batches_are_named_if_later_ones_can_be_replayed() {
    for (store, named) in [(Store::Bucket, Some(1)), (Store::FifoQueue, None)] {
        let outage = Outage::start(store, WITHOUT_PARKING).await;
        outage.shop.while_reading(outage.overtake_tea()).await;
        sleep(DAY).await;
        let later_incident = async {
            outage.give_up(&["milk"]).await;
            outage.pause().await;
        };
        outage.shop.while_reading(later_incident).await;

        let error = outage.replay().await.unwrap_err();
        assert!(error.failure.contains("may have expired"), "{error}");
        assert_eq!(named_as_old(error.kind), named, "{store:?}");
    }
}

/// A replay from such a batch would be refused too, so it must not be offered.
#[seeded::test]
async fn batch_that_expires_within_an_hour_counts_as_an_old_one() {
    for (has_fresh_batch, named) in [(true, Some(2)), (false, None)] {
        let outage = Outage::start(Store::Bucket, WITHOUT_PARKING).await;
        outage.shop.while_reading(outage.overtake_tea()).await;
        sleep(HOUR).await;
        outage.shop.while_reading(outage.give_up(&["milk"])).await;
        sleep(DAY - HOUR / 2).await;
        let end = async {
            if has_fresh_batch {
                outage.give_up(&["rice"]).await;
            }
            outage.pause().await;
        };
        outage.shop.while_reading(end).await;

        let error = outage.replay().await.unwrap_err();
        assert!(error.failure.contains("may have expired"), "{error}");
        assert_eq!(named_as_old(error.kind), named);
    }
}

/// The rewind would take that pause over, and end it before the first delivery.
#[seeded::test]
async fn pause_of_another_command_is_not_enough() {
    play_outage(Store::Bucket, async |outage| {
        outage.overtake_tea().await;
        assert_refused(outage, "needs a paused stream").await;
        Editor::for_unpark(outage.context()).begin().await.unwrap();
        assert_refused(outage, "needs a paused stream").await;
    })
    .await;
}

/// The shard looks unread, so the rewind would leave it alone, and a reader that starts at `latest` would replay nothing.
#[seeded::test]
async fn shard_without_a_position_is_refused() {
    play_outage(Store::Bucket, async |outage| {
        outage.handle(&["milk"]).await;
        sleep(APART).await;
        outage.overtake_tea().await;
        outage.pause().await;
        let site = &outage.shop.site;
        site.table.remove(&site.key(0)).await.unwrap();
        assert_refused(outage, "has no position").await;
    })
    .await;
}

#[seeded::test]
async fn older_batch_that_a_fifo_queue_shows_late_needs_a_repeat() {
    play_outage(Store::FifoQueue, async |outage| {
        // A slow lane gives this record up after those of the other lanes.
        let oldest = outage.shop.put("tea");
        let oldest = Record { arrived_at: Some(outage.shop.site.clock.wall()), ..oldest };
        outage.handle(&["tea"]).await;
        sleep(APART).await;
        outage.give_up(&["milk"; 10]).await;
        outage.shop.storage.store(&outage.shop.batch_of(&[oldest]).await);

        outage.pause().await;
        assert_fails(outage.replay().await, Exit::Refused, "needs an earlier start");
        outage.resume().await;
        outage.assert_newest_values();
        assert_eq!(outage.stored_batches(), 1);

        outage.pause().await;
        outage.replay().await.unwrap();
        outage.resume().await;
        outage.assert_newest_values();
        assert_eq!(outage.stored_batches(), 0);
    })
    .await;
}
