//! §durable-latest: where a shard without a checkpoint starts. The time of `LATEST` is stored.

use std::time::Duration;

use leasehold::lease::{LeaseKey, LeaseStore, StreamRow};
use leasehold::stream::{Page, Start};
use leasehold::time::{Clock, TestClock, Timestamp};
use leasehold::{Broker, Error, Position, Run, Subscription};
use tokio::time::{sleep, timeout};

use super::{HOUR, MINUTE, pass};
use crate::support::scripted::{Meets, Scripted};
use crate::support::{STREAM, Scene, Table, name};

/// A broker whose service always starts at the trim horizon. Its first `empty` pages have no
/// records and report the lag `behind_ms`.
fn reading_early(scene: &Scene, empty: usize, behind_ms: Option<u64>) -> Broker {
    let stream = Scripted::new(scene).starting(|_| Start::TrimHorizon);
    let stream = stream.replying(move |asked, page| {
        if asked.n >= empty {
            return Ok(page);
        }
        let next = Some(asked.iterator.clone());
        Ok(Page { records: Vec::new(), behind_ms, next, ..page })
    });
    stream.broker(scene)
}

async fn opened_at(scene: &Scene) -> Option<Timestamp> {
    scene.table.read_stream(&LeaseKey::stream(None, STREAM)).await.unwrap().opened_at
}

#[seeded::test]
async fn start_time_survives_a_crash_of_the_first_run() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["before"]);
    pass(MINUTE).await;
    let unlisted = Scripted::new(&scene).meeting(|call| match call {
        "describe" => Meets::Nothing,
        _ => Meets::Silence,
    });
    let killed =
        unlisted.broker(&scene).subscribe(Subscription::new(name()), scene.notes.handler());
    let run = killed.run(Run::lasting(MINUTE));
    assert!(timeout(Duration::from_secs(2), run).await.is_err(), "killed");
    let opened = opened_at(&scene).await;
    assert!(opened.is_some());
    scene.put(&scene.shard(0), ["after"]);
    pass(HOUR).await;
    scene.noting(Position::Latest).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["after"]);
    assert_eq!(opened_at(&scene).await, opened);
}

#[seeded::test]
async fn first_runs_that_overlap_open_the_stream_once() {
    let scene = Scene::new(4);
    let start = scene.clock.wall();
    let run = |after: u64| {
        let broker = scene.noting(Position::Latest);
        async move {
            sleep(Duration::from_secs(after)).await;
            broker.run(Run::lasting(Duration::from_secs(30))).await.unwrap()
        }
    };
    let records = async {
        sleep(Duration::from_secs(5)).await;
        (0..4).for_each(|index| scene.put(&scene.shard(index), [index]));
    };
    tokio::join!(run(0), run(7), run(7), records);
    assert_eq!(scene.notes.sorted(), ["0", "1", "2", "3"]);
    assert_eq!(opened_at(&scene).await, Some(start - Duration::from_secs(1)));
    for index in 0..4 {
        let row = scene.table.row(&scene.shard(index)).await;
        assert_eq!(row.since, opened_at(&scene).await, "shard {index}");
    }
}

#[seeded::test]
async fn run_that_loses_the_opening_race_uses_the_stored_time() {
    // The earlier run's write is delayed, so the later run stores its time first.
    let scene = Scene::new(2);
    let start = scene.clock.wall();
    scene.table.delay_opening(Duration::from_secs(5));
    let run = |after: u64| {
        let broker = scene.noting(Position::Latest);
        async move {
            sleep(Duration::from_secs(after)).await;
            let one = Run::lasting(MINUTE).max_shards(std::num::NonZeroUsize::MIN);
            broker.run(one).await.unwrap()
        }
    };
    tokio::join!(run(0), run(3));
    assert_eq!(opened_at(&scene).await, Some(start + Duration::from_secs(2)));
    for index in 0..2 {
        let row = scene.table.row(&scene.shard(index)).await;
        assert_eq!(row.since, opened_at(&scene).await, "shard {index}");
    }
}

#[seeded::test]
async fn records_before_the_position_are_dropped() {
    // §after-the-checkpoint: the first pages report no lag, which must not count as caught up.
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let read = || async {
        // Let the stored iterator expire, so that the shard is reopened.
        pass(HOUR).await;
        reading_early(&scene, 2, None)
            .subscribe(Subscription::new(name()), scene.notes.handler())
            .run(scene.once())
            .await
            .unwrap();
        scene.notes.take()
    };
    scene.put(&shard, ["before"]);
    assert!(read().await.is_empty());
    scene.put(&shard, ["first"]);
    assert_eq!(read().await, ["first"]);
    scene.put(&shard, ["second"]);
    assert_eq!(read().await, ["second"]);
}

#[seeded::test]
async fn empty_page_with_lag_does_not_count_as_caught_up() {
    // §caught-up
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), ["behind"]);
    pass(HOUR).await;
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    reading_early(&scene, usize::MAX, Some(3_600_000))
        .subscribe(subscription, scene.notes.handler())
        .run(Run::lasting(MINUTE))
        .await
        .unwrap();
    assert!(scene.notes.take().is_empty());
    pass(HOUR).await;
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["behind"]);
}

#[seeded::test]
async fn future_start_time_is_waited_for() {
    // Kinesis rejects a timestamp ahead of its clock.
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let start = scene.clock.wall() + MINUTE;
    let broker = scene.noting(Position::AtTimestamp(start));
    let first = broker.run(scene.once()).await.unwrap();
    assert_eq!(first.records, 0);
    scene.put(&shard, ["too early"]);
    pass(MINUTE / 2).await;
    broker.run(scene.once()).await.unwrap();
    pass(MINUTE).await;
    scene.put(&shard, ["in time"]);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["in time"]);
}

