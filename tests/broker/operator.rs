//! Manual edits while runs are working: moved checkpoints, ended shards and pauses
//! (§manual-edit-wins, `docs/internals/protocol.md`). Also rows that cannot be read.

use std::assert_matches;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::scripted::{Meets, Scripted};
use crate::support::{STREAM, Scene, WriteFault, is_acquisition, is_renewal, name};
use leasehold::lease::{Change, Edit};
use leasehold::stream::SourceErrorKind;
use leasehold::{Batch, Error, Outcome, Position, Reason, Run, Subscription, Summary};
use tokio::time::{Instant, sleep};

fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

/// A manual edit that changes only the checkpoint.
fn to(checkpoint: &str) -> Change {
    Change { checkpoint: Edit::Set(checkpoint.parse().unwrap()), ..Change::default() }
}

fn texts(numbers: impl IntoIterator<Item = u32>) -> Vec<String> {
    numbers.into_iter().map(|number| number.to_string()).collect()
}

/// The owner continues from the new checkpoint within one renewal interval.
#[seeded::test]
async fn manually_moved_checkpoint_is_used_and_never_overwritten() {
    for (at, counter) in [("4", Edit::Leave), ("4", Edit::Set(700))] {
        let scene = Scene::new(1);
        let shard = scene.shard(0);
        scene.put(&shard, 1..=10);
        let broker = scene.noting(Position::TrimHorizon);
        let run = broker.run(Run::lasting(secs(60)));
        let manual_edit = async {
            sleep(secs(10)).await;
            assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("10"));
            assert_eq!(scene.notes.take(), texts(1..=10));
            let before = scene.table.writes(&shard).len();
            scene.table.edit_held_row(&shard, Change { counter, ..to(at) }).await;
            sleep(secs(4)).await;
            assert_eq!(scene.notes.take(), texts(5..=10), "within the time of a renewal");
            let writes = scene.table.writes(&shard);
            assert_matches!(
                writes[before].owner,
                Edit::Set(_),
                "the next write is an acquisition: {:?}",
                writes[before]
            );
        };
        let (summary, ()) = tokio::join!(run, manual_edit);
        let summary = summary.unwrap();
        assert_eq!((summary.reason, summary.records), (Reason::Deadline, 16));
        assert_eq!(summary.shards[0].outcome, Outcome::Released);
        assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("10"));
        assert_eq!(scene.table.row(&shard).await.owner, None);
    }
}

/// The call in progress is dropped, and none of its progress is stored.
#[seeded::test]
async fn manual_skip_cancels_the_running_handler() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 1..=10);
    let notes = scene.notes.clone();
    let finished = Arc::new(AtomicUsize::new(0));
    let ended = finished.clone();
    let handler = move |batch: Batch| {
        notes.note(&batch);
        let (stuck, ended) = (batch.iter().any(|record| &record.data[..] == b"3"), ended.clone());
        async move {
            // This record never finishes.
            if stuck {
                sleep(secs(3_600)).await;
                ended.fetch_add(1, Ordering::SeqCst);
            }
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(1);
    let broker = scene.broker().subscribe(subscription, handler);
    let run = broker.run(Run::lasting(secs(60)));
    let manual_edit = async {
        sleep(secs(10)).await;
        assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("2"));
        scene.table.edit_held_row(&shard, to("5")).await;
        sleep(secs(4)).await;
        assert_eq!(scene.notes.take(), texts([1, 2, 3, 6, 7, 8, 9, 10]));
    };
    let (summary, ()) = tokio::join!(run, manual_edit);
    assert_eq!(summary.unwrap().records, 7);
    assert_eq!(finished.load(Ordering::SeqCst), 0);
    assert_eq!(scene.table.checkpoint(&shard).await.as_deref(), Some("10"));
}

