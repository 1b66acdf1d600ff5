//! How often shards are listed, and the effect of stale or failing listings (§listed-when-due,
//! §unlisted-parent-blocks).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use leasehold::stream::{Shard, SourceError, SourceErrorKind};
use leasehold::{Outcome, Position, Run};
use tokio::time::{sleep, timeout};

use super::{millis, secs};
use crate::support::scripted::Scripted;
use crate::support::{STREAM, Scene, WriteFault, is_acquisition};

#[seeded::test]
async fn shards_are_listed_about_once_a_minute() {
    let scene = Scene::new(2);
    let stream = Scripted::new(&scene);
    stream.noting_from(&scene, Position::Latest).run(Run::lasting(secs(1_200))).await.unwrap();
    let listings = stream.listings.lock().unwrap();
    let gaps: Vec<_> = listings.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!((19..=22).contains(&gaps.len()), "{gaps:?}");
    assert!(gaps.iter().all(|gap| (secs(54)..=secs(60)).contains(gap)), "{gaps:?}");
    assert!(gaps.windows(2).any(|pair| pair[0] != pair[1]), "the intervals have jitter");
}

#[seeded::test]
async fn children_listed_early_wait_for_their_parents_end() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, [1]);
    let parent = root.clone();
    let stream = Scripted::new(&scene).listing(move |_, mut shards| {
        for n in 1..=2 {
            let id = format!("shardId-{n:012}");
            if !shards.iter().any(|shard| shard.id == id) {
                shards.push(Shard { id, parent: Some(parent.clone()), ..Shard::default() });
            }
        }
        Ok(shards)
    });
    let broker = stream.noting_from(&scene, Position::TrimHorizon);
    let reshard = async {
        sleep(secs(100)).await;
        scene.put(&root, [2]);
        assert_eq!(scene.stream.calls()["iterator"], 1, "no child was started");
        for child in scene.stream.split(&root) {
            scene.put(&child, [3]);
        }
        let listings = stream.calls("list_shards");
        sleep(millis(1_500)).await;
        assert_eq!(scene.notes.all(), ["1", "2", "3", "3"]);
        assert_eq!(stream.calls("list_shards"), listings, "known children need no new listing");
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(120))), reshard);
    assert!(summary.unwrap().failed().next().is_none());
}

/// §unlisted-parent-blocks: a parent that is missing from one listing has not necessarily expired.
#[seeded::test]
async fn children_wait_for_a_parent_missing_from_the_first_listing() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, [1]);
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    scene.put(&root, 2..5);
    for child in scene.stream.split(&root) {
        scene.put(&child, [5]);
    }
    let stream = Scripted::new(&scene).lacking(&root, |n| n == 0);
    let summary =
        stream.noting_from(&scene, Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["1", "2", "3", "4", "5", "5"]);
    assert_eq!((summary.gaps, stream.calls("list_shards")), (0, 2));
}

/// Several listings within seconds may all come from a stale replica.
#[seeded::test]
async fn children_wait_for_a_parent_missing_from_several_listings() {
    for (lacking, was_read) in [(2, true), (3, true), (2, false), (4, false)] {
        let scene = Scene::new(1);
        let root = scene.shard(0);
        scene.put(&root, [1]);
        if was_read {
            scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
        }
        scene.put(&root, 2..5);
        for child in scene.stream.split(&root) {
            scene.put(&child, [5]);
        }
        let stream = Scripted::new(&scene).lacking(&root, move |n| n < lacking);
        let broker = stream.noting_from(&scene, Position::TrimHorizon);
        let summary = broker.run(scene.once()).await.unwrap();
        assert_eq!(scene.notes.all(), ["1", "2", "3", "4", "5", "5"], "{lacking} {was_read}");
        assert_eq!(summary.gaps, 0);
    }
}

/// The parent's recent checkpoint proves that it has not expired, although no listing shows it.
#[seeded::test]
async fn recently_read_parent_blocks_its_children_even_if_unlisted() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, [1]);
    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    scene.put(&root, [2]);
    for child in scene.stream.split(&root) {
        scene.put(&child, [3]);
    }
    let stream = Scripted::new(&scene).lacking(&root, |_| true);
    let run = Run::lasting(secs(120));
    let error = stream.noting_from(&scene, Position::TrimHorizon).run(run).await.unwrap_err();
    assert_eq!(scene.notes.all().len(), 1, "its children wait");
    let text = error.to_string();
    assert!(text.contains(&root) && text.contains("to SHARD_END"), "§no-silent-failure: {text}");

    scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["1", "2", "3", "3"]);
}

/// §nothing-lost: a child that was chosen while its parent seemed expired does not prove the parent
/// finished.
#[seeded::test]
async fn parent_relisted_during_its_childrens_acquisition_is_read() {
    for throttled in [0, 60] {
        relist_parent_during_acquisitions(throttled).await;
    }
}

