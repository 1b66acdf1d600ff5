//! Every time bound of the simulation, in milliseconds, derived from the timings that the manual states.
//!
//! The constants repeat the manual and not the engine, so that a slower engine fails. A bound may be widened only for a
//! documented wait that several seeds in 5,000 meet: rarer ones count as misses. *Exceptions* is that section of docs/internals/rules.md.

use crate::plan::{
    COLD_START_MS, Fault, Flaw, Form, Mode, OnFailure, Operations, Plan, Settings, Trouble,
    Workload,
};

// How it works
pub const LEASE: u64 = 10_000;
const RENEWAL: u64 = 3_000;
pub const TICK: u64 = 60_000;
pub const RELAY: u64 = 130_000;

// Capacity
/// A batch without a batching window waits this long for its next page.
const LINGER: u64 = 1_000;
/// A new deployment takes over within this time, plus the call under way.
const DEPLOYMENT: u64 = 15_000;

// Handlers
const PENDING_CALL: u64 = 60_000;
const OUTAGE_BACKOFF: u64 = 30_000;
/// So many invalid records in a row make the next one an ordinary failure.
pub const INVALID_IN_A_ROW: usize = 10;

// Time, memory and connections
/// A throttled handler's limit on concurrent calls is dropped after this long.
const CALL_LIMIT: u64 = 60_000;

// Tumbling windows
const WINDOW_GRACE: u64 = 60_000;
const LARGE_STATE_SAVE: u64 = 30_000;

// Limits, Positions
const REOPENED_SHARD: u64 = 300_000;

// The lease protocol
const CRASH_DELAY: u64 = 15_000;
const LONGEST_CRASH_DELAY: u64 = 300_000;

// Rules
/// §take-over-in-time: how long after its expiry a lease is taken over, with clock skew.
const TAKE_OVER: u64 = 2_500;
/// §calls-never-overlap: a release with an unanswered call leaves an expiry this far ahead.
const CLOCK_MARGIN: u64 = 2_500;
/// §within-the-limits: five reads a second.
const READ: u64 = 200;
/// §no-silent-failure: a failure is reported once it has repeated for this long.
const LASTING_FAILURE: u64 = 5_000;
/// §failed-shards-rest
const FAILED_SHARD_REST: u64 = 55_000;
/// §read-again: a stream that has failed is opened again after this long.
pub const STREAM_RETRY: u64 = 60_000;
/// §scan-schedule
const SLOW_SCAN: u64 = 30_000;
const FREE_ROW_POLL: u64 = 300;
/// §pause: a run notices a pause, and its end, within this time.
pub const PAUSE_NOTICE: u64 = 5_000;
/// §read-again: a run does not wait for a shard with less time than this.
const USEFUL_TIME: u64 = 10_000;
/// §no-crowd: an idle run exits this long after the relay's horizon.
const IDLE_RUN: u64 = 20_000;

// Faults
const FIRST_BACKOFF: u64 = 200;
const LONGEST_BACKOFF: u64 = 15_000;

// Architecture, Sources: 61 empty pages confirm the tip of a table's shard.
const TABLE_TIP_READS: u64 = 61;

// The simulation's own times
/// A request to a service and its reply, at most.
const ROUND_TRIP: u64 = 80;
/// Two reads of a free row and an acquisition, during which a run does not see another's.
pub const RACE: u64 = FREE_ROW_POLL + 2 * ROUND_TRIP;
pub const DESTINATION_WRITE: u64 = 100;
/// Lambda's report of a crash, and the start of a recovery run.
pub const CRASH_REPORT: u64 = 2_000;
/// The checks are made this often.
pub const CHECK: u64 = 1_000;
/// Reshards keep to so many open shards.
pub const MOST_SHARDS: usize = 6;
pub const IDLE_EXIT: u64 = 20_000;

/// The time that a reader may spend on each record of a backlog: twice its share of a call, a commit and a read.
pub fn record_ms(settings: &Settings, workload: &Workload) -> u64 {
    let (step_records, step) = match settings.has_transactions {
        true => (settings.step_records().min(99), workload.call_ms + ROUND_TRIP),
        false => (settings.step_records(), workload.call_ms),
    };
    // In crash recovery, a page has one batch.
    let read = read_ms(settings) + ROUND_TRIP;
    2 * (step.div_ceil(step_records as u64) + read.div_ceil(settings.batch_size as u64))
}

fn read_ms(settings: &Settings) -> u64 {
    (READ as f64 / settings.read_share) as u64
}

