//! Streams that are paused, or fail, while others of the same run are read (§read-again).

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
use crate::support::{Fate, STREAM, Scene, is_take};

/// In a service, and in a run with an end that is far enough away.
#[tokio::test(start_paused = true)]
async fn a_stream_that_is_paused_and_goes_on_is_read_again_while_others_are() {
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
                assert_eq!(noted(&scene.notes), [text.to_string()], "of the other stream");
                scene.table.pause_alone(STREAM, false);
                sleep(secs(6)).await;
                assert_eq!(noted(&scene.notes), [text.to_string()], "what came meanwhile");
            }
            stop.cancel();
        };
        let (result, ()) = tokio::join!(broker.run(run), operator);
        let summary = result.unwrap();
        assert_eq!((summary.reason, summary.records), (Reason::Stopped, 7));
        let first = &summary.shards[0];
        assert_eq!((first.records, first.outcome), (4, Outcome::Released), "of all times together");
    }
}

/// Told as it happens, tried once a minute; nothing is left of it in the end.
#[tokio::test(start_paused = true)]
async fn a_stream_that_is_gone_for_a_while_is_tried_once_a_minute_and_is_no_error_in_the_end() {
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
        // In the midst of being read, too.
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

/// Whether the run ends while the stream rests, or in the midst of one more try.
#[tokio::test(start_paused = true)]
async fn a_stream_that_stays_gone_is_the_runs_error() {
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

/// Nothing is left to read, so the run ends, as it does with one stream.
#[tokio::test(start_paused = true)]
async fn a_run_whose_streams_are_all_paused_or_gone_ends() {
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
    let result = timeout(MINUTE, broker.run(Run::until_stopped())).await.expect("it ends");
    assert_eq!(failures(result), ["the stream payments does not exist"]);
    assert!(began.elapsed() < secs(2), "{:?}", began.elapsed());
}

/// What is still at work on a shard keeps it; the others of its stream need not wait for that. What it has met
/// before says nothing of the stream any more.
#[tokio::test(start_paused = true)]
async fn a_shard_whose_handler_is_at_work_from_before_is_taken_again_only_behind_it() {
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
            // What has failed, for whatever reason, is taken again a minute later.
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
        let takes = scene.table.writes(&slow).iter().filter(|write| is_take(write)).count();
        assert_eq!(takes, 2);
    }
}

/// What has ended meanwhile is told of while the stream's opening waits for an answer.
#[tokio::test(start_paused = true)]
async fn a_shard_that_ends_while_its_stream_is_opened_again_is_held_no_more() {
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

/// The next run comes soon enough; and one that only catches up is done with what has ended.
#[tokio::test(start_paused = true)]
async fn a_stream_is_not_read_again_right_before_the_end_nor_by_a_run_that_catches_up() {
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

/// Its retention may be changed while a service reads it, and its name may be another one's by now.
#[tokio::test(start_paused = true)]
async fn a_stream_is_asked_which_it_is_as_often_as_by_the_runs_of_a_schedule() {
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

/// Nothing is seen of it any more, but somebody has taken it before.
#[tokio::test(start_paused = true)]
async fn a_take_that_failed_once_is_no_failure_where_the_stream_is_paused_to_the_end() {
    let scene = Scene::new(2);
    let streams = Streams::new(&scene, 1);
    let (key, is_first) = (format!("{STREAM}:{}", scene.shard(0)), AtomicBool::new(true));
    scene.table.fail(move |row, change| {
        let fails = is_take(change) && row.as_str() == key && is_first.swap(false, SeqCst);
        if fails { Fate::Refuse } else { Fate::Pass }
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
