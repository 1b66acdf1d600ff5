//! Keeps the history that the pure [`plan`] depends on, and assembles its input.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

use super::claims::Claims;
use super::plan::{self, Candidate, Grants, History, Plan, Relay, Sharing, Situation, Waiting};
use super::scaling::Scaling;
use super::siblings::Membership;
use super::standby::Standby;
use super::succession;
use super::table::ShardTable;
use super::workers::Workers;
use crate::engine::call_time::CallTime;
use crate::engine::context::Context;
use crate::engine::failure::FailureTracker;
use crate::engine::timing::{FINISHED_SCAN, PLAN_INTERVAL};
use crate::lease::{OwnerId, StoreError};

/// The planning state of one stream, kept until a pause, a failure or the run's end.
pub(super) struct Planner {
    started: Instant,
    /// When the last full scan returned.
    full_scan_at: Instant,
    /// Whether it succeeded, and no plan has been made since.
    follows_full_scan: bool,
    /// For the log only, which it limits to a warning a minute. What fails a run is a row that stays unreadable.
    scan_failures: FailureTracker,
    pub(super) finished_scan_at: Instant,
    /// The other owners in the last full scan, and since when they have been the same.
    owners: BTreeSet<OwnerId>,
    owners_changed_at: Instant,
    /// Events are collected until this time before the next plan.
    pub(super) earliest_plan: Instant,
    pub(super) rng: fastrand::Rng,
    /// Present if a relay may grow to several runs while one is strained.
    pub(super) scaling: Option<Scaling>,
    pub(super) standby: Standby,
}

impl Planner {
    /// No scan or change of owners has happened yet, so the time since each counts from now.
    pub(super) fn new(context: &Arc<Context>, membership: &Membership) -> Self {
        let now = Instant::now();
        Self {
            started: now,
            full_scan_at: now,
            follows_full_scan: false,
            scan_failures: FailureTracker::default(),
            finished_scan_at: now,
            owners: BTreeSet::new(),
            owners_changed_at: now,
            earliest_plan: now,
            rng: fastrand::Rng::with_seed(context.run.seed),
            scaling: Scaling::new(context, membership.peers()),
            standby: Standby::new(context),
        }
    }

    pub(super) fn next_finished_scan_at(&self) -> Instant {
        self.finished_scan_at + FINISHED_SCAN
    }

    pub(super) fn len(&self) -> usize {
        self.owners.len()
    }

    /// Notes that a scan has returned. It has a `failure` if no row at all could be read.
    pub(super) fn note_scan(&mut self, is_full_scan: bool, failure: Option<StoreError>) {
        if is_full_scan {
            self.full_scan_at = Instant::now();
            self.follows_full_scan = failure.is_none();
        }

        match failure {
            None => self.scan_failures = FailureTracker::default(),
            Some(error) if is_full_scan => {
                self.scan_failures.record(error);
                self.scan_failures.log();
            }
            // The failure of a scan of single rows is reported with those rows.
            Some(_) => {}
        }
    }

