//! The history of a deployed stack: a tick each minute, recovery runs, an operator, and one trouble.
//!
//! The trouble lasts until its bounds have been checked, because one that heals by itself would hide a livelock. It is
//! then mended, the producers stop, and the runs must finish every record.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;

use crate::bounds::{Bounds, CHECK, CRASH_REPORT, STREAM_RETRY, TICK};
use crate::plan::{Fault, Mode, Plan, Sharing, Trouble};
use crate::process::Processes;
use crate::world::{Invocation, Shared, lock};

/// A trouble lasts longer only if its shards wait for one excuse after another. Once mended, they get as long again.
const LONGEST_MS: u64 = 8 * 3_600_000;

#[derive(Clone, Copy, Debug)]
enum Event {
    Tick,
    RecoveryRun,
    Reshard,
    Pause,
    Deployment,
    Signal,
    RandomKill,
    Fault { fault: Fault, lasting_ms: u64 },
}

struct Deployment<'a> {
    world: &'a Shared,
    plan: Arc<Plan>,
    processes: Processes,
    rng: Rng,
    now: u64,
    events: BTreeMap<u64, Vec<Event>>,
    deployment: u32,
    is_producing: bool,
}

/// A check has failed, so the history ends early.
struct Violated;

/// Plays the history until it ends, or has a violation.
pub fn play(world: &Shared) {
    let _ = Deployment::new(world).play();
}

impl<'a> Deployment<'a> {
    fn new(world: &'a Shared) -> Self {
        let plan = lock(world).plan.clone();
        let mut history = Self {
            world,
            processes: Processes::new(world),
            rng: Rng::with_seed(plan.seed ^ 0x71c5),
            now: 0,
            events: BTreeMap::new(),
            deployment: 0,
            is_producing: true,
            plan,
        };
        history.schedule(history.tick_at(0), Event::Tick);
        history.schedule_operations();
        history.schedule_trouble();
        history.excuse_until_tick_after(0);
        history
    }

    fn play(&mut self) -> Result<(), Violated> {
        // Long enough for a hand-over at a deadline, and for more ticks than there may be runs.
        let least_ms = (self.plan.settings.run_ms + 2 * TICK).max(7 * TICK);
        if let Trouble::Faults(_) = self.plan.trouble {
            self.play_until(|history| {
                !history.awaits_fault() && !lock(history.world).is_excused()
            })?;
            self.play_for(self.bounds().fault_reports())?;
            lock(self.world).begin_calm();
        }
        self.play_for(least_ms)?;
        self.play_until(|history| {
            lock(history.world).has_checked_trouble() || history.now > LONGEST_MS
        })?;
        if self.now > LONGEST_MS {
            lock(self.world).violated("keeps-up", "the trouble cannot be checked".to_owned());
        }

        lock(self.world).mend();
        self.is_producing = false;
        self.play_until(|history| lock(history.world).has_drained())?;
        // The leases of the last crash must have been taken over.
        self.play_until(|history| !lock(history.world).is_excused())?;
        // The tick that ends a pause's excuse has only just started its run.
        self.play_for(self.bounds().take_over())?;

        self.events.clear();
        self.processes.runs().into_iter().for_each(|run| self.processes.signal(run));
        self.play_until(|history| history.processes.runs().is_empty())?;
        lock(self.world).check_end();
        Ok(())
    }

    fn play_until(&mut self, is_over: impl Fn(&Self) -> bool) -> Result<(), Violated> {
        while !is_over(self) {
            self.step();
            if lock(self.world).has_failed() {
                return Err(Violated);
            }
        }
        Ok(())
    }

    fn play_for(&mut self, time: u64) -> Result<(), Violated> {
        let end = self.now + time;
        self.play_until(|history| history.now >= end)
    }

    fn awaits_fault(&self) -> bool {
        self.events.values().flatten().any(|event| matches!(event, Event::Fault { .. }))
    }

