//! Keeps the history that the pure [`plan`] depends on, and assembles its input.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

use super::claims::Claims;
use super::plan::{self, Candidate, Grants, Plan, Situation};
use super::scaling::Scaling;
use super::siblings::Membership;
use super::standby::Standby;
use super::succession;
use super::table::ShardTable;
use super::workers::Workers;
use crate::engine::context::Context;
use crate::engine::failure::FailureTracker;
use crate::engine::timing::{FINISHED_SCAN, PLAN_INTERVAL};
use crate::lease::{OwnerId, StoreError};

/// The planning state of one session.
pub(super) struct Planner {
    started: Instant,
    /// When the last full scan returned, and whether it succeeded and no plan has been made since.
    scanned_at: Instant,
    is_fresh: bool,
    /// For the log only. What fails a run is a row that stays unreadable.
    scan_failures: FailureTracker,
    /// When the finished rows were last scanned.
    pub(super) reviewed_at: Instant,
    /// The other owners in the last full scan, and since when they have been the same.
    owners: BTreeSet<OwnerId>,
    owners_since: Instant,
    pub(super) earliest_plan: Instant,
    pub(super) rng: fastrand::Rng,
    pub(super) scaling: Option<Scaling>,
    pub(super) standby: Standby,
}

impl Planner {
    pub(super) fn new(context: &Arc<Context>, membership: &Membership) -> Self {
        let now = Instant::now();
        Self {
            started: now,
            scanned_at: now,
            is_fresh: false,
            scan_failures: FailureTracker::default(),
            reviewed_at: now,
            owners: BTreeSet::new(),
            owners_since: now,
            earliest_plan: now,
            rng: fastrand::Rng::with_seed(context.run.seed),
            scaling: Scaling::new(context, membership.peers()),
            standby: Standby::new(context),
        }
    }

    pub(super) fn review_at(&self) -> Instant {
        self.reviewed_at + FINISHED_SCAN
    }

    pub(super) fn len(&self) -> usize {
        self.owners.len()
    }

    pub(super) fn note_scan(&mut self, is_full_scan: bool, failure: Option<StoreError>) {
        if is_full_scan {
            self.scanned_at = Instant::now();
            self.is_fresh = failure.is_none();
        }
        match failure {
            None => self.scan_failures = FailureTracker::default(),
            Some(error) if is_full_scan => {
                self.scan_failures.record(error);
                self.scan_failures.log();
            }
            Some(_) => {}
        }
    }

    pub(super) fn plan(
        &mut self,
        context: &Context,
        membership: &Membership,
        shards: &ShardTable,
        workers: &Workers,
        claims: &mut Claims,
    ) -> Plan {
        self.scaling.iter_mut().for_each(|scaling| scaling.check(workers));
        let mut candidates = shards.candidates();
        self.rng.shuffle(&mut candidates);
        let plan = plan::plan(&self.situation(context, membership, workers, claims, &candidates));
        let now = Instant::now();
        self.earliest_plan = now + PLAN_INTERVAL.mul_f64(candidates.len() as f64 / 1_000.0);
        claims.denials.saw(&plan.others);
        membership.succession().note_plan(context, &plan);
        if plan.successor.is_some() {
            self.standby = Standby::No;
        }
        self.scaling.iter_mut().for_each(|scaling| scaling.note_plan(&plan, &candidates));
        if std::mem::take(&mut self.is_fresh) {
            let owners: BTreeSet<_> = plan.others.iter().map(|(owner, _)| owner.clone()).collect();
            claims.note_owners(&owners);
            if owners != self.owners {
                self.owners = owners;
                self.owners_since = now;
            }
        }
        plan
    }

    /// The claims that this run can grant.
    pub(super) fn grants(
        &self,
        context: &Context,
        membership: &Membership,
        shards: &ShardTable,
        workers: &Workers,
        claims: &Claims,
    ) -> Grants {
        let candidates = shards.candidates();
        plan::grants(
            &self.situation(context, membership, workers, claims, &candidates),
            claims.live_owners(),
        )
    }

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
        Situation {
            now,
            me: &context.owner,
            started: now - self.started.elapsed(),
            stop_at: context.releases_at(),
            total: run.total,
            stays: run.is_service() || self.standby.stays(),
            recovers: run.recovers,
            relay: run.relay,
            scale: self.scaling.as_ref().map(|scaling| scaling.scale(candidates)),
            elsewhere: membership.elsewhere(),
            max_shards: workers.limit(),
            looked: now - self.scanned_at.elapsed(),
            fresh: self.is_fresh,
            moved: now - claims.active_at.elapsed(),
            same_since: now - self.owners_since.elapsed(),
            // A recovery run claims nothing from live owners.
            catches_up: run.stop_when_caught_up
                || run.recovers
                || (workers.outcomes.had_no_time() && !run.outlasts_others()),
            is_starting: succession::is_starting(context),
            succession: membership.succession().clone(),
            denials: &claims.denials,
            candidates,
        }
    }
}
