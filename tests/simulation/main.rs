//! Seeded histories of the real engine on a simulated table, stream and clock. The invariants are
//! checked at every step.
//!
//! The faults are kills, freezes, lost and late replies, throttles, clock skew, reshards, slow and
//! failing handlers, target outages, forced releases, manual checkpoint edits, and incomplete,
//! stale or unordered Kinesis replies. A quarter of the histories use transactions, and most of those
//! share an item between the shards and with another application. In two fifths of them, the replies
//! to large batches do not fit. Every fourth seed reads a DynamoDB table, whose shards roll over to a single child and report no lag.
//! A quarter of the histories have lanes. [`world::Workload`] adds skewed keys, `each`, invalid records and hanging calls.
//!
//! `make simulate SEED=17` replays a seed, and `make simulate FROM=10000 SEEDS=50000` tries more.
//! With `SHARED=1` in the environment, only the histories with a shared item are played.

mod node;
mod world;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use leasehold::Position;
use leasehold_testkit::sample::{number, sized};
use node::{NetworkFaults, Node, Setup};
use world::{Blind, Invalid, Keys, Oversize, ReplyFaults, Shared, Sharing, World, lock};

/// One step of simulated time, in milliseconds.
const STEP: u64 = 50;

/// The length of the final, fault-free run, in milliseconds.
const LONGEST_RUN: u64 = 1_200_000;

/// How many histories are played by default.
const SAMPLE: u64 = 100;

/// The parameters and state of one seed's history.
struct History {
    world: Shared,
    nodes: Vec<Node>,
    thaws: BTreeMap<usize, u64>,
    seed: u64,
    runs: usize,
    start_at: Position,
    network: NetworkFaults,
    forces_releases: bool,
    edits: bool,
    outages: bool,
    reply_faults: ReplyFaults,
    lanes: NonZeroUsize,
    gives_up: bool,
    is_transactional: bool,
}