/// Its children start too.
#[seeded::test]
async fn manually_ended_shard_is_finished_and_released() {
    let scene = Scene::new(1);
    let parent = scene.shard(0);
    scene.put(&parent, 1..=10);
    let children = scene.stream.split(&parent);
    scene.put(&children[0], [11]);
    scene.put(&children[1], [12]);
    let notes = scene.notes.clone();
    let handler = move |batch: Batch| {
        notes.note(&batch);
        let stuck = batch.iter().any(|record| &record.data[..] == b"3");
        async move {
            if stuck {
                sleep(secs(3_600)).await;
            }
        }
    };
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(1);
    let broker = scene.broker().subscribe(subscription, handler);
    let run = broker.run(Run::lasting(secs(60)).stop_when_caught_up(true));
    let manual_edit = async {
        sleep(secs(10)).await;
        scene.table.edit_held_row(&parent, to("SHARD_END")).await;
    };
    let (summary, ()) = tokio::join!(run, manual_edit);
    let summary = summary.unwrap();
    let of_parent = summary.shards.iter().find(|shard| shard.shard == parent).unwrap();
    assert_eq!((of_parent.outcome, &of_parent.error), (Outcome::Finished, &None));
    assert_eq!(scene.notes.sorted(), ["1", "11", "12", "2", "3"]);
    let row = scene.table.row(&parent).await;
    assert_eq!((row.owner.clone(), row.is_finished()), (None, true), "{row:?}");
}

/// The release does not store the owner's own checkpoint.
#[seeded::test]
async fn edit_just_before_the_release_is_preserved() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 1..=10);
    let broker = scene.noting(Position::TrimHorizon);
    let run = broker.run(Run::lasting(secs(60)));
    let manual_edit = async {
        // The run stops at 55 s, and its last renewal is at 54 s.
        sleep(Duration::from_millis(54_500)).await;
        scene.table.edit_held_row(&shard, to("4")).await;
    };
    let (summary, ()) = tokio::join!(run, manual_edit);
    summary.unwrap();
    let row = scene.table.row(&shard).await;
    assert_eq!(row.checkpoint, Some("4".parse().unwrap()));
    assert_eq!((row.owner, row.expiry), (None, None));
    scene.notes.take();
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), texts(5..=10));
}

/// A renewal is applied but its reply is lost. The retry must not mistake the edit for its own
/// write.
#[seeded::test]
async fn manual_edit_after_a_lost_reply_is_detected() {
    let scene = Scene::new(1);
    let shard = scene.shard(0);
    scene.put(&shard, 1..=10);
    let renewals = AtomicUsize::new(0);
    scene.table.fail(move |_, change| match is_renewal(change) {
        true if renewals.fetch_add(1, Ordering::SeqCst) == 3 => WriteFault::LoseReply(secs(1)),
        _ => WriteFault::Pass,
    });
    let broker = scene.noting(Position::TrimHorizon);
    let run = broker.run(Run::lasting(secs(60)));
    let manual_edit = async {
        // The fourth renewal is applied at 12 s, and its caller gets an error a second later.
        sleep(Duration::from_millis(12_500)).await;
        scene.notes.take();
        scene.table.edit_held_row(&shard, to("4")).await;
        sleep(secs(3)).await;
        assert_eq!(scene.notes.take(), texts(5..=10));
    };
    let (summary, ()) = tokio::join!(run, manual_edit);
    assert_eq!(summary.unwrap().records, 16);
}

#[seeded::test]
async fn lost_reply_keeps_the_lease_when_rejections_omit_the_row() {
    let scene = Scene::new(1);
    scene.put(&scene.shard(0), 1..=10);
    scene.table.omit_row_on_conflict();
    let renewals = AtomicUsize::new(0);
    scene.table.fail(move |_, change| match is_renewal(change) {
        true if renewals.fetch_add(1, Ordering::SeqCst) % 4 == 1 => {
            WriteFault::LoseReply(Duration::from_millis(200))
        }
        _ => WriteFault::Pass,
    });
    let broker = scene.noting(Position::TrimHorizon);
    let summary = broker.run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!((summary.records, summary.lost), (10, 0));
    assert_eq!(summary.shards[0].outcome, Outcome::Released);
}

// Pausing.

/// Pauses the stream after `after` milliseconds, and asserts that the run ends as paused within 5
/// s.
async fn assert_pauses(
    scene: &Scene,
    after: u64,
    run: impl Future<Output = Result<Summary, Error>>,
) {
    let pause = async {
        sleep(Duration::from_millis(after)).await;
        scene.table.pause(true);
        Instant::now()
    };
    let (summary, paused) = tokio::join!(run, pause);
    assert!(paused.elapsed() <= secs(5), "after {after} ms: {:?}", paused.elapsed());
    assert_eq!(summary.unwrap().reason, Reason::Paused);
}

