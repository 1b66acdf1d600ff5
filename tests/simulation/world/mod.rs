//! The true state of a history: the table, the streams, the runs and the requests in flight. Its methods check the
//! invariants and the promises from outside the engine.
//!
//! An *item* is what the handler gets as a record: a plain record, a user record, or an aggregate that stays whole.

mod calls;
mod copy;
mod edits;
mod effects;
mod faults;
mod leases;
mod pace;
mod producer;
mod remote_calls;
mod replies;
mod runs;
mod stream;
mod table;
mod transactions;
mod windows;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use leasehold::lease::{Attributes, LeaseKey, Row};
use leasehold::stream::Shard;
use leasehold::time::Timestamp;
use leasehold::{Record, SequenceNumber};
use leasehold_testkit::conflicts::Conflicts;

pub use self::calls::{Call, Ending, Script, WindowCall};
use self::copy::OverwrittenCopy;
use self::faults::Faults;
use self::leases::Lease;
use self::pace::Pace;
use self::producer::Producer;
use self::remote_calls::RemoteCall;
use self::replies::Seen;
pub use self::runs::Invocation;
use self::runs::{Calm, Run};
pub use self::table::NAMESPACE;
pub use self::transactions::EFFECTS;
use self::windows::Windows;
use crate::bounds::Bounds;
use crate::plan::{Flaw, Plan};

/// The start of simulated time.
pub const EPOCH: Timestamp = Timestamp::from_secs(1_800_000_000);

/// How far a run's estimate of the table's clock may be off.
const SKEW: Duration = Duration::from_secs(1);

/// The checks of how soon a shard moves or is named, and how soon a relay settles. All others check safety.
const TIME_BOUNDS: [&str; 7] = [
    "keeps-up",
    "moves-on",
    "says-why",
    "one-run-at-a-time",
    "new-deployment-works",
    "no-crowd",
    "no-churn",
];

/// A position in [`World::items`].
type ItemId = usize;

#[derive(Default)]
struct Item {
    shard: usize,
    /// Its position among the shard's items.
    index: usize,
    sequence: u64,
    arrived_at: Timestamp,
    key: usize,
    is_filtered: bool,
    /// The last item before it that the filter keeps: of its key in any shard, and of any key in its shard.
    previous_of_key: Option<ItemId>,
    previous_in_shard: Option<ItemId>,
    flaw: Option<Flaw>,
    /// Whether a call has failed because of it.
    has_failed: bool,
    /// Whether such a call came after too many invalid records in a row.
    was_doubted: bool,
    /// Whether a call that had it has failed because of any record.
    was_in_failed_call: bool,
    /// The calls that had it and were not rejected.
    tries: u32,
    /// Whether it is handled, filtered, set aside or skipped by an operator. A rewind clears only the first of these two.
    is_done: bool,
    was_done: bool,
    is_set_aside: bool,
    /// Whether its writes are committed.
    is_applied: bool,
    /// The lease under which it last took effect.
    effect_under: Option<usize>,
}

impl Item {
    fn mark_done(&mut self) {
        self.is_done = true;
        self.was_done = true;
    }
}

impl fmt::Display for Item {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, shard, sequence, key, .. } = self;
        write!(f, "item {index} of shard {shard} (sequence {sequence}, key {key})")
    }
}

#[derive(Default)]
struct ShardState {
    shard: Shard,
    stream: usize,
    parents: Vec<usize>,
    made_at: u64,
    closed_at: u64,
    records: Vec<Record>,
    items: Vec<ItemId>,
    /// For each record, the number of items up to its end.
    item_counts: Vec<usize>,
    /// Its row, and the number of items that the row has passed.
    row: Row,
    position: usize,
    /// Whether the row says why the shard stands still.
    is_named: bool,
    /// Its current or last lease, in [`World::leases`].
    lease: usize,
    /// How often an owner lost the shard without releasing it.
    leases_lost: u32,
    /// For each run with calls in progress: when they began, and how many there are.
    at_work: BTreeMap<usize, (u64, usize)>,
    edits: edits::Edits,
    /// An operator has rewound the finished shard. Its children have started, and continue.
    was_reopened: bool,
    pace: Pace,
}

impl ShardState {
    fn records_up_to(&self, sequence: &SequenceNumber) -> usize {
        self.records.partition_point(|record| record.sequence <= *sequence)
    }
}

/// A request in flight, or anything else that is to happen.
struct Action {
    /// The run that waits for its result.
    waiter: Option<usize>,
    act: Box<dyn FnOnce(&mut World) + Send>,
}

#[derive(Debug)]
pub struct Violation {
    pub check: &'static str,
    pub text: String,
}

pub struct World {
    pub plan: Arc<Plan>,
    pub now: u64,
    pub rng: fastrand::Rng,
    /// The first violation of safety, or the first of the check that is `sought`. It ends the history.
    pub violation: Option<Violation>,
    /// The first time bound that was missed. The history goes on, or a miss could hide a lost record.
    pub miss: Option<Violation>,
    pub sought: Option<&'static str>,
    pub events: Vec<String>,
    /// Whether `events` has every call and checkpoint.
    pub is_traced: bool,
    /// By their time, and then in the order of their scheduling.
    actions: BTreeMap<(u64, u64), Action>,
    scheduled: u64,

