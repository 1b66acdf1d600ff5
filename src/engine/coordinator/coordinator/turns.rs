//! How a coordinator makes a plan of what has happened, and starts what it asks for.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::super::plan::{self, Candidate, Plan, Situation, Step, TAKES};
use super::Coordinator;

/// A plan looks at each shard that may be taken or is held: of a thousand, which all have something to tell,
/// it is made once in this many milliseconds, and not once for each.
const REST_FOR_A_THOUSAND: usize = 50;

impl Coordinator {
    /// Waits for something that tasks have to tell, and takes note of it, and of all else that they have to
    /// tell before the next plan is due.
    pub(super) async fn events(&mut self) {
        self.event().await;
        while timeout_at(self.rested, self.event()).await.is_ok() {}
    }

    /// Plans, and starts what the plan asks for.
    pub(super) fn act(&mut self) -> Step {
        let store_now = self.context.store.now();
        self.denials.judge(&self.context.owner, store_now, |shard| self.knowledge.seen_of(shard));
        let mut candidates = self.knowledge.candidates();
        self.rng.shuffle(&mut candidates);
        let plan = plan::plan(&self.situation(&candidates));
        let shards = candidates.len();
        let Plan { take, claim, next, others, is_others, idle } = plan;
        let now = Instant::now();
        let rest = shards * REST_FOR_A_THOUSAND / 1_000;
        self.rested = now + Duration::from_millis(rest as u64);
        self.denials.saw(&others);
        self.life.membership.plans(is_others, idle && !self.expects_shards());
        if std::mem::take(&mut self.fresh) {
            let owners: BTreeSet<_> = others.into_iter().map(|(owner, _)| owner).collect();
            self.sees(&owners, now);
            if owners != self.owners.0 {
                self.owners = (owners, now);
            }
        }
        if !claim.is_empty() {
            self.moved = now;
        }
        for (shard, holder) in claim {
            self.claim(shard, holder);
        }
        self.wanted = take.into_iter();
        self.take_wanted();
        // A run that only catches up releases shards as it goes, and takes the others itself.
        if !self.context.run.stop_when_caught_up {
            let allowed = self.context.run.max_shards.map_or(usize::MAX, usize::from);
            self.leases.warn_if_limited(shards.min(allowed));
        }
        // What did not fit is planned for as soon as a take has come back.
        if !self.wanted.as_slice().is_empty() { Step::Wait } else { next }
    }

    /// Takes what the last plan chose, as far as there is room.
    pub(super) fn take_wanted(&mut self) {
        while self.takes.len() < TAKES
            && !self.leases.is_full()
            && let Some(shard) = self.wanted.next()
        {
            if !self.knowledge.may_have_reopened_parent(&shard) {
                self.take(shard);
            }
        }
    }

    pub(super) fn situation<'a>(&'a self, candidates: &'a [Candidate<'a>]) -> Situation<'a> {
        let (run, now) = (&self.context.run, self.context.store.now());
        Situation {
            now,
            me: &self.context.owner,
            started: now - self.started.elapsed(),
            stop_at: self.context.releases_at(),
            total: run.total,
            stays: run.stays(),
            relay: run.relay,
            elsewhere: self.life.membership.elsewhere(),
            max_shards: self.max_shards(),
            looked: now - self.looked.elapsed(),
            fresh: self.fresh,
            moved: now - self.moved.elapsed(),
            same_since: now - self.owners.1.elapsed(),
            // A run that goes on for long has time again.
            catches_up: run.stop_when_caught_up
                || (self.account.had_no_time() && !run.outlasts_others()),
            denials: &self.denials,
            candidates,
        }
    }
}
