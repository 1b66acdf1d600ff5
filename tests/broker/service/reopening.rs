//! Streams that are paused or fail while the run reads others (§read-again).

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use leasehold::stream::SourceErrorKind;
use leasehold::time::Clock;
use leasehold::{Batch, Error, Outcome, Position, Reason, Run, Summary};
use tokio::time::{Instant, sleep, timeout};

use super::streams::{OTHER, Streams, noted, stopped};
use super::{MINUTE, secs};
use crate::support::warnings::Warnings;
use crate::support::{STREAM, Scene, WriteFault, is_acquisition};

/// Both in a service and in a run with a distant deadline.
#[seeded::test]
async fn unpaused_stream_is_resumed_while_others_are_read() {
    for run in [Run::until_stopped, || Run::lasting(15 * MINUTE)] {
        let (run, stop) = stopped(run());
        let scene = Scene::new(2);
        let streams = Streams::new(&scene, 1);
        scene.put(&scene.shard(0), [1]);
        let broker = streams.noting(&scene);
        let operator = async {
            sleep(secs(20)).await;
            assert_eq!(noted(&scene.notes), ["1"]);
            for text in 2..5 {
                scene.table.pause_alone(STREAM, true);
                sleep(secs(100)).await;
                assert_eq!(scene.table.row(&scene.shard(0)).await.owner, None);
                scene.put(&scene.shard(0), [text]);
                streams.put(0, [text]);
                sleep(secs(5)).await;
                assert_eq!(
                    noted(&scene.notes),
                    [text.to_string()],
                    "only the other stream's record"
                );
                scene.table.pause_alone(STREAM, false);
                sleep(secs(6)).await;
                assert_eq!(
                    noted(&scene.notes),
                    [text.to_string()],
                    "the record put during the pause"
                );
            }
            stop.cancel();
        };
        let (result, ()) = tokio::join!(broker.run(run), operator);
        let summary = result.unwrap();
        assert_eq!((summary.reason, summary.records), (Reason::Stopped, 7));
        let first = &summary.shards[0];
        assert_eq!(
            (first.records, first.outcome),
            (4, Outcome::Released),
            "the total over all acquisitions"
        );
    }
}

/// Each failure is logged, and the run succeeds once the stream is back.
#[seeded::test]
async fn missing_stream_is_retried_every_minute_until_it_returns() {
    let warnings = Warnings::listen();
    let scene = Scene::new(1);
    let streams = Streams::new(&scene, 1);
    let (run, stop) = stopped(Run::until_stopped());
    let broker = streams.noting(&scene);
    streams.is_gone(OTHER, true);
    let began = Instant::now();
    let operator = async {
        sleep(secs(290)).await;
        streams.is_gone(OTHER, false);
        streams.put(0, [1]);
        sleep(secs(11)).await;
        assert_eq!(noted(&scene.notes), ["1"]);
        // The same holds for a stream that disappears while it is read.
        streams.is_gone(OTHER, true);
        sleep(secs(30)).await;
        streams.is_gone(OTHER, false);
        streams.put(0, [2]);
        sleep(secs(31)).await;
        assert_eq!(noted(&scene.notes), ["2"]);
        stop.cancel();
    };
    let (result, ()) = tokio::join!(broker.run(run), operator);
    let summary = result.unwrap();
    assert_eq!((summary.reason, summary.records), (Reason::Stopped, 2));
    assert_eq!(streams.described(OTHER, began), [0, 60, 120, 180, 240, 300, 361]);
    let logged = warnings.text().lines().filter(|line| line.contains("cannot be read")).count();
    assert_eq!(logged, 6, "{}", warnings.text());
}

fn failures(result: Result<Summary, Error>) -> Vec<String> {
    let Err(Error::Failed { failures, .. }) = result else { panic!("{result:?}") };
    failures.iter().map(ToString::to_string).collect()
}

