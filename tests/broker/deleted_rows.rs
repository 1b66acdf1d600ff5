//! When a deleted row pauses its stream, and when nothing may (§deleted-row-pauses).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use leasehold::lease::{
    Change, Condition, Edit, LEASE_DURATION, LeaseKey, LeaseStore, Row, StoreError, StoreErrorKind,
    Value,
};
use leasehold::{
    Aggregate, Broker, Error, HandlerError, Position, Reason, Run, Subscription, Summary, each,
};
use tokio::time::{Instant, sleep};

use crate::service::streams::{Streams, noted, stopped};
use crate::support::hooked::{Hooked, StoreCall};
use crate::support::scripted::Meets;
use crate::support::warnings::Warnings;
use crate::support::{
    STREAM, Scene, Table, WriteFault, is_acquisition, is_release, name, stranger,
};

const NOTHING: [&str; 0] = [];

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

pub fn stream_key() -> LeaseKey {
    LeaseKey::stream(None, STREAM)
}

/// The value of `paused` that a run writes.
pub fn pause_of_run() -> Option<Value> {
    Some(Value::text("a shard's row was deleted"))
}

/// The value of `paused` in the stream's row. `None` also if the table is down.
pub async fn pause_in(table: &Table) -> Option<Value> {
    table.read(&[stream_key()]).await.ok()?.remove(0).ok()??.remove("paused")
}

pub async fn edit_pause(table: &Table, edit: Edit<Value>) -> Result<(), StoreError> {
    let (key, change, edits) = (stream_key(), Change::default(), [("paused", edit)]);
    table.update_annotated(&key, &Condition::Always, &change, &edits).await.map(drop)
}

/// Deletes the rows of the stream and of all its shards.
pub async fn empty_table(scene: &Scene) {
    scene.stream.shards().iter().for_each(|shard| scene.table.delete(shard));
    scene.table.remove(&stream_key()).await.unwrap();
}

/// A stream with one shard, which has the record "a".
fn scene_with_record() -> (Scene, String) {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, ["a"]);
    (scene, shard)
}

fn is_pause(call: &StoreCall<'_>) -> bool {
    matches!(call, StoreCall::Update(_, _, change) if change.pause != Edit::Leave)
}

