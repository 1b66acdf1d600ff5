//! The model: one row, three runs, and their writes in flight.
//!
//! The requests and the handling of their replies are the real protocol ([`crate::driven`]). The
//! engine's rules around it are mirrored here: when to acquire, when to renew, from when a lease
//! counts, when the fence falls, what is checked before a handler call, and how a run ends.
//!
//! A call completes at once unless it is slow, which is a fault. A slow write may arrive at any
//! later time, even after its sender has timed out and retried, and its reply may be lost. It may
//! also arrive while or after its sender is frozen. A killed run is one that never thaws.

mod steps;

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use crate::driven::{Blind, END, Id, Landing, Mark, OWNERS, Operation, Protocol, Reply, Step};
use crate::explore::Model;

const RUNS: usize = OWNERS.len();

/// The fence falls after this many ticks (7.5 s).
const FENCE: i8 = 3;

/// A renewal is due after this many ticks (the real interval of 3 s is a little longer).
const RENEWAL: i8 = 1;

/// How often each run may acquire the shard.
const TAKES: [u8; RUNS] = [2, 1, 1];

/// The last writer of a row that no run wrote last.
const NOBODY: usize = RUNS;

/// A safeguard of the engine that an exploration can remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safeguard {
    /// The fence.
    Fence,
    /// Starting from the acquisition's reply. Without it, the run starts from its earlier read.
    Reply,
}

/// The bounds and variations of an exploration.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How many ticks of 2.5 s pass.
    pub ticks: i8,
    /// The total number of slow calls, freezes and manual edits.
    pub faults: u8,
    /// The number of records in the shard, which is closed after them.
    pub records: Mark,
    /// Each run's clock skew, in ticks.
    pub clocks: [i8; RUNS],
    /// The safeguard that the runs lack.
    pub without: Option<Safeguard>,
    /// The part of the conditions that the table ignores.
    pub blind: Option<Blind>,
    /// Whether rejections omit the row.
    pub terse: bool,
    /// Whether to check [`World::guards`] as well as the guarantees.
    pub guarded: bool,
    /// Whether to check that at most one run is working.
    pub exclusive: bool,
}

/// A run's own view. Releasing or losing the lease resets everything but `takes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Run {
    /// The number of its acquisitions.
    takes: u8,
    /// The lease that it believes it holds.
    lease: Option<Id>,
    /// When the last applied renewal was sent, and when the current one was first sent.
    renewed: i8,
    sent: i8,
    /// The protocol call that awaits a reply, and the reply that arrived while the run was frozen.
    call: Option<Id>,
    reply: Option<Reply>,
    /// The last call failed; the retry comes a tick later.
    waits: bool,
    /// The last finished record. The handler is working on the next.
    position: Mark,
    /// The checkpoint that it writes.
    mark: Mark,
    /// It has stopped working on the shard, and is releasing it.
    releasing: bool,
    frozen: bool,
    /// Its handler call began before it froze.
    straddling: bool,
    /// An operator has removed it from the row, and it does not know yet.
    evicted: bool,
    /// Whether the manual edit preceded its latest reply, and whether it preceded the reply that
    /// its position came from.
    edit_seen: bool,
    knows: bool,
}

/// A write in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct InFlight {
    by: usize,
    attempt: Id,
    /// Whether its sender still waits for the reply.
    awaited: bool,
    /// The sender's [`Run::knows`] when it was sent.
    knows: bool,
}

/// The number of faults so far. It is not hashed: states are explored by rising fault count, and
/// one with fewer faults can do everything that an otherwise equal one can.
#[derive(Clone, Copy, Debug)]
struct Faults(u8);

impl Hash for Faults {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Clone, Debug, Hash)]
pub struct State {
    now: i8,
    row: Id,
    in_flight: Vec<InFlight>,
    runs: [Run; RUNS],
    faults: Faults,
    /// A bit set of the finished records.
    done: u8,
    /// The last run that wrote the row.
    writer: usize,
    /// Whether an operator has moved the checkpoint, which happens at most once.
    edited: bool,
}

/// A step of the model. With `slow`, the call does not complete at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Tick,
    Arrives { by: usize, late: bool, heard: bool, applied: bool },
    RemovesOwner,
    Edits { to: Mark },
    Takes { run: usize, slow: bool },
    Renews { run: usize, slow: bool },
    Releases { run: usize, slow: bool },
    Retries { run: usize, slow: bool },
    Hears(usize),
    Finishes(usize),
    Fences(usize),
    Freezes(usize),
    Thaws(usize),
}