/// The run ends either between retries or during one.
#[seeded::test]
async fn stream_that_stays_missing_fails_the_run() {
    for after in [Duration::from_secs(90), Duration::from_millis(120_005)] {
        let scene = Scene::new(1);
        let streams = Streams::new(&scene, 1);
        streams.is_gone(OTHER, true);
        let (run, stop) = stopped(Run::until_stopped());
        let broker = streams.noting(&scene);
        let operator = async {
            sleep(after).await;
            stop.cancel();
        };
        let (result, ()) = tokio::join!(broker.run(run), operator);
        assert_eq!(failures(result), ["the stream payments does not exist"]);
    }
}

#[seeded::test]
async fn run_ends_when_all_streams_are_paused_or_missing() {
    let scene = Scene::new(1);
    let streams = Streams::new(&scene, 1);
    let broker = streams.noting(&scene);
    let began = Instant::now();
    let operator = async {
        sleep(secs(100)).await;
        scene.table.pause_alone(STREAM, true);
        sleep(secs(100)).await;
        scene.table.pause_alone(OTHER, true);
    };
    let (result, ()) =
        tokio::join!(timeout(60 * MINUTE, broker.run(Run::until_stopped())), operator);
    let result = result.expect("a paused run ends");
    assert_eq!(result.unwrap().reason, Reason::Paused);
    assert!(began.elapsed() <= secs(205), "{:?}", began.elapsed());

    scene.table.pause_alone(OTHER, false);
    streams.is_gone(OTHER, true);
    let began = Instant::now();
    let result =
        timeout(MINUTE, broker.run(Run::until_stopped())).await.expect("the run should end");
    assert_eq!(failures(result), ["the stream payments does not exist"]);
    assert!(began.elapsed() < secs(2), "{:?}", began.elapsed());
}

/// A handler that is still running keeps its shard, but does not delay the stream's other shards.
/// Its old error no longer affects the stream.
#[seeded::test]
async fn reopened_stream_waits_only_for_the_busy_shard() {
    for (is_paused, within) in [(true, 6), (false, 61)] {
        let scene = Scene::new(2);
        let streams = Streams::new(&scene, 1);
        let (slow, quick) = (scene.shard(0), scene.shard(1));
        scene.put(&slow, [1]);
        let (run, stop) = stopped(Run::lasting(60 * MINUTE));
        let broker = streams.handled_by(&scene, || {
            let notes = scene.notes.clone();
            move |batch: Batch| {
                let notes = notes.clone();
                async move {
                    notes.note(&batch);
                    if batch.iter().any(|record| &record.data[..] == b"1") {
                        sleep(10 * MINUTE).await;
                        notes.add(batch.shard(), b"1 is done");
                    }
                }
            }
        });
        let ends = |ends: bool| match is_paused {
            true => scene.table.pause_alone(STREAM, ends),
            false => streams.is_gone(STREAM, ends),
        };
        let operator = async {
            sleep(secs(20)).await;
            ends(true);
            sleep(secs(20)).await;
            ends(false);
            scene.put(&slow, [2]);
            scene.put(&quick, [3]);
            sleep(secs(within)).await;
            assert_eq!(scene.notes.take(), ["1", "3"]);
            sleep(10 * MINUTE - secs(38 + within)).await;
            scene.put(&quick, [4]);
            sleep(secs(2)).await;
            // A failed shard is reacquired a minute later.
            let mut noted = scene.notes.take();
            sleep(MINUTE).await;
            noted.extend(scene.notes.take());
            let expected =
                if is_paused { ["1 is done", "2", "4"] } else { ["1 is done", "4", "2"] };
            assert_eq!(noted, expected);
            stop.cancel();
        };
        let (result, ()) = tokio::join!(broker.run(run), operator);
        assert_eq!(result.unwrap().records, 4);
        let takes = scene.table.writes(&slow).iter().filter(|write| is_acquisition(write)).count();
        assert_eq!(takes, 2);
    }
}

