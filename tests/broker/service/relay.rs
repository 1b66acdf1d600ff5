//! A relay over two streams (§one-successor).

use std::collections::BTreeSet;

use leasehold::Run;
use leasehold::lease::{LeaseKey, LeaseStore, OwnerId};
use leasehold_testkit::sample;
use tokio::time::{Instant, sleep_until};

use super::secs;
use super::streams::{OTHER, Streams};
use crate::support::{STREAM, Scene};

const SHARDS: usize = 3;

fn scene(seed: u64) -> (Scene, Streams) {
    let mut scene = Scene::new(SHARDS);
    scene.table = scene.table.with_latency(seed);
    let streams = Streams::new(&scene, SHARDS);
    (scene, streams)
}

/// A relay run on the streams `of`, which starts after `start` seconds.
async fn relay(
    streams: &Streams,
    scene: &Scene,
    (name, start, lasts): (&str, u64, u64),
    of: &[&str],
) {
    let broker = streams.noting(scene);
    sleep_until(Instant::now() + secs(start)).await;
    let names = of.iter().map(|name| name.parse().unwrap()).collect();
    let run = Run::lasting(secs(lasts)).relay(secs(60)).owner(OwnerId::from(name)).streams(names);
    broker.run(run).await.unwrap();
}

/// The owners of both streams' shards.
async fn holders(scene: &Scene, streams: &Streams) -> BTreeSet<String> {
    let mut holders = BTreeSet::new();
    for (name, stream) in [STREAM, OTHER].iter().zip(&streams.streams) {
        for shard in stream.shards() {
            let rows = scene.table.rows(&[LeaseKey::shard(None, name, &shard)]).await.unwrap();
            let owner = rows[0].as_ref().unwrap().as_ref().and_then(|row| row.owner.clone());
            holders.insert(owner.map_or_else(|| "nobody".to_owned(), |owner| owner.to_string()));
        }
    }
    holders
}

/// Otherwise two standbys would each get one stream, and both stay alive.
#[seeded::test]
async fn one_standby_acquires_both_streams() {
    for seed in sample::cases(20) {
        let (scene, streams) = &scene(seed);
        let run =
            |name, start, lasts| relay(streams, scene, (name, start, lasts), &[STREAM, OTHER]);
        let watch = async {
            sleep_until(Instant::now() + secs(97)).await;
            assert_eq!(holders(scene, streams).await.len(), 1, "seed {seed}");
        };
        let runs = async { tokio::join!(run("b", 50, 100), run("c", 55, 100), run("d", 60, 100)) };
        tokio::join!(run("a", 0, 100), runs, watch);
    }
}

/// Two runs have one stream each. When the first ends, the other gets both.
#[seeded::test]
async fn streams_split_between_runs_are_reunited() {
    for seed in sample::cases(20) {
        let (scene, streams) = &scene(seed);
        let run = |name, start, lasts, of| relay(streams, scene, (name, start, lasts), of);
        let both = &[STREAM, OTHER][..];
        let watch = async {
            sleep_until(Instant::now() + secs(50)).await;
            assert_eq!(holders(scene, streams).await, ["a".into(), "b".into()].into());
            sleep_until(Instant::now() + secs(47)).await;
            assert_eq!(holders(scene, streams).await, ["b".into()].into(), "seed {seed}");
        };
        let of_a = if seed % 2 == 0 { &[STREAM] } else { &[OTHER] };
        let runs = async { tokio::join!(run("b", 5, 300, both), run("c", 60, 100, both)) };
        tokio::join!(run("a", 0, 100, of_a), runs, watch);
    }
}
