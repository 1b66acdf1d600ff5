//! The metrics that alarms depend on (§every-run-is-counted, §unread-shards).

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use leasehold::lease::{Change, Edit};
use leasehold::time::Clock;
use leasehold::{Batch, Broker, HandlerError, Outcome, Position, Run, StreamMetrics, Subscription};
use tokio::time::sleep;

use crate::support::scripted::Scripted;
use crate::support::{STREAM, Scene, WriteFault, is_acquisition, name};

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn reading(scene: &Scene) -> Broker {
    scene.noting(Position::TrimHorizon)
}

fn from_the_start(stream: &str) -> Subscription {
    Subscription::new(stream).start_at(Position::TrimHorizon)
}

/// Returns all reports of one run, and asserts that they count a failure exactly if the run fails.
async fn reports(broker: Broker, run: Run) -> Vec<StreamMetrics> {
    let all = Arc::new(Mutex::new(Vec::new()));
    let noted = all.clone();
    let result = broker.observe(move |report| noted.lock().unwrap().push(report)).run(run).await;
    let all = all.lock().unwrap().clone();
    assert_eq!(all.iter().any(|report| report.failed_runs == Some(1)), result.is_err());
    all
}

async fn unread(broker: Broker, run: Run) -> Vec<Option<u64>> {
    reports(broker, run).await.iter().map(|report| report.unread_shards).collect()
}

fn one_shard_for(time: u64) -> Run {
    Run::lasting(secs(time)).max_shards(NonZeroUsize::MIN)
}

fn verdicts(reports: &[StreamMetrics]) -> Vec<Option<(u64, u64)>> {
    reports.iter().map(|report| report.failed_runs.zip(report.successful_runs)).collect()
}

#[seeded::test]
async fn a_run_is_counted_once_when_it_ends() {
    let scene = Scene::new(2);
    let long = reports(reading(&scene), Run::lasting(secs(150))).await;
    assert_eq!(verdicts(&long), [None, None, Some((0, 1))]);
    scene.table.is_down(true);
    let unopened = reports(reading(&scene), Run::lasting(secs(30))).await;
    assert_eq!((verdicts(&unopened), unopened[0].unread_shards), (vec![Some((1, 0))], None));
}

#[seeded::test]
async fn a_failure_counts_for_its_own_stream() {
    let (scene, other) = (Scene::new(1), "clicks");
    scene.put(&scene.shard(0), [1]);
    let clicks =
        leasehold::stream::MemoryStream::new(other.parse().unwrap(), 1, scene.clock.clone());
    let source =
        Scripted::of([(STREAM.to_owned(), scene.stream.clone()), (other.to_owned(), clicks)]);
    let fails = |_: Batch| async { Err::<(), _>(HandlerError::new("no")) };
    let broker = source.broker(&scene).subscribe_all([STREAM, other].map(from_the_start), fails);
    let reports = reports(broker, Run::lasting(secs(30))).await;
    assert_eq!(verdicts(&reports), [Some((1, 0)), Some((0, 1))]);
}

/// §pause: paused runs succeed and have no lag, so nothing else would reveal a forgotten pause.
#[seeded::test]
async fn every_paused_run_reports_the_pause() {
    let scene = Scene::new(1);
    let paused = async || {
        let reports = reports(reading(&scene), Run::lasting(secs(100))).await;
        reports.iter().map(|report| report.paused).collect::<Vec<_>>()
    };
    let operator = async {
        sleep(secs(70)).await;
        scene.table.pause(true);
    };
    assert_eq!(tokio::join!(paused(), operator).0, [None, Some(1)]);
    assert_eq!(paused().await, [Some(1)]);
    scene.table.pause(false);
    assert_eq!(paused().await, [None, None]);
}

#[seeded::test]
async fn a_short_run_shows_the_leases_that_it_held() {
    let scene = Scene::new(3);
    for (time, expected) in [(30, &[3][..]), (90, &[3, 0])] {
        let reports = reports(reading(&scene), Run::lasting(secs(time))).await;
        assert_eq!(reports.iter().map(|report| report.leases_held).collect::<Vec<_>>(), expected);
    }
}

#[seeded::test]
async fn shard_owned_by_another_run_shows_its_checkpoint_and_lag() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..100);
    let slow = scene.notes.handler_after(secs(10));
    let owner = scene.broker().subscribe(from_the_start(STREAM).batch_size(1), slow);
    let visitor = async {
        sleep(secs(35)).await;
        let left = reading(&scene).run(scene.once()).await.unwrap().shards.remove(0);
        assert_eq!((left.outcome, left.behind_ms), (Outcome::Left, Some(35_000)));
        assert_eq!(left.checkpoint.unwrap(), scene.table.checkpoint(&shard).await.unwrap());
    };
    tokio::join!(owner.run(Run::lasting(secs(200))), visitor).0.unwrap();
}

/// Every run succeeds here; only this metric shows that there are too few runs.
#[seeded::test]
async fn rows_that_are_free_for_two_ticks_are_unread() {
    for (away, expected) in [(100, 0), (125, 2)] {
        let scene = Scene::new(3);
        reading(&scene).run(scene.once()).await.unwrap();
        sleep(secs(away)).await;
        let found = unread(reading(&scene), one_shard_for(150)).await;
        assert_eq!(found, [Some(expected), None, None], "a full run stops scanning");
    }
}