/// The metrics show the release even while the stream's reopening is still being retried.
#[seeded::test]
async fn shard_released_during_a_reopening_is_no_longer_counted() {
    let scene = Scene::new(1);
    let streams = Streams::new(&scene, 1);
    scene.put(&scene.shard(0), [1]);
    let held = Arc::new(Mutex::new(Vec::new()));
    let noted = held.clone();
    let broker = streams.handled_by(&scene, || |_: Batch| sleep(5 * MINUTE));
    let broker = broker.observe(move |metrics| {
        if metrics.stream == STREAM {
            noted.lock().unwrap().push(metrics.leases_held);
        }
    });
    let (run, stop) = stopped(Run::lasting(60 * MINUTE));
    let operator = async {
        sleep(secs(20)).await;
        scene.table.pause_alone(STREAM, true);
        sleep(secs(20)).await;
        streams.fails(STREAM, Some(SourceErrorKind::Unavailable));
        scene.table.pause_alone(STREAM, false);
        sleep(7 * MINUTE).await;
        assert_eq!(*held.lock().unwrap(), [1, 1, 1, 1, 1, 0, 0]);
        stop.cancel();
    };
    let (result, ()) = tokio::join!(broker.run(run), operator);
    result.unwrap_err();
}

/// The next run starts soon enough, and a catch-up run does not return to a stream.
#[seeded::test]
async fn stream_is_not_reopened_near_the_deadline_or_when_catching_up() {
    for catches_up in [false, true] {
        let scene = Scene::new(1);
        let streams = Streams::new(&scene, 1);
        let broker = streams.handled_by(&scene, || |_: Batch| sleep(secs(90)));
        streams.put(0, [1]);
        scene.table.pause_alone(STREAM, true);
        let began = Instant::now();
        let operator = async {
            sleep(if catches_up { secs(10) } else { secs(84) }).await;
            scene.table.pause_alone(STREAM, false);
        };
        let run = Run::lasting(secs(100)).stop_when_caught_up(catches_up);
        let (result, ()) = tokio::join!(broker.run(run), operator);
        result.unwrap();
        assert_eq!(streams.described(STREAM, began), [0], "catches up: {catches_up}");
    }
}

/// The retention may change, or the stream be recreated, while a service reads it.
#[seeded::test]
async fn service_describes_its_streams_every_15_minutes() {
    let scene = Scene::new(1);
    let streams = Streams::new(&scene, 1);
    let broker = streams.noting(&scene);
    let began = Instant::now();
    broker.run(Run::lasting(15 * MINUTE)).await.unwrap();
    assert_eq!(streams.described(OTHER, began), [0], "once a run");

    let (run, stop) = stopped(Run::until_stopped());
    let began = Instant::now();
    let operator = async {
        sleep(50 * MINUTE).await;
        let described = streams.described(OTHER, began);
        assert!((4..=5).contains(&described.len()), "{described:?}");
        *streams.created_at.lock().unwrap() = Some(scene.clock.wall());
        sleep(16 * MINUTE).await;
        stop.cancel();
    };
    let (result, ()) = tokio::join!(broker.run(run), operator);
    let failures = failures(result);
    assert!(failures[0].contains("payments was deleted and recreated"), "{failures:?}");
}

/// The run no longer reads the row, but saw another run acquire it before the pause.
#[seeded::test]
async fn failed_acquisition_stays_excused_after_a_pause() {
    let scene = Scene::new(2);
    let streams = Streams::new(&scene, 1);
    let (key, is_first) = (format!("{STREAM}:{}", scene.shard(0)), AtomicBool::new(true));
    scene.table.fail(move |row, change| {
        let fails = is_acquisition(change) && row.as_str() == key && is_first.swap(false, SeqCst);
        if fails { WriteFault::Refuse } else { WriteFault::Pass }
    });
    let (broker, other) = (streams.noting(&scene), scene.noting(Position::TrimHorizon));
    let other = async {
        sleep(Duration::from_millis(100)).await;
        other.run(Run::lasting(15 * MINUTE)).await
    };
    let operator = async {
        sleep(MINUTE).await;
        scene.table.pause_alone(STREAM, true);
    };
    let (result, other, ()) = tokio::join!(broker.run(Run::lasting(5 * MINUTE)), other, operator);
    assert_eq!((result.unwrap().left, other.unwrap().reason), (1, Reason::Paused));
}