/// A broker on a custom store, whose calls meet these faults.
fn hooked(
    scene: &Scene,
    meets: impl Fn(&StoreCall<'_>) -> Meets<StoreError> + Send + Sync + 'static,
) -> Broker {
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    Broker::new(scene.stream.clone(), Hooked::new(scene.table.clone()).before(meets))
        .clock(scene.clock.clone())
        .subscribe(subscription, scene.notes.handler())
}

/// Makes a run of two minutes, and awaits `event` after 20 s.
async fn run_with(broker: &Broker, event: impl Future<Output = ()>) -> Result<Summary, Error> {
    let later = async {
        sleep(secs(20)).await;
        event.await;
    };
    tokio::join!(biased; broker.run(Run::lasting(secs(120))), later).0
}

/// Asserts that the run has failed on the deleted row of `shard` and paused the stream, so that the next run reads
/// nothing. Returns the failed run's summary.
async fn assert_paused(scene: &Scene, shard: &str, result: Result<Summary, Error>) -> Summary {
    let error = result.expect_err("the run must fail");
    let text = error.to_string();
    assert!(text.contains(&format!("the row orders:{shard} was deleted")), "{text}");
    assert!(text.contains("The stream is now paused"), "{text}");
    assert_eq!(pause_in(&scene.table).await, pause_of_run());

    let handled = scene.notes.all();
    let next = scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!((next.reason, scene.notes.all()), (Reason::Paused, handled));
    let Error::Failed { summary, .. } = error else { panic!("{text}") };
    *summary
}

/// Restores a shard's row and resumes the stream. Returns the records that the next run handles.
async fn repair(scene: &Scene, shard: &str, checkpoint: &str) -> Vec<String> {
    scene.notes.take();
    scene.table.import(shard, checkpoint).await;
    edit_pause(&scene.table, Edit::Remove).await.unwrap();
    scene.noting(Position::Latest).run(scene.once()).await.unwrap();
    scene.notes.take()
}

/// Otherwise the next run would skip "b" in an emptied table, and repeat "a" after the loss of one row.
#[seeded::test]
async fn renewal_that_finds_no_row_pauses_the_stream() {
    for is_table_emptied in [true, false] {
        let (scene, shard) = scene_with_record();
        let warnings = Warnings::listen();
        let delete = async {
            if is_table_emptied { empty_table(&scene).await } else { scene.table.delete(&shard) }
        };
        let result = run_with(&scene.noting(Position::TrimHorizon), delete).await;
        scene.put(&shard, ["b"]);
        sleep(secs(60)).await;

        let text = result.as_ref().unwrap_err().to_string();
        assert!(text.contains("Follow \"Deleted rows\" in docs/lost-lease-table.md"), "{text}");
        let summary = assert_paused(&scene, &shard, result).await;
        assert!(summary.duration_ms < 24_000, "{summary:?}");
        assert_eq!(scene.table.row(&shard).await, Row::default(), "no checkpoint is written");
        assert_eq!(scene.notes.all(), ["a"]);

        // The manual takes the checkpoint from this line, so the log level `warn` must keep it.
        let log = warnings.text();
        let ended = log.lines().find(|line| line.contains("lease_ended")).expect("a warning");
        assert!(ended.contains("checkpoint=\"1\""), "{ended}");
        assert_eq!(repair(&scene, &shard, "1").await, ["b"]);
    }
}

#[seeded::test]
async fn release_that_finds_no_row_pauses_the_stream() {
    for first_attempt in [WriteFault::Pass, WriteFault::Refuse] {
        let (scene, shard) = scene_with_record();
        let (table, deleted) = (scene.table.clone(), shard.clone());
        let is_first = AtomicBool::new(true);
        scene.table.fail(move |_, change| {
            if !is_release(change) || !is_first.swap(false, Ordering::SeqCst) {
                return WriteFault::Pass;
            }
            table.delete(&deleted);
            first_attempt
        });
        let result = scene.noting(Position::TrimHorizon).run(Run::lasting(secs(30))).await;
        scene.put(&shard, ["b"]);

        let summary = assert_paused(&scene, &shard, result).await;
        let checkpoint = summary.shards[0].checkpoint.as_ref().unwrap();
        assert_eq!(repair(&scene, &shard, checkpoint).await, ["b"], "{first_attempt:?}");
    }
}

/// The tick has never seen the row, so it reads until it notices the pause.
#[seeded::test]
async fn row_that_a_tick_has_recreated_pauses_the_stream() {
    let (scene, shard) = scene_with_record();
    let broker = scene.noting(Position::TrimHorizon);
    let tick = async {
        scene.table.delete(&shard);
        let summary = broker.run(Run::lasting(secs(120))).await.unwrap();
        assert_eq!(summary.reason, Reason::Paused);
        assert!(summary.duration_ms < 9_000, "{summary:?}");
    };
    let result = run_with(&broker, tick).await;
    scene.put(&shard, ["b"]);

    let summary = assert_paused(&scene, &shard, result).await;
    assert_eq!(scene.notes.all(), ["a", "a"]);
    assert_eq!(summary.shards[0].checkpoint.as_deref(), Some("1"));
}

/// The owner has crashed, so only the waiting run can notice the deletion.
#[seeded::test]
async fn waiting_run_pauses_instead_of_starting_afresh() {
    for is_deleted_after_last_read in [false, true] {
        let (scene, shard) = scene_with_record();
        scene.put(&shard, ["b"]);
        scene.table.import(&shard, "1").await;
        scene.table.hold_as_stranger(&shard).await;
        let (table, deleted) = (scene.table.clone(), shard.clone());
        scene.table.fail(move |_, change| {
            if is_acquisition(change) && is_deleted_after_last_read {
                table.delete(&deleted);
            }
            WriteFault::Pass
        });
        let delete = async {
            sleep(secs(5)).await;
            if !is_deleted_after_last_read {
                scene.table.delete(&shard);
            }
        };
        let broker = scene.noting(Position::TrimHorizon);
        let (result, ()) = tokio::join!(broker.run(Run::lasting(secs(120))), delete);

        assert_paused(&scene, &shard, result).await;
        assert_eq!(scene.notes.all(), NOTHING);
        assert_eq!(scene.table.row(&shard).await, Row::default());
        scene.table.fail(|_, _| WriteFault::Pass);
        assert_eq!(repair(&scene, &shard, "1").await, ["b"]);
    }
}

/// A command that edits rows may own the pause. The value `false` is no pause.
#[seeded::test]
async fn existing_pause_stays() {
    let editing = Value::text("editing by 17");
    for (before, after) in
        [(editing.clone(), Some(editing)), (Value::Other("false".to_owned()), pause_of_run())]
    {
        let (scene, shard) = scene_with_record();
        let delete = async {
            edit_pause(&scene.table, Edit::Set(before)).await.unwrap();
            scene.table.delete(&shard);
        };
        let error = run_with(&scene.noting(Position::TrimHorizon), delete).await.unwrap_err();
        assert!(error.to_string().contains("The stream is now paused"), "{error}");
        assert_eq!(pause_in(&scene.table).await, after);
    }
}

/// The shard has stopped by then, so the record that arrives meanwhile stays in the stream.
#[seeded::test]
async fn pause_is_retried_for_10_seconds_and_the_error_says_whether_it_landed() {
    let throttle: fn() -> Meets<StoreError> =
        || Meets::Error(StoreError::new(StoreErrorKind::Throttled, "too many writes"));
    for (fault, lasting, outcome) in [
        (throttle, 9, "The stream is now paused"),
        (|| Meets::Silence, 8, "The stream is now paused"),
        (throttle, 11, "could NOT be paused (too many writes). Pause it at once"),
        (|| Meets::Silence, 11, "could NOT be paused (the lease table did not answer in time)"),
    ] {
        let (scene, shard) = scene_with_record();
        let first_attempt = Arc::new(std::sync::OnceLock::new());
        let (began, stream, open) = (first_attempt.clone(), scene.stream.clone(), shard.clone());
        let broker = hooked(&scene, move |call| {
            if !is_pause(call) {
                return Meets::Nothing;
            }
            let began = began.get_or_init(|| {
                stream.put(&open, "b", "b").unwrap();
                Instant::now()
            });
            if began.elapsed() < secs(lasting) { fault() } else { Meets::Nothing }
        });
        let error = run_with(&broker, async { scene.table.delete(&shard) }).await.unwrap_err();

        assert!(error.to_string().contains(outcome), "{error}");
        let took = first_attempt.get().unwrap().elapsed();
        assert!((secs(lasting.min(10))..secs(11)).contains(&took), "{took:?}");
        assert_eq!(pause_in(&scene.table).await.is_some(), lasting < 10);
        assert_eq!(scene.notes.all(), ["a"]);
    }
}

#[seeded::test]
async fn custom_store_is_paused_until_its_user_removes_the_attribute() {
    let (scene, shard) = scene_with_record();
    let broker = hooked(&scene, |_| Meets::Nothing);
    let result = run_with(&broker, async { scene.table.delete(&shard) }).await;
    scene.put(&shard, ["b"]);

    let text = result.as_ref().unwrap_err().to_string();
    assert!(text.contains("then remove `paused`") && !text.contains("Deleted rows"), "{text}");
    assert_paused(&scene, &shard, result).await;
    assert_eq!(repair(&scene, &shard, "1").await, ["b"]);
}

#[seeded::test]
async fn service_reads_its_other_stream_and_continues_after_the_repair() {
    let scene = Scene::new(2);
    let streams = Streams::new(&scene, 1);
    let (deleted, intact) = (scene.shard(0), scene.shard(1));
    scene.put(&deleted, [1]);
    let broker = streams.noting(&scene);
    let (run, stop) = stopped(Run::until_stopped());
    let operator = async {
        sleep(secs(20)).await;
        assert_eq!(noted(&scene.notes), ["1"]);
        scene.table.delete(&deleted);
        sleep(secs(5)).await;
        scene.put(&deleted, [2]);
        scene.put(&intact, [3]);
        streams.put(0, [4]);
        // Longer than any scheduled run, after which a service drops its local decisions.
        sleep(secs(1_000)).await;
        assert_eq!(noted(&scene.notes), ["4"]);

        scene.table.import(&deleted, "1").await;
        edit_pause(&scene.table, Edit::Remove).await.unwrap();
        sleep(secs(10)).await;
        assert_eq!(noted(&scene.notes), ["2", "3"]);
        stop.cancel();
    };
    tokio::join!(broker.run(run), operator).0.unwrap();
}

#[seeded::test]
async fn missing_table_pauses_nothing() {
    let (scene, _) = scene_with_record();
    let is_missing = Arc::new(AtomicBool::new(false));
    let pauses = Arc::new(AtomicUsize::new(0));
    let (missing, counted) = (is_missing.clone(), pauses.clone());
    let broker = hooked(&scene, move |call| {
        counted.fetch_add(is_pause(call).into(), Ordering::SeqCst);
        if missing.load(Ordering::SeqCst) {
            return Meets::Error(StoreError::new(StoreErrorKind::Table, "no such table"));
        }
        Meets::Nothing
    });
    let result = run_with(&broker, async { is_missing.store(true, Ordering::SeqCst) }).await;

    let text = result.unwrap_err().to_string();
    assert!(text.contains("no such table") && !text.contains("was deleted"), "{text}");
    assert_eq!(pauses.load(Ordering::SeqCst), 0);
}

#[derive(Clone, Copy, Debug)]
enum Loss {
    /// Another run has acquired the lease, and raised the counter by this much.
    Acquired(u64),
    ReleasedByForce,
    /// An operator has replaced the row by a free one with a lower counter.
    Restored,
    Outage,
}

#[seeded::test]
async fn lost_lease_pauses_nothing() {
    use Loss::{Acquired, Outage, ReleasedByForce, Restored};
    for loss in [Acquired(1), Acquired(0), ReleasedByForce, Restored, Outage] {
        let (scene, shard) = scene_with_record();
        let table = &scene.table;
        let lose = async {
            match loss {
                Acquired(raise) => {
                    let change = Change {
                        owner: Edit::Set(stranger()),
                        expiry: Edit::Set(table.now() + LEASE_DURATION),
                        counter: Edit::Set(table.row(&shard).await.counter.unwrap() + raise),
                        release: Edit::Remove,
                        ..Change::default()
                    };
                    table.edit_held_row(&shard, change).await;
                }
                ReleasedByForce => {
                    let change = Change { owner: Edit::Remove, ..Change::default() };
                    table.edit_held_row(&shard, change).await;
                }
                Restored => {
                    table.delete(&shard);
                    table.import(&shard, "1").await;
                }
                Outage => table.is_down(true),
            }
            sleep(secs(12)).await;
            table.is_down(false);
            scene.put(&shard, ["b"]);
        };
        let summary = run_with(&scene.noting(Position::TrimHorizon), lose).await.unwrap();
        assert_eq!((summary.lost, pause_in(table).await), (1, None), "{loss:?}");
        assert_eq!(scene.notes.all(), ["a", "b"], "{loss:?}");
    }
}

/// The owner holds the children, so it does not scan the rows that show that the parent must have finished.
#[seeded::test]
async fn finished_parent_stays_finished_across_the_scans_of_finished_rows() {
    let (scene, parent) = scene_with_record();
    let [left, _] = scene.stream.split(&parent);
    let broker = scene.noting(Position::TrimHorizon);
    let (owner, stop) = stopped(Run::until_stopped().relay(secs(60)));
    let (standby, stop_standby) = stopped(Run::until_stopped().relay(secs(60)));
    let standby = async {
        sleep(secs(10)).await;
        broker.run(standby).await
    };
    let operator = async {
        sleep(secs(20)).await;
        assert_eq!(scene.table.checkpoint(&parent).await.as_deref(), Some("SHARD_END"));
        scene.table.delete(&parent);
        sleep(secs(2 * 300)).await;
        scene.put(&left, ["b"]);
        sleep(secs(5)).await;
        stop.cancel();
        scene.put(&left, ["c"]);
        sleep(secs(20)).await;
        stop_standby.cancel();
    };
    let (owner, standby, ()) = tokio::join!(broker.run(owner), standby, operator);

    assert_eq!((owner.unwrap().records, standby.unwrap().records), (2, 1));
    assert_eq!(scene.notes.all(), ["a", "b", "c"]);
    assert_eq!(pause_in(&scene.table).await, None);
    assert_eq!(scene.table.row(&parent).await, Row::default());
}

/// Only the children's rows show that the parent is finished. Their owner has crashed, so it sets no pause.
#[seeded::test]
async fn parent_that_is_presumed_finished_stays_so_without_its_children() {
    let (scene, parent) = scene_with_record();
    let children = scene.stream.split(&parent);
    scene.put(&children[0], ["b"]);
    let broker = scene.noting(Position::TrimHorizon);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["a", "b"]);
    scene.table.delete(&parent);
    for child in &children {
        scene.table.hold_as_stranger(child).await;
    }

    let delete = async {
        sleep(secs(5)).await;
        children.iter().for_each(|child| scene.table.delete(child));
    };
    let (result, ()) = tokio::join!(biased; broker.run(Run::lasting(secs(120))), delete);

    assert_eq!(scene.notes.all(), NOTHING);
    assert!(result.unwrap_err().to_string().contains("The stream is now paused"));
    assert_eq!(pause_in(&scene.table).await, pause_of_run());
    assert_eq!(scene.table.row(&parent).await, Row::default());
}

