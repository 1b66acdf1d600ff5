//! A handler call's cancellation token, and calls that never end.

use std::time::Duration;

use crate::support::warnings::Warnings;
use crate::support::{Scene, is_acquisition, name};
use leasehold::{Batch, Position, Run, Subscription};
use tokio::time::sleep;

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn subscription() -> Subscription {
    Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(10)
}

/// A handler may cancel its token to stop the tasks that it has spawned for that call.
#[seeded::test]
async fn handler_cancelling_its_token_does_not_stop_the_shard() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 0..100);
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        let notes = notes.clone();
        async move {
            let _ends_with_this_call = batch.cancelled().clone().drop_guard();
            notes.note(&batch);
        }
    };
    let broker = scene.broker().subscribe(subscription(), handler);
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!((summary.records, scene.notes.of(&shard).len()), (100, 100));
    let takes = scene.table.writes(&shard).iter().filter(|change| is_acquisition(change)).count();
    assert_eq!((takes, summary.lost), (1, 0), "{summary:?}");
}

/// §log-obstacles: a service has no deadline that would end the call.
#[seeded::test]
async fn hanging_call_in_a_service_is_logged_every_15_minutes() {
    let warnings = Warnings::listen();
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..3);
    let handler = |_: Batch| std::future::pending::<()>();
    let broker = scene.broker().subscribe(subscription(), handler);
    tokio::select! {
        biased;
        ended = broker.run(Run::until_stopped()) => panic!("{ended:?}"),
        () = sleep(secs(890)) => warnings.assert_none(),
    }
    sleep(secs(11)).await;
    tokio::select! {
        biased;
        ended = broker.run(Run::until_stopped()) => panic!("{ended:?}"),
        () = sleep(secs(3_000)) => {}
    }
    let log = warnings.text();
    assert_eq!(log.matches("3 records from 1 to 3").count(), 3, "{log}");
}