impl Action {
    /// Describes the action, for printing a history.
    pub fn words(self) -> String {
        let name = |run: usize| OWNERS[run];
        let slowly = |slow: bool| if slow { ", and the write is in flight" } else { "" };
        match self {
            Self::Tick => "2.5 s pass".to_owned(),
            Self::Arrives { by, late, heard, applied } => format!(
                "{}'s {}write arrives and is {}{}",
                name(by),
                if late { "abandoned " } else { "" },
                if applied { "applied" } else { "refused" },
                if late || heard { "" } else { "; the reply is lost" }
            ),
            Self::RemovesOwner => "an operator removes the owner".to_owned(),
            Self::Edits { to: END } => "an operator sets SHARD_END".to_owned(),
            Self::Edits { to: 0 } => "an operator removes the checkpoint".to_owned(),
            Self::Edits { to } => format!("an operator sets the checkpoint to {to}"),
            Self::Takes { run, slow } => {
                format!("{} acquires the shard{}", name(run), slowly(slow))
            }
            Self::Renews { run, slow } => format!("{} renews{}", name(run), slowly(slow)),
            Self::Releases { run, slow } => {
                format!("{} stops working and releases the shard{}", name(run), slowly(slow))
            }
            Self::Retries { run, slow } => {
                format!("{} times out and retries{}", name(run), slowly(slow))
            }
            Self::Hears(run) => format!("{} receives the reply", name(run)),
            Self::Finishes(run) => format!("{}'s handler is done with a record", name(run)),
            Self::Fences(run) => format!("{} fences itself", name(run)),
            Self::Freezes(run) => format!("{} freezes", name(run)),
            Self::Thaws(run) => format!("{} thaws", name(run)),
        }
    }
}

/// The next state, or the invariant that the step violates.
type Next = Result<State, &'static str>;

pub struct World {
    settings: Settings,
    protocol: Protocol,
    /// The situations that were reached at least once, as a check of coverage.
    pub reached: BTreeSet<&'static str>,
}