    pub runs: Vec<Run>,
    /// The runs that have crashed since the schedule last looked.
    pub new_crashes: Vec<usize>,
    /// The streams that runs have paused since then.
    pub new_pauses: BTreeSet<usize>,
    calm: Option<Calm>,
    pub faults: Faults,
    /// Whether the plan's trouble is over.
    pub is_mended: bool,
    /// Until then, no shard is expected to make progress.
    excused_until: u64,

    producer: Producer,
    shards: Vec<ShardState>,
    items: Vec<Item>,
    /// The first item of each record, by its sequence number less one.
    first_items: Vec<ItemId>,
    seen: BTreeMap<usize, Seen>,
    /// The keys of the records that were sent to the destination, with parking.
    parked_keys: BTreeSet<usize>,
    /// The lease under which a row first had each parked key.
    parked_under: BTreeMap<usize, usize>,
    remote_calls: Vec<RemoteCall>,
    copy: OverwrittenCopy,
    windows: Windows,

    table: BTreeMap<LeaseKey, Attributes>,
    leases: Vec<Lease>,
    /// The leases that a reply has shown a run to have lost.
    known_lost: BTreeSet<(usize, LeaseKey)>,
    /// The tokens of committed transactions.
    tokens: BTreeSet<String>,
    pub conflicts: Conflicts,
    /// The number of writes to the shared item.
    version: u64,
}

/// The world, shared by all processes of a history.
pub type Shared = Arc<Mutex<World>>;

pub fn lock(world: &Shared) -> MutexGuard<'_, World> {
    world.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl World {
    pub fn shared(plan: Plan) -> Shared {
        leasehold::seed_thread(plan.seed);
        let mut world = Self {
            now: 0,
            rng: fastrand::Rng::with_seed(plan.seed),
            violation: None,
            miss: None,
            sought: None,
            events: Vec::new(),
            is_traced: false,
            actions: BTreeMap::new(),
            scheduled: 0,
            runs: Vec::new(),
            new_crashes: Vec::new(),
            new_pauses: BTreeSet::new(),
            calm: None,
            faults: Faults::default(),
            is_mended: false,
            excused_until: 0,
            producer: Producer::default(),
            shards: Vec::new(),
            items: Vec::new(),
            first_items: Vec::new(),
            seen: BTreeMap::new(),
            parked_keys: BTreeSet::new(),
            parked_under: BTreeMap::new(),
            remote_calls: Vec::new(),
            copy: OverwrittenCopy::default(),
            windows: Windows::default(),
            table: BTreeMap::new(),
            // The first stands for no lease.
            leases: vec![Lease::default()],
            known_lost: BTreeSet::new(),
            tokens: BTreeSet::new(),
            conflicts: Conflicts::new(plan.seed),
            version: 0,
            plan: Arc::new(plan),
        };
        world.create_streams();
        Arc::new(Mutex::new(world))
    }

    fn bounds(&self) -> Bounds<'_> {
        Bounds(&self.plan)
    }

    pub fn time(&self) -> Timestamp {
        EPOCH.shifted(self.now as i64)
    }

    pub fn log(&mut self, text: String) {
        self.events.push(format!("{:8.2} {text}", self.now as f64 / 1000.0));
    }

    fn trace(&mut self, text: impl FnOnce(&Self) -> String) {
        if self.is_traced {
            self.log(text(self));
        }
    }

    pub fn violated(&mut self, check: &'static str, text: String) {
        self.log(format!("VIOLATED {check}: {text}"));
        let first = match self.sought {
            Some(sought) if sought != check => return,
            None if TIME_BOUNDS.contains(&check) => &mut self.miss,
            _ => &mut self.violation,
        };
        let text = format!("at {} s, {text}", self.now / 1000);
        first.get_or_insert(Violation { check, text });
    }

    pub fn has_failed(&self) -> bool {
        self.violation.is_some()
    }

    pub fn schedule(
        &mut self,
        at: u64,
        waiter: Option<usize>,
        act: impl FnOnce(&mut World) + Send + 'static,
    ) {
        self.scheduled += 1;
        self.actions.insert((at, self.scheduled), Action { waiter, act: Box::new(act) });
    }

    /// Schedules `act` for `after` milliseconds from now.
    pub fn later(&mut self, after: u64, act: impl FnOnce(&mut World) + Send + 'static) {
        self.schedule(self.now + after, None, act);
    }

    pub fn next_reply_to(&self, run: usize) -> Option<u64> {
        let next = self.actions.iter().find(|(_, action)| action.waiter == Some(run));
        next.map(|((at, _), _)| *at)
    }

    /// Carries out the next action, if it is due by `end`. Otherwise advances to `end`, and returns `false`.
    pub fn act_before(&mut self, end: u64) -> bool {
        let Some(next) = self.actions.first_entry().filter(|next| next.key().0 <= end) else {
            self.now = end;
            return false;
        };
        let ((at, _), action) = next.remove_entry();
        self.now = self.now.max(at);
        (action.act)(self);
        true
    }
}
