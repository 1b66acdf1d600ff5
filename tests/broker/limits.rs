//! Whole runs with a small read-ahead budget (§read-ahead-in-bounds) or throttled reads
//! (§within-the-limits). `make bench NAME=capacity` measures the real binary's memory.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::scripted::Scripted;
use crate::support::warnings::Warnings;
use crate::support::{Scene, WriteFault, is_renewal, name};
use bytes::Bytes;
use leasehold::stream::{SourceError, SourceErrorKind};
use leasehold::{Batch, Cause, Error, Handled, Position, Run, Subscription, Summary};
use tokio::time::Instant;

const MIB: usize = 1 << 20;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// The scene's stream, with Kinesis's page limit of 10 MiB.
fn service(scene: &Scene) -> Scripted {
    Scripted::new(scene).pages_within(10 * MIB)
}

/// Like [`service`], but the nth `GetRecords` call fails if `refuse(n)` returns an error kind.
fn refusing(
    scene: &Scene,
    refuse: impl Fn(usize) -> Option<SourceErrorKind> + Send + 'static,
) -> Scripted {
    service(scene).replying(move |asked, page| match refuse(asked.n) {
        Some(kind) => Err(SourceError::new(kind, "refused")),
        None => Ok(page),
    })
}

/// A stream with one shard for each pair of record count and record size.
fn stream(shards: &[(usize, usize)]) -> Scene {
    let scene = Scene::new(shards.len());
    for (index, (records, size)) in shards.iter().enumerate() {
        let data = Bytes::from(vec![b'.'; *size]);
        for _ in 0..*records {
            scene.stream.put(&scene.shard(index), "key", data.clone()).expect("it is open");
        }
    }
    scene
}

/// How many records of each shard were handled.
#[derive(Clone, Default)]
struct Counts(Arc<Mutex<BTreeMap<String, usize>>>);

impl Counts {
    fn add(&self, batch: &Batch) {
        *self.0.lock().unwrap().entry(batch.shard().to_owned()).or_default() += batch.len();
    }

    fn of(&self, shard: &str) -> usize {
        self.0.lock().unwrap().get(shard).copied().unwrap_or(0)
    }
}

/// A handler that counts records, but always hangs or fails on the shards in `numbers`.
fn stuck_on(
    scene: &Scene,
    counts: &Counts,
    numbers: std::ops::Range<usize>,
    hangs: bool,
) -> impl leasehold::Handler + use<> {
    let stuck: Vec<String> = numbers.into_iter().map(|number| scene.shard(number)).collect();
    let counts = counts.clone();
    move |batch: Batch| {
        let (counts, is_stuck) = (counts.clone(), stuck.iter().any(|shard| shard == batch.shard()));
        async move {
            if is_stuck && hangs {
                std::future::pending::<()>().await;
            }
            if is_stuck {
                return Err("it fails".into());
            }
            counts.add(&batch);
            Ok(Handled::All)
        }
    }
}

fn horizon() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon)
}

#[seeded::test]
async fn sixteen_shards_of_large_pages_fit_in_64_mib() {
    let scene = stream(&[(30, MIB); 16]);
    let source = service(&scene);
    let counts = Counts::default();
    let broker = source.broker(&scene).read_ahead(64 * MIB);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..0, true));
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!(summary.records, 16 * 30);
    let largest = source.reads().iter().filter_map(|read| read.bytes).max();
    assert!(largest <= Some(64 * MIB / 8), "no page takes more than an eighth: {largest:?}");
}

#[seeded::test]
async fn fifteen_stuck_shards_do_not_starve_the_last() {
    for hangs in [true, false] {
        let scene = stream(&[(30, MIB); 16]);
        let counts = Counts::default();
        let broker = service(&scene).broker(&scene).read_ahead(64 * MIB);
        let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..15, hangs));
        // Stuck shards fail the run.
        broker.run(Run::lasting(secs(120))).await.unwrap_err();
        assert_eq!(counts.of(&scene.shard(15)), 30, "hangs: {hangs}");
    }
}

/// The budget is that of 128 MB, and the handler copies its batch as `lambda:` does.
#[seeded::test]
async fn other_lanes_go_on_during_a_slow_call() {
    struct SlowAtFirst(AtomicUsize, Counts);
    impl leasehold::Handler for SlowAtFirst {
        async fn handle(&self, batch: Batch) -> Result<Handled, leasehold::HandlerError> {
            if self.0.fetch_add(1, Ordering::SeqCst) == 0 {
                tokio::time::sleep(secs(40)).await;
            }
            self.1.add(&batch);
            Ok(Handled::All)
        }
        fn memory(&self, bytes: usize) -> usize {
            bytes / 3 * 4
        }
    }
    let (scene, counts, data) = (Scene::new(1), Counts::default(), Bytes::from(vec![b'.'; 1_000]));
    for key in 0..30_000 {
        scene.stream.put(&scene.shard(0), &key.to_string(), data.clone()).expect("it is open");
    }
    let subscription = horizon().parallelization_factor(NonZeroUsize::new(5).unwrap());
    let broker = service(&scene).broker(&scene).read_ahead(57 * MIB);
    let broker = broker.subscribe(subscription, SlowAtFirst(0.into(), counts.clone()));
    let during_the_call = async {
        tokio::time::sleep(secs(35)).await;
        counts.of(&scene.shard(0))
    };
    let (summary, done) = tokio::join!(broker.run(Run::lasting(secs(60))), during_the_call);
    assert!((23_500..24_500).contains(&done), "four fifths: {done}");
    assert_eq!(summary.unwrap().records, 30_000);
}

