//! The pause and the whole repair after keys were parked for a long time, in virtual time.
//!
//! `make bench NAME=repairs` gives the figures of docs/internals/measurements.md.

use super::*;

const WIDE: Setup = Setup { shards: 16, ..Setup::BUCKET };

struct Repair {
    pause: Duration,
    /// Its length, as a part of the time for which the keys were parked. The fixed waits of a repair are left out.
    relative_time: f64,
    announced_pause: Option<Duration>,
}

/// Parks so many `keys`, each of which gets so many `records` a second, and repairs them.
async fn repair(setup: Setup, keys: usize, records: usize) -> Repair {
    let parked_for = secs(number("PARKED_SECONDS").unwrap_or(30));
    let shop = Shop::open(setup).await;
    let names = Vec::from_iter((0..keys).map(|key| format!("key{key}")));
    let each_second = Vec::from_iter(names.iter().map(String::as_str)).repeat(records);
    let measure = async {
        sleep(parked_for).await;
        let stored = shop.storage.len() - FOREIGN;
        let began = Instant::now();
        assert_eq!(shop.unpark().await.unwrap().keys, keys);
        let pause = shop.paused_at.get().unwrap().elapsed();
        let whole = began.elapsed();
        let announced_pause = shop.steps.borrow().iter().find_map(|step| match step {
            UnparkStep::FallingBehind { pause, .. } => Some(*pause),
            _ => None,
        });
        println!(
            "{stored} batches, {} passes: paused for {pause:?} of {whole:?}, announced {announced_pause:?}",
            shop.passes()
        );
        let relative_time = whole.saturating_sub(secs(20)).div_duration_f64(parked_for);
        Repair { pause, relative_time, announced_pause }
    };
    let history = async {
        shop.reject(Some("key"));
        names.iter().for_each(|key| drop(shop.put(key)));
        shop.until_parked(keys).await;
        shop.reject(None);
        let repair = shop.while_producing(&each_second, secs(1), measure).await;
        shop.assert_repaired(false).await;
        repair
    };
    shop.while_reading(history).await
}

impl Repair {
    /// The repair takes at most so many `minutes` for each hour of parking.
    fn assert_keeps_up(&self, minutes: f64) {
        assert!(self.pause < secs(15) && self.relative_time < minutes / 60.0);
    }
}

#[seeded::test]
async fn one_key_is_repaired_in_a_short_pause() {
    repair(Setup::BUCKET, 1, 1).await.assert_keeps_up(20.0);
}

#[seeded::test]
async fn small_batches_are_repaired_in_a_short_pause() {
    repair(WIDE, 16, 1).await.assert_keeps_up(20.0);
}

#[seeded::test]
#[ignore = "takes minutes: see docs/internals/measurements.md"]
async fn full_batches_are_repaired_in_a_short_pause() {
    repair(WIDE, 16, 100).await.assert_keeps_up(20.0);
}

#[seeded::test]
async fn transactions_are_repaired_in_a_short_pause() {
    repair(Setup { mode: Mode::Transactions, ..WIDE }, 16, 1).await.assert_keeps_up(40.0);
}

#[seeded::test]
async fn long_pause_of_busy_lanes_is_announced() {
    let repair = repair(Setup { mode: Mode::TenLanes, ..Setup::BUCKET }, 20, 1).await;
    let accuracy = repair.announced_pause.unwrap().div_duration_f64(repair.pause);
    assert!(repair.pause > secs(30) && (0.8..1.2).contains(&accuracy), "{accuracy}");
}

#[seeded::test]
async fn batching_window_shortens_the_pause_of_busy_lanes() {
    let setup = Setup { mode: Mode::TenLanes, batching_window: secs(5), ..Setup::BUCKET };
    repair(setup, 20, 1).await.assert_keeps_up(40.0);
}
