//! A stream is read in spells. An operator's pause ends one, and so does a failure; while the run goes on with
//! other streams the next one begins when the pause is over, or a minute after the failure. It knows no more
//! than the next run would, but for the shards that something is still at work on.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::super::account::StreamReport;
use super::super::company::Membership;
use super::super::pause::{goes_on, paused};
use super::super::plan::{Involvement, View};
use super::super::trouble::LASTING;
use super::patience::patience;
use super::{Coordinator, guarded};
use crate::engine::context::{Context, RunSettings};
use crate::error::problem::Problem;
use crate::lease::{StoreError, StoreErrorKind};
use crate::summary::{Outcome, Reason};
use crate::time::at;

/// A stream that has failed is tried again after this long.
const FAILED_AGAIN: Duration = Duration::from_secs(60);

/// What must be left of a run for one more spell: the next run may have come by then.
const USE: Duration = Duration::from_secs(10);

/// Why a spell ended; or what the stream cannot be read for.
type End = Result<Reason, Problem>;

/// What outlasts a spell.
pub(super) struct Life {
    /// The work as the run gave it: it ends with the run, that of a spell may end earlier.
    given: Arc<Context>,
    pub(super) membership: Membership,
    /// How the last spell ended, until the stream is open again.
    before: Option<End>,
}

impl Life {
    pub(super) fn new(given: Arc<Context>, membership: Membership) -> Self {
        Self { given, membership, before: None }
    }

    /// The work of one spell.
    pub(super) fn spell(&self) -> Arc<Context> {
        let phases = self.given.phases.child();
        Arc::new(Context { phases, ..Context::clone(&self.given) })
    }

    /// The stream is open: what ended the last spell is over.
    pub(super) fn opened(&mut self) {
        if self.before.take().is_some() {
            tracing::info!("the stream is read again");
        }
    }
}

impl RunSettings {
    /// Whether enough is left of the run to begin with a stream again.
    fn has_time(&self) -> bool {
        self.stop_at.is_none_or(|stop_at| Instant::now() + USE <= stop_at)
    }
}

impl Coordinator {
    /// Reads the stream until the run stops or there is nothing to do. Returns with every lease given
    /// back and every task joined, except for a handler that blocks its thread.
    pub(crate) async fn run(mut self) -> StreamReport {
        loop {
            let end = self.read_for_now().await;
            let was_full = self.is_full();
            if !self.rests(&end).await {
                self.shut_down().await;
                return self.report(end, was_full);
            }
            self = self.anew(end);
        }
    }

    /// One spell.
    async fn read_for_now(&mut self) -> End {
        let (context, stop) = (self.context.clone(), self.context.phases.stop.clone());
        let (trouble, work) = (self.trouble.clone(), self.life.membership.work());
        let stops = async {
            tokio::select! {
                () = stop.cancelled() => {}
                () = at(context.run.stop_at) => stop.cancel(),
            }
        };
        let end = tokio::select! {
            // First: what the workers give back at the stop must not be taken again.
            biased;
            () = stops => {
                let before = self.life.before.take().unwrap_or(Ok(Reason::Deadline));
                let is_early = context.run.stop_at.is_none_or(|stop_at| Instant::now() < stop_at);
                trouble.at_the_end(is_early).map_or(before, Err)
            }
            paused = guarded(&context, paused(&context, &trouble)) => paused.map(|()| Reason::Paused),
            end = guarded(&context, self.read()) => end,
            () = patience(&context.run, work) => {
                trouble.at_the_end(false).map_or_else(|| Ok(self.account.reason_to_leave()), Err)
            }
        };
        match &end {
            // Other streams may go on for as long as the run does.
            Err(error) if !stop.is_cancelled() => {
                tracing::error!(%error, "the stream cannot be read");
            }
            Ok(Reason::Paused) => tracing::info!("the stream is paused"),
            _ => {}
        }
        // Only this stream stops: a run that is over has stopped already.
        stop.cancel();
        end
    }

