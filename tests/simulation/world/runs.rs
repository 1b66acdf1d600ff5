//! The runs of a history. Checks that each keeps its deadline, and that a calm relay works one run at a time
//! (`back-in-time`, `one-run-at-a-time`).

use std::collections::{BTreeMap, BTreeSet};

use leasehold::lease::OwnerId;
use leasehold::{Error, Summary};

use super::{EPOCH, World};
use crate::bounds::{CHECK, PAUSE_NOTICE, RACE};
use crate::plan::{Build, Control, Mode, Trouble};

#[derive(Clone, Debug)]
pub struct Invocation {
    pub at: u64,
    pub lasting_ms: u64,
    pub deployment: u32,
    pub build: Build,
    pub is_recovery: bool,
    pub stops_when_caught_up: bool,
}

impl Invocation {
    /// A function's owner id, which shows its deployment (docs/internals/protocol.md).
    pub fn owner(&self, run: usize) -> OwnerId {
        let kind = if self.is_recovery { "r" } else { "t" };
        let start = EPOCH.as_millis() + self.at as i64;
        format!("run-{run}/{kind}-1-{:x}-{start:x}-0", self.deployment).as_str().into()
    }
}

pub struct Run {
    pub invocation: Invocation,
    pub has_returned: bool,
    pub has_crashed: bool,
    pub(super) was_signalled: bool,
    pub(super) first_acquired_at: Option<u64>,
    /// When a stream was last resumed before that.
    pub(super) resumed_at: Option<u64>,
    /// The end of its last freeze, which is `u64::MAX` while that lasts.
    frozen_until: Option<u64>,
}

impl Run {
    pub(super) fn was_frozen_since(&self, time: u64) -> bool {
        self.frozen_until.is_some_and(|until| time <= until)
    }

    fn is_alive(&self) -> bool {
        !self.has_returned && !self.has_crashed
    }
}

/// A period without trouble.
#[derive(Default)]
pub(super) struct Calm {
    since: u64,
    acquisitions: BTreeMap<usize, u64>,
    /// The pauses, deployments, signals and reshards so far.
    operations: u64,
    /// For how long the working runs have been too many.
    overlap_ms: u64,
}

impl World {
    /// Returns the run's number.
    pub fn run_started(&mut self, invocation: Invocation) -> usize {
        self.log(format!("run {} starts: {invocation:?}", self.runs.len()));
        let run = Run {
            invocation,
            has_returned: false,
            has_crashed: false,
            was_signalled: false,
            first_acquired_at: None,
            resumed_at: None,
            frozen_until: None,
        };
        self.runs.push(run);
        self.runs.len() - 1
    }

    pub fn run_returned(&mut self, number: usize, result: Result<Summary, Error>) {
        let run = &mut self.runs[number];
        run.has_returned = true;
        let Invocation { at, lasting_ms, .. } = run.invocation;
        if self.now > at + lasting_ms && run.frozen_until.is_none() {
            self.violated("back-in-time", format!("run {number} has passed its deadline"));
        }

        let failures = match result {
            Ok(summary) => return self.log(format!("run {number} returns: {:?}", summary.reason)),
            Err(Error::Failed { failures, .. }) => failures,
            Err(error) => panic!("{error}\n{:#?}", self.plan),
        };
        for failure in failures {
            self.log(format!("run {number} fails: {failure}"));
            match &self.calm {
                // The run may have met a fault, which it reports at its end.
                Some(calm) if at < calm.since => continue,
                Some(_) => self.violated("calm-runs-succeed", format!("run {number}: {failure}")),
                None => {}
            }
            if let Some(shard) =
                failure.shard.as_ref().filter(|_| !self.plan.has(Control::HidesSigns))
            {
                self.shard_failed(Self::shard_number(shard), failure.to_string());
            }
        }
    }

    pub fn run_crashed(&mut self, run: usize) {
        self.log(format!("run {run} is killed"));
        self.runs[run].has_crashed = true;
        self.new_crashes.push(run);
        for shard in 0..self.shards.len() {
            self.shards[shard].at_work.remove(&run);
            if self.holder_of(shard) == Some(run) {
                self.allow_repeats(shard);
            }
        }
        if !self.faults.are_disruptive {
            self.count_crash();
        }
    }

    pub fn run_signalled(&mut self, run: usize) {
        self.log(format!("run {run} gets a signal"));
        self.runs[run].was_signalled = true;
    }

