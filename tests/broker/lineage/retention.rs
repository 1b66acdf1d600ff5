//! Expired parents, and deleted rows (§done-by-its-own-row).

use leasehold::stream::StreamDescription;
use leasehold::{Origin, Position, Run, Summary};

use super::secs;
use crate::support::Scene;
use crate::support::scripted::Scripted;

fn from(summary: &Summary, shard: &str) -> Option<Origin> {
    summary.shards.iter().find(|found| found.shard == shard).and_then(|found| found.from)
}

/// A stream whose only shard has been read from `LATEST` up to its one record.
async fn started_scene() -> (Scene, String) {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.noting(Position::Latest).run(scene.once()).await.unwrap();
    tokio::time::advance(secs(60)).await;
    scene.put(&root, ["root"]);
    scene.noting(Position::Latest).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["root"]);
    (scene, root)
}

#[seeded::test]
async fn finished_parent_that_expired_is_not_a_gap() {
    let (scene, root) = started_scene().await;
    let [left, right] = scene.stream.split(&root);
    // This run finishes the root, but does not see its children.
    let one = std::num::NonZeroUsize::new(1).unwrap();
    let hidden = [left.clone(), right.clone()];
    let stream = Scripted::new(&scene).listing(move |_, mut shards| {
        shards.retain(|shard| !hidden.contains(&shard.id));
        Ok(shards)
    });
    let run = scene.once().max_shards(one);
    stream.noting_from(&scene, Position::Latest).run(run).await.unwrap();
    assert_eq!(scene.table.checkpoint(&root).await.unwrap(), "SHARD_END");
    scene.put(&left, ["left"]);
    tokio::time::advance(secs(48 * 3600)).await;
    scene.stream.forget(&root);

    let stream = Scripted::new(&scene);
    let summary = stream.noting_from(&scene, Position::Latest).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["left"]);
    assert_eq!((summary.gaps, stream.calls("list_shards")), (0, 1));
    assert_eq!(from(&summary, &right), Some(Origin::Parent));
}

/// Only the first run that continues without the parent counts the gap.
#[seeded::test]
async fn unfinished_parent_that_expired_is_one_gap() {
    let (scene, root) = started_scene().await;
    scene.put(&root, ["lost"]);
    let [left, right] = scene.stream.split(&root);
    tokio::time::advance(secs(25 * 3600)).await;
    scene.put(&left, ["left"]);
    scene.put(&right, ["right"]);
    scene.stream.forget(&root);
    let stream = Scripted::new(&scene);
    let broker = stream.noting_from(&scene, Position::Latest);
    let summary = broker.run(scene.once()).await.unwrap();
    let mut notes = scene.notes.take();
    notes.sort();
    assert_eq!(notes, ["left", "right"], "all of them, whatever start_at says");
    assert_eq!(summary.gaps, 1);
    assert!(scene.gap_at().await.is_some());
    assert_eq!(from(&summary, &left), Some(Origin::Parent));
    let listings = stream.calls("list_shards");
    assert!((2..=8).contains(&listings), "further listings confirm the expiry: {listings}");

    scene.put(&left, ["more"]);
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!((summary.records, summary.gaps, stream.calls("list_shards")), (1, 0, listings + 1));
    let summary = broker.run(Run::lasting(secs(150))).await.unwrap();
    assert_eq!(summary.gaps, 0, "a longer run with more listings counts no gap either");
}

/// §unlisted-parent-blocks: raising the retention after a loss restores nothing, and must not block
/// the children.
#[seeded::test]
async fn raised_retention_does_not_block_children_of_an_expired_parent() {
    for is_started in [true, false] {
        let (scene, root) = started_scene().await;
        scene.put(&root, ["lost"]);
        let children = scene.stream.split(&root);
        tokio::time::advance(secs(63 * 3600)).await;
        scene.stream.forget(&root);
        let mut gaps = 0;
        if is_started {
            gaps += scene.noting(Position::Latest).run(scene.once()).await.unwrap().gaps;
        }
        for child in &children {
            scene.put(child, [child]);
        }
        let stream = Scripted::new(&scene).describing(|description| StreamDescription {
            retention: Some(secs(7 * 24 * 3600)),
            ..description
        });
        let broker = stream.noting_from(&scene, Position::Latest);
        gaps += broker.run(scene.once()).await.unwrap().gaps;
        assert_eq!((scene.notes.sorted(), gaps), (children.to_vec(), 1), "started: {is_started}");
    }
}

