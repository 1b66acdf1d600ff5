//! The true state of a history: the table, the stream and the calls in flight. Its methods check
//! the invariants.

mod edits;
mod replies;
mod stream;
mod table;
mod transactions;
mod work;
mod workload;

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::{Arc, Mutex, MutexGuard};

use leasehold::Record;
use leasehold::lease::{Attributes, Checkpoint, LeaseKey, Row};
use leasehold::stream::Shard;
use leasehold::time::Timestamp;
use leasehold_testkit::conflicts::Conflicts;

pub use replies::ReplyFaults;
use replies::Seen;
pub use transactions::{EFFECTS, Oversize, Sharing};
pub use work::RETRIES;
pub use workload::{Invalid, Keys, Workload};

/// The part of a condition that the table ignores, in histories that must find a violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Blind {
    #[default]
    No,
    Counter,
    Owner,
    Checkpoint,
    /// The counter and the checkpoint, in transactions only.
    Position,
}

/// The start of simulated time.
pub const EPOCH: Timestamp = Timestamp::from_secs(1_800_000_000);

/// After a forced release, the owner may keep working until its next renewal.
const EDIT_GRACE_MS: u64 = 4_000;
/// With network faults or a freeze, it may keep working until its fence.
const EDIT_GRACE_WITH_FAULTS_MS: u64 = 8_500;

/// A request or reply in flight.
struct Due {
    at: u64,
    order: u64,
    act: Box<dyn FnOnce(&mut World) + Send>,
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.order) == (other.at, other.order)
    }
}
impl Eq for Due {}
impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Due {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (other.at, other.order).cmp(&(self.at, self.order))
    }
}

#[derive(Default)]
struct ShardState {
    shard: Shard,
    /// When it was created, and when it was closed.
    made_at: u64,
    closed_at: u64,
    records: Vec<Record>,
    /// The length of the delivered prefix, and the indexes of the finished records.
    delivered: usize,
    done: BTreeSet<usize>,
    /// The records whose writes are committed.
    applied: BTreeSet<usize>,
    checkpoint: Option<Checkpoint>,
    /// When an operator last released the row or moved its checkpoint.
    edited_at: Option<u64>,
    /// Whether an operator has moved the checkpoint since the last acquisition.
    edited: bool,
    /// The checkpoint before that edit.
    before_edit: Option<Checkpoint>,
    /// An operator has ended the shard, so its later records are rightly skipped.
    ended_manually: bool,
    /// An operator has rewound the finished shard. Its children have started, and continue.
    reopened: bool,
    /// For each run with handler calls in progress: when they began, and how many there are.
    at_work: BTreeMap<usize, (u64, usize)>,
    /// Each record's position among those of its key, and the put and delivered counts per key.
    ranks: Vec<usize>,
    of_key: BTreeMap<String, usize>,
    delivered_of_key: BTreeMap<String, usize>,
    /// The number of deliveries of each record that were not rejected.
    tries: BTreeMap<usize, u32>,
    /// How often an owner lost the shard without releasing it.
    left: u32,
}

impl ShardState {
    /// Marks the first `count` records as done, whether or not they were handled.
    fn skip_to(&mut self, count: usize) {
        self.done.extend(0..count);
        self.delivered = self.delivered.max(count);
        for (record, rank) in self.records.iter().zip(&self.ranks).take(count) {
            let key = record.partition_key.clone().unwrap_or_default();
            let handed_over = self.delivered_of_key.entry(key).or_default();
            *handed_over = (*handed_over).max(rank + 1);
        }
    }
}

pub struct World {
    pub now: u64,
    pub rng: fastrand::Rng,
    pub blind: Blind,
    pub workload: Workload,
    /// Whether the stream is that of a DynamoDB table: its shards roll over and never merge, and pages have no lag.
    pub is_table: bool,
    /// The leases that a reply has shown a run to have lost.
    known_lost: BTreeSet<(usize, LeaseKey)>,
    /// Whether there are network faults.
    pub has_network_faults: bool,
    pub frozen: BTreeSet<usize>,
    pub thawed: BTreeMap<usize, u64>,
    /// The end of the target's current outage.
    pub down_until: u64,
    pub violations: Vec<String>,
    pub events: Vec<String>,
    due: BinaryHeap<Due>,
    order: u64,
    rows: BTreeMap<LeaseKey, Row>,
    /// The stream's own row.
    stream: Attributes,
    shards: BTreeMap<String, ShardState>,
    next_sequence: u64,
    seen: BTreeMap<usize, Seen>,
    /// The tokens of committed transactions.
    tokens: BTreeSet<String>,
    pub sharing: Sharing,
    pub oversize: Option<Oversize>,
    pub conflicts: Conflicts,
    /// The number of writes to the shared item.
    pub version: u64,
}

/// The world, shared by all runs of a history.
pub type Shared = Arc<Mutex<World>>;

pub fn lock(world: &Shared) -> MutexGuard<'_, World> {
    world.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl World {
    pub fn new(seed: u64, shards: usize, blind: Blind) -> Self {
        let mut world = Self {
            now: 0,
            rng: fastrand::Rng::with_seed(seed),
            blind,
            workload: Workload::of(seed),
            is_table: false,
            known_lost: BTreeSet::new(),
            has_network_faults: false,
            frozen: BTreeSet::new(),
            thawed: BTreeMap::new(),
            down_until: 0,
            violations: Vec::new(),
            events: Vec::new(),
            due: BinaryHeap::new(),
            order: 0,
            rows: BTreeMap::new(),
            stream: Attributes::new(),
            shards: BTreeMap::new(),
            next_sequence: 1,
            seen: BTreeMap::new(),
            tokens: BTreeSet::new(),
            sharing: Sharing::None,
            oversize: None,
            conflicts: Conflicts::new(seed),
            version: 0,
        };
        for _ in 0..shards {
            world.add_shard(&[]);
        }
        world
    }

    pub fn time(&self) -> Timestamp {
        EPOCH.shifted(self.now as i64)
    }

    pub fn log(&mut self, text: String) {
        self.events.push(format!("{:7.2} {text}", self.now as f64 / 1000.0));
    }

    pub fn violated(&mut self, invariant: &str, text: String) {
        self.log(format!("VIOLATED {invariant}: {text}"));
        self.violations.push(format!("{invariant}: {text}"));
    }

    /// Schedules `act` for `after` milliseconds from now.
    pub fn later(&mut self, after: u64, act: impl FnOnce(&mut World) + Send + 'static) {
        self.order += 1;
        self.due.push(Due { at: self.now + after, order: self.order, act: Box::new(act) });
    }

    /// Advances simulated time, and runs the actions that are due.
    pub fn advance(&mut self, to: u64) {
        while self.due.peek().is_some_and(|due| due.at <= to) {
            let Some(due) = self.due.pop() else { break };
            self.now = self.now.max(due.at);
            (due.act)(self);
        }
        self.now = to;
    }
}
