//! §read-ahead-in-bounds: the read-ahead budget with enhanced fan-out.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use leasehold::{Batch, CancellationToken, Handler};

use super::*;
use crate::support::warnings::Warnings;

const MIB: usize = 1 << 20;

/// Puts records of these sizes, with their numbers as keys.
fn put_sized(scene: &Pushed, shard: &str, sizes: &[usize]) {
    for (number, size) in sizes.iter().enumerate() {
        scene.stream.put(shard, &number.to_string(), vec![b'.'; *size]).unwrap();
    }
}

/// A slow handler that records each record's key, and the size of the largest batch.
fn measuring(scene: &Pushed, largest: &Arc<AtomicUsize>) -> impl Handler + use<> {
    let (notes, largest) = (scene.notes.clone(), largest.clone());
    move |batch: Batch| {
        largest.fetch_max(batch.iter().map(|record| record.data.len()).sum(), Ordering::Relaxed);
        for key in batch.iter().filter_map(|record| record.partition_key.as_ref()) {
            notes.add(batch.shard(), key.as_bytes());
        }
        sleep(Duration::from_millis(100))
    }
}

#[seeded::test]
async fn event_larger_than_the_budget_is_read_in_parts() {
    let (scene, largest) = (Pushed::new(1), Arc::default());
    let mut sizes = vec![10_000; 300];
    sizes[150] = 300_000;
    put_sized(&scene, &scene.shard(0), &sizes);
    let broker = scene.broker().read_ahead(2 * MIB);
    let broker = broker.subscribe(subscription().batch_size(10_000), measuring(&scene, &largest));
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), texts(0..300));
    assert!(largest.load(Ordering::Relaxed) < MIB, "{largest:?}");
    assert_eq!((scene.service.fan_out.calls().len(), scene.polls()), (1, 0));
}

#[seeded::test]
async fn shards_and_records_without_buffer_space_are_polled() {
    let (scene, warnings) = (Pushed::new(4), Warnings::listen());
    let shards = scene.stream.shards();
    shards.iter().for_each(|shard| put_sized(&scene, shard, &[10, 10]));
    let broker = scene.broker().read_ahead(2 * MIB);
    let broker = broker.subscribe(subscription(), measuring(&scene, &Arc::default()));
    let subscribed = || shards.iter().filter(|it| scene.service.fan_out.is_subscribed(it)).count();
    let meanwhile = async {
        sleep(secs(20)).await;
        assert_eq!(subscribed(), 2, "there is room for two buffers");
        shards.iter().for_each(|shard| put_sized(&scene, shard, &[10, MIB / 2, 10]));
        sleep(secs(30)).await;
        assert_eq!(subscribed(), 2);
    };
    tokio::join!(broker.run(Run::lasting(secs(60))), meanwhile).0.unwrap();
    for shard in &shards {
        assert_eq!(scene.notes.of(shard), ["0", "1", "0", "1", "2"]);
    }
    assert_eq!(warnings.text().matches("fan_out_short_of_memory").count(), 1);
}

/// A transport holds little, so what is not read during a call is missing from the next batch.
#[seeded::test]
async fn events_are_read_during_a_slow_call_until_a_batch_is_full() {
    let (scene, sizes) = (Pushed::new(1), Arc::new(Mutex::new(Vec::new())));
    let noted = sizes.clone();
    let handler = move |batch: Batch| {
        noted.lock().unwrap().push(batch.len());
        sleep(secs(3))
    };
    let broker = scene.broker().subscribe(subscription().batch_size(10_000), handler);
    let meanwhile = async {
        for _ in 0..500 {
            put_sized(&scene, &scene.shard(0), &[1_000; 65]);
            sleep(Duration::from_millis(100)).await;
        }
    };
    let summary = tokio::join!(broker.run(Run::lasting(secs(62))), meanwhile).0.unwrap();
    assert_eq!(summary.records, 500 * 65);
    let sizes = sizes.lock().unwrap();
    assert!(sizes[2..17].iter().all(|size| size.abs_diff(30 * 65) <= 65), "{sizes:?}");
}

#[seeded::test]
async fn stalled_subscriptions_are_cancelled_and_later_resumed() {
    let scene = Pushed::new(4);
    let (shards, unblock) = (scene.stream.shards(), CancellationToken::new());
    let (notes, gate, free) = (scene.notes.clone(), unblock.clone(), scene.shard(0));
    let handler = move |batch: Batch| {
        let (notes, gate, is_blocked) = (notes.clone(), gate.clone(), batch.shard() != free);
        async move {
            if is_blocked {
                gate.cancelled().await;
            }
            notes.note(&batch);
        }
    };
    let broker = scene.broker().subscribe(subscription(), handler);
    let subscribed = || shards.iter().map(|it| scene.service.fan_out.is_subscribed(it));
    let meanwhile = async {
        for first in (0..2_000).step_by(100) {
            shards.iter().for_each(|shard| scene.put(shard, first..first + 100));
            sleep(secs(1)).await;
        }
        assert_eq!(scene.notes.all(), texts(0..2_000));
        assert!(subscribed().eq([true, false, false, false]));
        unblock.cancel();
        sleep(secs(2)).await;
        assert!(subscribed().all(|is_subscribed| is_subscribed));
    };
    tokio::join!(broker.run(Run::lasting(secs(90))), meanwhile).0.unwrap();
    shards.iter().for_each(|shard| assert_eq!(scene.notes.of(shard), texts(0..2_000)));
    assert_eq!((scene.service.fan_out.calls().len(), scene.polls()), (7, 0));
}