fn subscription() -> Subscription {
    Subscription::new(name())
}

/// Returns the error of a run that is rejected before it writes anything.
async fn refusal(broker: &Broker, scene: &Scene) -> String {
    match broker.run(scene.once()).await {
        Err(Error::Failed { failures, summary }) => {
            assert_eq!((failures.len(), summary.records, summary.lease_writes), (1, 0, 0));
            failures[0].to_string()
        }
        other => panic!("the run should have been refused: {other:?}"),
    }
}

/// §no-start-ahead: otherwise every run would succeed and read nothing, possibly for years.
#[seeded::test]
async fn start_over_a_minute_ahead_is_rejected_without_writes() {
    let scene = Scene::new(1);
    let now = scene.clock.wall();
    // The check uses Kinesis's clock, since the host's may be as wrong as the setting.
    let host = TestClock::starting_at(now + 24 * HOUR);
    let start = now + MINUTE + Duration::from_secs(2);
    let table = Table::new(host.clone());
    let broker = Broker::new(scene.stream.clone(), table.clone())
        .clock(host)
        .subscribe(subscription().start_at(Position::AtTimestamp(start)), scene.notes.handler());
    let text = refusal(&broker, &scene).await;
    for part in [STREAM, "LEASEHOLD_START_AT", &start.to_string(), &now.to_string()] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_eq!(text.lines().count(), 1);
    assert_eq!(scene.stream.calls().into_keys().collect::<Vec<_>>(), ["describe"]);
    let stored = table.read_stream(&LeaseKey::stream(None, STREAM)).await.unwrap();
    assert_eq!(stored, StreamRow::default());
    pass(Duration::from_secs(3)).await;
    broker.run(scene.once()).await.unwrap();
}

/// A future end is valid: the read continues until then.
#[seeded::test]
async fn future_end_time_is_accepted() {
    let scene = Scene::new(1);
    let until = scene.clock.wall() + 24 * HOUR;
    let subscription = subscription().start_at(Position::TrimHorizon).until(until);
    let broker = scene.broker().subscribe(subscription, scene.notes.handler());
    scene.put(&scene.shard(0), ["in time"]);
    assert_eq!(broker.run(scene.once()).await.unwrap().records, 1);
}

/// §no-start-ahead: the stored time for `LATEST` may be a mistaken manual edit.
#[seeded::test]
async fn future_opened_at_is_rejected_only_for_latest() {
    let scene = Scene::new(1);
    let opened_at = Some(scene.clock.wall() + HOUR);
    let row = StreamRow { opened_at, ..StreamRow::default() };
    let key = LeaseKey::stream(None, STREAM);
    scene.table.open_stream(&key, &row).await.unwrap();
    scene.put(&scene.shard(0), ["there"]);
    let text = refusal(&scene.noting(Position::Latest), &scene).await;
    assert!(text.contains("opened_at") && text.contains(&format!("\"{key}\"")), "{text}");
    assert_eq!(scene.table.read_stream(&key).await.unwrap(), row, "and nothing was written");
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["there"]);
}

#[seeded::test]
async fn descendants_of_an_imported_position_start_at_their_beginning() {
    // §children-inherit: the parent's row comes from another consumer or an import.
    for checkpoint in ["1", "SHARD_END"] {
        let scene = Scene::new(1);
        let root = scene.shard(0);
        scene.put(&root, ["done elsewhere"]);
        let [left, right] = scene.stream.split(&root);
        scene.put(&left, ["left"]);
        let [grandchild, _] = scene.stream.split(&right);
        scene.put(&grandchild, ["grandchild"]);
        pass(HOUR).await;
        scene.table.import(&root, checkpoint).await;
        scene.noting(Position::Latest).run(scene.once()).await.unwrap();
        assert_eq!(scene.notes.sorted(), ["grandchild", "left"], "{checkpoint}");
    }
}

#[seeded::test]
async fn start_time_uses_the_kinesis_clock() {
    for ahead in [true, false] {
        let scene = Scene::new(1);
        let (true_time, shard) = (scene.clock.wall(), scene.shard(0));
        let wrong = if ahead { true_time + HOUR } else { true_time - HOUR };
        let host = TestClock::starting_at(wrong);
        let table = Table::new(host.clone());
        let broker = Broker::new(scene.stream.clone(), table.clone())
            .clock(host)
            .subscribe(Subscription::new(name()), scene.notes.handler());
        scene.put(&shard, ["before"]);
        pass(10 * MINUTE).await;
        broker.run(scene.once()).await.unwrap();
        let row = table.read_stream(&LeaseKey::stream(None, STREAM)).await.unwrap();
        let expected = true_time + 10 * MINUTE - Duration::from_secs(1);
        assert_eq!(row.opened_at, Some(expected), "ahead: {ahead}");
        scene.put(&shard, ["after"]);
        broker.run(scene.once()).await.unwrap();
        assert_eq!(scene.notes.all(), ["after"]);
    }
}

/// §children-inherit: children inherit the start time that their parent actually used.
#[seeded::test]
async fn reopening_at_the_horizon_updates_the_stored_start() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.noting(Position::Latest).run(scene.once()).await.unwrap();
    assert!(scene.table.row(&shard).await.since > Some(Timestamp::default()));
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.table.row(&shard).await.since, Some(Timestamp::default()));
}