impl History {
    fn new(seed: u64, blind: Blind) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed ^ 0x5eed);
        leasehold::seed_thread(seed);
        let imported = rng.u32(0..8) == 0;
        let shards = if imported { 1 } else { rng.usize(1..=4) };
        let mut world = World::new(seed, shards, blind);
        world.is_table = seed % 4 == 3;
        let start_at = if rng.bool() { Position::TrimHorizon } else { Position::Latest };
        if start_at == Position::TrimHorizon {
            for shard in world.open_shards() {
                world.put(&shard, rng.usize(0..40));
            }
        }
        let bad = |rng: &mut fastrand::Rng, most| if rng.bool() { rng.u32(0..=most) } else { 0 };
        let network = NetworkFaults {
            lost: bad(&mut rng, 15),
            refused: bad(&mut rng, 25),
            slow: bad(&mut rng, 12),
            terse: false,
        };
        world.has_network_faults = network.lost + network.refused + network.slow > 0;
        if imported && start_at == Position::Latest {
            let shard = world.open_shards()[0].clone();
            world.import(&shard, 3);
        }
        let forces_releases = rng.u32(0..3) == 0;
        let lanes = if rng.u32(0..4) == 0 { 3 } else { 1 };
        let gives_up = rng.u32(0..4) == 0;
        let edits = rng.u32(0..3) == 0;
        let terse = rng.u32(0..4) == 0;
        let outages = rng.u32(0..3) == 0;
        let percent = bad(&mut rng, 40);
        let reply_faults =
            ReplyFaults { percent, childless: rng.u32(0..4) == 0, catches_up: false };
        let is_transactional = lanes == 1 && rng.u32(0..3) == 0;
        if is_transactional {
            world.sharing = [Sharing::None, Sharing::Sum, Sharing::Versioned][rng.usize(..3)];
            world.oversize = match rng.u32(0..5) {
                0 => Some(Oversize::TooManyActions),
                1 => Some(Oversize::Invalid),
                _ => None,
            };
        }
        let network = NetworkFaults { terse, ..network };
        let world = Arc::new(Mutex::new(world));
        let (nodes, thaws, runs) = (Vec::new(), BTreeMap::new(), 0);
        let lanes = NonZeroUsize::new(lanes).unwrap();
        Self {
            world,
            nodes,
            thaws,
            seed,
            runs,
            start_at,
            network,
            forces_releases,
            edits,
            outages,
            reply_faults,
            lanes,
            gives_up,
            is_transactional,
        }
    }

    fn start(&mut self, calm: bool) {
        let (run, mut world) = (self.runs, lock(&self.world));
        self.runs += 1;
        let mut off = |most: i64| world.rng.i64(-most..=most);
        let setup = Setup {
            network: if calm {
                NetworkFaults { lost: 0, refused: 0, slow: 0, ..self.network }
            } else {
                self.network
            },
            reply_faults: ReplyFaults { catches_up: calm, ..self.reply_faults },
            start_at: self.start_at,
            offset_ms: off(900),
            skew_ms: off(120_000),
            failing: if calm { 0 } else { 6 },
            lasting_ms: if calm { LONGEST_RUN } else { world.rng.u64(6_000..40_000) },
            caught_up: calm,
            lanes: self.lanes,
            gives_up: self.gives_up,
            is_transactional: self.is_transactional,
            seed: self.seed.wrapping_mul(31).wrapping_add(run as u64),
        };
        world.log(format!("run {run} starts: {setup:?}"));
        drop(world);
        self.nodes.push(Node::start(&self.world, run, setup));
    }

    /// Advances everything by one step, and removes the runs that have returned.
    fn step(&mut self) {
        let to = lock(&self.world).now + STEP;
        lock(&self.world).advance(to);
        let thaws = &mut self.thaws;
        let world = &self.world;
        self.nodes.retain_mut(|node| {
            match thaws.get(&node.run) {
                Some(at) if *at > to => return true,
                Some(_) => {
                    thaws.remove(&node.run);
                    let mut world = lock(world);
                    world.frozen.remove(&node.run);
                    world.thawed.insert(node.run, to);
                    world.log(format!("run {} thaws", node.run));
                }
                None => {}
            }
            let ended = node.step(to);
            if ended {
                lock(world).log(format!("run {} returns", node.run));
            }
            !ended
        });
    }

    /// Draws this step's external events: records, reshards, faults and new runs.
    fn inject_events(&mut self) {
        let mut world = lock(&self.world);
        let chance = |world: &mut World, per_mille: u32| world.rng.u32(0..1000) < per_mille;
        let open = world.open_shards();
        let shard = open[world.rng.usize(..open.len())].clone();
        // With `LATEST`, records put before the stream is opened would rightly be skipped.
        let opened = world.is_opened() && world.now > 3_000;
        let wanted = self.start_at == Position::TrimHorizon || opened;
        if wanted && chance(&mut world, 120) {
            let count = world.rng.usize(1..12);
            world.put(&shard, count);
        }
        if wanted && open.len() < 7 && chance(&mut world, 2) {
            world.split(&shard);
        } else if world.is_table {
            if chance(&mut world, 5) {
                world.roll_over(&shard);
            }
        } else if open.len() > 1 && chance(&mut world, 1) {
            let other = open.iter().find(|other| **other != shard).cloned();
            if let Some(other) = other {
                world.merge(&shard, &other);
            }
        }
        if self.forces_releases && chance(&mut world, 3) {
            world.force_release();
        }
        if self.edits && chance(&mut world, 3) {
            world.edit();
        }
        if self.outages && chance(&mut world, 4) {
            let for_ms = world.rng.u64(500..15_000);
            world.down_until = world.now + for_ms;
            world.log(format!("the target is down for {for_ms} ms"));
        }
        if world.sharing != Sharing::None && chance(&mut world, 20) {
            world.interfere();
        }
        let start = self.nodes.len() < 5 && chance(&mut world, 11);
        let twice = start && chance(&mut world, 200);
        let victim = (!self.nodes.is_empty()).then(|| world.rng.usize(..self.nodes.len()));
        let (kill, freeze) = (chance(&mut world, 3), chance(&mut world, 6));
        let for_ms = world.rng.u64(500..20_000);
        let now = world.now;
        if let Some(victim) = victim.filter(|_| freeze && !kill) {
            let run = self.nodes[victim].run;
            if world.frozen.insert(run) {
                world.log(format!("run {run} freezes for {for_ms} ms"));
                self.thaws.insert(run, now + for_ms);
            }
        }
        drop(world);
        if let Some(victim) = victim.filter(|_| kill) {
            self.kill(victim);
        }
        for _ in 0..usize::from(start) + usize::from(twice) {
            self.start(false);
        }
    }

    fn kill(&mut self, victim: usize) {
        let node = self.nodes.swap_remove(victim);
        let run = node.run;
        self.thaws.remove(&run);
        drop(node);
        let mut world = lock(&self.world);
        world.frozen.remove(&run);
        world.killed(run);
        world.log(format!("run {run} is killed"));
    }

    /// Runs a period of faults, and then a fault-free run that must finish every record. Returns
    /// the violations and the event log.
    fn play(mut self) -> (Vec<String>, Vec<String>) {
        let workload = lock(&self.world).workload;
        lock(&self.world).log(format!("{workload:?}"));
        self.start(false);
        while lock(&self.world).now < 45_000 {
            self.inject_events();
            self.step();
            if !lock(&self.world).violations.is_empty() {
                return self.end();
            }
        }
        (self.forces_releases, self.edits) = (false, false);
        if !self.all_return() {
            return self.end();
        }
        // Let the calls in flight land, and the killed runs' leases expire.
        let later = lock(&self.world).now + 12_000;
        lock(&self.world).advance(later);
        lock(&self.world).wait_for_failed_shards();
        self.start(true);
        if !self.all_return() {
            return self.end();
        }
        lock(&self.world).check_end();
        self.end()
    }

    /// Steps until all runs have returned. One that is long overdue is a violation.
    fn all_return(&mut self) -> bool {
        for _ in 0..2 * LONGEST_RUN / STEP {
            if self.nodes.is_empty() {
                return true;
            }
            self.step();
        }
        let runs: Vec<_> = self.nodes.iter().map(|node| node.run).collect();
        lock(&self.world).violations.push(format!("the runs {runs:?} do not return"));
        false
    }

    fn end(self) -> (Vec<String>, Vec<String>) {
        let mut world = lock(&self.world);
        (std::mem::take(&mut world.violations), std::mem::take(&mut world.events))
    }
}

