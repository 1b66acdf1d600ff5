//! §gap-is-counted: a checkpoint that is older than the stream's retention.

use std::time::Duration;

use leasehold::lease::{Change, Edit, LeaseKey, LeaseStore};
use leasehold::time::Clock;
use leasehold::{Batch, Error, OnGap, Outcome, Position, Run, Subscription, Summary};
use tokio::time::sleep;

use super::{HOUR, MINUTE, calls, pass, read_all};
use crate::support::{STREAM, Scene, messages, name};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A stream that keeps a day, of which nobody read for two: "lost" is gone, "left" is there.
async fn neglected(refuses: bool) -> Scene {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(DAY, refuses);
    scene.put(&shard, ["done"]);
    read_all(&scene).await;
    scene.notes.take();
    pass(HOUR).await;
    scene.put(&shard, ["lost"]);
    pass(2 * DAY).await;
    scene.put(&shard, ["left"]);
    scene
}

async fn failing(scene: &Scene) -> (String, Summary) {
    let subscription =
        Subscription::new(name()).start_at(Position::TrimHorizon).on_gap(OnGap::Fail);
    let broker = scene.broker().subscribe(subscription, scene.notes.handler());
    match broker.run(scene.once()).await {
        Err(Error::Failed { failures, summary }) => (messages(&failures), *summary),
        other => panic!("the run should have failed: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn reading_goes_on_at_the_horizon_and_the_gap_is_counted_once() {
    // Both ways in which a service can answer
    for refuses in [false, true] {
        let scene = neglected(refuses).await;
        let first = read_all(&scene).await;
        assert_eq!((scene.notes.take(), first.gaps), (vec!["left".to_owned()], 1), "{refuses}");
        pass(HOUR).await;
        scene.put(&scene.shard(0), ["new"]);
        let second = read_all(&scene).await;
        assert_eq!((scene.notes.take(), second.gaps), (vec!["new".to_owned()], 0), "{refuses}");
    }
}

/// What is gone does not come back where somebody sees to it that it does not happen again.
#[tokio::test(start_paused = true)]
async fn a_gap_is_told_though_the_retention_was_raised_behind_it() {
    for refuses in [false, true] {
        let scene = neglected(refuses).await;
        scene.stream.retain(7 * DAY, refuses);
        for gaps in [1, 0] {
            assert_eq!(read_all(&scene).await.gaps, gaps, "{refuses}");
            pass(HOUR).await;
        }
        assert_eq!(scene.notes.take(), ["left"], "{refuses}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retention_that_was_raised_in_time_makes_no_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        scene.stream.retain(DAY, refuses);
        scene.put(&scene.shard(0), ["done"]);
        read_all(&scene).await;
        pass(HOUR).await;
        scene.put(&scene.shard(0), ["saved"]);
        pass(DAY / 2).await;
        scene.stream.retain(7 * DAY, refuses);
        pass(2 * DAY).await;
        assert_eq!((read_all(&scene).await.gaps, scene.notes.take().len()), (0, 2), "{refuses}");
    }
}

/// Nobody was there to see it, so that the day before the first run behind it seems to be gone.
#[tokio::test(start_paused = true)]
async fn what_was_saved_while_nobody_read_is_read_once_and_is_no_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.stream.retain(DAY, refuses);
        scene.put(&shard, ["done"]);
        read_all(&scene).await;
        for n in 0..96 {
            pass(HOUR / 2).await;
            scene.put(&shard, [n]);
            if n == 20 {
                scene.stream.retain(7 * DAY, refuses);
            }
        }
        scene.notes.take();
        // A page has a record or two, or none.
        scene.stream.look_through(HOUR / 2);
        let before = calls(&scene, "iterator");
        let subscription =
            Subscription::new(name()).start_at(Position::TrimHorizon).on_gap(OnGap::Fail);
        let broker = scene.broker().subscribe(subscription, scene.notes.handler());
        let summary = broker.run(Run::lasting(50 * MINUTE / 60)).await.unwrap();
        let expected: Vec<_> = (0..96).map(|n| n.to_string()).collect();
        assert_eq!((summary.gaps, scene.notes.take()), (0, expected), "{refuses}");
        assert!(calls(&scene, "iterator") - before < 10, "it is not opened anew for each page");
        let row = scene.table.read_stream(&LeaseKey::stream(None, STREAM)).await.unwrap();
        let reach = scene.clock.wall().since(row.retention.unwrap().gone);
        assert!(reach >= 2 * DAY - HOUR, "what has come was kept: {reach:?}");
        pass(HOUR).await;
        scene.put(&shard, ["new"]);
        let before = calls(&scene, "records");
        assert_eq!((read_all(&scene).await.gaps, scene.notes.take()), (0, vec!["new".to_owned()]));
        assert!(
            calls(&scene, "records") - before < 10,
            "the stream's row tells how far it reaches"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_position_is_a_gap_even_if_nothing_is_left() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, true);
    scene.put(&scene.shard(0), ["done"]);
    read_all(&scene).await;
    scene.put(&scene.shard(0), ["lost"]);
    pass(2 * DAY).await;
    assert_eq!((read_all(&scene).await.gaps, scene.notes.take()), (1, vec!["done".to_owned()]));
    pass(HOUR).await;
    scene.put(&scene.shard(0), ["new"]);
    assert_eq!((read_all(&scene).await.gaps, scene.notes.take()), (0, vec!["new".to_owned()]));
}

/// The run counts the shard as read by then: the next one would not know.
#[tokio::test(start_paused = true)]
async fn a_position_past_retention_with_nothing_left_is_told_at_once() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, false);
    scene.put(&scene.shard(0), ["done"]);
    read_all(&scene).await;
    scene.put(&scene.shard(0), ["lost"]);
    pass(2 * DAY).await;
    for gaps in [1, 0] {
        assert_eq!(read_all(&scene).await.gaps, gaps);
        pass(HOUR).await;
    }
    scene.put(&scene.shard(0), ["new"]);
    assert_eq!((read_all(&scene).await.gaps, scene.notes.all().len()), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn a_gap_can_fail_the_shard_and_then_names_both_of_its_ends() {
    for refuses in [false, true] {
        let scene = neglected(refuses).await;
        let shard = scene.shard(0);
        for _ in 0..2 {
            let (text, summary) = failing(&scene).await;
            assert!(text.contains(&shard) && text.contains("checkpoint 1 (done up to"), "{text}");
            assert!(
                text.contains("ON_GAP=continue") && text.contains("retention of 24 h"),
                "{text}"
            );
            assert!(refuses || text.contains("is 3 (arrived at"), "{text}");
            assert_eq!((summary.gaps, summary.records), (1, 0));
            assert_eq!(summary.shards[0].outcome, Outcome::Failed);
            assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1"));
            pass(MINUTE).await;
        }
        assert_eq!((read_all(&scene).await.gaps, scene.notes.all()), (1, vec!["left".to_owned()]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quiet_shard_that_was_seen_empty_lately_has_no_gap() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        scene.stream.retain(DAY, refuses);
        scene.put(&scene.shard(0), ["done"]);
        for _ in 0..8 {
            assert_eq!(read_all(&scene).await.gaps, 0);
            pass(DAY / 2).await;
        }
        scene.put(&scene.shard(0), ["new"]);
        assert_eq!(read_all(&scene).await.gaps, 0);
        assert_eq!(scene.notes.all(), ["done", "new"], "{refuses}");
    }
}

#[tokio::test(start_paused = true)]
async fn another_refused_position_is_not_read_as_a_gap() {
    // Nothing is known of the time of a foreign checkpoint.
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(DAY, true);
    scene.put(&shard, ["done elsewhere", "lost"]);
    pass(2 * DAY).await;
    scene.put(&shard, ["left"]);
    scene.table.import(&shard, "1").await;
    let result = scene.noting(Position::Latest).run(scene.once()).await;
    let Err(Error::Failed { failures, summary }) = result else { panic!("{result:?}") };
    assert!(failures[0].to_string().contains("sequence number is not valid"), "{failures:?}");
    assert_eq!((summary.gaps, scene.notes.all().len()), (0, 0));
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("1"));
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_was_not_read_for_long_but_lost_nothing_has_no_gap() {
    // Nothing came after the checkpoint until yesterday.
    let scene = Scene::new(1);
    scene.stream.retain(7 * DAY, false);
    scene.put(&scene.shard(0), ["done"]);
    read_all(&scene).await;
    pass(6 * DAY).await;
    scene.put(&scene.shard(0), ["new"]);
    assert_eq!((read_all(&scene).await.gaps, scene.notes.all().len()), (0, 2));
}

/// The retention was raised while nobody read, and what a hand leaves of the row is of another position.
#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_is_set_back_is_where_reading_begins() {
    for refuses in [false, true] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.stream.retain(DAY, refuses);
        for n in 1..=20 {
            scene.put(&shard, [n]);
            pass(HOUR / 2).await;
        }
        read_all(&scene).await;
        // As of a run that was stopped in a backlog.
        let change = Change { resume: Edit::Remove, attempts: Edit::Remove, ..Change::default() };
        scene.table.edit(&shard, change).await;
        scene.stream.retain(7 * DAY, refuses);
        pass(2 * DAY).await;
        scene.notes.take();
        let checkpoint = Edit::Set("5".parse().unwrap());
        scene.table.edit(&shard, Change { checkpoint, ..Change::default() }).await;
        assert_eq!(read_all(&scene).await.gaps, 0);
        let expected: Vec<_> = (6..=20).map(|n| n.to_string()).collect();
        assert_eq!(scene.notes.take(), expected, "{refuses}");
    }
}

/// A replay of yesterday's first or second hour, of which there is nothing, or half.
#[tokio::test(start_paused = true)]
async fn a_window_that_the_stream_no_longer_has_is_no_success() {
    let scene = Scene::new(1);
    scene.stream.retain(DAY, false);
    let start = scene.clock.wall();
    for n in 0..4 {
        scene.put(&scene.shard(0), [n]);
        pass(HOUR / 2).await;
    }
    pass(DAY - HOUR + MINUTE).await;
    let replay = |hours: u32, on_gap| {
        let subscription = Subscription::new(name())
            .start_at(Position::AtTimestamp(start))
            .until(start + hours * HOUR)
            .on_gap(on_gap);
        scene.broker().subscribe(subscription, scene.notes.handler())
    };
    for (hours, on_gap) in [(1, OnGap::Continue), (2, OnGap::Fail)] {
        let error = replay(hours, on_gap).run(scene.once()).await.unwrap_err().to_string();
        assert!(error.contains("have expired") && error.contains("START_AT"), "{error}");
    }
    let summary = replay(2, OnGap::Continue).run(scene.once()).await.unwrap();
    assert_eq!((summary.gaps, scene.notes.take()), (1, vec!["3".to_owned()]));
    pass(DAY).await;
    let summary = replay(2, OnGap::Continue).run(scene.once()).await.unwrap();
    assert_eq!((summary.gaps, scene.notes.all().len()), (0, 0), "it was read in time");
}

/// A stream that keeps an hour, and a run of three whose first batch takes two of them: "lost" is gone
/// when the reader comes to it. The retention may have been `raised` by then.
async fn held_up(refuses: bool, raised: bool) -> (Scene, Summary) {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(HOUR, refuses);
    scene.put(&shard, ["slow"]);
    let (notes, slow) = (scene.notes.clone(), std::sync::Once::new());
    let handler = move |batch: Batch| {
        let mut wait = Duration::ZERO;
        slow.call_once(|| wait = 2 * HOUR);
        let notes = notes.clone();
        async move {
            sleep(wait).await;
            notes.note(&batch);
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon);
    let broker = scene.broker().subscribe(subscription, handler);
    let later = async {
        sleep(MINUTE).await;
        scene.put(&shard, ["read ahead"]);
        sleep(MINUTE).await;
        scene.put(&shard, ["lost"]);
        sleep(80 * MINUTE).await;
        if raised {
            scene.stream.retain(DAY, refuses);
        }
        sleep(20 * MINUTE).await;
        scene.put(&shard, ["left"]);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(3 * HOUR)), later);
    let summary = summary.unwrap();
    (scene, summary)
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_is_held_up_past_the_retention_counts_the_gap() {
    for (refuses, raised) in [(false, false), (true, false), (false, true), (true, true)] {
        let (scene, summary) = held_up(refuses, raised).await;
        assert_eq!(scene.notes.all(), ["slow", "read ahead", "left"], "{refuses} {raised}");
        assert_eq!(summary.gaps, 1, "{refuses} {raised}");
        assert_eq!(calls(&scene, "iterator"), 2, "the shard is held on to");
    }
}

/// A stream that keeps an hour and gets a record every 10 s, which takes `each` seconds to handle. It is read from its
/// horizon on, page by page of two minutes or so: its iterators stay good.
async fn at_the_edge(each: u64, on_gap: OnGap) -> (Vec<u64>, Result<Summary, Error>) {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.stream.retain(HOUR, false);
    scene.stream.look_through(2 * MINUTE);
    let ten = Duration::from_secs(10);
    let put = |n: u64| scene.stream.put(&shard, "key", n.to_string().into_bytes()).unwrap();
    for n in 0..360 {
        put(n);
        sleep(ten).await;
    }
    let later = async {
        for n in 360.. {
            put(n);
            sleep(ten).await;
        }
    };
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        let notes = notes.clone();
        async move {
            sleep(Duration::from_secs(each) * u32::try_from(batch.len()).unwrap()).await;
            notes.note(&batch);
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).on_gap(on_gap);
    let broker = scene.broker().subscribe(subscription, handler);
    let summary = tokio::select! {
        summary = broker.run(Run::lasting(2 * HOUR)) => summary,
        () = later => unreachable!("it has no end"),
    };
    (scene.notes.all().iter().map(|text| text.parse().unwrap()).collect(), summary)
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_falls_off_the_retention_page_by_page_counts_each_gap() {
    let (handled, summary) = at_the_edge(12, OnGap::Continue).await;
    let holes = handled.windows(2).filter(|pair| pair[1] != pair[0] + 1).count();
    assert!(holes > 5, "{handled:?}");
    assert!(summary.unwrap().gaps >= holes as u64);
    let (handled, failed) = at_the_edge(12, OnGap::Fail).await;
    assert!(failed.is_err());
    assert_eq!(handled, (handled[0]..).take(handled.len()).collect::<Vec<_>>(), "none is passed");
}

#[tokio::test(start_paused = true)]
async fn who_reads_from_the_horizon_on_and_keeps_up_has_no_gap() {
    let (handled, summary) = at_the_edge(5, OnGap::Fail).await;
    assert_eq!(summary.unwrap().gaps, 0);
    assert_eq!(handled, (handled[0]..).take(handled.len()).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn an_iterator_that_expires_in_a_shard_that_is_quiet_for_long_is_no_gap() {
    let scene = Scene::new(1);
    scene.stream.retain(HOUR, false);
    scene.put(&scene.shard(0), ["done"]);
    let broker = scene.noting(Position::TrimHorizon);
    let later = async {
        sleep(2 * HOUR + Duration::from_millis(500)).await;
        scene.stream.expire_iterators();
        scene.put(&scene.shard(0), ["new"]);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(3 * HOUR)), later);
    assert_eq!((summary.unwrap().gaps, scene.notes.all().len()), (0, 2));
    assert_eq!(calls(&scene, "iterator"), 2);
}