/// After the row's checkpoint alone, the aggregate's first two user records would be handled again.
#[seeded::test]
async fn checkpoint_of_a_deleted_row_includes_the_progress_inside_an_aggregate() {
    let (scene, shard) = scene_with_record();
    let packed = (0..4).fold(Aggregate::default(), |all, n| all.user("key", n.to_string()));
    scene.stream.put(&shard, "key", packed.seal()).unwrap();
    let handler = each(|record| async move {
        if record.sub_sequence == Some(2) {
            return Err(HandlerError::unavailable("not now"));
        }
        Ok(())
    });
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = Broker::new(scene.stream.clone(), scene.table.clone())
        .clock(scene.clock.clone())
        .subscribe(subscription, handler);
    let warnings = Warnings::listen();
    let result = run_with(&broker, async { scene.table.delete(&shard) }).await;

    let summary = assert_paused(&scene, &shard, result).await;
    assert_eq!(summary.shards[0].checkpoint.as_deref(), Some("2.1"));
    assert!(warnings.text().contains("checkpoint=\"2.1\""), "{}", warnings.text());
}

/// The waiting run has seen neither the parent's end nor its children.
#[seeded::test]
async fn parent_that_has_finished_unseen_pauses_nothing() {
    let (scene, parent) = scene_with_record();
    let broker = scene.noting(Position::TrimHorizon);
    let (owner, stop) = stopped(Run::until_stopped().relay(secs(60)));
    let (standby, stop_standby) = stopped(Run::until_stopped().relay(secs(60)));
    let standby = async {
        sleep(secs(1)).await;
        broker.run(standby).await
    };
    let operator = async {
        // The standby has just read the row, and next does so when the lease would expire.
        sleep(secs(20)).await;
        let [left, _] = scene.stream.split(&parent);
        sleep(secs(5)).await;
        assert_eq!(scene.table.checkpoint(&parent).await.as_deref(), Some("SHARD_END"));
        scene.table.delete(&parent);
        sleep(secs(15)).await;
        scene.put(&left, ["b"]);
        sleep(secs(5)).await;
        stop_standby.cancel();
        stop.cancel();
    };
    let warnings = Warnings::listen();
    let (owner, standby, ()) = tokio::join!(broker.run(owner), standby, operator);

    assert_eq!((owner.unwrap().records, standby.unwrap().records), (2, 0));
    assert_eq!(pause_in(&scene.table).await, None);
    assert!(
        warnings.text().contains("shard_presumed_finished"),
        "the standby saw the row finished"
    );
}

