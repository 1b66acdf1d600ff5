//! Property: listings may omit, repeat or reorder shards, or arrive late, while the stream is
//! resharded and runs come and go. No record is lost, each key stays in order, no shard ends early,
//! and all are eventually read.
//!
//! `make test` tries 30 cases. For more:
//! `CASES=20000 cargo test --test broker lineage::any_listing` (§unlisted-parent-blocks,
//! §parents-first, §ends-where-closed).

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold::stream::Shard;
use leasehold::{Error, Failure, Position, Reason, Run};
use leasehold_testkit::seed;
use proptest::prelude::*;
use tokio::time::{Instant, sleep, timeout};

use super::reshards::{KEYS, Keys};
use super::{millis, secs};
use crate::support::scripted::Scripted;
use crate::support::{Scene, cases, play_seeded};

/// An event in the stream's history.
#[derive(Clone, Copy, Debug)]
enum Step {
    Put { from: u32, count: u32 },
    Split(usize),
    Merge(usize),
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..KEYS, 1..30u32).prop_map(|(from, count)| Step::Put { from, count }),
        1 => (0..8usize).prop_map(Step::Split),
        1 => (0..8usize).prop_map(Step::Merge),
        3 => (0..6_000u64).prop_map(Step::Wait),
    ]
}

/// How a shard's duplicate entry differs from the original.
#[derive(Clone, Copy, Debug)]
enum Duplicate {
    Same,
    /// The closed flag is inverted.
    Closed,
    Parentless,
    /// The adjacent parent is missing.
    HalfMerged,
}

/// The faults of one listing. Shards are given by index, modulo the listing's length.
#[derive(Clone, Debug)]
struct ListingFault {
    lacks: Vec<usize>,
    repeats: Vec<(usize, Duplicate)>,
    shuffled: Option<u64>,
    /// The reply's delay in milliseconds.
    late: u64,
}

fn fault() -> impl Strategy<Value = ListingFault> {
    let duplicate = prop_oneof![
        Just(Duplicate::Same),
        Just(Duplicate::Closed),
        Just(Duplicate::Parentless),
        Just(Duplicate::HalfMerged),
    ];
    let lacks = prop_oneof![
        2 => Just(Vec::new()),
        2 => prop::collection::vec(0..24usize, 1..4),
        1 => Just((0..24).collect::<Vec<_>>()),
    ];
    let repeats = prop::collection::vec((0..24usize, duplicate), 0..4);
    let late = prop_oneof![2 => Just(20u64), 1 => 20..9_000u64];
    (lacks, repeats, prop::option::of(any::<u64>()), late).prop_map(
        |(lacks, repeats, shuffled, late)| ListingFault { lacks, repeats, shuffled, late },
    )
}

/// A run's timing and faults.
#[derive(Clone, Debug)]
struct Plan {
    start: u64,
    lasting: u64,
    is_killed: bool,
    catches_up: bool,
    names_children: bool,
    faults: Vec<ListingFault>,
}

fn plan() -> impl Strategy<Value = Plan> {
    let when = (0..60_000u64, 15_000..90_000u64);
    let how = (prop::bool::weighted(0.3), any::<bool>(), any::<bool>());
    (when, how, prop::collection::vec(fault(), 1..12)).prop_map(|(when, how, faults)| {
        let ((start, lasting), (is_killed, catches_up, names_children)) = (when, how);
        Plan { start, lasting, is_killed, catches_up, names_children, faults }
    })
}

/// Corrupts one run's listings. No shard stays missing for long enough to be proved expired, since
/// no client could detect that fault.
struct FaultyLister {
    faults: Vec<ListingFault>,
    lacking_since: BTreeMap<String, Instant>,
    longest: Duration,
}

