//! A reader crashes while one lane waits for a call, and the others give records up (§documents-in-order).

use super::*;
use crate::lease::lanes::lane_of;

impl Shop {
    /// A key that begins with `prefix`, and belongs to this shard and lane.
    fn key_in(&self, prefix: &str, shard: usize, lane: usize) -> String {
        let belongs = |key: &String| {
            self.shard_of(key) == id(shard)
                && lane_of(&self.record(key, 1), self.setup.mode.lanes()) == lane
        };
        (0..10_000).map(|number| format!("{prefix}-{number}")).find(belongs).unwrap()
    }

    /// Parks so many more keys of `shard`, which take its lanes in turn. Then lets the first lane wait for a slow call.
    pub(super) async fn park_with_a_lagging_lane(&self, shard: usize, count: usize) -> Vec<String> {
        let key =
            |index| self.key_in(&format!("item{index}"), shard, index % self.setup.mode.lanes());
        let keys = Vec::from_iter((0..count).map(key));
        let parked = self.parked().await;
        self.reject(Some("item"));
        keys.iter().for_each(|key| drop(self.put(key)));
        self.until_parked(parked + count).await;
        self.reject(None);

        let slow = self.key_in("slow", shard, 0);
        self.put(&slow);
        *self.slow.lock().unwrap() = Some(slow);
        keys
    }
}

#[seeded::test]
async fn keys_end_with_their_last_change_after_a_lane_lagged_at_a_crash() {
    for setup in [Setup::BUCKET, Setup::QUEUE, Setup { is_table: true, ..Setup::BUCKET }] {
        let shop = Shop::open(Setup { mode: Mode::TwoLanes, ..setup }).await;
        let history = async {
            let keys = shop.park_with_a_lagging_lane(0, 8).await;
            let keys = Vec::from_iter(keys.iter().map(String::as_str));
            shop.while_producing(&keys, secs(2), sleep(secs(9))).await;
            shop.crash.notify_waiters();
            keys.iter().for_each(|key| drop(shop.put(key)));
            sleep(secs(30)).await;

            assert_eq!(shop.unpark().await.unwrap().keys, 8);
            shop.assert_repaired(true).await;
        };
        shop.while_reading(history).await;
    }
}
