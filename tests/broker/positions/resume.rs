//! Progress without a record to checkpoint (§resume), and expired iterators (§reopen-iterator).

use std::time::Duration;

use leasehold::lease::{AtCheckpoint, Change, Edit, IssuedIterator, Resume};
use leasehold::time::{Clock, TestClock, Timestamp};
use leasehold::{Broker, Origin, Position, Run, Subscription};
use leasehold_testkit::sample::sized;
use tokio::time::sleep;

use super::{HOUR, MINUTE, calls, pass, read_all};
use crate::support::{Scene, Table, name};

/// A scene of one shard whose first record has been handled.
async fn started_scene() -> (Scene, String) {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, ["first"]);
    read_all(&scene).await;
    assert_eq!(scene.notes.take(), ["first"]);
    (scene, shard)
}

#[seeded::test]
async fn stored_iterator_is_reused_within_four_minutes() {
    let (scene, shard) = started_scene().await;
    assert_eq!(calls(&scene, "iterator"), 1);
    pass(3 * MINUTE).await;
    scene.put(&shard, ["second"]);
    let second = read_all(&scene).await;
    assert_eq!(calls(&scene, "iterator"), 1, "no GetShardIterator");
    assert_eq!(second.shards[0].from, Some(Origin::Resume));
    assert_eq!(scene.notes.take(), ["second"]);
    pass(5 * MINUTE).await;
    scene.put(&shard, ["third"]);
    read_all(&scene).await;
    assert_eq!((calls(&scene, "iterator"), scene.notes.take()), (2, vec!["third".to_owned()]));
}

#[seeded::test]
async fn expired_or_invalid_stored_iterator_is_replaced() {
    let (scene, shard) = started_scene().await;
    scene.stream.expire_iterators();
    pass(MINUTE).await;
    scene.put(&shard, ["second"]);
    read_all(&scene).await;
    assert_eq!(scene.notes.take(), ["second"]);

    let checkpoint = scene.table.row(&shard).await.checkpoint;
    let iterator = IssuedIterator { iterator: "nonsense".to_owned(), at: scene.clock.wall() };
    let value = Resume { iterator: Some(iterator), ..Resume::default() };
    let resume = Edit::Set(AtCheckpoint { checkpoint, value });
    scene.table.edit(&shard, Change { resume, ..Change::default() }).await;
    scene.put(&shard, ["third"]);
    read_all(&scene).await;
    assert_eq!(scene.notes.take(), ["third"]);
}

#[seeded::test]
async fn moved_checkpoint_voids_the_resume_position() {
    // §bound-to-the-checkpoint
    let (scene, shard) = started_scene().await;
    scene.put(&shard, ["second", "third"]);
    read_all(&scene).await;
    scene.notes.take();
    let checkpoint = Edit::Set("1".parse().unwrap());
    scene.table.edit(&shard, Change { checkpoint, ..Change::default() }).await;
    let again = read_all(&scene).await;
    assert_eq!(again.shards[0].from, Some(Origin::Checkpoint));
    assert_eq!(scene.notes.take(), ["second", "third"]);
}

#[seeded::test]
async fn short_runs_cross_hours_of_empty_pages_within_the_quota() {
    // §caught-up
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.look_through(MINUTE);
    scene.put(&shard, ["first"]);
    pass(10 * HOUR).await;
    scene.put(&shard, ["last"]);
    let broker = scene.noting(Position::TrimHorizon);
    let mut runs = 0;
    while scene.notes.all().len() < 2 {
        let before = calls(&scene, "records");
        broker.run(Run::lasting(Duration::from_secs(10))).await.unwrap();
        let made = calls(&scene, "records") - before;
        assert!(made <= 50, "{made} calls in 10 s");
        runs += 1;
        assert!(runs < 30, "600 pages need some 15 runs");
        pass(MINUTE).await;
    }
    assert!(runs > 5, "the test needs several runs: {runs}");
    assert_eq!(scene.notes.all(), ["first", "last"]);
    assert_eq!(calls(&scene, "iterator"), 1);
}