    /// Waits until the stream is to be read again, and says whether it is.
    async fn rests(&mut self, end: &End) -> bool {
        let (given, trouble) = (self.life.given.clone(), self.trouble.clone());
        // A run that only catches up is done with whatever has ended.
        let is_over = matches!(end, Ok(reason) if *reason != Reason::Paused);
        if is_over || given.run.stop_when_caught_up {
            return false;
        }
        let again = async {
            match end {
                // If its row cannot be read for good, the next spell says so.
                Ok(_) => drop(guarded(&given, goes_on(&given, &trouble)).await),
                Err(_) => sleep(FAILED_AGAIN).await,
            }
            if !given.run.has_time() {
                pending::<()>().await;
            }
        };
        let alone = async {
            self.shut_down().await;
            self.life.membership.leave();
            self.life.membership.nobody_is_left().await;
        };
        tokio::select! {
            biased;
            () = given.phases.stop.cancelled() => false,
            () = alone => false,
            () = again => true,
        }
    }

    /// Begins the next spell. A shard that a handler is still at work on since the last one is taken when that
    /// has ended.
    fn anew(self, end: End) -> Self {
        let mut life = self.life;
        life.membership.take();
        life.before = Some(end);
        let mut anew = Self::of(life);
        // What is not answered yet says nothing of the run: the last spell's end does.
        anew.trouble.opened();
        anew.knowledge.go_on_with(self.knowledge);
        anew.life.membership.works(!self.workers.is_empty());
        Self { account: self.account, workers: self.workers, rng: self.rng, ..anew }
    }

    /// Joins every task. A shard that was taken late is given back at once.
    async fn shut_down(&mut self) {
        self.wanted = Vec::new().into_iter();
        let end = self.context.phases.end.clone();
        self.claims.shutdown().await;
        self.listings.shutdown().await;
        while !self.takes.is_empty() || !self.workers.is_empty() {
            tokio::select! {
                biased;
                () = self.event() => {}
                () = end.cancelled(), if !self.takes.is_empty() => self.takes.shutdown().await,
            }
        }
    }

    /// Tells how much it remembers, for whoever suspects that to grow: all that it has lists, maps and sets for.
    pub(super) fn log_size(&self) {
        let owners = self.known.len() + self.owners.0.len() + self.asked.len() + self.denials.len();
        let entries = self.controls.len() + self.account.len() + self.knowledge.len();
        let (stream, shards) = (&self.context.stream, self.knowledge.listed());
        tracing::trace!(target: "leasehold::size", %stream, shards, entries, owners, "what is remembered");
    }

    /// `was_full`: it held all that it may when its end came.
    fn report(mut self, end: End, was_full: bool) -> StreamReport {
        let me = &self.context.owner;
        let now = self.context.store.now();
        self.knowledge.settle(now);
        // Not a success that did nothing, where there was a lease to take.
        let unanswered = self.knowledge.shards_that_are(&Involvement::Taking);
        let mut account = self.account;
        for shard in unanswered {
            let text = "the lease table did not answer in time";
            account.not_taken(shard, StoreError::new(StoreErrorKind::Unavailable, text).into());
        }
        // A run that is full looks at nothing: what it could not take or see before is left to others.
        if was_full {
            account.is_full();
        }
        account.pass_on(|shard| self.knowledge.is_others(shard, now, me));
        // Nor is one look that has failed a failure of the run, which may have been its last by chance.
        let lasting = self.context.run.total.map_or(LASTING, |total| LASTING.min(total / 4));
        let unread = self.knowledge.unread(lasting).filter(|_| !was_full);
        for (shard, problem) in self.knowledge.odd().chain(unread) {
            account.not_taken(shard.clone(), problem.clone());
        }
        // Nobody can take these, nor what comes behind them: a run that ends so has something to tell.
        for (shard, problem) in self.knowledge.missed() {
            account.not_taken(shard, problem);
        }
        for (shard, problem) in self.knowledge.failed(now) {
            account.left_alone(shard, problem);
        }
        let (reason, error) = match end {
            Ok(reason) => (reason, None),
            Err(error) => (Reason::Failed, Some(error)),
        };
        let mut report = account.report(reason, error, self.knowledge.unfinished());
        for left in report.shards.iter_mut().filter(|shard| shard.outcome == Outcome::Left) {
            let row = self.knowledge.seen_of(&left.shard).and_then(View::row);
            left.checkpoint = row.and_then(|row| row.checkpoint.as_ref()).map(ToString::to_string);
            left.behind_ms = self.context.counters.lags.of(&left.shard);
        }
        report
    }
}