/// §pause: a run notices a pause within 5 s, whatever it is doing at the time.
#[seeded::test]
async fn run_pauses_within_5_s_in_any_state() {
    let random = |most: u64| fastrand::u64(20_000..most);
    // The run is at its `max_shards`.
    let scene = Scene::new(4);
    let run = Run::lasting(secs(900)).max_shards(NonZeroUsize::MIN);
    assert_pauses(&scene, random(300_000), scene.noting(Position::Latest).run(run)).await;

    // Another owner holds every shard, and the run has no deadline.
    let scene = Scene::new(1);
    let stranger = async {
        loop {
            scene.table.hold_as_stranger(&scene.shard(0)).await;
            sleep(secs(3)).await;
        }
    };
    let broker = scene.noting(Position::Latest);
    tokio::select! {
        biased;
        () = stranger => {}
        () = assert_pauses(&scene, random(290_000), broker.run(Run::until_stopped())) => {}
    }

    // The run is a standby in a relay.
    let scene = Scene::new(1);
    let (first, second) = (scene.noting(Position::Latest), scene.noting(Position::Latest));
    let waiting = async {
        sleep(secs(5)).await;
        second.run(Run::lasting(secs(900)).relay(secs(600))).await
    };
    let holding = async { first.run(Run::lasting(secs(600))).await.unwrap() };
    let both = async { tokio::join!(waiting, holding).0 };
    assert_pauses(&scene, random(280_000), both).await;

    // The run is still describing the stream or listing its shards.
    for describes in [false, true] {
        let scene = Scene::new(1);
        let stream = Scripted::new(&scene).meeting(move |call| match call {
            "describe" if !describes => Meets::error(SourceErrorKind::Unavailable, "no answer"),
            "list_shards" => Meets::error(SourceErrorKind::Throttled, "throttled"),
            _ => Meets::Nothing,
        });
        let broker =
            stream.broker(&scene).subscribe(Subscription::new(name()), scene.notes.handler());
        assert_pauses(&scene, random(270_000), broker.run(Run::lasting(secs(900)))).await;
    }
}

// Rows that cannot be read.

/// §unknown-is-not-absent
#[seeded::test]
async fn unreadable_row_fails_the_run_but_stops_no_other_shard() {
    let scene = Scene::new(3);
    let shards = [scene.shard(0), scene.shard(1), scene.shard(2)];
    for (n, shard) in shards.iter().enumerate() {
        scene.put(shard, [n]);
    }
    // The row has a checkpoint, so treating it as absent would be wrong.
    scene.table.import(&shards[1], "2").await;
    scene.table.leave_unread([shards[1].as_str()]);
    let broker = scene.noting(Position::TrimHorizon);
    let error = broker.run(Run::lasting(secs(60))).await.unwrap_err().to_string();
    assert!(error.contains(&shards[1]) && error.contains("could not be read"), "{error}");
    assert!(!error.contains(&shards[0]), "{error}");
    assert_eq!(scene.notes.sorted(), ["0", "2"]);
    assert_eq!(scene.table.writes(&shards[1]).len(), 0, "the row is not written");
    assert_eq!(scene.table.row(&shards[0]).await.owner, None);
}

/// The row is retried in a read of its own, which fails as a whole.
#[seeded::test]
async fn unreadable_row_does_not_delay_other_acquisitions() {
    let scene = Scene::new(3);
    let [split, unread, released] = [0, 1, 2].map(|index| scene.shard(index));
    scene.table.leave_unread([unread.as_str()]);
    let (broker, other) =
        (scene.noting(Position::TrimHorizon), scene.noting(Position::TrimHorizon));
    let runs = async {
        tokio::join!(broker.run(Run::lasting(secs(60))), other.run(Run::lasting(secs(30))))
    };
    let life = async {
        sleep(secs(15)).await;
        let children = scene.stream.split(&split);
        scene.put(&children[0], ["child"]);
        sleep(secs(2)).await;
        assert_eq!(scene.notes.take(), ["child"]);
        // The other run has ended by then.
        sleep(secs(15)).await;
        for shard in [&children[0], &children[1], &released] {
            scene.put(shard, [shard]);
        }
        sleep(secs(2)).await;
        assert_eq!(scene.notes.take().len(), 3);
    };
    let ((error, _), ()) = tokio::join!(runs, life);
    let text = error.unwrap_err().to_string();
    assert!(text.contains(&unread) && !text.contains(&released), "{text}");
}