/// A record larger than the budget must not cause a deadlock.
#[seeded::test]
async fn records_of_10_mib_are_read_with_any_budget() {
    for budget in [1, 10 * MIB, 64 * MIB] {
        let scene = stream(&[(3, 10 * MIB); 16]);
        let counts = Counts::default();
        let broker = service(&scene).broker(&scene).read_ahead(budget);
        let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..0, true));
        let summary = broker.run(scene.once()).await.unwrap();
        assert_eq!(summary.records, 48, "{budget}");
    }
}

#[seeded::test]
async fn stuck_large_records_do_not_block_small_ones() {
    let scene = stream(&[(0, 0); 10]);
    let put = |number: usize, records: usize, size: usize| {
        let data = Bytes::from(vec![b'.'; size]);
        for _ in 0..records {
            scene.stream.put(&scene.shard(number), "key", data.clone()).expect("it is open");
        }
    };
    let feed = async {
        [8, 9].into_iter().for_each(|number| put(number, 5_000, 200));
        tokio::time::sleep(secs(5)).await;
        for number in 0..8 {
            put(number, 3, 10 * MIB);
        }
        tokio::time::sleep(secs(5)).await;
        [8, 9].into_iter().for_each(|number| put(number, 5_000, 200));
    };
    let counts = Counts::default();
    let broker = service(&scene).broker(&scene).read_ahead(64 * MIB);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..8, true));
    let (run, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), feed);
    run.unwrap_err();
    assert_eq!([8, 9].map(|number| counts.of(&scene.shard(number))), [10_000; 2]);
}

/// A record may have 10 MiB, unless the stream's description gives a lower limit.
#[seeded::test]
async fn first_page_allows_for_the_streams_largest_record() {
    for (largest, expected) in [(None, 1), (Some(MIB), 4)] {
        let scene = stream(&[(1, 10)]);
        largest.into_iter().for_each(|bytes| scene.stream.set_largest_record(bytes));
        let source = service(&scene);
        let broker = source.broker(&scene).read_ahead(60 * MIB);
        let handler = stuck_on(&scene, &Counts::default(), 0..0, true);
        broker.subscribe(horizon(), handler).run(scene.once()).await.unwrap();
        assert_eq!(source.reads()[0].limit, expected, "{largest:?}");
    }
}

/// §log-obstacles
#[seeded::test]
async fn shard_starved_of_memory_is_logged_and_reported() {
    let warnings = Warnings::listen();
    let scene = stream(&[(1, 10 * MIB); 2]);
    let counts = Counts::default();
    let broker = service(&scene).broker(&scene).read_ahead(16 * MIB);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..2, true));
    let look = async {
        tokio::time::sleep(secs(30)).await;
        warnings.assert_none();
        tokio::time::sleep(secs(60)).await;
        assert!(warnings.text().contains("filled the read-ahead buffer"), "{}", warnings.text());
    };
    let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(300))), look);
    let error = result.unwrap_err().to_string();
    assert!(
        error.contains("did not finish") && error.contains("filled the read-ahead buffer"),
        "{error}"
    );
}

/// The causes of a run's failures.
fn causes(result: Result<Summary, Error>) -> Vec<Cause> {
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    failures.iter().map(|failure| failure.problem.cause().clone()).collect()
}

/// A caller must be able to distinguish a lack of memory from an outage that it could wait out.
#[seeded::test]
async fn failure_cause_names_the_obstacle_to_reading() {
    let lasting = || Run::lasting(secs(300));
    let scene = stream(&[(1, 10 * MIB); 2]);
    let broker = service(&scene).broker(&scene).read_ahead(16 * MIB);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &Counts::default(), 0..2, true));
    let found = causes(broker.run(lasting()).await);
    assert!(found.contains(&Cause::NoMemory), "{found:?}");

    for kind in [SourceErrorKind::Throttled, SourceErrorKind::Unavailable] {
        let scene = stream(&[(1, 10)]);
        let broker = refusing(&scene, move |_| Some(kind)).broker(&scene);
        let found = causes(broker.subscribe(horizon(), slow(secs(0))).run(lasting()).await);
        let [Cause::Source(error)] = &found[..] else { panic!("{found:?}") };
        assert_eq!(error.kind(), kind);
    }
}