/// §nothing-lost: neither does a child that this run has already read to its end.
#[seeded::test]
async fn parent_relisted_after_its_child_ended_is_read() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, ["parent"]);
    let [child, _] = scene.stream.split(&root);
    scene.put(&child, ["child"]);
    scene.stream.split(&child);
    let back_at = tokio::time::Instant::now() + secs(30);
    let stream =
        Scripted::new(&scene).lacking(&root, move |_| tokio::time::Instant::now() < back_at);
    stream.noting_from(&scene, Position::TrimHorizon).run(Run::lasting(secs(150))).await.unwrap();
    assert_eq!(scene.notes.all(), ["child", "parent"]);
}

/// The children's first `throttled` acquisitions are throttled.
async fn relist_parent_during_acquisitions(throttled: usize) {
    let scene = Scene::new(2);
    let [root, other] = [scene.shard(0), scene.shard(1)];
    scene.put(&root, ["parent"]);
    let children = scene.stream.split(&root);
    scene.put(&children[0], ["child"]);
    let is_back = Arc::new(AtomicBool::new(false));
    let (lacks, comes_back) = (is_back.clone(), scene.stream.clone());
    let stream = Scripted::new(&scene).lacking(&root, move |_| !lacks.load(Ordering::SeqCst));
    let keys = children.map(|child| format!("{STREAM}:{child}"));
    let takes = AtomicUsize::new(0);
    scene.table.fail(move |row, change| {
        if !is_acquisition(change) || !keys.iter().any(|key| row.as_str() == key) {
            return WriteFault::Pass;
        }
        if !is_back.swap(true, Ordering::SeqCst) {
            // The end of another shard triggers a new listing.
            comes_back.split(&other);
        }
        let is_throttled = takes.fetch_add(1, Ordering::SeqCst) < throttled;
        if is_throttled { WriteFault::Throttle } else { WriteFault::Pass }
    });
    stream.noting_from(&scene, Position::TrimHorizon).run(Run::lasting(secs(60))).await.unwrap();
    assert_eq!(scene.notes.sorted(), ["child", "parent"], "{throttled}");
}

/// The shard is read without interruption.
#[seeded::test]
async fn open_shard_missing_from_one_listing_is_still_read() {
    let scene = Scene::new(2);
    let root = scene.shard(0);
    let stream = Scripted::new(&scene).lacking(&root, |n| n == 1);
    let broker = stream.noting_from(&scene, Position::TrimHorizon);
    let feed = async {
        for n in 0..80 {
            scene.put(&root, [n]);
            sleep(secs(1)).await;
        }
        assert_eq!(scene.notes.all().len(), 80);
        assert_eq!(stream.calls("list_shards"), 3, "the incomplete listing was repeated");
        for child in scene.stream.split(&root) {
            scene.put(&child, [100]);
        }
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(90))), feed);
    let summary = summary.unwrap();
    assert_eq!((summary.records, summary.gaps), (82, 0));
    let end = summary.shards.iter().find(|shard| shard.shard == root).unwrap();
    assert_eq!(end.outcome, Outcome::Finished);
}

/// §take-over-in-time: scans and acquisitions do not wait for a listing.
#[seeded::test]
async fn takeover_proceeds_while_listings_are_throttled() {
    let scene = Scene::new(2);
    let doomed = scene.noting(Position::TrimHorizon);
    let doomed = doomed.run(Run::lasting(secs(300)));
    let stream = Scripted::new(&scene).listing(|n, shards| match n {
        // For about 90 s. Throttling until the end would fail the run.
        1..60 => Err(SourceError::new(SourceErrorKind::Throttled, "LimitExceededException")),
        _ => Ok(shards),
    });
    let broker = stream.noting_from(&scene, Position::TrimHorizon);
    let run = async {
        sleep(secs(1)).await;
        broker.run(Run::lasting(secs(180))).await
    };
    let kill = async {
        assert!(timeout(secs(70), doomed).await.is_err());
        for shard in scene.stream.shards() {
            scene.put(&shard, ["after"]);
        }
        sleep(millis(12_500)).await;
        scene.notes.all()
    };
    let (summary, notes) = tokio::join!(run, kill);
    assert_eq!(notes, ["after", "after"]);
    assert!(summary.unwrap().throttled > 0, "the throttles are counted");
}

/// §faults-by-class
#[seeded::test]
async fn denied_listing_fails_the_run_and_releases_its_shards() {
    let scene = Scene::new(1);
    let stream = Scripted::new(&scene).listing(|n, shards| match n {
        0 => Ok(shards),
        _ => Err(SourceError::new(SourceErrorKind::Stream, "kinesis:ListShards is not allowed")),
    });
    let broker = stream.noting_from(&scene, Position::TrimHorizon);
    let error = broker.run(Run::lasting(secs(180))).await.unwrap_err();
    assert!(error.to_string().contains("kinesis:ListShards"), "{error}");
    assert_eq!(scene.table.row(&scene.shard(0)).await.owner, None);
}