/// The other stream keeps the run alive, so it sees the end of the pause, which the operator repeats after the wipe.
#[seeded::test]
async fn wipe_between_two_pauses_starts_afresh() {
    // With the second fault, the run repeats its release after the wipe.
    for release in [WriteFault::Pass, WriteFault::LoseReply(secs(1))] {
        let (scene, shard) = scene_with_record();
        let is_first = AtomicBool::new(true);
        scene.table.fail(move |_, change| {
            let is_hit = is_release(change) && is_first.swap(false, Ordering::SeqCst);
            if is_hit { release } else { WriteFault::Pass }
        });
        let broker = Streams::new(&scene, 1).noting(&scene);
        let wipe = async {
            edit_pause(&scene.table, Edit::Set(Value::text("paused"))).await.unwrap();
            let is_free = async || scene.table.row(&shard).await.owner.is_none();
            let deadline = Instant::now() + secs(10);
            while !is_free().await {
                assert!(Instant::now() < deadline, "the shard was not released");
                sleep(Duration::from_millis(100)).await;
            }
            empty_table(&scene).await;
            edit_pause(&scene.table, Edit::Set(Value::text("paused"))).await.unwrap();
            edit_pause(&scene.table, Edit::Remove).await.unwrap();
        };
        run_with(&broker, wipe).await.unwrap();
        assert_eq!(pause_in(&scene.table).await, None, "{release:?}");
        assert_eq!(scene.notes.all(), ["a", "a"], "{release:?}");
    }
}

/// The wipe deletes the pause too, so the run that the other stream keeps alive opens the stream again.
#[seeded::test]
async fn wipe_during_a_pause_pauses_again() {
    let (scene, _) = scene_with_record();
    let broker = Streams::new(&scene, 1).noting(&scene);
    let wipe = async {
        edit_pause(&scene.table, Edit::Set(Value::text("paused"))).await.unwrap();
        sleep(secs(10)).await;
        empty_table(&scene).await;
    };
    let warnings = Warnings::listen();
    let _ = run_with(&broker, wipe).await;

    assert!(warnings.text().contains("The stream is now paused"), "{}", warnings.text());
    assert_eq!(pause_in(&scene.table).await, pause_of_run());
    assert_eq!(scene.notes.all(), ["a"]);
}
