//! A shard without a checkpoint is failing, and then its start changes (§bound-to-the-checkpoint).

use super::*;
use crate::handler::each;

impl Lanes {
    /// Lets the records so far precede the stream's first opening, which is what `latest` means, and any later start.
    async fn age_the_records(&self) {
        sleep(secs(5)).await;
    }

    fn at_latest(&self) -> Subscription {
        self.subscription().start_at(Position::Latest)
    }

    /// Unlike `latest`, a time also moves a shard that has been started (§checkpoint-wins).
    fn starting_now(&self) -> Subscription {
        self.subscription().start_at(Position::AtTimestamp(self.site.clock.wall()))
    }
}

#[seeded::test]
async fn blockage_ends_if_the_new_start_passes_its_records() {
    for lanes in Lanes::of_each_kind().into_iter().chain([Lanes::new("orders", 1)]) {
        lanes.put("x", "bad");
        lanes.age_the_records().await;
        lanes.run(30).await;
        assert!(lanes.status().await.blocked.is_some());

        assert!(lanes.run_with(lanes.starting_now(), lanes.handler(), 30).await);
        assert!(lanes.site.survey().await.blockage(&id(0)).unwrap().is_none());
        assert!(lanes.take_handled().is_empty());
    }
}

#[seeded::test]
async fn blockage_stays_at_the_same_start_or_checkpoint() {
    for has_checkpoint in [false, true] {
        let lanes = Lanes::new("orders", 1);
        if has_checkpoint {
            lanes.put("x", "good");
        }
        lanes.put("x", "bad");
        lanes.age_the_records().await;
        lanes.run(30).await;
        let since = lanes.status().await.blocked.unwrap().since;

        let same_position =
            if has_checkpoint { lanes.starting_now() } else { lanes.subscription() };
        for subscription in [same_position, lanes.at_latest()] {
            lanes.run_with(subscription, lanes.handler(), 30).await;
            assert_eq!(lanes.status().await.blocked.unwrap().since, since);
        }
    }
}

#[seeded::test]
async fn lane_failure_ends_if_the_new_start_passes_its_record() {
    for lanes in Lanes::of_each_kind() {
        lanes.put("hot", "hangs");
        lanes.put("x", "bad");
        lanes.age_the_records().await;
        let handler = each(|record: Record| async move {
            if record.data == "hangs" {
                sleep(DAY).await;
            }
            Err::<(), _>(HandlerError::new("no stock"))
        });
        lanes.run_with(lanes.subscription(), handler, 30).await;
        assert!(lanes.status().await.lane_failure.is_some());

        assert!(lanes.run_with(lanes.starting_now(), lanes.handler(), 30).await);
        assert!(lanes.status().await.lane_failure.is_none());
    }
}
