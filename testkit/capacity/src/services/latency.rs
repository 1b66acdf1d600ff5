//! Seeded latency for a stand-in's calls.

use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

pub struct Latency {
    millis: RangeInclusive<u64>,
    random: Mutex<fastrand::Rng>,
}

impl Latency {
    pub fn new(millis: RangeInclusive<u64>, seed: u64) -> Self {
        Self { millis, random: Mutex::new(fastrand::Rng::with_seed(seed)) }
    }

    /// Runs `work` and holds back its result until a random latency has passed. The work counts towards the latency.
    pub async fn delay<T>(&self, work: impl Future<Output = T>) -> T {
        let millis = self.random.lock().expect("not poisoned").u64(self.millis.clone());
        let due = Instant::now() + Duration::from_millis(millis);
        let result = work.await;
        sleep_until(due).await;
        result
    }
}