    /// Makes the next plan, and remembers what later plans need of it. `shards.refresh` must have been called, so that
    /// the candidates are current. Predecessors are the runs whose shards, and so CPU use, this one has just taken on.
    pub(super) fn plan(
        &mut self,
        context: &Context,
        membership: &Membership,
        shards: &ShardTable,
        workers: &Workers,
        claims: &mut Claims,
    ) -> Plan {
        if let Some(scaling) = &mut self.scaling {
            scaling.update_strain(workers);
        }
        let mut candidates = shards.candidates();
        // In a fixed order, the same shard would always be last, and could starve.
        self.rng.shuffle(&mut candidates);
        if context.run.max_shards.is_some() && context.run.idle_exit.is_some() {
            // Such a run may see only some of the shards before it exits, so those that have waited longest go first.
            candidates.sort_by_cached_key(Candidate::done_to);
        }
        if let Some(scaling) = &self.scaling {
            scaling.update_predecessors(&candidates);
        }
        let plan = plan::plan(&self.situation(context, membership, workers, claims, &candidates));

        // A plan costs time for each shard, so a large stream is planned less often.
        let now = Instant::now();
        self.earliest_plan = now + PLAN_INTERVAL.mul_f64(candidates.len() as f64 / 1_000.0);

        // Later plans, also of the run's other streams, need to know whether an owner that denied a claim has gained
        // shards since, which deployment replaces which, and which other runs work on this stream.
        claims.denials.record_holdings(&plan.other_owners);
        membership.succession().note_plan(context, &plan);
        // A run that a new deployment replaces acquires nothing more, so it is of no use as the permanent standby.
        if plan.superseded_by.is_some() {
            self.standby = Standby::Off;
        }
        if let Some(scaling) = &mut self.scaling {
            scaling.note_plan(&plan, &candidates);
        }

        // Only rows that have just been read show that their owners are still alive.
        if self.follows_full_scan {
            self.follows_full_scan = false;
            let owners: BTreeSet<_> =
                plan.other_owners.iter().map(|(owner, _)| owner.clone()).collect();
            claims.note_owners(&owners);
            if owners != self.owners {
                self.owners = owners;
                self.owners_changed_at = now;
            }
        }
        plan
    }

    /// Decides which of other runs' claims this run can grant. It must directly follow a full scan.
    pub(super) fn grants(
        &self,
        context: &Context,
        membership: &Membership,
        shards: &ShardTable,
        workers: &Workers,
        claims: &Claims,
    ) -> Grants {
        let candidates = shards.candidates();
        if let Some(scaling) = &self.scaling {
            scaling.update_predecessors(&candidates);
        }
        let situation = self.situation(context, membership, workers, claims, &candidates);
        plan::grants(&situation, claims.live_owners())
    }

    /// Collects the inputs to a plan, with all times on the lease table's clock. `update_predecessors` must have just
    /// been called if there is a `scaling`.
    fn situation<'a>(
        &self,
        context: &'a Context,
        membership: &Membership,
        workers: &Workers,
        claims: &'a Claims,
        candidates: &'a [Candidate<'a>],
    ) -> Situation<'a> {
        let run = &context.run;
        let now = context.store.now();
        let history = History {
            started_at: now - self.started.elapsed(),
            full_scan_at: now - self.full_scan_at.elapsed(),
            follows_full_scan: self.follows_full_scan,
            claim_activity_at: now - claims.active_at.elapsed(),
            owners_changed_at: now - self.owners_changed_at.elapsed(),
        };
        // A standby does not leave because it remembers a long call. Another such call would bring the owner's release
        // forward, and leave its shards without a successor.
        let declared_time = CallTime { longest_remote: None, ..context.call_time() };
        let waits_until = declared_time.stop_at().map(|at| context.store_time(at));

        let sharing = match run.relay {
            None => Sharing::Balanced,
            Some(horizon) => Sharing::Relay(Relay {
                horizon,
                other_streams: membership.other_streams(),
                scale: self.scaling.as_ref().map(Scaling::scale),
            }),
        };
        let waiting = if run.is_recovery_run {
            Waiting::UntilFirstExpiry
        } else if run.is_service() || self.standby.keeps_run_alive() {
            Waiting::Always
        } else {
            Waiting::WhileWorthwhile
        };

        // A worker that had no time for a batch shows that a claimed shard would get none either, unless the run has
        // longer to go than any scheduled run. A run that only catches up exits within seconds, and a recovery run
        // comes only for expired leases. None of these claims a share from other runs.
        let is_out_of_time = workers.outcomes.had_no_time() && !run.outlasts_others();
        let wants_share = !(is_out_of_time || run.stop_when_caught_up || run.is_recovery_run);

        Situation {
            now,
            me: &context.owner,
            stop_at: context.releases_at(),
            waits_until,
            total: run.total,
            max_shards: workers.limit(),
            sharing,
            waiting,
            wants_share,
            history,
            may_take_over: succession::is_starting(context),
            succession: membership.succession().clone(),
            denials: &claims.denials,
            candidates,
        }
    }
}