fn halvings(count: u64) -> u64 {
    count.next_power_of_two().ilog2().into()
}

/// The sum of `count` waits that double from `first` up to `longest`.
fn waits(count: u64, first: u64, longest: u64) -> u64 {
    (0..count).map(|doublings| (first << doublings.min(20)).min(longest)).sum()
}

/// The bounds of one plan.
#[derive(Clone, Copy)]
pub struct Bounds<'a>(pub &'a Plan);

impl Bounds<'_> {
    pub fn record(self) -> u64 {
        record_ms(&self.0.settings, &self.0.workload)
    }

    /// A call or a step, which varies by a few percent, and its commit.
    pub fn call(self) -> u64 {
        self.0.workload.call_ms * 21 / 20 + ROUND_TRIP
    }

    /// A full batch.
    fn batch(self) -> u64 {
        self.0.settings.batch_size.div_ceil(self.0.settings.step_records()) as u64 * self.call()
    }

    /// The longest time between two ticks.
    fn tick_gap(self) -> u64 {
        TICK + self.0.settings.tick_delay_ms
    }

    /// How far the checkpoint may be behind the handler.
    fn checkpoint_lag(self) -> u64 {
        RENEWAL + if self.0.workload.has_large_state { LARGE_STATE_SAVE + RENEWAL } else { 0 }
    }

    /// The end of a run in which no call starts.
    fn run_end(self) -> u64 {
        let settings = &self.0.settings;
        let reserved = if settings.form == Form::Function { settings.timeout_ms } else { None };
        settings.margin_ms + reserved.unwrap_or(0).max(2 * self.call())
    }

    /// How long a hand-over stops a shard: the old run's last call, and the new one's start. If the run that the latest
    /// tick started has no useful time left by then, the shard waits for the next tick too.
    pub fn hand_over(self) -> u64 {
        let settings = &self.0.settings;
        let gap = (self.tick_gap() + USEFUL_TIME + self.run_end()).saturating_sub(settings.run_ms);
        gap + settings.margin_ms + 2 * self.call() + TAKE_OVER + 4 * ROUND_TRIP
    }

    /// `keeps-up`: from a record's arrival to its checkpoint, if no backlog lies before it.
    pub fn delay(self) -> u64 {
        let settings = &self.0.settings;
        let reading = settings.poll_ms + LINGER + settings.batching_window_ms;
        // The call under way, and then the record's own.
        let handling = 2 * self.call();
        let absence = match settings.mode {
            Mode::Relay | Mode::Balanced => 0,
            // Runs with a limit on their shards take them in turn.
            Mode::StopsWhenCaughtUp | Mode::ExitsWhenIdle => self.tick_gap() + self.wait_for_room(),
        };
        reading + handling + self.checkpoint_lag() + self.hand_over() + absence + CHECK
    }

    /// `only-bad-set-aside`: whether a record may grow too old. A batching window alone holds it for only half of that age.
    pub fn may_reach_max_age(self) -> bool {
        let Plan { settings, workload, operations, trouble, .. } = self.0;
        let is_undisturbed = *trouble == Trouble::None
            && workload.backlog == 0
            && *operations == Operations::default();
        let first_run = settings.tick_delay_ms + self.wait_for_room();
        let other_waits = first_run + self.delay() - settings.batching_window_ms;
        !is_undisturbed || settings.max_age_ms.is_some_and(|age| other_waits > age / 2)
    }

    /// From the checkpoint that passes a record to the final call of its window.
    pub fn window_result(self) -> u64 {
        let settings = &self.0.settings;
        let tip = if self.0.workload.is_table { TABLE_TIP_READS } else { 2 };
        let confirming = tip * (read_ms(settings) + ROUND_TRIP) + settings.poll_ms;
        settings.tumbling_window_ms + WINDOW_GRACE + confirming + self.delay()
    }

    /// From the end of a parent, which another run may hold, to the start of its child.
    pub fn child_start(self) -> u64 {
        SLOW_SCAN + self.hand_over()
    }

    /// How much longer a free shard waits if the working runs are at their limit: each tick starts one more.
    pub fn wait_for_room(self) -> u64 {
        (self.working_runs(self.most_shards()) as u64 - 1) * self.tick_gap()
    }

    /// From a crash to the take-over of its leases by a run that is waiting.
    pub fn take_over(self) -> u64 {
        LEASE + TAKE_OVER
    }

    /// §calls-never-overlap: how long after a lease's expiry its shard makes no call.
    pub fn left_call(self) -> u64 {
        self.0.settings.left_call_ms().map_or(0, |timeout| timeout + COLD_START_MS)
    }

    /// How long a call that was cut off stops its shard. The next owner's clock may be behind by as much as the margin.
    pub fn after_cut_off(self) -> u64 {
        self.0.settings.left_call_ms().map_or(0, |_| 2 * CLOCK_MARGIN + self.left_call())
    }

    /// What a crash costs each of so many `shards` after its take-over: the work since the checkpoint, and a suspect call
    /// of each shard, which runs alone.
    pub fn recovery(self, shards: usize) -> u64 {
        // Only a call of `each` is cut to one step.
        let suspect = if self.0.settings.form == Form::Each { self.call() } else { self.batch() };
        self.checkpoint_lag() + shards as u64 * suspect + self.call()
    }

    /// `says-why`: how many crashes it takes to find a batch that kills its process.
    ///
    /// The first is not counted. Each further one halves the calls between the checkpoint and the culprit, or with
    /// bisecting its batch. Two more prove its guilt. The bisecting starts again if a release comes between two halves.
    /// Lanes search only after their second crash, so that one is not counted either.
    pub fn crashes_to_isolate(self) -> u64 {
        let calls = self.checkpoint_lag() / self.0.workload.call_ms + 1;
        let uncounted = if self.0.settings.lanes > 1 { 2 } else { 1 };
        uncounted + halvings(calls) + 2 * self.halvings_of(Flaw::Kills) + 2
    }

    /// `moves-on`: after how many crashes a retry limit gives such a batch up.
    pub fn crashes_to_pass(self) -> Option<u64> {
        Some(self.crashes_to_isolate() + u64::from(self.0.settings.retries?))
    }

    /// `keeps-up`: through how many crashes a healthy record may wait. After the culprit is found, its delay doubles
    /// until it is as long as any batching window.
    pub fn crashes_to_wait(self) -> u64 {
        self.crashes_to_isolate() + halvings(LONGEST_CRASH_DELAY / CRASH_DELAY)
    }

    /// How often a batch with this flaw is halved.
    fn halvings_of(self, flaw: Flaw) -> u64 {
        let settings = &self.0.settings;
        let is_halved = match flaw {
            Flaw::Invalid => true,
            // §size-is-no-fault
            Flaw::Hangs | Flaw::Kills if settings.has_transactions => true,
            // *Exceptions*: the row cannot name a batch that has finished records between its own.
            Flaw::Kills if settings.lanes > 1 && settings.retries.is_none() => true,
            _ => settings.bisects,
        };
        if is_halved && settings.form != Form::Each {
            halvings(settings.batch_size as u64)
        } else {
            0
        }
    }

    /// A call that has a record with this flaw. `None` if nothing but the run's deadline may end it.
    fn attempt(self, flaw: Flaw) -> Option<u64> {
        if flaw != Flaw::Hangs {
            return Some(self.call());
        }
        let settings = &self.0.settings;
        let limit = settings.call_limit_ms()?;
        // *Exceptions*: short runs may each hold the shard for only a tick. Balanced ones seldom do.
        let is_short = settings.run_ms <= RELAY + limit + settings.margin_ms;
        let is_relay = settings.mode != Mode::Balanced;
        let may_never_time_out =
            settings.form != Form::Function && limit >= TICK && is_relay && is_short;
        // Otherwise, a hand-over may cut off every other one.
        (!may_never_time_out).then_some(2 * limit)
    }

    /// Halving a batch until the bad record is alone. Each round has a failing call and a good one.
    fn isolating(self, flaw: Flaw) -> u64 {
        let round = self.attempt(flaw).unwrap_or(0) + FIRST_BACKOFF + self.call();
        // In a window, a reply that names a failed record repeats the records before it.
        (self.halvings_of(flaw) + 1) * round
    }

    fn kills_reader(self, flaw: Flaw) -> bool {
        flaw == Flaw::Kills && self.0.settings.form != Form::Function
    }

    /// `moves-on`: how long a record with this flaw holds up its shard, or `None` if the settings let it do so for good.
    /// An invalid record `is_doubted` if too many before it were invalid too.
    pub fn passing(self, flaw: Flaw, is_doubted: bool) -> Option<u64> {
        let settings = &self.0.settings;
        let is_believed = !is_doubted && settings.on_failure == OnFailure::Queue;
        if flaw == Flaw::FailsOnce || flaw == Flaw::Invalid && is_believed {
            return Some(self.isolating(flaw) + self.call());
        }

        let attempt = self.attempt(flaw)?;
        let (first, longest) = match self.kills_reader(flaw) {
            true => (CRASH_DELAY, LONGEST_CRASH_DELAY),
            false => (FIRST_BACKOFF, LONGEST_BACKOFF),
        };
        let by_retries = settings.retries.map(u64::from).map(|retries| {
            self.isolating(flaw) + (retries + 1) * attempt + waits(retries, first, longest)
        });
        // The age is checked before each call.
        let by_age = settings.max_age_ms.map(|age| age + attempt + longest);
        by_retries.into_iter().chain(by_age).min()
    }

    /// Setting records aside, which also cuts their batch in two.
    pub fn setting_aside(self) -> u64 {
        DESTINATION_WRITE + ROUND_TRIP + self.call()
    }

    fn is_throttled(self) -> bool {
        self.0.trouble == Trouble::Outage { is_throttled: true }
    }

    /// `says-why`: how long a shard may stand still before its row or a failed run names it.
    pub fn naming(self, flaw: Flaw) -> u64 {
        let failing = match self.attempt(flaw) {
            Some(attempt) => self.isolating(flaw) + 2 * attempt + LASTING_FAILURE + LONGEST_BACKOFF,
            // A call is pending after a minute. Runs that hold the shard for less cut it off. The first may have had it
            // for less than half of its time. After that, every other run at least has it for 30 s, and the second of
            // those fails.
            None => 4 * (PENDING_CALL + RENEWAL + self.hand_over()),
        };
        failing + self.delay()
    }

    /// `moves-on`: how long a shard may still wait after its trouble was mended.
    pub fn after_mending(self, flaw: Flaw) -> u64 {
        match self.attempt(flaw) {
            _ if self.kills_reader(flaw) => LONGEST_CRASH_DELAY,
            Some(attempt) if self.is_throttled() => attempt + CALL_LIMIT,
            Some(attempt) => attempt + OUTAGE_BACKOFF,
            // The call that hangs lasts until its run ends, and the shard may then rest.
            None => self.0.settings.run_ms + FAILED_SHARD_REST + self.tick_gap(),
        }
    }

    /// How long after the end of a fault reading may still wait. The tick that follows comes on top.
    pub fn after_fault(self, fault: Fault) -> u64 {
        match fault {
            Fault::PutBack => REOPENED_SHARD.max(self.0.settings.run_ms),
            // A shard that has failed rests, and a denied stream is retried once a minute. A lost lease waits for its call.
            _ => LEASE + FAILED_SHARD_REST.max(self.left_call()),
        }
    }

    /// How long after a fault the runs that saw it may still report it.
    pub fn fault_reports(self) -> u64 {
        self.0.settings.run_ms.min(RELAY + IDLE_RUN + TICK)
    }

    /// `one-run-at-a-time`, `new-deployment-works`: how long two runs of a relay may both hold shards.
    pub fn overlap(self) -> u64 {
        DEPLOYMENT.max(self.run_end()) + self.hand_over() + CHECK
    }

    fn most_shards(self) -> usize {
        let reshards = self.0.operations.reshards || matches!(self.0.trouble, Trouble::Faults(_));
        if reshards { MOST_SHARDS } else { self.0.workload.shards }
    }

    /// How many runs it takes to hold so many `shards`.
    pub fn working_runs(self, shards: usize) -> usize {
        self.0.settings.max_shards.map_or(1, |most| shards.div_ceil(most))
    }

    /// `no-crowd`: the most runs at a time, as under *Concurrency* in *Capacity*.
    pub fn concurrency(self) -> usize {
        let settings = &self.0.settings;
        match settings.mode {
            Mode::Balanced => (settings.run_ms / TICK + 2) as usize,
            _ => self.working_runs(self.most_shards()) + 4 + usize::from(settings.has_standby),
        }
    }

    /// How often a shard may be acquired within `time`: three times in the length of a run. With `MaxShards`, each run's end
    /// may move it to another, and in balanced mode each tick too. Until they notice one of the `operations`, all runs may
    /// take it in turn.
    pub fn acquisitions(self, time: u64, operations: u64) -> u64 {
        let settings = &self.0.settings;
        let regular = match settings.mode {
            Mode::Balanced => 2 * time / TICK,
            _ if settings.max_shards.is_some() => 1 + (3 * time / settings.run_ms).max(time / TICK),
            _ => 3 * time / settings.run_ms,
        };
        2 + regular + operations * self.concurrency() as u64
    }
}