    fn bounds(&self) -> Bounds<'_> {
        Bounds(&self.plan)
    }

    fn schedule(&mut self, at: u64, event: Event) {
        self.events.entry(at.next_multiple_of(CHECK)).or_default().push(event);
    }

    /// Schedules an event for one to ten minutes from now.
    fn schedule_sometime(&mut self, event: Event) {
        let at = self.now + self.rng.u64(60_000..600_000);
        self.schedule(at, event);
    }

    fn schedule_operations(&mut self) {
        let operations = self.plan.operations;
        for (is_on, event) in [
            (operations.reshards, Event::Reshard),
            (operations.pauses, Event::Pause),
            (operations.deployments, Event::Deployment),
            (operations.signals, Event::Signal),
        ] {
            if is_on {
                self.schedule_sometime(event);
            }
        }
    }

    fn schedule_trouble(&mut self) {
        let mut at = self.plan.trouble_at.max(0) as u64;
        match self.plan.trouble.clone() {
            Trouble::None => lock(self.world).begin_calm(),
            Trouble::RandomKills => self.schedule(at, Event::RandomKill),
            Trouble::Faults(faults) => {
                if faults.iter().any(|(fault, _)| *fault == Fault::PutBack) {
                    // There must be a finished shard to rewind.
                    self.schedule(at, Event::Fault { fault: Fault::Reshard, lasting_ms: 0 });
                    at += self.bounds().delay();
                }
                for (fault, lasting_ms) in faults {
                    self.schedule(at, Event::Fault { fault, lasting_ms });
                    at += self.rng.u64(..30_000);
                }
            }
            _ => {}
        }
    }

    /// The time of the tick that is due at this minute.
    fn tick_at(&self, minute: u64) -> u64 {
        let mut rng = Rng::with_seed(self.plan.seed.wrapping_mul(100_003).wrapping_add(minute));
        minute * TICK + rng.u64(..=self.plan.settings.tick_delay_ms / CHECK) * CHECK
    }

    /// The first tick from `time` on. With a limit on a run's shards, it is the last of those that all shards need.
    fn tick_after(&self, time: u64) -> u64 {
        let shards = lock(self.world).open_shards().len();
        let runs = self.bounds().working_runs(shards);
        let ticks = (time / TICK..).map(|minute| self.tick_at(minute));
        ticks.filter(|tick| *tick >= time).nth(runs - 1).unwrap()
    }

    fn excuse_until_tick_after(&self, time: u64) {
        let tick = self.tick_after(time);
        lock(self.world).excuse_until(tick);
    }

    fn invoke(&mut self, is_recovery: bool) {
        let settings = &self.plan.settings;
        self.processes.invoke(Invocation {
            at: self.now,
            lasting_ms: settings.run_ms,
            deployment: self.deployment,
            build: self.plan.build(),
            is_recovery,
            stops_when_caught_up: settings.mode == Mode::StopsWhenCaughtUp,
        });
    }

    fn working_run(&mut self) -> Option<usize> {
        let working = lock(self.world).working_runs();
        self.rng.choice(working)
    }

    fn kill_working_run(&mut self) {
        if let Some(run) = self.working_run() {
            self.processes.kill(run);
        }
    }

    fn step(&mut self) {
        if self.now > 2 * LONGEST_MS {
            lock(self.world).violated("nothing-lost", "the history does not end".to_owned());
        }
        for event in self.events.remove(&self.now).unwrap_or_default() {
            self.act(event);
        }
        if self.is_producing {
            lock(self.world).produce();
        }
        if self.plan.workload.sharing != Sharing::None {
            // Another application holds the shared item for a tenth of the time.
            let after = self.rng.u64(..CHECK);
            lock(self.world).later(after, |world| world.interfere(CHECK / 5));
        }
        self.now += CHECK;
        self.processes.advance(self.now);

        let crashes = std::mem::take(&mut lock(self.world).new_crashes);
        crashes.into_iter().for_each(|run| self.recover_from(run));
        let pauses = std::mem::take(&mut lock(self.world).new_pauses);
        pauses.into_iter().for_each(|stream| self.resume_by_force(stream));
        let mut world = lock(self.world);
        world.check_pace();
        world.check_runs(&self.processes.runs());
    }

    fn act(&mut self, event: Event) {
        match event {
            Event::Tick => {
                self.schedule(self.tick_at(self.now / TICK + 1), Event::Tick);
                self.invoke(false);
            }
            Event::RecoveryRun => self.invoke(true),
            Event::Fault { fault, lasting_ms } => self.inject(fault, lasting_ms),
            _ if !self.is_producing => {}
            Event::RandomKill => {
                self.schedule_sometime(event);
                self.kill_working_run();
            }
            Event::Reshard | Event::Pause | Event::Deployment | Event::Signal => {
                self.schedule_sometime(event);
                self.operate(event);
            }
        }
    }

    fn operate(&mut self, operation: Event) {
        lock(self.world).count_operation();
        let has_shard_limit = self.plan.settings.max_shards.is_some();
        match operation {
            Event::Pause => {
                // It ends before the next one.
                let lasting_ms = self.rng.u64(1_000..60_000);
                lock(self.world).inject(Fault::Paused, lasting_ms);
                self.excuse_until_tick_after(self.now + lasting_ms);
            }
            Event::Signal => {
                let Some(run) = self.working_run() else { return };
                self.processes.signal(run);
                self.excuse_until_tick_after(self.now + self.plan.settings.margin_ms);
            }
            Event::Reshard => lock(self.world).reshard(),
            _ => {
                self.deployment += 1;
                lock(self.world).log("a new version is deployed".to_owned());
            }
        }
        if has_shard_limit {
            self.excuse_until_tick_after(self.now + self.bounds().child_start());
        }
    }

    fn inject(&mut self, fault: Fault, lasting_ms: u64) {
        let lasting_ms = if fault.is_instant() { 0 } else { lasting_ms };
        lock(self.world).faults.are_disruptive = true;
        lock(self.world).inject(fault, lasting_ms);
        if fault == Fault::Killed {
            self.kill_working_run();
        }
        self.excuse_until_tick_after(self.now + lasting_ms + self.bounds().after_fault(fault));
    }

    /// Resumes a stream that a run has paused for a deleted row, without restoring that row.
    fn resume_by_force(&mut self, stream: usize) {
        let after_ms = self.rng.u64(20_000..60_000);
        lock(self.world).resume_later(stream, after_ms);
        self.excuse_until_tick_after(self.now + after_ms + STREAM_RETRY);
    }

    /// A crash starts a recovery run, unless it was that of a recovery run. Otherwise the shards wait for a tick.
    fn recover_from(&mut self, crashed: usize) {
        let was_recovery = lock(self.world).runs[crashed].invocation.is_recovery;
        let is_recovered = self.plan.settings.has_recovery_runs && !was_recovery;
        if is_recovered {
            self.schedule(self.now + CRASH_REPORT, Event::RecoveryRun);
        }
        let expiry = self.now + self.bounds().take_over();
        let takes_all = is_recovered && self.plan.settings.max_shards.is_none();
        let resumed_at = if takes_all { expiry } else { self.tick_after(expiry) };
        // The wait for a function's call counts from the expiry, whenever the shard is acquired.
        let resumed_at = resumed_at.max(expiry + self.bounds().left_call());
        let shards = lock(self.world).open_shards().len();
        lock(self.world).excuse_until(resumed_at + self.bounds().recovery(shards));
    }
}
