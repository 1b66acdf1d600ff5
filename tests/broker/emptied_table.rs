//! A stream's row disappears between two runs (§deleted-row-pauses, §durable-latest).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold::lease::{Attributes, Change, Condition, Edit, LeaseKey, LeaseStore, Value};
use leasehold::time::Timestamp;
use leasehold::{Broker, Position, Reason};
use tokio::time::sleep;

use crate::deleted_rows::{edit_pause, empty_table, pause_in, pause_of_run, stream_key};
use crate::support::scripted::Scripted;
use crate::support::{STREAM, Scene};

const MINUTE: Duration = Duration::from_secs(60);

/// Every row that the stream and its shards have.
async fn all_rows(scene: &Scene) -> Vec<(LeaseKey, Attributes)> {
    let shards = scene.stream.shards().into_iter();
    let mut keys = Vec::from_iter(shards.map(|shard| LeaseKey::shard(None, STREAM, &shard)));
    keys.push(stream_key());
    let rows = scene.table.read(&keys).await.unwrap();
    keys.into_iter().zip(rows).filter_map(|(key, row)| Some((key, row.unwrap()?))).collect()
}

async fn delete_stream_row(scene: &Scene) {
    scene.table.remove(&stream_key()).await.unwrap();
}

/// Makes a run, which must succeed and leave no pause. Returns the records that it has handled, sorted.
async fn read_on(scene: &Scene, broker: &Broker) -> Vec<String> {
    let summary = broker.run(scene.once()).await.unwrap();
    assert_ne!(summary.reason, Reason::Paused);
    assert_eq!(pause_in(&scene.table).await, None);
    let mut handled = scene.notes.take();
    handled.sort();
    handled
}

/// A broker that started at `latest` a minute after the record "old", and has handled "a" in the first shard.
async fn warm_broker(scene: &Scene) -> Broker {
    scene.put(&scene.shard(0), ["old"]);
    sleep(MINUTE).await;
    let broker = scene.noting(Position::Latest);
    assert!(read_on(scene, &broker).await.is_empty());
    scene.put(&scene.shard(0), ["a"]);
    assert_eq!(read_on(scene, &broker).await, ["a"]);
    broker
}

/// Asserts that the broker's next run fails, handles nothing, and writes nothing but the pause.
async fn assert_pauses(scene: &Scene, broker: &Broker) {
    let mut expected = all_rows(scene).await;
    expected.push((stream_key(), [("paused".to_owned(), pause_of_run().unwrap())].into()));

    let error = broker.run(scene.once()).await.unwrap_err().to_string();
    assert!(error.contains("The stream is now paused"), "{error}");
    assert!(error.contains("Follow \"Deleted rows\""), "{error}");
    assert!(scene.notes.all().is_empty());
    assert_eq!(all_rows(scene).await, expected);
}

#[seeded::test]
async fn emptied_table_pauses_the_next_run() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    let broker = warm_broker(&scene).await;
    let checkpoint = scene.table.checkpoint(&shard).await.unwrap();
    empty_table(&scene).await;
    scene.put(&shard, ["b"]);
    sleep(MINUTE).await;

    assert_pauses(&scene, &broker).await;
    assert_eq!(broker.run(scene.once()).await.unwrap().reason, Reason::Paused);

    scene.table.import(&shard, &checkpoint).await;
    edit_pause(&scene.table, Edit::Remove).await.unwrap();
    assert_eq!(read_on(&scene, &broker).await, ["b"]);
}

#[seeded::test]
async fn emptied_table_pauses_behind_a_split() {
    for has_read_children in [true, false] {
        let scene = Scene::new(1);
        let broker = warm_broker(&scene).await;
        let [left, _] = scene.stream.split(&scene.shard(0));
        if has_read_children {
            scene.put(&left, ["b"]);
            assert_eq!(read_on(&scene, &broker).await, ["b"]);
        }
        empty_table(&scene).await;
        scene.put(&left, ["c"]);
        sleep(MINUTE).await;
        assert_pauses(&scene, &broker).await;
    }
}

/// A script that is still deleting has reached the stream's row and one child's. That child would repeat its records.
#[seeded::test]
async fn finished_parent_gives_its_child_no_position() {
    let scene = Scene::new(1);
    let broker = warm_broker(&scene).await;
    let [left, _] = scene.stream.split(&scene.shard(0));
    scene.put(&left, ["b"]);
    assert_eq!(read_on(&scene, &broker).await, ["b"]);

    delete_stream_row(&scene).await;
    scene.table.delete(&left);
    assert_pauses(&scene, &broker).await;
}

/// The second shard has had no record, so only its stored start keeps "c" from being skipped.
#[seeded::test]
async fn deleting_only_the_streams_row_loses_nothing() {
    for is_cold_start in [true, false] {
        let scene = Scene::new(2);
        let mut broker = warm_broker(&scene).await;
        scene.put(&scene.shard(0), ["b"]);
        scene.put(&scene.shard(1), ["c"]);
        delete_stream_row(&scene).await;
        sleep(10 * MINUTE).await;

        if is_cold_start {
            broker = scene.noting(Position::Latest);
        }
        assert_eq!(read_on(&scene, &broker).await, ["b", "c"], "{is_cold_start}");
    }
}

