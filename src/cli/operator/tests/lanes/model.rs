//! Seeded histories in which an operator releases parked keys, skips and resets, between and during runs with lanes.
//!
//! A record is *owed* until it is handled or set aside, and again after a reset to before it. In the end none is owed,
//! and none comes while it is not (§lane-positions). `SEED=17` replays one history.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::*;
use crate::cli::operator::next_records::blocking_records;
use crate::cli::operator::skip::SkipStore;
use crate::cli::operator::{leases, skip};
use crate::destination::{AnyDestination, Destination, DestinationError, FailedBatch};

const SIGHTS: [&str; 5] = [
    "released while lanes were ahead",
    "released on a held shard",
    "released across a reset",
    "released after a reset",
    "skipped",
];

/// Notes what it is given among the handled records.
pub(super) struct SetAside(pub(super) Arc<Mutex<Vec<String>>>);

impl Destination for SetAside {
    async fn put(&self, batch: &FailedBatch) -> Result<(), DestinationError> {
        self.0.lock().unwrap().extend(batch.records.iter().map(text));
        Ok(())
    }
}

struct History {
    lanes: Lanes,
    random: Rng,
    records: BTreeMap<SequenceNumber, String>,
    owed: BTreeSet<String>,
    sights: BTreeSet<&'static str>,
}

impl History {
    fn new(seed: u64) -> Self {
        crate::seed_thread(seed);
        let stream = if seed.is_multiple_of(2) { "orders" } else { "dynamodb:orders" };
        let lanes = Lanes::new(stream, if seed.is_multiple_of(3) { 2 } else { 10 });
        let (records, owed, sights) = Default::default();
        let mut history = Self { lanes, random: Rng::with_seed(seed), records, owed, sights };
        // While the very first record is unfinished, each run repeats the others.
        history.put("hot", "first");
        history
    }

    fn put(&mut self, key: &str, kind: &str) {
        let payload = format!("{kind} {}", self.records.len());
        self.records.insert(self.lanes.put(key, &payload), payload.clone());
        self.owed.insert(payload);
    }

    fn produce(&mut self) {
        for _ in 0..60 {
            match self.random.u8(..20) {
                0 => self.put("x", "bad"),
                1..10 => self.put("hot", "slow"),
                _ => {
                    let key = self.random.lowercase().to_string();
                    self.put(&key, "good");
                }
            }
        }
    }

    fn settle(&mut self) {
        for payload in self.lanes.take_handled() {
            assert!(self.owed.remove(&payload), "{payload} is repeated");
        }
    }

    fn see(&mut self, sight: &'static str, has_happened: bool) {
        self.sights.extend(has_happened.then_some(sight));
    }

    /// Plays a run that parks failing keys or is blocked by them. The operator may release the key meanwhile.
    async fn run(&mut self) {
        let lanes = &self.lanes;
        let subscription = lanes.subscription().on_failure(SetAside(lanes.handled.clone()));
        let subscription = match self.random.bool() {
            true => subscription.maximum_retry_attempts(0).park_failing_keys(true),
            false => subscription,
        };
        let wait = Duration::from_millis(self.random.u64(1_000..30_000));
        let release = async {
            if wait > secs(15) {
                return false;
            }
            sleep(wait).await;
            leases::unpark(&lanes.site.context, &lanes.site.survey().await, "x").await.is_ok()
        };
        let (_, is_released) =
            tokio::join!(lanes.run_with(subscription, lanes.handler(), 25), release);
        self.see("released on a held shard", is_released);
        self.settle();
    }

    /// Resets the shard to its own checkpoint.
    async fn reset(&mut self) {
        let Some(Checkpoint::At(checkpoint)) = self.lanes.row().await.checkpoint else { return };
        match self.random.bool() {
            true => self.lanes.reset_by_another_writer().await,
            false => self.lanes.site.reset(&[0], ResetTo::After(checkpoint.clone())).await.unwrap(),
        }
        let replayed = self.records.iter().filter(|(sequence, _)| **sequence > checkpoint);
        self.owed.extend(replayed.map(|(_, payload)| payload.clone()));
    }

    async fn release(&mut self) {
        let mut survey = self.lanes.site.survey().await;
        let is_ahead = survey.finished_ahead(&id(0)).is_some();
        let sight = match self.random.u8(..4) {
            0 => {
                self.reset().await;
                "released across a reset"
            }
            1 => {
                self.reset().await;
                survey = self.lanes.site.survey().await;
                "released after a reset"
            }
            _ => "released while lanes were ahead",
        };
        let is_released = leases::unpark(&self.lanes.site.context, &survey, "x").await.is_ok();
        self.see(sight, is_ahead && is_released);
    }

    async fn skip(&mut self) {
        let context = &self.lanes.site.context;
        let survey = self.lanes.site.survey().await;
        let shard = id(0);
        let Some(blockage) = survey.blockage(&shard).unwrap() else { return };
        let next = blocking_records(context, &survey, &shard, &blockage, None, true).await.unwrap();
        let store =
            SkipStore::Destination(AnyDestination::new(SetAside(self.lanes.handled.clone())));
        skip::skip(context, &survey, &blockage, &next, None, store, secs(30)).await.unwrap();
        self.see("skipped", true);
        self.settle();
    }

    async fn play(mut self) -> BTreeSet<&'static str> {
        for _ in 0..6 {
            self.produce();
            self.run().await;
            self.skip().await;
            self.release().await;
        }
        self.lanes.is_fixed.store(true, Ordering::SeqCst);
        self.run().await;
        assert_eq!(self.owed, BTreeSet::new());
        self.sights
    }
}

#[test]
fn no_history_of_lanes_loses_or_repeats_a_record() {
    play_seeds(&SIGHTS, |seed| async move { History::new(seed).play().await });
}