impl World {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            protocol: Protocol::new(settings.blind, settings.terse),
            reached: BTreeSet::new(),
        }
    }

    fn clock(&self, state: &State, run: usize) -> i8 {
        state.now + self.settings.clocks[run]
    }

    fn owned(&self, row: Id, run: usize) -> bool {
        self.protocol.seen(row).owner == Some(run)
    }

    /// Mirrors `Held::until_fence`.
    fn until_fence(&self, state: &State, run: &Run) -> i8 {
        if self.settings.without == Some(Safeguard::Fence) {
            return FENCE;
        }
        (FENCE - (state.now - run.renewed)).max(0)
    }

    /// Mirrors `Held::may_work`, which is checked before each handler call.
    fn may_work(&self, state: &State, run: &Run) -> bool {
        run.lease.is_some() && !run.releasing && self.until_fence(state, run) > 0
    }

    /// Whether a run is working or may start to at any time. One call may span a freeze.
    fn at_work(&self, state: &State, run: &Run) -> bool {
        let straddles = run.straddling && state.now - run.renewed >= FENCE;
        !run.frozen && !run.evicted && !straddles && self.may_work(state, run)
    }

    /// The planner acquires a row that it read as free and unfinished.
    fn is_free(&self, state: &State, run: usize) -> bool {
        let done = self.protocol.seen(state.row).mark == END;
        let live = self.protocol.is_live(state.row, self.clock(state, run));
        !done && (!live || self.owned(state.row, run))
    }

    /// Starts a protocol call. If it is slow, its write stays in flight.
    fn ask(&mut self, mut state: State, run: usize, operation: Operation, slow: bool) -> Next {
        state.faults.0 += u8::from(slow);
        let call = self.protocol.begin(operation, self.clock(&state, run));
        let state = self.advance_call(state, run, call)?;
        if slow { Ok(state) } else { self.settle(state, run) }
    }

    /// Answers all of a run's pending requests at once.
    fn settle(&mut self, mut state: State, run: usize) -> Next {
        let awaited = |in_flight: &InFlight| in_flight.by == run && in_flight.awaited;
        while let Some(at) = state.in_flight.iter().position(awaited) {
            state = self.arrives(state, at, true)?;
        }
        Ok(state)
    }

    /// Advances a call: sends its next request, or applies its result.
    fn advance_call(&mut self, mut state: State, run: usize, call: Id) -> Next {
        let operation = self.protocol.operation(call);
        let me = &mut state.runs[run];
        (me.call, me.reply, me.waits) = (None, None, false);
        match self.protocol.step(call) {
            Step::Sends(attempt) => {
                me.call = Some(call);
                let knows = me.knows;
                state.in_flight.push(InFlight { by: run, attempt, awaited: true, knows });
                state.in_flight.sort_unstable();
            }
            Step::Taken { lease, row } => {
                let Operation::Acquire { seen, .. } = operation else { unreachable!() };
                let from = if self.settings.without == Some(Safeguard::Reply) { seen } else { row };
                (me.lease, me.renewed, me.sent) = (Some(lease), me.sent, 0);
                me.position = self.protocol.seen(from).mark;
                (me.mark, me.knows) = (0, me.edit_seen);
                if me.knows {
                    self.reached.insert("a shard resumes at a manually set checkpoint");
                }
            }
            Step::NotTaken => (me.sent, me.evicted) = (0, false),
            Step::Kept { .. } if matches!(operation, Operation::Release { .. }) => {
                lose(&mut state, run);
                // A run does not reacquire a shard that it released voluntarily.
                state.runs[run].takes = TAKES[run];
            }
            Step::Kept { lease } => (me.lease, me.renewed, me.sent) = (Some(lease), me.sent, 0),
            Step::Lost if state.writer == run => return Err("lost-reply-is-no-lost-lease"),
            Step::Lost => {
                let edited = me.edit_seen && self.protocol.seen(state.row).owner == Some(run);
                self.reached.insert(match edited {
                    true => "a run learns that an operator moved its checkpoint",
                    false => "a run learns that it lost its lease",
                });
                lose(&mut state, run);
            }
            // An owner's progress is never before the checkpoint that it knows to be stored.
            Step::Refuses => return Err("checkpoint-rises"),
            Step::Contended => {
                me.lease = self.protocol.lease_after(call).or(me.lease);
                me.waits = true;
            }
        }
        Ok(state)
    }

    fn receive_reply(&mut self, mut state: State, run: usize, reply: Reply) -> Next {
        let Some(call) = state.runs[run].call else { return Ok(state) };
        state.runs[run].evicted &= self.owned(reply.row, run);
        let operation = self.protocol.operation(call);
        let call = self.protocol.answer(call, reply, self.clock(&state, run));
        if !reply.applied {
            self.reached.extend(match (operation, self.protocol.step(call)) {
                (Operation::Acquire { .. }, Step::Taken { .. }) => {
                    Some("an acquisition survives a lost reply")
                }
                (Operation::Renew { .. }, Step::Kept { .. }) => {
                    Some("a renewal survives a lost reply")
                }
                (Operation::Release { .. }, Step::Kept { .. }) => {
                    Some("a release survives a lost reply")
                }
                (_, Step::Sends(next)) if self.protocol.is_read(next) => {
                    Some("a rejection that omits the row is followed by a read")
                }
                (_, Step::Sends(_)) => {
                    Some("a write is repeated on top of its own late predecessor")
                }
                _ => None,
            });
        }
        self.advance_call(state, run, call)
    }

    /// Abandons a run's call. Its write may still arrive.
    fn give_up(&mut self, state: &mut State, run: usize) {
        let me = &mut state.runs[run];
        if let Some(call) = me.call.take() {
            (me.lease, me.reply) = (self.protocol.lease_after(call).or(me.lease), None);
        }
        abandon_writes(state, run);
    }

    /// A call times out. The renewal task repeats its write while the lease lasts, and the SDK
    /// resends an acquisition.
    fn retry(&mut self, mut state: State, run: usize, call: Id, slow: bool) -> Next {
        let operation = self.protocol.operation(call);
        if let (Operation::Acquire { .. }, Step::Sends(attempt)) =
            (operation, self.protocol.step(call))
        {
            abandon_writes(&mut state, run);
            state.faults.0 += u8::from(slow);
            let knows = state.runs[run].knows;
            state.in_flight.push(InFlight { by: run, attempt, awaited: true, knows });
            state.in_flight.sort_unstable();
            return if slow { Ok(state) } else { self.settle(state, run) };
        }
        self.give_up(&mut state, run);
        let Some(lease) = state.runs[run].lease else { return Ok(state) };
        if self.until_fence(&state, &state.runs[run]) == 0 {
            lose(&mut state, run);
            return Ok(state);
        }
        let operation = match operation {
            Operation::Renew { mark, .. } => Operation::Renew { lease, mark },
            Operation::Release { mark, .. } => Operation::Release { lease, mark },
            Operation::Acquire { .. } => operation,
        };
        self.ask(state, run, operation, slow)
    }

    /// A write arrives at the table.
    fn arrives(&mut self, mut state: State, at: usize, heard: bool) -> Next {
        let InFlight { by, attempt, awaited, knows } = state.in_flight.remove(at);
        let landing = self.protocol.land(attempt, state.row);
        if awaited && heard {
            state.runs[by].edit_seen = state.edited;
        }
        if landing.reply.applied {
            self.check(&state, by, landing)?;
            self.check_manual_edit(&state, landing, knows)?;
            if !awaited {
                self.reached.insert("an abandoned write lands");
            }
            state.runs[by].evicted &= !landing.take;
            (state.row, state.writer) = (landing.reply.row, by);
            if self.settings.blind.is_none() {
                // Counters only rise, so a write with an old one can never be applied.
                let row = state.row;
                let may_land = |late: &InFlight| self.protocol.may_land(late.attempt, row);
                state.in_flight.retain(|late| late.awaited || may_land(late));
            }
        }
        match awaited && heard {
            true if state.runs[by].frozen => state.runs[by].reply = Some(landing.reply),
            true => return self.receive_reply(state, by, landing.reply),
            false => {}
        }
        Ok(state)
    }

    /// Checks the invariants of an applied write.
    fn check(&mut self, state: &State, by: usize, landing: Landing) -> Result<(), &'static str> {
        let (before, after) = (state.row, landing.reply.row);
        let (old, new) = (self.protocol.seen(before).mark, self.protocol.seen(after).mark);
        if old == END && new != END {
            return Err("shard-end-is-final");
        }
        if new < old {
            return Err("checkpoint-rises");
        }
        let needed = (1 << new.min(self.settings.records)) - 1;
        if state.done & needed != needed {
            return Err("nothing-skipped");
        }
        if landing.release && self.may_work(state, &state.runs[by]) {
            return Err("release-then-free");
        }
        if landing.release && new == END {
            self.reached.insert("a shard is finished");
        }
        if self.settings.guarded { self.guards(state, by, landing) } else { Ok(()) }
    }

    /// Checks that only a run that started from a manual edit overwrites it.
    fn check_manual_edit(
        &self,
        state: &State,
        landing: Landing,
        knows: bool,
    ) -> Result<(), &'static str> {
        let mark = |row: Id| self.protocol.seen(row).mark;
        let moves = mark(state.row) != mark(landing.reply.row);
        let over = moves && !landing.take && state.edited && !knows;
        if over && self.settings.guarded { Err("manual-edit-wins") } else { Ok(()) }
    }

    /// Checks the conditions that the guarantees rest on. A faulty rule violates its guard first,
    /// which alone does not show harm.
    fn guards(&mut self, state: &State, by: usize, landing: Landing) -> Result<(), &'static str> {
        let (before, after) = (state.row, landing.reply.row);
        let counter = |row: Id| self.protocol.seen(row).counter.unwrap_or(0);
        if counter(after) != counter(before) + 1 {
            return Err("counter-rises");
        }
        if !landing.take && !self.owned(before, by) {
            return Err("only-the-owner-writes");
        }
        let former = self.protocol.seen(before).owner.filter(|run| landing.take && *run != by);
        if let Some(former) = former.map(|run| state.runs[run]).filter(|run| run.lease.is_some()) {
            if self.until_fence(state, &former) > 0 {
                return Err("fenced-before-taken");
            }
            self.reached.insert("a shard is taken from a run that still believes in its lease");
        }
        Ok(())
    }
}

/// Ends all of a run's work on the shard. It may acquire it again.
fn lose(state: &mut State, run: usize) {
    state.runs[run] = Run { takes: state.runs[run].takes, ..Run::default() };
    abandon_writes(state, run);
}

/// Marks a run's writes as no longer awaited. They may still arrive.
fn abandon_writes(state: &mut State, run: usize) {
    for in_flight in state.in_flight.iter_mut().filter(|in_flight| in_flight.by == run) {
        in_flight.awaited = false;
    }
    state.in_flight.sort_unstable();
}
