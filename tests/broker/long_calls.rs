//! A handler call's cancellation token, and calls that never end.

use std::time::Duration;

use crate::support::warnings::Warnings;
use crate::support::{Scene, is_acquisition, name, with_timeout};
use leasehold::handler::mark_done;
use leasehold::{Batch, Handled, Handler, HandlerError, Position, Run, Subscription};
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

/// Finishes one record in 30 s, and then hangs. It holds the time that it declares.
struct Hanging(Option<Duration>);

impl Handler for Hanging {
    async fn handle(&self, batch: Batch) -> Result<Handled, HandlerError> {
        sleep(secs(30)).await;
        mark_done(&batch, 1);
        std::future::pending().await
    }

    fn time(&self) -> Option<Duration> {
        self.0
    }
}

/// §log-obstacles, §hanging-calls: a service has no deadline that would end the call.
#[seeded::test]
async fn hanging_call_is_logged_once_pending_and_every_15_minutes() {
    for (declared, pending_at) in [(None, 90), (Some(secs(10)), 90), (Some(secs(200)), 230)] {
        let warnings = Warnings::listen();
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), 0..3);
        // The default timeout would end the call before its first reminder.
        let subscription = with_timeout(secs(3_600)).batch_size(10);
        let broker = scene.broker().subscribe(subscription, Hanging(declared));
        let watch = async {
            for (wait, lines) in [(pending_at - 1, 0), (6, 1), (890, 1), (15, 2)] {
                sleep(secs(wait)).await;
                let log = warnings.text();
                assert_eq!(log.lines().count(), lines, "{declared:?}: {log}");
                assert_eq!(log.matches("2 records from 2 to 3").count(), lines, "{log}");
            }
        };
        tokio::select! {
            biased;
            ended = broker.run(Run::until_stopped()) => panic!("{ended:?}"),
            () = watch => {}
        }
    }
}

/// §hanging-calls
#[seeded::test]
async fn each_hanging_lane_is_logged() {
    let warnings = Warnings::listen();
    let scene = Scene::new(1);
    for number in 0..100 {
        scene.stream.put(&scene.shard(0), &format!("key-{number}"), "order").unwrap();
    }
    let subscription = subscription().parallelization_factor(3.try_into().unwrap());
    let broker = scene.broker().subscribe(subscription, Hanging(None));
    tokio::time::timeout(secs(100), broker.run(Run::until_stopped())).await.unwrap_err();
    assert_eq!(warnings.text().matches("call_pending").count(), 3, "{}", warnings.text());
}

/// §fenced-before-taken
#[seeded::test]
async fn a_call_that_wakes_past_the_fence_starts_no_further_record() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 0..10);
    let state = (scene.notes.clone(), scene.clock.clone());
    let handler = leasehold::each_with(state, |(notes, clock), batch, record| async move {
        notes.add(&batch.fencing_token().unwrap().to_string(), &record.data);
        if record.data == "2" {
            // As in a suspended machine, the lease expires and no timer fires.
            clock.skew(15_000);
        }
        sleep(Duration::from_millis(1)).await;
        anyhow::Ok(())
    });
    scene.broker().subscribe(subscription(), handler).run(Run::lasting(secs(60))).await.unwrap();

    assert_eq!(scene.notes.of("1"), ["0", "1", "2"], "the records of the first lease");
    assert_eq!(scene.table.checkpoint(&scene.shard(0)).await.as_deref(), Some("10"));
}
