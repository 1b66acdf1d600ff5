//! Rows that an operator reopens while a service runs, and rows that fail.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use leasehold::lease::{Change, Edit};
use leasehold::time::Clock;
use leasehold::{Batch, Error, Handled, Position, Reason, Run, Subscription};
use tokio::time::{sleep, timeout};

use super::streams::{noted, stopped};
use super::{MINUTE, secs};
use crate::support::warnings::Warnings;
use crate::support::{Scene, WriteFault, name};

/// A service has no next run that would retry.
#[seeded::test]
async fn service_reacquires_a_shard_whose_batch_was_not_started() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), [1]);
    let calls = Arc::new(AtomicUsize::new(0));
    let notes = scene.notes.clone();
    let called = calls.clone();
    let handler = move |batch: Batch| {
        let handled = match called.fetch_add(1, Ordering::SeqCst) {
            0..3 => Handled::NotStarted,
            _ => {
                notes.note(&batch);
                Handled::All
            }
        };
        std::future::ready(handled)
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = scene.broker().subscribe(subscription, handler);
    let (run, stop) = stopped(Run::until_stopped());
    let operator = async {
        sleep(5 * MINUTE).await;
        assert_eq!((noted(&scene.notes), calls.load(Ordering::SeqCst)), (vec!["1".to_owned()], 4));
        stop.cancel();
    };
    tokio::join!(broker.run(run), operator).0.unwrap();
}

/// By then another instance holds the released shards.
#[seeded::test]
async fn instance_claims_its_share_again_after_not_started() {
    let scene = Scene::new(4);
    let calls = AtomicUsize::new(0);
    let handler = move |_: Batch| {
        std::future::ready(match calls.fetch_add(1, Ordering::SeqCst) {
            0..2 => Err(leasehold::HandlerError::new("no")),
            2..4 => Ok(Handled::NotStarted),
            _ => Ok(Handled::All),
        })
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = scene.broker().subscribe(subscription, handler);
    let other = scene.noting(Position::TrimHorizon);
    let (run, stop) = stopped(Run::until_stopped().owner("it".into()));
    let (others, stop_other) = stopped(Run::until_stopped());
    let holds = async || {
        let mut held = 0;
        for shard in scene.stream.shards() {
            held += usize::from(scene.table.row(&shard).await.owner == Some("it".into()));
        }
        held
    };
    let operator = async {
        sleep(MINUTE).await;
        assert_eq!(holds().await, 2);
        scene.stream.shards().iter().for_each(|shard| scene.put(shard, [1]));
        // The other instance acquires them, and then gives half back.
        sleep(2 * MINUTE).await;
        assert_eq!(holds().await, 2);
        stop.cancel();
        stop_other.cancel();
    };
    let (brief, others, ()) = tokio::join!(broker.run(run), other.run(others), operator);
    others.unwrap();
    assert_eq!(brief.expect("the failures did not last").failed_records, 2);
}

/// Its children have started, and continue.
#[seeded::test]
async fn reopened_shard_is_read_again_within_minutes() {
    for run in [Run::until_stopped, || Run::lasting(15 * MINUTE)] {
        let (run, stop) = stopped(run());
        let scene = Scene::new(1);
        let parent = scene.shard(0);
        scene.put(&parent, 1..=3);
        let [left, _] = scene.stream.split(&parent);
        let broker = scene.noting(Position::TrimHorizon);
        let operator = async {
            sleep(2 * MINUTE).await;
            assert_eq!(noted(&scene.notes), ["1", "2", "3"]);
            let back = Change { checkpoint: Edit::Set("1".parse().unwrap()), ..Change::default() };
            scene.table.edit(&parent, back).await;
            sleep(secs(301)).await;
            assert_eq!(noted(&scene.notes), ["2", "3"]);
            assert_eq!(scene.table.checkpoint(&parent).await.as_deref(), Some("SHARD_END"));
            scene.put(&left, [4]);
            sleep(secs(2)).await;
            assert_eq!(noted(&scene.notes), ["4"]);
            stop.cancel();
        };
        tokio::join!(broker.run(run), operator).0.unwrap();
    }
}

/// The shard failed in this run, but another owner has read it since.
#[seeded::test]
async fn old_failure_expires_once_another_owner_reads_the_shard() {
    for (minutes, is_error) in [(5, true), (20, false)] {
        let scene = Scene::new(1);
        scene.put(&scene.shard(0), [1]);
        let broker = scene.noting(Position::TrimHorizon);
        let (run, stop) = stopped(Run::until_stopped());
        let operator = async {
            sleep(secs(20)).await;
            scene.table.fail(|_, _| WriteFault::Reject);
            sleep(secs(20)).await;
            for _ in 0..minutes * 20 {
                scene.table.hold_as_stranger(&scene.shard(0)).await;
                sleep(secs(3)).await;
            }
            stop.cancel();
        };
        let result = tokio::join!(broker.run(run), operator).0;
        assert_eq!(matches!(result, Err(Error::Failed { .. })), is_error, "{result:?}");
    }
}

/// The shard has expired, so its row no longer matters.
#[seeded::test]
async fn invalid_row_of_an_expired_shard_does_not_block_the_end() {
    let scene = Scene::new(1);
    let parent = scene.shard(0);
    scene.put(&parent, [1]);
    let [left, _] = scene.stream.split(&parent);
    scene.put(&left, [2]);
    scene.table.mark_invalid(&parent);
    sleep(MINUTE).await;
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let until = subscription.until(scene.clock.wall());
    let broker = scene.broker().subscribe(until, scene.notes.handler());
    let retention = async {
        sleep(10 * MINUTE).await;
        assert_eq!(noted(&scene.notes), [""; 0], "its children wait for it");
        scene.stream.forget(&parent);
    };
    let run = timeout(60 * MINUTE, broker.run(Run::until_stopped()));
    let (result, ()) = tokio::join!(run, retention);
    assert_eq!(result.expect("the run should end").unwrap().reason, Reason::Finished);
    assert_eq!(noted(&scene.notes), ["2"]);
}

/// §log-obstacles: a run with a deadline has its error for that.
#[seeded::test]
async fn only_a_service_warns_of_a_lease_that_fails() {
    for (run, warnings) in [(Run::until_stopped(), 1), (Run::lasting(10 * MINUTE), 0)] {
        let scene = Scene::new(2);
        let broker = scene.noting(Position::TrimHorizon);
        let log = Warnings::listen();
        let (run, stop) = stopped(run);
        let operator = async {
            sleep(secs(20)).await;
            let rejected = scene.shard(0);
            scene.table.fail(move |key, _| {
                if key.as_str().ends_with(&rejected) {
                    WriteFault::Reject
                } else {
                    WriteFault::Pass
                }
            });
            sleep(MINUTE).await;
            stop.cancel();
        };
        tokio::join!(broker.run(run), operator).0.unwrap_err();
        let log = log.text();
        assert_eq!(
            ["lease_ended", "outcome=Failed"].map(|it| log.matches(it).count()),
            [warnings; 2],
            "{log}"
        );
    }
}
