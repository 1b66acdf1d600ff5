//! §gap-is-stored: the write of a gap to the stream's row. `gaps.rs` has the cases in which there is a gap.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use leasehold::lease::{Condition, StoreError, StoreErrorKind, Test};
use leasehold::time::Clock;
use leasehold::{Broker, Position, Run, Subscription};
use tokio::time::{Instant, sleep};

use super::gaps::{DAY, scene_with_gap};
use super::{HOUR, MINUTE, pass, read_all};
use crate::support::hooked::{Hooked, StoreCall};
use crate::support::scripted::Meets;
use crate::support::warnings::Warnings;
use crate::support::{Scene, name};

const SECOND: Duration = Duration::from_secs(1);

fn throttled() -> Meets<StoreError> {
    Meets::Error(StoreError::new(StoreErrorKind::Throttled, "throttled"))
}

/// A broker whose first `faults` writes of a gap meet `fault`, and the number of its writes of a gap.
fn with_faults(
    scene: &Scene,
    faults: usize,
    fault: fn() -> Meets<StoreError>,
) -> (Broker, Arc<AtomicUsize>) {
    let writes = Arc::new(AtomicUsize::new(0));
    let counted = writes.clone();
    let table = Hooked::new(scene.table.clone()).before(move |call| {
        let is_of_gap = matches!(call, StoreCall::Update(_, Condition::All(tests), _)
            if tests.contains(&Test::Absent("gap_at")));
        match is_of_gap && counted.fetch_add(1, Ordering::SeqCst) < faults {
            true => fault(),
            false => Meets::Nothing,
        }
    });
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = Broker::new(scene.stream.clone(), table).clock(scene.clock.clone());
    (broker.subscribe(subscription, scene.notes.handler()), writes)
}

#[seeded::test]
async fn later_gap_keeps_the_first_ones_time() {
    let scene = scene_with_gap(false).await;
    let began = scene.clock.wall();
    read_all(&scene).await;
    let first = scene.gap_at().await.unwrap();
    assert!((began..=scene.clock.wall()).contains(&first));

    scene.put(&scene.shard(0), ["lost too"]);
    pass(2 * DAY).await;
    assert_eq!(read_all(&scene).await.gaps, 1);
    assert_eq!(scene.gap_at().await, Some(first));
}

#[seeded::test]
async fn failed_write_is_retried_and_holds_up_no_shard() {
    for fault in [throttled, || Meets::Silence] {
        let scene = scene_with_gap(false).await;
        let began = scene.clock.wall();
        let (broker, writes) = with_faults(&scene, 5, fault);
        let meanwhile = async {
            sleep(10 * SECOND).await;
            assert_eq!(scene.notes.take(), ["left"]);
            assert_eq!(scene.table.checkpoint(&scene.shard(0)).await.as_deref(), Some("3"));
            assert_eq!(scene.gap_at().await, None);

            // The run goes on, as a service's does, and must not wait for its end.
            sleep(MINUTE).await;
            let found_at = scene.gap_at().await.unwrap();
            assert!(found_at.since(began) < 5 * SECOND, "it is not the time of the retry");
        };
        let (summary, ()) = tokio::join!(broker.run(Run::lasting(5 * MINUTE)), meanwhile);
        assert_eq!((summary.unwrap().gaps, writes.load(Ordering::SeqCst)), (1, 6));
    }
}

#[seeded::test]
async fn run_that_has_caught_up_still_stores_its_gap() {
    let scene = scene_with_gap(false).await;
    let (broker, _) = with_faults(&scene, 3, throttled);
    broker.run(scene.once()).await.unwrap();
    assert!(scene.gap_at().await.is_some());
}

#[seeded::test]
async fn write_that_never_succeeds_is_logged_and_fails_no_run() {
    // The first run ends at its deadline, and the second soon after it has caught up.
    for (length, limit) in [(8 * SECOND, 8 * SECOND), (HOUR, 20 * SECOND)] {
        let scene = scene_with_gap(false).await;
        let warnings = Warnings::listen();
        let (broker, _) = with_faults(&scene, usize::MAX, || Meets::Silence);
        let began = Instant::now();
        broker.run(Run::lasting(length).stop_when_caught_up(true)).await.unwrap();

        assert!(began.elapsed() <= limit, "{:?}", began.elapsed());
        assert_eq!(scene.notes.take(), ["left"]);
        assert_eq!(warnings.text().matches("gap_not_stored").count(), 1, "{}", warnings.text());
    }
}

#[seeded::test]
async fn new_readers_expired_start_is_counted_but_not_stored() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        scene.stream.retain(DAY, refuses);
        let start = Position::AtTimestamp(scene.clock.wall());
        scene.put(&scene.shard(0), ["expired"]);
        pass(3 * DAY).await;
        scene.put(&scene.shard(0), ["left"]);
        for gaps in [1, 0] {
            assert_eq!(scene.noting(start).run(scene.once()).await.unwrap().gaps, gaps);
            pass(HOUR).await;
        }
        assert_eq!((scene.notes.take(), scene.gap_at().await), (vec!["left".to_owned()], None));
    }
}

/// No run has held the shard since the stream was opened, or its row was deleted.
#[seeded::test]
async fn old_shard_without_a_row_is_stored_also_before_an_end_time() {
    for is_bounded in [false, true] {
        let scene = scene_with_gap(false).await;
        scene.table.delete(&scene.shard(0));
        let mut subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
        if is_bounded {
            subscription = subscription.until(scene.clock.wall() + HOUR);
        }
        let broker = scene.broker().subscribe(subscription, scene.notes.handler());
        assert_eq!(broker.run(scene.once()).await.unwrap().gaps, 1);
        assert!(scene.gap_at().await.is_some(), "{is_bounded}");
    }
}

#[seeded::test]
async fn service_stores_its_gap_while_it_runs() {
    let scene = scene_with_gap(true).await;
    let (broker, _) = with_faults(&scene, 1, throttled);
    tokio::select! {
        biased;
        ended = broker.run(Run::until_stopped()) => panic!("{ended:?}"),
        () = sleep(MINUTE) => {}
    }
    assert!(scene.gap_at().await.is_some());
}
