//! A closed shard is finished only with all its records, and the guard at its end raises no false alarm
//! (§end-is-checked). `tests/mutants/guard.txt` plants the faults that make the guard fire.

use leasehold::lease::RETRY_AFTER_FAILURE;

use super::*;
use crate::support::scripted::Scripted;

const RECORDS: usize = 60;

fn closed_shard() -> Scene {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..RECORDS);
    scene.stream.split(&scene.shard(0));
    scene
}

/// Plays two owners on slow pages of five records, and asserts that they finish the shard with all `records`.
async fn finish(scene: &Scene, subscription: Subscription, records: usize) {
    let source = Scripted::new(scene).pages_of(5).taking(|_, _| millis(1_500));
    let broker = source.broker(scene).subscribe(subscription, scene.notes.handler());
    let run = || Run::lasting(secs(900)).stop_when_caught_up(true);
    let first = broker.run(run()).await;
    sleep(RETRY_AFTER_FAILURE).await;
    broker.run(run()).await.unwrap();

    assert_eq!(BTreeSet::from_iter(scene.notes.all()).len(), records, "records are lost");
    assert!(scene.table.row(&scene.shard(0)).await.is_finished());
    // This comes last, so that a planted fault shows whether the guard has saved the records.
    if let Err(error) = first {
        panic!("every record was delivered, but the first owner failed: {error}");
    }
}

#[seeded::test]
async fn lanes_handle_every_page() {
    finish(&closed_shard(), subscription(4, 10), RECORDS).await;
}

/// Recovery reads in one lane, where the first record after the positions ends both a page and a batch.
#[seeded::test]
async fn recovery_handles_the_records_after_the_positions() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    // Of four lanes, the keys "a" and "b" have different ones.
    for (key, payload) in [("a", "0"), ("b", "1"), ("a", "2")] {
        scene.stream.put(&shard, key, payload).unwrap();
    }
    let hangs = leasehold::with(scene.notes.clone(), |notes, batch| async move {
        if batch[0].data == "1" {
            std::future::pending::<()>().await;
        }
        notes.note(&batch);
        Ok::<_, HandlerError>(())
    });
    let crashing = scene.broker().subscribe(subscription(4, 1), hangs);
    tokio::time::timeout(secs(5), crashing.run(Run::lasting(secs(900)))).await.unwrap_err();
    assert_eq!(scene.notes.all(), ["0", "2"]);
    sleep(secs(11)).await;

    scene.put(&shard, 3..5);
    scene.stream.split(&shard);
    finish(&scene, subscription(4, 1), 5).await;
}

#[seeded::test]
async fn guard_is_silent_for_a_blocked_shard() {
    for lanes in [1, 4] {
        let scene = closed_shard();
        let warnings = Warnings::listen();
        let failing = leasehold::with(scene.notes.clone(), |notes, batch| async move {
            if batch.iter().any(|record| record.data == "50") {
                return Err(HandlerError::new("no stock"));
            }
            notes.note(&batch);
            Ok(())
        });
        let broker = scene.broker().subscribe(subscription(lanes, 5), failing);
        let error = broker.run(Run::lasting(secs(40))).await.unwrap_err();
        assert!(error.to_string().contains("no stock"), "{error}");

        finish(&scene, subscription(lanes, 5), RECORDS).await;
        assert_eq!(scene.notes.all().len(), RECORDS, "the positions must prevent repeats");
        assert!(!warnings.text().contains("records_unhandled"), "{}", warnings.text());
    }
}

#[seeded::test]
async fn guard_is_silent_for_a_shard_that_is_handed_over() {
    for lanes in [1, 4] {
        let scene = closed_shard();
        let warnings = Warnings::listen();
        let slow = scene.notes.handler_after(secs(5));
        let broker = scene.broker().subscribe(subscription(lanes, 2), slow);
        broker.run(Run::lasting(secs(30))).await.unwrap();
        assert!((1..RECORDS).contains(&scene.notes.all().len()));

        finish(&scene, subscription(lanes, 2), RECORDS).await;
        assert_eq!(scene.notes.all().len(), RECORDS, "the positions must prevent repeats");
        warnings.assert_none();
    }
}