impl FaultyLister {
    /// Corrupts the `n`-th listing, which was requested at `asked`.
    fn list(&mut self, n: usize, asked: Instant, mut shards: Vec<Shard>) -> Vec<Shard> {
        let fault = self.faults[n % self.faults.len()].clone();
        let named = |nth: &usize| shards[nth % shards.len()].clone();
        let lacking: Vec<_> = fault.lacks.iter().map(named).map(|shard| shard.id).collect();
        let duplicates: Vec<_> =
            fault.repeats.iter().map(|(nth, how)| duplicate(named(nth), *how)).collect();
        shards.extend(duplicates);
        shards.retain(|shard| {
            let is_meant = lacking.contains(&shard.id);
            let since = self.lacking_since.get(&shard.id);
            !is_meant || since.is_some_and(|since| asked >= *since + self.longest)
        });
        for id in lacking {
            self.lacking_since.entry(id).or_insert_with(Instant::now);
        }
        if let Some(seed) = fault.shuffled {
            fastrand::Rng::with_seed(seed).shuffle(&mut shards);
        }
        shards
    }
}

fn duplicate(shard: Shard, how: Duplicate) -> Shard {
    match how {
        Duplicate::Same => shard,
        Duplicate::Closed => Shard { closed: !shard.closed, hash_range: None, ..shard },
        Duplicate::Parentless => Shard { parent: None, adjacent_parent: None, ..shard },
        Duplicate::HalfMerged => Shard { adjacent_parent: None, ..shard },
    }
}

async fn apply_steps(keys: &mut Keys<'_>, steps: &[Step]) {
    for step in steps {
        match *step {
            Step::Put { from, count } => (from..from + count).for_each(|key| keys.put(key % KEYS)),
            Step::Split(nth) if keys.ranges.len() < 8 => keys.split(nth),
            Step::Merge(nth) | Step::Split(nth) => keys.merge(nth),
            Step::Wait(time) => sleep(millis(time)).await,
        }
    }
}

async fn run(scene: &Scene, plan: &Plan) {
    sleep(millis(plan.start)).await;
    let (lasting, faults) = (millis(plan.lasting), plan.faults.clone());
    let longest = secs(5).min(lasting / 4);
    let mut lister =
        FaultyLister { faults: faults.clone(), lacking_since: BTreeMap::new(), longest };
    let stream = Scripted::new(scene).listings_take(move |n| millis(faults[n % faults.len()].late));
    let stream = if plan.names_children { stream } else { stream.without_children() };
    let asked = stream.listings.clone();
    let stream = stream.listing(move |n, shards| {
        let asked = asked.lock().unwrap()[n];
        Ok(lister.list(n, asked, shards))
    });
    let run = Run::lasting(lasting).stop_when_caught_up(plan.catches_up);
    let broker = stream.noting_from(scene, Position::TrimHorizon);
    let killed = if plan.is_killed { lasting / 2 } else { secs(3_600) };
    // If no reply or listing has shown the shard as closed, a last page without an iterator is
    // malformed, and the run reports it.
    let lacks_iterator =
        |failure: &Failure| failure.to_string().contains("it has no next iterator");
    match timeout(killed, broker.run(run)).await {
        Ok(Ok(summary)) => assert_eq!(summary.gaps, 0),
        Ok(Err(Error::Failed { failures, summary }))
            if !plan.names_children && failures.iter().all(lacks_iterator) =>
        {
            assert_eq!(summary.gaps, 0);
        }
        Ok(Err(error)) => panic!("{error}"),
        Err(_) => {}
    }
}

async fn play(seed: u64, steps: Vec<Step>, plans: Vec<Plan>) {
    let mut scene = Scene::new(1);
    scene.table = scene.table.with_latency(seed);
    let mut keys = Keys::new(&scene);
    let runs = futures_util::future::join_all(plans.iter().map(|plan| run(&scene, plan)));
    tokio::join!(apply_steps(&mut keys, &steps), runs);
    // Wait for the killed runs' leases to expire.
    sleep(secs(15)).await;
    let last = scene.noting(Position::TrimHorizon).run(scene.once()).await.unwrap();
    assert_eq!((last.gaps, last.reason), (0, Reason::CaughtUp));
    keys.check(seed).await;
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases(),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn faulty_listings_lose_and_reorder_nothing(
        seed: u64,
        steps in prop::collection::vec(step(), 1..50),
        plans in prop::collection::vec(plan(), 1..5),
    ) {
        play_seeded(seed::of_case(seed), play(seed, steps, plans));
    }
}