/// Starts runs of 10 s, `apart` from each other, until `all` is read. Returns the numbers of runs
/// and gaps.
async fn runs(scene: &Scene, apart: Duration, all: &[&str]) -> (usize, u64) {
    let broker = scene.noting(Position::TrimHorizon);
    let (mut runs, mut gaps) = (0, 0);
    while scene.notes.all() != all {
        pass(apart).await;
        gaps += broker.run(Run::lasting(Duration::from_secs(10))).await.unwrap().gaps;
        runs += 1;
        assert!(runs < 100, "{:?}", scene.notes.all());
    }
    (runs, gaps)
}

/// The stored iterator expires between runs, and the tip keeps moving.
#[seeded::test]
async fn infrequent_runs_cross_days_of_empty_pages() {
    for is_started in [true, false] {
        let (scene, shard) = started_scene().await;
        if !is_started {
            scene.table.delete(&shard);
        }
        pass(60 * HOUR).await;
        scene.put(&shard, ["second"]);
        scene.stream.look_through(5 * MINUTE);
        let all: &[_] = if is_started { &["second"] } else { &["first", "second"] };
        let (runs, gaps) = runs(&scene, 15 * MINUTE, all).await;
        assert!((10..25).contains(&runs), "some 720 pages, and 50 a run: {runs}");
        assert_eq!(gaps, 0);
    }
}

/// §gap-is-counted: the gap is detected long before the tip is reached.
#[seeded::test]
async fn infrequent_runs_cross_empty_pages_after_a_gap() {
    let (scene, shard) = started_scene().await;
    scene.stream.retain(24 * HOUR, false);
    pass(60 * HOUR).await;
    scene.put(&shard, ["second"]);
    scene.stream.look_through(2 * MINUTE);
    let (runs, gaps) = runs(&scene, 15 * MINUTE, &["second"]).await;
    assert!((10..40).contains(&runs), "some 720 pages, and 50 a run: {runs}");
    assert_eq!(gaps, 1);
}

#[seeded::test]
async fn quiet_shard_is_not_reread_from_its_old_checkpoint() {
    let (scene, shard) = started_scene().await;
    for _ in 0..10 {
        pass(HOUR).await;
        read_all(&scene).await;
    }
    scene.stream.look_through(MINUTE);
    let before = calls(&scene, "records");
    pass(10 * MINUTE).await;
    scene.put(&shard, ["second"]);
    let last = read_all(&scene).await;
    assert_eq!(scene.notes.take(), ["second"]);
    assert_eq!(last.shards[0].from, Some(Origin::Resume));
    let pages = calls(&scene, "records") - before;
    assert!(pages < 90, "little more than an hour, not eleven: {pages} pages");
}

#[seeded::test]
async fn record_with_an_early_arrival_time_is_still_delivered() {
    // Reading resumes an hour before the shard was seen empty, without filtering by arrival time.
    let (scene, shard) = started_scene().await;
    pass(2 * HOUR).await;
    read_all(&scene).await;
    // The clock of the host that stamps arrivals is 30 s behind.
    scene.clock.skew(-30_000);
    scene.put(&shard, ["second"]);
    // Another such host is five minutes behind.
    scene.clock.skew(-300_000);
    scene.put(&shard, ["third"]);
    scene.clock.skew(0);
    pass(10 * MINUTE).await;
    let last = read_all(&scene).await;
    assert_eq!(last.shards[0].from, Some(Origin::Resume));
    assert_eq!(scene.notes.take(), ["second", "third"]);
}

#[seeded::test]
async fn shard_without_a_checkpoint_keeps_its_start_time() {
    // §durable-latest
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall() + MINUTE;
    let broker = scene.noting(Position::AtTimestamp(start));
    broker.run(scene.once()).await.unwrap();
    pass(MINUTE / 2).await;
    scene.put(&shard, ["too early"]);
    let second = broker.run(scene.once()).await.unwrap();
    assert_eq!(second.shards[0].from, Some(Origin::Resume));
    assert_eq!(scene.table.row(&shard).await.since, Some(start));
    pass(5 * MINUTE).await;
    scene.put(&shard, ["in time"]);
    let [child, _] = scene.stream.split(&shard);
    scene.put(&child, ["in the child"]);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["in time", "in the child"]);
    assert_eq!(scene.table.row(&child).await.since, Some(start), "the children keep it too");
}