/// A handler that takes `time` for each batch.
fn slow(time: Duration) -> impl leasehold::Handler {
    move |_: Batch| tokio::time::sleep(time)
}

/// By the end of the run the shard is waiting for memory, and no longer for the service.
#[seeded::test]
async fn old_read_error_is_not_reported_while_waiting_for_memory() {
    for kind in [SourceErrorKind::Throttled, SourceErrorKind::Unavailable] {
        let scene = stream(&[(1, 10 * MIB); 2]);
        let source = refusing(&scene, move |n| (n == 0).then_some(kind));
        let broker = source.broker(&scene).read_ahead(16 * MIB);
        let broker = broker.subscribe(horizon(), slow(Duration::from_millis(9_800)));
        let summary = broker.run(Run::lasting(secs(12))).await.unwrap();
        let reads = source.reads().len();
        assert_eq!((summary.records, reads), (1, 3), "{kind:?}: failed, kept and discarded");
    }
}

/// A shard keeps the memory that it waited for while it gets a new iterator.
#[seeded::test]
async fn iterator_that_expired_while_waiting_for_memory_is_replaced() {
    let scene = stream(&[(3, 10 * MIB); 2]);
    let source = service(&scene);
    let broker = source.broker(&scene).read_ahead(16 * MIB).subscribe(horizon(), slow(secs(400)));
    let summary = broker.run(Run::lasting(secs(3_600))).await.unwrap();
    assert_eq!(summary.records, 6);
    assert!(source.reads().iter().all(|read| read.bytes.is_some()), "{:?}", source.reads());
}

/// Small records precede large ones in closed shards, so the size estimate is too low.
#[seeded::test]
async fn unexpectedly_large_pages_lose_and_repeat_nothing() {
    let scene = stream(&[(20, 200); 16]);
    let large = Bytes::from(vec![b'.'; 480_000]);
    for shard in 0..16 {
        for _ in 0..16 {
            scene.stream.put(&scene.shard(shard), "key", large.clone()).expect("it is open");
        }
        scene.stream.split(&scene.shard(shard));
    }
    let (source, counts) = (service(&scene), Counts::default());
    let broker = source.broker(&scene).read_ahead(16 * MIB);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..0, true));
    assert_eq!(broker.run(scene.once()).await.unwrap().records, 16 * 36);
    let served: usize = source.reads().iter().filter_map(|read| read.bytes).sum();
    assert!(served > 16 * 17 * 480_000, "the last pages of closed shards were truncated");
    for shard in 0..16 {
        assert_eq!(counts.of(&scene.shard(shard)), 36);
        assert_eq!(scene.table.checkpoint(&scene.shard(shard)).await.as_deref(), Some("SHARD_END"));
    }
}

/// §within-the-limits: pacing applies from the first call, and a burst after silence needs only one
/// call.
#[seeded::test]
async fn reads_are_paced_at_five_a_second_unless_disabled() {
    for is_paced in [true, false] {
        let scene = stream(&[(50, 10)]);
        let source = service(&scene).pages_of(5);
        let subscription = horizon().pace_reads(is_paced);
        source
            .broker(&scene)
            .subscribe(subscription, slow(secs(0)))
            .run(scene.once())
            .await
            .unwrap();
        let reads = source.reads();
        let shortest = reads.windows(2).map(|pair| pair[1].at - pair[0].at).min().unwrap();
        assert_eq!(shortest >= Duration::from_millis(200), is_paced, "{shortest:?}");
    }

    let scene = stream(&[(0, 0)]);
    let source = service(&scene);
    let broker = source.broker(&scene).read_ahead(57 * MIB).subscribe(horizon(), slow(secs(0)));
    let burst = async {
        tokio::time::sleep(secs(10)).await;
        scene.put(&scene.shard(0), 0..500);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(30))), burst);
    assert_eq!(summary.unwrap().records, 500);
    assert_eq!(source.reads().iter().filter(|read| read.bytes > Some(0)).count(), 1);
}

#[seeded::test]
async fn runs_of_one_process_share_the_memory() {
    let scene = stream(&[(30, MIB); 8]);
    let source = service(&scene);
    let counts = Counts::default();
    let broker = source.broker(&scene).read_ahead(16 * MIB);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..0, true));
    let (one, other) = tokio::join!(broker.run(scene.once()), broker.run(scene.once()));
    assert_eq!(one.unwrap().records + other.unwrap().records, 8 * 30);
    let largest = source.reads().iter().filter_map(|read| read.bytes).max();
    assert!(largest <= Some(2 * MIB), "{largest:?}");
}