    pub fn run_frozen(&mut self, run: usize) {
        self.log(format!("run {run} freezes"));
        self.runs[run].frozen_until = Some(u64::MAX);
    }

    pub fn run_thawed(&mut self, run: usize) {
        self.log(format!("run {run} thaws"));
        self.runs[run].frozen_until = Some(self.now);
    }

    pub(super) fn holder_of(&self, shard: usize) -> Option<usize> {
        let owner = self.shards[shard].row.owner.as_ref()?;
        owner.as_str().strip_prefix("run-")?.split_once('/')?.0.parse().ok()
    }

    /// The live runs that hold a shard.
    pub fn working_runs(&self) -> BTreeSet<usize> {
        let holders = (0..self.shards.len()).filter_map(|shard| self.holder_of(shard));
        holders.filter(|run| self.runs[*run].is_alive()).collect()
    }

    pub fn begin_calm(&mut self) {
        self.log("a calm period begins".to_owned());
        self.faults.are_disruptive = false;
        self.calm = Some(Calm { since: self.now, ..Calm::default() });
    }

    pub fn count_operation(&mut self) {
        self.calm.iter_mut().for_each(|calm| calm.operations += 1);
    }

    /// Checks `no-churn`. Runs that end early start again with each tick.
    pub(super) fn count_acquisition(&mut self, shard: usize) {
        let Some(calm) = &mut self.calm else { return };
        let count = calm.acquisitions.entry(shard).or_default();
        *count += 1;
        let (count, operations, lasted) = (*count, calm.operations, self.now - calm.since);
        let runs_stay = matches!(self.plan.settings.mode, Mode::Relay | Mode::Balanced);
        if runs_stay && count > self.bounds().acquisitions(lasted, operations) {
            self.violated(
                "no-churn",
                format!("shard {shard} was acquired {count} times in {lasted} ms"),
            );
        }
    }

    /// Whether *Exceptions* lets each of the `working` runs share the relay with the one that started first.
    fn may_all_share(&self, working: &BTreeSet<usize>) -> bool {
        let runs = || working.iter().map(|run| &self.runs[*run]);
        let first = runs().filter_map(|run| run.first_acquired_at).min().unwrap_or(0);
        runs().all(|run| {
            let start = run.first_acquired_at.unwrap_or(first);
            let follows_pause = self.plan.workload.has_second_stream
                && run.resumed_at.is_some_and(|at| first <= at + PAUSE_NOTICE);
            start - first <= RACE || follows_pause
        })
    }

    /// Checks `new-deployment-works`: soon after a deployment's first tick, no run of an earlier one holds a shard.
    fn check_deployment(&mut self, working: &BTreeSet<usize>) {
        let deployments = working.iter().map(|run| self.runs[*run].invocation.deployment);
        let Some(oldest) = deployments.min() else { return };
        let mut invocations = self.runs.iter().map(|run| &run.invocation);
        let Some(newer) = invocations.find(|it| it.deployment > oldest) else { return };
        if self.now > newer.at.max(self.excused_until) + self.bounds().overlap() {
            let text = format!("the deployment {oldest} is among the runs {working:?}");
            self.violated("new-deployment-works", text);
        }
    }

    /// Checks `back-in-time` for the runs that have not returned, and in a calm period `no-crowd` and `one-run-at-a-time`.
    pub fn check_runs(&mut self, alive: &[usize]) {
        let is_overdue = |run: &&usize| {
            let invocation = &self.runs[**run].invocation;
            self.now > invocation.at + invocation.lasting_ms
        };
        if let Some(run) = alive.iter().find(is_overdue) {
            self.violated("back-in-time", format!("run {run} has passed its deadline"));
        }

        let settings = &self.plan.settings;
        let is_single = settings.mode == Mode::Relay
            && settings.max_shards.is_none()
            && self.plan.trouble == Trouble::None;
        let working = self.working_runs();
        if is_single {
            self.check_deployment(&working);
        }
        let overlaps = !self.may_all_share(&working);
        let longest_overlap = self.bounds().overlap();
        let Some(calm) = &mut self.calm else { return };
        calm.overlap_ms = if is_single && overlaps { calm.overlap_ms + CHECK } else { 0 };
        if calm.overlap_ms > longest_overlap {
            self.violated("one-run-at-a-time", format!("the runs {working:?} are working"));
        }
        if alive.len() > self.bounds().concurrency() {
            self.violated("no-crowd", format!("the runs {alive:?} are alive"));
        }
    }
}
