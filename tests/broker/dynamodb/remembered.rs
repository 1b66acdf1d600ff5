//! What a broker and a function's row remember of a table's stream (§deleted-row-pauses, §namespace-change-refused).

use leasehold::lease::{Change, Condition, Edit};

use super::*;
use crate::changed_namespace::tick_of;

fn tick() -> Run {
    until_caught_up().owner(tick_of("0000000a"))
}

/// A broker that is kept for several runs.
fn warm_broker(scene: &Scene) -> Broker {
    let noting = scene.clone();
    scene.broker(orders(), move |batch: Batch| {
        noting.note(&batch);
        std::future::ready(())
    })
}

fn empty_table(scene: &Scene, shard: &str) {
    scene.leases.inner().delete(&key(shard));
    scene.leases.inner().delete(&LeaseKey::stream(None, STREAM));
}

/// Gives the table a new stream, which has the change "new".
async fn replace_stream(scene: &Scene) {
    scene.table.disable();
    sleep(secs(60)).await;
    scene.service.enable("orders", 1).put(json!({ "id": { "S": "new" } }));
}

#[seeded::test]
async fn emptied_table_pauses_behind_a_rollover() {
    let scene = Scene::new(1);
    let shard = scene.shard();
    let broker = warm_broker(&scene);
    scene.put("a");
    broker.run(tick()).await.unwrap();
    scene.table.roll_over(&shard);

    empty_table(&scene, &shard);
    broker.run(tick()).await.unwrap_err();
    assert!(scene.is_paused().await);
    assert_eq!(scene.handled(), "a");
}

#[seeded::test]
async fn replaced_stream_is_not_the_remembered_one() {
    let scene = Scene::new(1);
    let shard = scene.shard();
    let broker = warm_broker(&scene);
    broker.run(tick()).await.unwrap();
    replace_stream(&scene).await;

    empty_table(&scene, &shard);
    broker.run(tick()).await.unwrap();
    assert!(!scene.is_paused().await);
    assert_eq!(scene.handled(), "new");
}

#[seeded::test]
async fn replaced_stream_refuses_no_namespace() {
    let scene = Scene::new(1);
    scene.run(orders(), tick()).await.unwrap();
    replace_stream(&scene).await;

    scene.run(orders().namespace("pay"), tick()).await.unwrap();
    assert_eq!(scene.handled(), "new");
}

#[seeded::test]
async fn rollover_between_the_reset_and_the_first_run_refuses_nothing() {
    let scene = Scene::new(1);
    let shard = scene.shard();
    scene.run(orders(), tick()).await.unwrap();
    scene.put("a");
    let error = scene.run(orders().namespace("pay"), tick()).await.unwrap_err().to_string();
    assert!(
        error.contains("those of orders@dynamodb, and pay/orders@dynamodb has none"),
        "{error}"
    );

    let reset = Change { start_at: Edit::Set(Timestamp::default()), ..Change::default() };
    let key = LeaseKey::shard(Some("pay"), STREAM, &shard);
    scene.leases.update(&key, &Condition::Always, &reset).await.unwrap();
    let child = scene.table.roll_over(&shard);
    scene.table.roll_over(&child);
    scene.put("b");

    scene.run(orders().namespace("pay"), tick()).await.unwrap();
    assert_eq!(scene.handled(), "ab");
}
