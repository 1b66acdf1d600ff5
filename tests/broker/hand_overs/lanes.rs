//! A shard's lanes end at the same position.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use leasehold::destination::{DestinationError, FailedBatch};
use leasehold::{Aggregate, Destination, Discard};
use leasehold_testkit::seed;

use super::*;

const KEPT: &str = r#"{"data": {"kept": [true]}}"#;

#[seeded::test]
async fn live_traffic_is_not_repeated_by_short_runs() {
    for timeout in [None, Some(secs(3)), Some(secs(10))] {
        let warnings = Warnings::listen();
        let scene = Scene::new(1);
        let started = Started::default();
        let handler = started.batches(timeout, |_| millis(1_200));
        let broker = scene.broker().subscribe(subscription(10, 100), handler);
        with_traffic(&scene, millis(70), async {
            for _ in 0..5 {
                broker.run(Run::lasting(secs(30))).await.unwrap();
            }
        })
        .await;
        assert_eq!(started.len(), checkpoint(&scene).await, "{timeout:?}");
        assert!(started.len() > 1_200, "{}", started.len());
        warnings.assert_none();
    }
}

#[seeded::test]
async fn a_pause_repeats_nothing_whatever_the_timeout() {
    for timeout in [None, Some(secs(3)), Some(secs(60))] {
        for call in [millis(200), secs(5)] {
            let scene = backlog(Keys::Distinct, 15_000);
            let started = Started::default();
            let handler = started.batches(timeout, move |_| call);
            let broker = scene.broker().subscribe(subscription(10, 25), handler);
            pause_run(&scene, &broker, secs(6)).await;
            assert_eq!(started.len(), checkpoint(&scene).await, "{timeout:?}, {call:?}");
        }
    }
}

/// The count leaves out filtered records, which reach no handler.
#[seeded::test]
async fn a_pause_logs_the_long_lead_that_it_repeats() {
    let warnings = Warnings::listen();
    let scene = backlog(Keys::Hot, 10_000);
    let started = Started::default();
    let subscription = subscription(10, 25).filter(KEPT.parse().unwrap());
    let broker = scene.broker().subscribe(subscription, started.batches(None, |_| secs(1)));
    assert!(pause_run(&scene, &broker, secs(20)).await < secs(10));
    broker.run(Run::lasting(secs(900)).stop_when_caught_up(true)).await.unwrap();

    let log = warnings.text();
    assert_eq!(log.matches("records_will_repeat").count(), 1, "{log}");
    assert!(log.contains(&format!(" records={}\n", started.repeats())), "{log}");
}

#[seeded::test]
async fn a_long_first_call_holds_no_other_lane_back() {
    let scene = backlog(Keys::Distinct, 10_000);
    let started = Started::default();
    let is_first = AtomicBool::new(true);
    let handler = started.batches(None, move |_| {
        if is_first.swap(false, Ordering::Relaxed) { secs(40) } else { millis(50) }
    });
    let broker = scene.broker().subscribe(subscription(5, 25), handler);
    let meanwhile = async {
        sleep(secs(39)).await;
        started.len()
    };
    let (summary, handled) = tokio::join!(broker.run(Run::lasting(secs(100))), meanwhile);
    assert!(handled > 7_800, "{handled}");
    assert_eq!(summary.unwrap().records, 10_000);
}

/// With bursts, a lane's first batch lies far ahead, and is admitted when only a few calls have been measured.
#[seeded::test]
async fn quick_first_calls_admit_no_batch_out_of_reach() {
    for length in 40..52 {
        let scene = backlog(Keys::Bursts(30), 2_000);
        let started = Started::default();
        let calls = AtomicUsize::new(0);
        let handler = started.batches(Some(secs(10)), move |_| {
            millis(if calls.fetch_add(1, Ordering::Relaxed) < 4 { 1_120 } else { 1_200 })
        });
        let broker = scene.broker().subscribe(subscription(4, 4), handler);
        broker.run(Run::lasting(secs(length))).await.unwrap();
        assert_eq!(started.len(), checkpoint(&scene).await, "{length} s");
    }
}

#[seeded::test]
async fn one_slow_call_does_not_idle_a_quiet_shard() {
    let scene = backlog(Keys::Distinct, 1);
    let started = Started::default();
    let handler = started.batches(None, |batch| {
        if batch[0].sequence.to_string() == "1" { secs(27) } else { millis(50) }
    });
    let broker = scene.broker().subscribe(subscription(4, 25), handler);
    let later = async {
        sleep(secs(40)).await;
        scene.put(&scene.shard(0), 0..20);
    };
    assert_eq!(tokio::join!(broker.run(Run::lasting(secs(60))), later).0.unwrap().records, 21);
}

/// The hot key's lane reaches about 2,400 records in this run, and the next run would find the rest too old.
#[seeded::test]
async fn no_record_is_held_back_until_it_expires() {
    let scene = backlog(Keys::Hot, 3_500);
    let started = Started::default();
    let subscription = subscription(10, 25).maximum_record_age(secs(60)).on_failure(Discard);
    let broker = scene.broker().subscribe(subscription, started.batches(None, |_| secs(2)));
    broker.run(Run::lasting(secs(58))).await.unwrap();
    assert!(started.len() > 3_100, "{}", started.len());
}