#[seeded::test]
async fn iterator_expiring_mid_run_repeats_and_skips_nothing() {
    // §reopen-iterator
    for first in [&["first"][..], &[]] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.put(&shard, ["old"]);
        pass(MINUTE).await;
        let start = Position::AtTimestamp(scene.clock.wall());
        pass(if first.is_empty() { Duration::ZERO } else { HOUR }).await;
        scene.put(&shard, first);
        scene.stream.look_through(MINUTE);
        let broker = scene.noting(start);
        let faults = async {
            sleep(Duration::from_millis(20_500)).await;
            scene.stream.expire_iterators();
            scene.put(&shard, ["second"]);
        };
        let (run, ()) = tokio::join!(broker.run(Run::lasting(MINUTE)), faults);
        run.unwrap();
        assert_eq!(scene.notes.all(), [first, &["second"]].concat());
        assert_eq!(calls(&scene, "iterator"), 2);
        let pages = calls(&scene, "records");
        assert!(pages < 60 + 60, "the hour before the first record is crossed only once: {pages}");
    }
}

#[seeded::test]
async fn resume_times_use_the_kinesis_clock() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let host = TestClock::starting_at(scene.clock.wall() + HOUR);
    let table = Table::new(host.clone());
    let subscription = Subscription::new(name());
    let broker = Broker::new(scene.stream.clone(), table.clone())
        .clock(host)
        .subscribe(subscription, scene.notes.handler());
    broker.run(scene.once()).await.unwrap();
    let row = table.row(&shard).await;
    let near = |time: Timestamp| scene.clock.wall().since(time) < MINUTE;
    assert!(row.since.is_some_and(near), "opened by Kinesis's clock");
    let resume = row.resume.unwrap().value;
    assert!(
        resume.iterator.is_some_and(|issued| near(issued.at)) && resume.empty_at.is_some_and(near)
    );
    scene.put(&shard, ["new"]);
    pass(3 * MINUTE).await;
    broker.run(scene.once()).await.unwrap();
    assert_eq!(calls(&scene, "iterator"), 1, "a three-minute-old iterator is reused");
    scene.put(&shard, ["newer"]);
    pass(10 * MINUTE).await;
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["new", "newer"]);
}

/// The poll interval may be as long as an iterator's lifetime, or longer than a run.
#[seeded::test]
async fn rarely_polled_shard_opens_once_and_can_finish() {
    let scene = Scene::new(1);
    let subscription = || Subscription::new(name()).poll(4 * MINUTE);
    let broker = scene.broker().subscribe(subscription(), scene.notes.handler());
    broker.run(Run::lasting(HOUR)).await.unwrap();
    assert_eq!((calls(&scene, "iterator"), calls(&scene, "records")), (1, 16));

    let (start, end) = (scene.clock.wall() - 2 * HOUR, scene.clock.wall() - HOUR);
    let window = subscription().namespace("replay").start_at(Position::AtTimestamp(start));
    let replay = scene.broker().subscribe(window.until(end), scene.notes.handler());
    let summary = replay.run(Run::lasting(MINUTE)).await.unwrap();
    assert_eq!(summary.reason, leasehold::Reason::Finished);
}

#[seeded::test]
async fn discarded_resume_position_is_not_used_by_later_runs() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, ["old"]);
    sleep(MINUTE).await;
    scene.noting(Position::Latest).run(scene.once()).await.unwrap();
    assert!(scene.table.row(&shard).await.resume.is_some());
    // `start_at` changes, and the first run with the new value makes no progress.
    let failing = |_: leasehold::Batch| std::future::ready(Err::<(), _>("not yet".into()));
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = scene.broker().subscribe(subscription, failing);
    broker.run(Run::lasting(Duration::from_secs(20))).await.unwrap_err();
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["old"]);
}

/// Otherwise a service would cross all the empty pages again while new records wait.
#[seeded::test]
async fn reopened_quiet_shard_skips_days_of_empty_pages() {
    let scene = Scene::new(1);
    scene.stream.look_through(MINUTE);
    scene.put(&scene.shard(0), ["old"]);
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).poll(MINUTE);
    let broker = scene.broker().subscribe(subscription, scene.notes.handler());
    let later = async {
        sleep(sized(15, 72) * HOUR).await;
        scene.stream.expire_iterators();
        scene.put(&scene.shard(0), ["new"]);
        sleep(2 * MINUTE).await;
    };
    tokio::select! {
        biased;
        ended = broker.run(Run::until_stopped()) => panic!("{ended:?}"),
        () = later => {}
    }
    assert_eq!(scene.notes.of(&scene.shard(0)), ["old", "new"]);
}
