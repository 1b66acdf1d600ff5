//! Shards that end while they are read, and the discovery of their children (§listed-when-due).

use leasehold::{Outcome, Position, Run, Subscription};
use leasehold_testkit::wait::until;
use tokio::time::{Instant, sleep, timeout};

use super::{millis, secs};
use crate::support::scripted::Scripted;
use crate::support::{Scene, name};

#[seeded::test]
async fn one_listing_finds_the_children_of_simultaneous_splits() {
    let mut scene = Scene::new(16);
    scene.table = scene.table.with_latency(7);
    let stream = Scripted::new(&scene);
    let broker = stream.noting_from(&scene, Position::TrimHorizon);
    let reshard = async {
        sleep(secs(20)).await;
        let listings = stream.calls("list_shards");
        for parent in scene.stream.shards() {
            scene.put(&parent, [format!("parent {parent}")]);
            for child in scene.stream.split(&parent) {
                scene.put(&child, [format!("child of {parent}")]);
            }
        }
        let split = Instant::now();
        until("all records", async || scene.notes.all().len() >= 16 * 3).await;
        (listings, stream.calls("list_shards"), split.elapsed())
    };
    let (summary, (before, after, took)) =
        tokio::join!(broker.run(Run::lasting(secs(40))), reshard);
    assert_eq!(after - before, 1, "one listing for 16 shards that end together");
    // The end may be found only by the next poll.
    assert!(took < millis(1_500), "{took:?}");
    let of = |outcome| move |shard: &&leasehold::ShardSummary| shard.outcome == outcome;
    let summary = summary.unwrap();
    assert_eq!(summary.shards.iter().filter(of(Outcome::Finished)).count(), 16);
    assert_eq!(summary.shards.iter().filter(of(Outcome::Released)).count(), 32);
}

/// §nothing-skipped: this holds even if the whole shard was read ahead when the run ends.
#[seeded::test]
async fn closed_shard_is_not_finished_before_its_records() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, 0..100);
    scene.stream.split(&root);
    let handler = scene.notes.handler_after(secs(1));
    let subscription = Subscription::new(name()).start_at(Position::TrimHorizon).batch_size(1);
    let broker = scene.broker().subscribe(subscription, handler);
    broker.run(Run::lasting(secs(60))).await.unwrap();
    assert!(!scene.table.row(&root).await.is_finished());
    broker.run(Run::lasting(secs(120))).await.unwrap();
    assert!(scene.table.row(&root).await.is_finished());
    assert_eq!(scene.notes.all().len(), 100);
}

/// A catch-up run does not exit before it has started the children (§caught-up).
#[seeded::test]
async fn stale_listing_is_repeated_until_the_children_appear() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    scene.put(&root, [1]);
    let [left, right] = scene.stream.split(&root);
    scene.put(&left, [2]);
    scene.put(&right, [3]);
    // The first two listings show no child, and the next two only one.
    let (left, right) = (left.clone(), right.clone());
    let stream = Scripted::new(&scene).listing(move |n, mut shards| {
        let hidden = |id| (n < 2 && id == left) || (n < 4 && id == right);
        shards.retain(|shard| !hidden(shard.id.clone()));
        Ok(shards)
    });
    let began = Instant::now();
    stream.noting_from(&scene, Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!(scene.notes.all(), ["1", "2", "3"]);
    assert_eq!(stream.calls("list_shards"), 5);
    assert!(began.elapsed() < secs(3), "{:?}", began.elapsed());
}

#[seeded::test]
async fn run_stops_waiting_for_children_that_are_never_listed() {
    let scene = Scene::new(1);
    let root = scene.shard(0);
    let [left, right] = scene.stream.split(&root);
    let stream = Scripted::new(&scene).listing(move |_, mut shards| {
        shards.retain(|shard| shard.id != left && shard.id != right);
        Ok(shards)
    });
    let began = Instant::now();
    stream.noting_from(&scene, Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert!(began.elapsed() < secs(10), "{:?}", began.elapsed());
    assert!(stream.calls("list_shards") <= 8, "{}", stream.calls("list_shards"));
}

/// A run lists the shards when it sees a new `SHARD_END`, because the children's owner may have
/// crashed.
#[seeded::test]
async fn children_of_a_crashed_owner_are_found_by_another_run() {
    let scene = Scene::new(2);
    let (root, other) = (scene.shard(0), scene.shard(1));
    let doomed = scene.noting(Position::TrimHorizon);
    let survivor = Scripted::new(&scene);
    let run = survivor.noting_from(&scene, Position::TrimHorizon);
    let run = run.run(Run::lasting(secs(300)).named("survivor"));
    let reshard = async {
        // By then each run has one shard. The survivor's next regular listing is at 108 s or later.
        sleep(secs(78)).await;
        let before = survivor.calls("list_shards");
        let owner = scene.table.row(&root).await.owner.unwrap();
        let split = if owner.as_str().starts_with("doomed") { &root } else { &other };
        let [left, right] = scene.stream.split(split);
        scene.put(&left, ["left"]);
        sleep(millis(5_200)).await;
        assert_eq!(scene.table.checkpoint(split).await.unwrap(), "SHARD_END");
        for child in [&left, &right] {
            let taker = scene.table.row(child).await.owner.unwrap();
            assert!(taker.as_str().starts_with("doomed"), "{taker}");
        }
        (left, right, before)
    };
    let doomed = doomed.run(Run::lasting(secs(300)).named("doomed"));
    let doomed = timeout(millis(83_100), doomed);
    let check = async {
        let (left, right, before) = reshard.await;
        let killed = Instant::now();
        scene.put(&left, ["after"]);
        scene.put(&right, ["after"]);
        let after = || scene.notes.all().iter().filter(|text| *text == "after").count();
        until("a record of each child", async || after() >= 2).await;
        let listings = survivor.listings.lock().unwrap();
        let extra_listing = listings[before];
        let regular = listings[before - 1] + secs(54);
        assert!(extra_listing < regular, "the children were found before the regular listing");
        killed.elapsed()
    };
    let (summary, doomed, took) = tokio::join!(run, doomed, check);
    assert!(doomed.is_err(), "it was dropped");
    // The survivor rereads each row when its lease is due to expire, and has listed the children by
    // then.
    assert!(took < secs(12), "{took:?}");
    summary.unwrap();
}
