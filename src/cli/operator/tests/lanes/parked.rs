//! The release of a parked key keeps the lanes' positions, and revives none (§lane-positions, §parked-keys).

use std::assert_matches;

use super::model::SetAside;
use super::*;
use crate::cli::operator::{leases, pause};

impl Lanes {
    async fn run_parking(&self, seconds: u64) {
        let subscription =
            self.subscription().maximum_retry_attempts(0).on_failure(SetAside(Arc::default()));
        assert!(self.run_with(subscription.park_failing_keys(true), self.handler(), seconds).await);
    }

    /// Blocks the shard with 199 finished records after its checkpoint, and parks the keys `tea` and `milk`.
    async fn blocked_with_parked_keys() -> Self {
        let lanes = Self::new("orders", 10);
        lanes.block_on_the_101st().await;
        lanes.site.park(0, "tea").await;
        lanes.site.park(0, "milk").await;
        lanes
    }

    /// Returns whether the tool warns of repeats.
    async fn release(&self, survey: &Survey, key: &str) -> bool {
        let unparked = leases::unpark(&self.site.context, survey, key).await.unwrap();
        assert!(!self.status().await.parked.contains(&key.to_owned()));
        unparked[0].repeats
    }
}

#[seeded::test]
async fn release_beside_a_lagging_key_repeats_nothing() {
    for is_paused in [true, false] {
        for lanes in Lanes::of_each_kind() {
            let context = &lanes.site.context;
            lanes.put_hot_key();
            (0..50).for_each(|number| _ = lanes.put("a", number));
            lanes.put("x", "bad");
            let operate = async {
                sleep(secs(20)).await;
                assert_eq!(lanes.status().await.parked, ["x"]);
                if is_paused {
                    pause::pause(context).await.unwrap();
                    pause::wait_for_release(context, secs(60), drop).await.unwrap();
                }
                lanes.release(&lanes.site.survey().await, "x").await;
                pause::resume(context, false).await.unwrap();
            };
            tokio::join!(lanes.run_parking(40), operate);
            lanes.put("x", "good");
            lanes.run_parking(20).await;

            let handled = lanes.take_handled();
            assert_eq!(BTreeSet::from_iter(&handled).len(), handled.len());
            assert!(handled.contains(&"good".to_owned()) && lanes.status().await.parked.is_empty());
        }
    }
}

#[seeded::test]
async fn release_leaves_the_blockage_and_the_size_of_its_batch() {
    let lanes = Lanes::blocked_with_parked_keys().await;
    let stored = async || {
        let survey = lanes.site.survey().await;
        (survey.blocked(&id(0)), lanes.row().await.attempts, survey.lane_batch(&id(0)))
    };
    let before = stored().await;
    assert_matches!(before, (Some(_), Some(_), Some(_)));
    for key in ["tea", "milk"] {
        assert!(!lanes.release(&lanes.site.survey().await, key).await);
        assert_eq!(stored().await, before);
    }
    assert_eq!(lanes.finish().await, ["bad"]);
}

#[seeded::test]
async fn release_revives_no_void_positions() {
    let lanes = Lanes::blocked_with_parked_keys().await;
    lanes.reset_by_another_writer().await;
    lanes.release(&lanes.site.survey().await, "tea").await;
    assert_eq!(lanes.finish().await.len(), 200);
}

/// Each reset comes after the release has read the row.
#[seeded::test]
async fn retried_release_undoes_no_reset() {
    for (reset, replayed) in [("this tool", 200), ("another writer", 200), ("manual edit", 299)] {
        let lanes = Lanes::blocked_with_parked_keys().await;
        let survey = lanes.site.survey().await;
        match reset {
            "this tool" => lanes.site.reset(&[0], ResetTo::After(100.into())).await.unwrap(),
            "another writer" => lanes.reset_by_another_writer().await,
            _ => {
                let checkpoint = Edit::Set(Checkpoint::At(1.into()));
                lanes.edit(Change { checkpoint, ..Change::default() }).await;
            }
        }
        assert!(lanes.release(&survey, "tea").await, "{reset}");
        assert_eq!(lanes.finish().await.len(), replayed, "{reset}");
    }
}

#[seeded::test]
async fn release_of_all_keys_keeps_the_positions() {
    let lanes = Lanes::blocked_with_parked_keys().await;
    leases::unpark_unchanged(&lanes.site.context, &lanes.site.survey().await).await.unwrap();
    assert!(lanes.status().await.parked.is_empty());
    assert_eq!(lanes.finish().await, ["bad"]);
}