/// The first listing may be stale, so it is repeated for some seconds before the children start.
#[seeded::test]
async fn expired_parent_that_was_never_read_is_not_a_gap() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, ["before"]);
    let [left, _] = scene.stream.split(&root);
    scene.put(&left, ["left"]);
    scene.stream.forget(&root);
    let stream = Scripted::new(&scene);
    let broker = stream.noting_from(&scene, Position::TrimHorizon);
    let summary = broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["left"]);
    assert_eq!(summary.gaps, 0);
    let listings = stream.listings.lock().unwrap();
    assert!(listings.len() <= 8, "{listings:?}");
    let lasted = listings[listings.len() - 1] - listings[0];
    assert!(
        lasted >= secs(5),
        "the listings span enough time to reach another replica: {lasted:?}"
    );
    assert_eq!(from(&summary, &left), Some(Origin::StartAt));
}

/// A finished parent's row may be deleted as soon as its children have rows.
#[seeded::test]
async fn deleting_finished_parents_rows_causes_no_replay() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, ["root"]);
    let [left, right] = scene.stream.split(&root);
    scene.put(&left, ["left"]);
    scene.put(&right, ["right"]);
    let merged = scene.stream.merge(&left, &right);
    scene.put(&merged, ["merged"]);
    let broker = scene.noting(Position::TrimHorizon);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take().len(), 4);

    // One generation, then two: only the last shard's row is left.
    for deleted in [vec![&left, &right], vec![&root, &left, &right]] {
        for shard in deleted {
            scene.table.delete(shard);
        }
        scene.put(&merged, ["more"]);
        let summary = broker.run(scene.once()).await.unwrap();
        assert_eq!((scene.notes.take(), summary.records), (vec!["more".to_owned()], 1));
    }
}

#[seeded::test]
async fn deleting_a_parents_row_causes_no_replay_with_empty_children() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, ["root"]);
    let [left, _] = scene.stream.split(&root);
    let broker = scene.noting(Position::TrimHorizon);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["root"]);
    scene.table.delete(&root);
    scene.put(&left, ["left"]);
    broker.run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.take(), ["left"]);
}

/// A long run forgets expired shards.
#[seeded::test]
async fn service_continues_when_finished_parents_expire() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    let stream = Scripted::new(&scene);
    let broker = stream.noting_from(&scene, Position::TrimHorizon);
    let life = async {
        tokio::time::sleep(secs(10)).await;
        let [left, right] = scene.stream.split(&root);
        tokio::time::sleep(secs(100)).await;
        let listings = stream.calls("list_shards");
        scene.stream.forget(&root);
        tokio::time::sleep(secs(300)).await;
        assert!(
            stream.calls("list_shards") - listings <= 6,
            "the expired parent causes no extra listings"
        );
        let merged = scene.stream.merge(&left, &right);
        scene.put(&merged, ["merged"]);
        tokio::time::sleep(secs(2)).await;
        assert_eq!(scene.notes.all(), ["merged"]);
    };
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(420))), life);
    assert_eq!(summary.unwrap().gaps, 0);
}

/// Only an operator can reopen a finished shard, so a failed read of its row changes nothing.
#[seeded::test]
async fn finished_parent_stays_finished_while_its_row_is_unreadable() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, ["root"]);
    let [left, _] = scene.stream.split(&root);
    let moment = async {
        // Finished shards' rows are reread every five minutes.
        tokio::time::sleep(secs(290)).await;
        scene.table.leave_unread([root.as_str()]);
        tokio::time::sleep(secs(15)).await;
        scene.stream.split(&left);
    };
    let broker = scene.noting(Position::TrimHorizon);
    let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(320))), moment);
    let summary = summary.unwrap();
    assert_eq!((summary.shards.len(), summary.left), (5, 0), "{summary:?}");
}

/// §quiet-costs-little: the row is read in the regular scans, and not after every event.
#[seeded::test]
async fn invalid_row_of_an_expired_parent_costs_few_extra_reads() {
    let mut reads = Vec::new();
    for is_invalid in [false, true] {
        let scene = Scene::new(8);
        let root = scene.shard(0);
        scene.stream.split(&root);
        scene.stream.forget(&root);
        if is_invalid {
            scene.table.mark_invalid(&root);
        }
        let feed = async {
            for shard in &scene.stream.shards()[..6] {
                tokio::time::sleep(secs(8)).await;
                scene.stream.split(shard);
            }
        };
        let broker = scene.noting(Position::TrimHorizon);
        let (summary, ()) = tokio::join!(broker.run(Run::lasting(secs(60))), feed);
        reads.push(summary.unwrap().lease_reads);
    }
    assert!(reads[1] <= reads[0] + 8, "{reads:?}");
}