/// The first of these seeds that violates an invariant, with the violation.
fn first_violation(seeds: std::ops::Range<u64>, blind: Blind) -> Option<(u64, String)> {
    seeds.into_iter().find_map(|seed| {
        let history = History::new(seed, blind);
        if number("SHARED").is_some() && lock(&history.world).sharing == Sharing::None {
            return None;
        }
        let (violations, events) = history.play();
        let first = violations.into_iter().next()?;
        if number("SEED").is_some() {
            println!("{}", events.join("\n"));
        }
        Some((seed, first))
    })
}

/// Checks the seeds on two threads.
fn check(from: u64, count: u64) {
    let half = from + count / 2;
    let other = std::thread::spawn(move || first_violation(half..from + count, Blind::No));
    let found = first_violation(from..half, Blind::No);
    let found = found.or(other.join().unwrap());
    assert!(found.is_none(), "{found:?}: replay with `make simulate SEED=…`");
}

#[test]
fn no_history_violates_an_invariant() {
    quiet_panics();
    if let Some(seed) = number("SEED") {
        let found = first_violation(seed..seed + 1, Blind::No);
        assert!(found.is_none(), "{found:?}");
        return;
    }
    let (from, count) =
        (number("FROM").unwrap_or(0), number("SEEDS").unwrap_or(sized(SAMPLE, 2_000)));
    check(from, count);
    println!("{count} histories from seed {from}: no violation");
}

/// Otherwise a violation could not be replayed. Tokio's random numbers cannot be seeded: they decide a `select!` that
/// is not `biased`, and the order in which one `watch` channel wakes several tasks.
#[test]
fn seed_determines_the_history() {
    quiet_panics();
    let (from, count) = (number("FROM").unwrap_or(0), number("SEEDS").unwrap_or(sized(10, 200)));
    let events = |seed| History::new(seed, Blind::No).play().1;
    let differ: Vec<_> =
        (from..from + count).filter(|seed| events(*seed) != events(*seed)).collect();
    assert!(differ.is_empty(), "{} of {count} seeds have two histories: {differ:?}", differ.len());
}