/// No memory is ever freed, so all runs together fetch at most the budget.
#[seeded::test]
async fn stuck_runs_stay_within_the_budget() {
    let scene = stream(&[(30, MIB); 16]);
    let source = service(&scene);
    let counts = Counts::default();
    let broker = source.broker(&scene).read_ahead(32 * MIB);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..16, true));
    let half = || Run::lasting(secs(60)).max_shards(NonZeroUsize::new(8).unwrap());
    let (one, other) = tokio::join!(broker.run(half()), broker.run(half()));
    assert!(one.is_err() && other.is_err(), "stuck shards fail the run");
    let fetched: usize = source.reads().iter().filter_map(|read| read.bytes).sum();
    assert!((16 * MIB..=32 * MIB).contains(&fetched), "{fetched}");
}

#[seeded::test]
async fn throttled_read_keeps_its_iterator_and_backs_off() {
    let scene = stream(&[(5, 10)]);
    let source = refusing(&scene, |n| (1..=4).contains(&n).then_some(SourceErrorKind::Throttled));
    let counts = Counts::default();
    let broker = source.broker(&scene);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..0, true));
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!((summary.records, summary.throttled), (5, 4));
    let reads = source.reads();
    let tried: Vec<_> = reads[1..=5].iter().map(|read| read.iterator.as_str()).collect();
    assert_eq!(tried, [tried[0]; 5], "the same iterator, each time");
    assert_eq!(scene.stream.calls()["iterator"], 1, "no new iterator was requested");
    let waits: Vec<_> = reads[1..=5].windows(2).map(|pair| pair[1].at - pair[0].at).collect();
    for (wait, most) in waits.iter().zip([200, 400, 800, 1_600]) {
        let reply = Duration::from_millis(10);
        let most = Duration::from_millis(most);
        assert!(most / 2 <= *wait - reply && *wait - reply <= most, "{waits:?}");
    }
}

/// §faults-by-class: HTTP 500 and 503 are retried within the run.
#[seeded::test]
async fn transient_outage_loses_no_record_and_no_lease() {
    let scene = stream(&[(5, 10)]);
    let down = |n| (n < 8).then_some(SourceErrorKind::Unavailable);
    let source = refusing(&scene, down);
    let counts = Counts::default();
    let broker = source.broker(&scene);
    let broker = broker.subscribe(horizon(), stuck_on(&scene, &counts, 0..0, true));
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!((summary.records, summary.lost), (5, 0));
    assert_eq!(scene.stream.calls()["iterator"], 1);
}

/// `LEASEHOLD_READ_SHARE` is the fraction of a shard's read quota that a run may use.
#[seeded::test]
async fn read_share_limits_calls_and_bytes() {
    let scene = stream(&[(40, MIB / 2)]);
    let source = service(&scene);
    let counts = Counts::default();
    let subscription = horizon().read_share(0.5).poll(Duration::from_millis(200));
    let broker = source.broker(&scene).read_ahead(64 * MIB);
    let broker = broker.subscribe(subscription, stuck_on(&scene, &counts, 0..0, true));
    let began = Instant::now();
    assert_eq!(broker.run(scene.once()).await.unwrap().records, 40);
    for pair in source.reads().windows(2) {
        let interval = pair[1].at - pair[0].at;
        assert!(interval >= Duration::from_millis(400), "2.5 calls a second: {interval:?}");
        let earned = interval.as_secs_f64() * MIB as f64;
        assert!(pair[0].bytes.unwrap() as f64 <= earned + 1.0, "1 MiB a second: {pair:?}");
    }
    assert!(began.elapsed() >= secs(19), "20 MiB at 1 MiB/s");
}

/// §every-call-ends: a hanging write times out early enough for a retry.
#[seeded::test]
async fn hanging_renewals_lose_no_lease() {
    let scene = Scene::new(1);
    let renewals = AtomicUsize::new(0);
    scene.table.fail(move |_, change| {
        let hangs = is_renewal(change) && renewals.fetch_add(1, Ordering::SeqCst).is_multiple_of(2);
        if hangs { WriteFault::LoseReply(secs(3_600)) } else { WriteFault::Pass }
    });
    scene.put(&scene.shard(0), 0..10);
    let summary = scene.noting(Position::TrimHorizon).run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!((summary.records, summary.lost), (10, 0));
}

#[seeded::test]
async fn lost_lease_logs_a_warning() {
    let (warnings, scene) = (Warnings::listen(), Scene::new(1));
    scene.table.fail(|_, change| {
        if is_renewal(change) { WriteFault::LoseReply(secs(3_600)) } else { WriteFault::Pass }
    });
    let run = scene.noting(Position::TrimHorizon).run(Run::lasting(secs(14))).await;
    assert_eq!(run.unwrap().lost, 1);
    assert!(warnings.text().contains("no renewal was applied"), "{}", warnings.text());
}