/// Calls are billed, so a lane that is held back waits until its whole batch may start.
#[seeded::test]
async fn lanes_that_are_held_back_keep_their_batch_size() {
    let scene = backlog(Keys::Hot, 30_000);
    let started = Started::default();
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let handler = started.batches(Some(secs(10)), move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        secs(2)
    });
    let broker = scene.broker().subscribe(subscription(10, 25), handler);
    broker.run(Run::lasting(secs(300))).await.unwrap();
    let mean = started.len() / calls.load(Ordering::Relaxed);
    assert!(mean >= 21, "{mean}");
}

impl Destination for Started {
    async fn put(&self, failed: &FailedBatch) -> Result<(), DestinationError> {
        failed.records.iter().for_each(|record| self.add(record));
        Ok(())
    }
}

/// The forecast does not measure a batch that has a parked record, and in this lane every batch has some.
#[seeded::test]
async fn a_parked_key_repeats_nothing_at_a_deadline() {
    let scene = backlog(Keys::Hot, 30_000);
    let started = Started::default();
    let handler = leasehold::with(started.clone(), |started, batch| async move {
        if batch.iter().any(|record| record.partition_key.as_deref() == Some("hot")) {
            return Err(HandlerError::invalid("no order"));
        }
        batch.iter().for_each(|record| started.add(record));
        sleep(millis(1_200)).await;
        Ok(())
    });
    let subscription = subscription(4, 25).park_failing_keys(true).on_failure(started.clone());
    let broker = scene.broker().subscribe(subscription, handler);
    for _ in 0..3 {
        broker.run(Run::lasting(secs(60))).await.unwrap();
        assert_eq!(started.len(), checkpoint(&scene).await);
    }
    assert!(started.len() > 6_000, "{}", started.len());
}

fn aggregated_backlog(keys: Keys, records: u64) -> Scene {
    let scene = Scene::new(1);
    for first in (0..records).step_by(40) {
        let mut aggregate = Aggregate::default();
        for number in first..first + 40 {
            aggregate = aggregate.user(&keys.of(number), payload(number));
        }
        scene.stream.put(&scene.shard(0), "aggregate", aggregate.seal()).unwrap();
    }
    scene
}

/// Plays a random workload, whose calls vary by a tenth either way. Describes it if it repeats records or stalls.
async fn steady_workload(seed: u64) -> Option<String> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let lanes = rng.choice([1, 2, 4, 10]).unwrap();
    let batch_size = rng.choice([4, 25, 100]).unwrap();
    let keys = rng.choice([Keys::Distinct, Keys::Hot, Keys::Bursts(30)]).unwrap();
    let call_ms = rng.choice([300, 1_200, 2_500, 6_000]).unwrap();
    let window = secs(rng.choice([0, 0, 5, 300]).unwrap());
    let source = rng.choice(["backlog", "backlog", "live", "aggregates", "filter"]).unwrap();
    let kind = rng.choice(["function", "batch", "each"]).unwrap();
    let length = millis(call_ms * 15 + rng.u64(20_000..30_000));
    let workload = format!(
        "{seed}: {source}, {keys:?}, {kind}, {lanes} x {batch_size}, {call_ms} ms, {window:?}"
    );

    let scene = match source {
        "live" => Scene::new(1),
        "aggregates" => aggregated_backlog(keys, 12_000),
        _ => backlog(keys, 12_000),
    };
    let mut subscription = subscription(lanes, batch_size).batching_window(window);
    if source == "filter" {
        subscription = subscription.filter(KEPT.parse().unwrap());
    }
    let started = Started::default();
    let broker = if kind == "each" {
        scene.broker().subscribe(subscription, started.each(millis(call_ms / 4)))
    } else {
        let timeout = (kind == "function").then_some(secs(10));
        let rng = Mutex::new(rng);
        let time = move |_: &Batch| millis(call_ms * rng.lock().unwrap().u64(90..=110) / 100);
        scene.broker().subscribe(subscription, started.batches(timeout, time))
    };

    let runs = async {
        for _ in 0..4 {
            broker.run(Run::lasting(length)).await.expect(&workload);
        }
    };
    if source == "live" {
        with_traffic(&scene, millis(150), runs).await
    } else {
        runs.await
    }
    (started.repeats() > 0 || started.len() < 100)
        .then(|| format!("{workload}: {} of {} repeat", started.repeats(), started.len()))
}

#[seeded::test]
async fn steady_calls_repeat_nothing_at_a_deadline() {
    let mut failed = Vec::new();
    for case in 0..sized(16, 200) {
        failed.extend(steady_workload(seed::of_case(case)).await);
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

/// In these workloads, the filter drops fewer of a lane's last records than usual, and a batch has four.
#[seeded::test]
async fn chance_in_a_filter_repeats_nothing_at_a_deadline() {
    for seed in [3_002_009_018, 3_005_009_111] {
        assert_eq!(steady_workload(seed).await, None);
    }
}