#[test]
fn histories_have_conflicts_and_lost_races() {
    quiet_panics();
    let histories = (0..1_000).map(|seed| History::new(seed, Blind::No));
    let mut sharing = histories.filter(|it| lock(&it.world).sharing == Sharing::Versioned).take(5);
    assert!(sharing.any(|history| {
        let events = history.play().1.concat();
        events.contains("meets a held item") && events.contains("loses a race")
    }));
}

#[test]
fn histories_with_a_retry_limit_have_outages_and_oversized_replies() {
    quiet_panics();
    for oversize in [Oversize::TooManyActions, Oversize::Invalid] {
        let histories = (0..5_000).map(|seed| History::new(seed, Blind::No));
        let is_wanted =
            |it: &History| it.gives_up && it.outages && lock(&it.world).oversize == Some(oversize);
        let has_both = histories.filter(is_wanted).take(5).any(|history| {
            let (violations, events) = history.play();
            assert_eq!(violations, [""; 0]);
            let events = events.concat();
            events.contains("the target is down") && events.contains("an oversized reply")
        });
        assert!(has_both, "{oversize:?}");
    }
}

#[test]
fn the_sample_has_lanes_with_every_spread_of_keys_and_both_handlers() {
    let histories = (0..SAMPLE).map(|seed| History::new(seed, Blind::No));
    let workloads: Vec<_> =
        histories.filter(|it| it.lanes.get() > 1).map(|it| lock(&it.world).workload).collect();
    for keys in [Keys::Even, Keys::Hot, Keys::Bursts] {
        for is_per_record in [false, true] {
            let is_played =
                workloads.iter().any(|it| it.keys == keys && it.is_per_record == is_per_record);
            assert!(is_played, "{keys:?}, per record: {is_per_record}");
        }
    }
}

/// Whether one of the sample's histories that `is_wanted` has this `event`.
fn sample_has(event: &str, is_wanted: impl Fn(&History) -> bool) -> bool {
    let histories = (0..SAMPLE).map(|seed| History::new(seed, Blind::No));
    histories.filter(is_wanted).any(|history| history.play().1.concat().contains(event))
}

#[test]
fn the_sample_gives_up_invalid_records_with_lanes_and_with_transactions() {
    quiet_panics();
    let has_invalid = |it: &History| lock(&it.world).workload.invalid != Invalid::None;
    assert!(sample_has("RecordInvalid", |it| has_invalid(it) && it.lanes.get() > 1));
    assert!(sample_has("RecordInvalid", |it| has_invalid(it) && it.is_transactional));
}

#[test]
fn the_sample_has_hanging_calls_with_lanes_and_with_transactions() {
    quiet_panics();
    let hangs = |it: &History| lock(&it.world).workload.hangs;
    assert!(sample_has("a call hangs", |it| hangs(it) && it.lanes.get() > 1));
    assert!(sample_has("a call hangs", |it| hangs(it) && it.is_transactional));
}

/// Silences the handler's deliberate panics, and prints all others.
fn quiet_panics() {
    std::panic::set_hook(Box::new(|info| {
        let text = info.to_string();
        if !text.contains("the handler panics") {
            eprintln!("{text}");
        }
    }));
}

/// Removes parts of the table's conditions. `make mutants` does the same for safeguards in the
/// code. Each search starts at a seed that is known to show the violation, and goes on if the histories have changed.
#[test]
fn weakened_conditions_cause_a_violation() {
    quiet_panics();
    let cases = [
        ("the counter in the condition", Blind::Counter, 0),
        ("the owner in the condition", Blind::Owner, 427),
        ("the checkpoint in the condition", Blind::Checkpoint, 6),
    ];
    for (what, blind, seed) in cases {
        let found = first_violation(seed..20_000, blind);
        println!("without {what}: {found:?}");
        assert!(found.is_some(), "without {what} nothing was found");
    }
    let found = first_violation(0..20_000, Blind::Position);
    println!("without the position in the condition: {found:?}");
    assert!(found.as_ref().is_some_and(|(_, text)| text.starts_with("applied-once")), "{found:?}");
}