#[seeded::test]
async fn a_relay_with_slower_ticks_tolerates_more() {
    let scene = Scene::new(3);
    reading(&scene).run(scene.once()).await.unwrap();
    sleep(secs(300)).await;
    assert_eq!(unread(reading(&scene), one_shard_for(30).relay(secs(370))).await, [Some(0)]);
}

/// Makes all further acquisitions of this shard fail.
fn fail_acquisitions(scene: &Scene, shard: String, fate: WriteFault) {
    scene.table.fail(move |key, change| {
        if is_acquisition(change) && key.as_str().ends_with(&shard) {
            fate
        } else {
            WriteFault::Pass
        }
    });
}

#[seeded::test]
async fn shard_without_a_row_is_unread_until_acquired() {
    for fate in [WriteFault::Throttle, WriteFault::Reject] {
        let scene = Scene::new(2);
        fail_acquisitions(&scene, scene.shard(1), fate);
        let repair = async {
            sleep(secs(190)).await;
            scene.table.fail(|_, _| WriteFault::Pass);
        };
        let (found, ()) = tokio::join!(unread(reading(&scene), Run::lasting(secs(290))), repair);
        assert_eq!([found[0], found[2], found[4]], [0, 1, 0].map(Some), "{fate:?}");
    }
}

#[seeded::test]
async fn child_is_unread_two_ticks_after_its_parent_finishes() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), [1]);
    let [child, _] = scene.stream.split(&scene.shard(0));
    fail_acquisitions(&scene, child, WriteFault::Throttle);
    let slow =
        scene.broker().subscribe(from_the_start(STREAM), scene.notes.handler_after(secs(200)));
    assert_eq!(unread(slow, Run::lasting(secs(400))).await, [0, 0, 0, 0, 0, 1, 1].map(Some));
    assert_eq!(
        unread(reading(&scene), Run::lasting(secs(30))).await,
        [Some(1)],
        "the next run sees it too"
    );
}

#[seeded::test]
async fn expired_and_invalid_rows_are_unread_but_throttled_ones_are_not() {
    let scene = Scene::new(4);
    reading(&scene).run(scene.once()).await.unwrap();
    scene.table.hold_as_stranger(&scene.shard(0)).await;
    fail_acquisitions(&scene, scene.shard(0), WriteFault::Throttle);
    scene.table.leave_unread([scene.shard(1).as_str()]);
    scene.table.mark_invalid(&scene.shard(2));
    sleep(secs(140)).await;
    assert_eq!(unread(reading(&scene), Run::lasting(secs(30))).await, [Some(2)]);
}

/// One shard is done at once, and the other takes five minutes.
#[seeded::test]
async fn a_nightly_job_leaves_no_shard_unread() {
    let scene = Scene::new(2);
    reading(&scene).run(scene.once()).await.unwrap();
    sleep(secs(20 * 3_600)).await;
    scene.put(&scene.shard(0), [1]);
    let slow =
        scene.broker().subscribe(Subscription::new(name()), scene.notes.handler_after(secs(290)));
    let found = unread(slow, Run::lasting(secs(900)).stop_when_caught_up(true)).await;
    assert_eq!(found, [Some(0); 5]);
}

/// Ticks are up to 59 s late, one shard splits, and another has a long backlog.
#[seeded::test]
async fn hand_overs_and_reshards_leave_no_shard_unread() {
    let relay = || Run::lasting(secs(300)).relay(secs(130));
    let capped = || relay().max_shards(NonZeroUsize::new(3).unwrap());
    let ways: [&dyn Fn() -> Run; 3] = [&relay, &capped, &|| Run::lasting(secs(75))];
    for (way, run) in ways.into_iter().enumerate() {
        let (scene, mut rng) = (&Scene::new(4), fastrand::Rng::new());
        scene.put(&scene.shard(0), 0..500);
        let starts = (0..12).map(|minute| secs(minute * 60 + rng.u64(0..60)));
        let runs = join_all(starts.map(|start| async move {
            sleep(start).await;
            let slow = scene.notes.handler_after(secs(3));
            unread(scene.broker().subscribe(from_the_start(STREAM).batch_size(1), slow), run())
                .await
        }));
        let split = async {
            sleep(secs(400)).await;
            scene.stream.split(&scene.shard(1));
        };
        let found: Vec<_> = tokio::join!(runs, split).0.into_iter().flatten().flatten().collect();
        assert!(found.len() >= 12 && found.iter().all(|unread| *unread == 0), "{way}: {found:?}");
    }
}

#[seeded::test]
async fn future_timestamp_does_not_hide_an_unread_shard() {
    let scene = Scene::new(3);
    scene.put(&scene.shard(0), [1]);
    reading(&scene).run(scene.once()).await.unwrap();
    let far = || Edit::Set(scene.clock.wall() + secs(86_400));
    scene.table.edit(&scene.shard(0), Change { checkpoint_at: far(), ..Change::default() }).await;
    scene.table.edit(&scene.shard(1), Change { expiry: far(), ..Change::default() }).await;
    sleep(secs(125)).await;
    assert_eq!(unread(reading(&scene), one_shard_for(30)).await, [Some(2)]);
}