/// One parent has a checkpoint, and the other only a start. Neither the children nor the grandchildren have rows.
#[seeded::test]
async fn streams_row_that_is_deleted_behind_a_split_pauses_nothing() {
    let scene = Scene::new(2);
    let broker = warm_broker(&scene).await;
    let [child, _] = scene.stream.split(&scene.shard(0));
    let [grandchild, _] = scene.stream.split(&child);
    let [quiet_child, _] = scene.stream.split(&scene.shard(1));
    scene.put(&grandchild, ["b"]);
    scene.put(&quiet_child, ["c"]);
    delete_stream_row(&scene).await;
    sleep(10 * MINUTE).await;

    assert_eq!(read_on(&scene, &broker).await, ["b", "c"]);
}

#[seeded::test]
async fn parent_that_one_listing_omits_pauses_nothing() {
    let scene = Scene::new(1);
    let parent = scene.shard(0);
    // The first run lists once, so the second listing is the one that looks for missing rows.
    let source = Scripted::new(&scene).lacking(&parent, |number| number == 1);
    let broker = source.noting_from(&scene, Position::TrimHorizon);
    scene.put(&parent, ["a"]);
    assert_eq!(read_on(&scene, &broker).await, ["a"]);
    assert_eq!(source.calls("list_shards"), 1);

    let [left, _] = scene.stream.split(&parent);
    scene.put(&left, ["b"]);
    delete_stream_row(&scene).await;
    assert_eq!(read_on(&scene, &broker).await, ["b"]);
}

/// §checkpoint-wins
#[seeded::test]
async fn change_to_latest_moves_no_started_shard() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, ["a"]);
    sleep(MINUTE).await;
    // A run has started the shard at its beginning, and has finished no record.
    let started = Change { since: Edit::Set(Timestamp::default()), ..Change::default() };
    scene.table.edit(&shard, started).await;

    assert_eq!(read_on(&scene, &scene.noting(Position::Latest)).await, ["a"]);
}

#[seeded::test]
async fn restored_table_pauses_nothing() {
    let scene = Scene::new(2);
    let broker = warm_broker(&scene).await;
    let backup = all_rows(&scene).await;
    empty_table(&scene).await;
    scene.put(&scene.shard(0), ["b"]);
    scene.put(&scene.shard(1), ["c"]);
    sleep(MINUTE).await;

    for (key, row) in backup {
        // A store takes only static names.
        let edits = row.into_iter().map(|(name, value)| (&*name.leak(), Edit::Set(value)));
        let edits = Vec::from_iter(edits);
        let change = Change::default();
        scene.table.update_annotated(&key, &Condition::Always, &change, &edits).await.unwrap();
    }
    assert_eq!(read_on(&scene, &broker).await, ["b", "c"]);
}

/// The stream's row then exists without any attribute.
#[seeded::test]
async fn wipe_that_is_followed_by_pause_and_resume_starts_afresh() {
    let scene = Scene::new(1);
    let broker = warm_broker(&scene).await;
    empty_table(&scene).await;
    edit_pause(&scene.table, Edit::Set(Value::text("paused"))).await.unwrap();
    edit_pause(&scene.table, Edit::Remove).await.unwrap();
    assert_eq!(all_rows(&scene).await, [(stream_key(), Attributes::new())]);
    sleep(MINUTE).await;

    scene.put(&scene.shard(0), ["b"]);
    assert_eq!(read_on(&scene, &broker).await, ["b"]);
}

#[seeded::test]
async fn recreated_stream_is_not_the_remembered_one() {
    let scene = Scene::new(1);
    let recreated_at = Arc::new(OnceLock::<Timestamp>::new());
    let created_at = recreated_at.clone();
    let source = Scripted::new(&scene).describing(move |mut description| {
        description.created_at = created_at.get().copied().or(description.created_at);
        description
    });
    let broker = source.noting_from(&scene, Position::TrimHorizon);
    assert!(read_on(&scene, &broker).await.is_empty());

    sleep(MINUTE).await;
    recreated_at.set(scene.table.now()).unwrap();
    empty_table(&scene).await;
    scene.put(&scene.shard(0), ["a"]);
    assert_eq!(read_on(&scene, &broker).await, ["a"]);

    // From now on, the new stream is the remembered one.
    empty_table(&scene).await;
    assert_pauses(&scene, &broker).await;
}

/// After `resume --force`, the shard starts like a new one, and not at the first start of all.
#[seeded::test]
async fn three_warm_processes_pause_once() {
    let scene = Scene::new(1);
    let first = warm_broker(&scene).await;
    let [second, third] = [(); 2].map(|()| scene.noting(Position::Latest));
    for broker in [&second, &third] {
        assert!(read_on(&scene, broker).await.is_empty());
    }
    sleep(MINUTE).await;
    empty_table(&scene).await;

    // The third process makes its next run only after the resume.
    assert_pauses(&scene, &first).await;
    assert_eq!(second.run(scene.once()).await.unwrap().reason, Reason::Paused);
    edit_pause(&scene.table, Edit::Remove).await.unwrap();

    for (broker, record) in [(&third, "b"), (&second, "c"), (&first, "d")] {
        scene.put(&scene.shard(0), [record]);
        assert_eq!(read_on(&scene, broker).await, [record]);
    }
}
