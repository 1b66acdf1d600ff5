//! Handlers that return `NotStarted`.

use std::sync::atomic::{AtomicBool, Ordering};

use leasehold::{Batch, Handled, Run, Subscription};
use leasehold_testkit::sample::sized;
use tokio::time::sleep;

use super::MINUTE;
use super::streams::noted;
use crate::support::{Scene, name};

/// §as-the-next-run: lack of time cannot be the reason, and no other run comes for hours.
#[seeded::test]
async fn long_run_retries_a_batch_that_was_not_started() {
    let scene = Scene::new(1);
    let is_first = AtomicBool::new(true);
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        let is_first = is_first.swap(false, Ordering::SeqCst);
        if !is_first {
            notes.note(&batch);
        }
        std::future::ready(if is_first { Handled::NotStarted } else { Handled::All })
    };
    let broker = scene.broker().subscribe(Subscription::new(name()), handler);
    let lasting = sized(2, 12) * 60 * MINUTE;
    let later = async {
        sleep(lasting / 2).await;
        scene.put(&scene.shard(0), [1]);
        sleep(2 * MINUTE).await;
        assert_eq!(noted(&scene.notes), ["1"]);
    };
    tokio::join!(broker.run(Run::lasting(lasting)), later).0.unwrap();
}