#[seeded::test]
async fn shard_starts_as_soon_as_its_row_is_readable() {
    let scene = Scene::new(2);
    let shards = [scene.shard(0), scene.shard(1)];
    scene.put(&shards[0], [1]);
    scene.put(&shards[1], [2]);
    scene.table.leave_unread([shards[1].as_str()]);
    let broker = scene.noting(Position::TrimHorizon);
    let run = broker.run(Run::lasting(secs(120)));
    let shown = async {
        sleep(secs(30)).await;
        assert_eq!(scene.notes.sorted(), ["1"]);
        scene.table.leave_unread([]);
        sleep(secs(3)).await;
        assert_eq!(scene.notes.sorted(), ["1", "2"]);
    };
    let (summary, ()) = tokio::join!(run, shown);
    assert_eq!(summary.unwrap().records, 2);
}

/// The parent's state is unknown, so its children neither start nor count as orphans.
#[seeded::test]
async fn children_wait_while_their_parents_row_is_unreadable() {
    for is_listed in [true, false] {
        let scene = Scene::new(1);
        let parent = scene.shard(0);
        scene.put(&parent, ["old"]);
        let children = scene.stream.split(&parent);
        // With `LATEST`, a child that inherited no position would skip this record.
        scene.put(&children[0], ["new"]);
        scene.table.import(&parent, if is_listed { "1" } else { "SHARD_END" }).await;
        if !is_listed {
            scene.stream.forget(&parent);
        }
        tokio::time::advance(secs(100)).await;
        scene.table.leave_unread([parent.as_str()]);
        let broker = scene.noting(Position::Latest);
        let run = broker.run(Run::lasting(secs(120)));
        let shown = async {
            sleep(secs(60)).await;
            assert_eq!(scene.notes.all(), Vec::<String>::new(), "listed: {is_listed}");
            scene.table.leave_unread([]);
        };
        let (summary, ()) = tokio::join!(run, shown);
        assert_eq!(summary.unwrap().records, 1, "listed: {is_listed}");
        assert_eq!(scene.notes.all(), ["new"], "listed: {is_listed}");
    }
}

/// §children-inherit: the position found when the child was chosen holds until it is acquired,
/// however long that takes.
#[seeded::test]
async fn child_keeps_its_inherited_position_during_a_slow_acquisition() {
    let scene = Scene::new(2);
    let [parent, other] = [scene.shard(0), scene.shard(1)];
    scene.put(&parent, ["old"]);
    let [child, _] = scene.stream.split(&parent);
    // With `LATEST`, a child that inherited no position would skip this record.
    scene.put(&child, ["new"]);
    scene.table.import(&parent, "1").await;
    scene.stream.forget(&parent);
    tokio::time::advance(secs(100)).await;
    // An unreadable row makes a new run scan all rows once a second.
    scene.table.leave_unread([other.as_str()]);
    let (key, table) = (format!("{STREAM}:{child}"), scene.table.clone());
    let takes = AtomicUsize::new(0);
    scene.table.fail(move |row, change| match row.as_str() == key {
        true if is_acquisition(change) && takes.fetch_add(1, Ordering::SeqCst) < 30 => {
            table.leave_unread([parent.as_str(), other.as_str()]);
            WriteFault::Throttle
        }
        true if is_renewal(change) => {
            table.leave_unread([]);
            WriteFault::Pass
        }
        _ => WriteFault::Pass,
    });
    let summary = scene.noting(Position::Latest).run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!((scene.notes.all(), summary.gaps), (vec!["new".to_owned()], 1));
}

/// Checking for a pause must not add to the load on a throttled table.
#[seeded::test]
async fn throttled_pause_checks_back_off() {
    let scene = Scene::new(1);
    let broker = scene.noting(Position::TrimHorizon);
    let operator = async {
        sleep(secs(10)).await;
        scene.table.throttle_stream_row(true);
        sleep(secs(60)).await;
        assert!((15..40).contains(&scene.table.throttle_stream_row(false)));
        scene.table.pause(true);
        Instant::now()
    };
    let (summary, paused) = tokio::join!(broker.run(Run::lasting(secs(200))), operator);
    assert_eq!(summary.unwrap().reason, Reason::Paused);
    assert!(paused.elapsed() <= secs(5), "{:?}", paused.elapsed());
}
