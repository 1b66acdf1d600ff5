//! The coordinator of one stream: decides which shards this run reads, and starts a worker for each.
//!
//! | Part | Job |
//! |---|---|
//! | [`supervisor`] | Starts a new session after a pause or a failure. |
//! | [`Coordinator`] | The event loop of one session. |
//! | [`table`], [`shard`] | What is known of each shard, and which may be read. |
//! | [`discovery`], [`listing`] | When to list the shards. |
//! | [`planner`], [`plan`] | What to acquire, claim and scan next. |
//! | [`scaling`], [`standby`] | Whether this run needs help, and whether it stays in reserve. |
//! | [`succession`] | Whether it replaces an earlier deployment, or is replaced. |
//! | [`workers`], [`claims`] | Carry out the plan. |
//! | [`outcomes`], [`consumption`] | What to report, and what to record in the stream's row. |

mod acquire;
mod calls;
mod claims;
mod consumption;
mod discovery;
mod listing;
mod log;
pub(crate) mod opening;
mod outcomes;
mod pause;
mod plan;
mod planner;
mod scaling;
mod scan;
mod shard;
mod siblings;
mod standby;
mod succession;
mod supervisor;
mod table;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use self::calls::{Call, StreamCalls};
use self::claims::Claims;
use self::consumption::PendingEntry;
use self::discovery::Discovery;
pub(crate) use self::outcomes::StreamReport;
use self::plan::{Grants, ScanScope, Step};
use self::planner::Planner;
pub(crate) use self::siblings::{Membership, SiblingStreams};
use self::standby::Standby;
pub(crate) use self::supervisor::supervise;
use self::table::ShardTable;
use self::workers::Workers;
use super::context::Context;
use super::open_stream::OpenStream;
use super::timing::{IDLE_CHECK, LONGEST_RUN, ROW_READ_BACKOFF};
use crate::lease::{OPERATOR_PREFIX, StoreError};
use crate::report::problem::Problem;
use crate::report::summary::Reason;
use crate::source::StreamFacts;
use crate::util::panics::catch_panic;

/// Turns a panic in work for the whole stream into an error.
async fn guarded<T>(
    context: &Context,
    work: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    let stream = &context.stream;
    let culprits =
        format!("leasehold itself, the source or a clock, at work on the stream {stream},");
    catch_panic(culprits, work).await?
}

/// One session: the time for which a stream is read without a pause or a failure.
struct Coordinator<'a> {
    /// Its `phases.stop` ends this session only.
    context: Arc<Context>,
    calls: Arc<StreamCalls>,
    membership: &'a Membership,
    shards: ShardTable,
    workers: Workers,
    discovery: Discovery,
    claims: Claims,
    planner: Planner,
    entry: Option<PendingEntry>,
}

impl Coordinator<'_> {
    /// Opens the stream, lists its shards and reads their rows. Returns `None` if the stream is paused.
    async fn open(&mut self) -> Result<Option<Arc<OpenStream>>, Problem> {
        let context = self.context.clone();
        let calls = self.calls.clone();
        let stream = Arc::new(self.beside(opening::open(&context, &calls)).await?);
        self.shards.attach(stream.clone());
        self.workers.attach(stream.clone(), self.claims.sender());
        while !self.discovery.has_listed() {
            self.list_if_due(&stream);
            self.event().await;
            self.check()?;
        }
        let read = || pause::read_paused(&context);
        let read = calls.retry(Call::READ_STREAM_ROW, read, StoreError::is_transient);
        let (is_paused, row) = self.beside(read).await?;
        if is_paused {
            return Ok(None);
        }
        self.entry = PendingEntry::new(&context, row);
        self.scan(&stream, ScanScope::All).await?;
        calls.end_opening();
        Ok(Some(stream))
    }

    /// Plans and acts until there is nothing left to do. Cancel-safe: all writes are made by tasks.
    async fn coordinate(&mut self, stream: &Arc<OpenStream>) -> Result<Reason, Problem> {
        loop {
            self.check()?;
            let sibling_news = self.membership.news();
            let now = self.context.store.now();
            self.shards.settle(now);
            let parents = self.shards.parents_to_read(now);
            if !parents.is_empty() {
                self.scan(stream, ScanScope::Rows(parents)).await?;
            }
            if self.claims.has_unanswered() {
                self.scan(stream, ScanScope::All).await?;
                self.answer_claims();
            }
            if self.record_consumption().await {
                continue;
            }
            let list_at = self.list_if_due(stream);
            if self.workers.is_idle() && self.shards.is_bounded_read_done() {
                let until = self.context.read.until.unwrap_or_default();
                tracing::info!(event = "window_finished", %until, "all records that arrived before this time are done");
                return Ok(Reason::Finished);
            }
            let (step, has_nothing_to_do) = self.act();
            if self.update_standby(has_nothing_to_do).await {
                continue;
            }
            // After the plan, which may have found a shard to acquire.
            if self.is_idle(stream) {
                return Ok(Reason::Idle);
            }
            let (wait, scope) = match step {
                Step::Leave if self.is_superseded() => return Ok(Reason::Superseded),
                // Another run may have finished the other parent of a merged shard at the same moment.
                Step::Leave if self.workers.has_finished_shard => {
                    (Duration::ZERO, Some(ScanScope::All))
                }
                Step::Leave if !self.expects_shards() => {
                    return Ok(self.workers.outcomes.reason_to_leave());
                }
                Step::Leave | Step::Wait => (LONGEST_RUN, None),
                Step::Scan(at, scope) => (at.since(self.context.store.now()), Some(scope)),
            };
            let wake_at = list_at.into_iter().chain(self.next_check()).min();
            if let Some(scope) = self.wait(wait, scope, wake_at, sibling_news).await {
                self.scan(stream, scope).await?;
            }
        }
    }

    /// Waits for a reason to plan again, or for `time`. Returns the rows that are then due for a scan.
    async fn wait(
        &mut self,
        time: Duration,
        scope: Option<ScanScope>,
        wake_at: Option<Instant>,
        sibling_news: impl Future<Output = ()>,
    ) -> Option<ScanScope> {
        let relays = self.context.run.relay.is_some();
        let waits_for_parent = self.shards.waits_for_a_parent();
        let plan_at = self.planner.earliest_plan;
        let review_at = self.planner.review_at();
        let events = async {
            self.event().await;
            while timeout_at(plan_at, self.event()).await.is_ok() {}
        };
        tokio::select! {
            biased;
            () = events => None,
            () = crate::time::at(wake_at) => None,
            () = sibling_news, if relays => None,
            () = sleep(ROW_READ_BACKOFF.max), if waits_for_parent => None,
            () = sleep_until(review_at) => {
                self.planner.reviewed_at = Instant::now();
                let finished = self.shards.finished();
                (!finished.is_empty() && !self.workers.is_full()).then_some(ScanScope::Rows(finished))
            }
            () = sleep(time) => scope,
        }
    }

    fn is_superseded(&self) -> bool {
        self.membership.succession().successor.is_some()
    }

    /// Whether the stream has been silent for long enough to end the run.
    fn is_idle(&self, stream: &OpenStream) -> bool {
        let Some(silence) = self.context.run.idle_exit else { return false };
        let is_silent = |since| stream.now(None).since(since) >= silence;
        self.workers.idle_since().is_some_and(is_silent) && !self.expects_shards()
    }

    /// When to check next for silence or strain, or to renew the standby's claim.
    fn next_check(&self) -> Option<Instant> {
        let silence = self.context.run.idle_exit.map(|_| Instant::now() + IDLE_CHECK);
        let strain = self.planner.scaling.as_ref().filter(|_| self.workers.is_working());
        let strain = strain.map(|scaling| scaling.check_at);
        [silence, strain, self.planner.standby.renew_at()].into_iter().flatten().min()
    }

    /// Applies to be the permanent standby, or stays it until the run has work. Returns whether to plan again.
    async fn update_standby(&mut self, has_nothing_to_do: bool) -> bool {
        let context = self.context.clone();
        let before = self.planner.standby;
        let works = self.workers.is_working() || self.membership.elsewhere().works;
        let is_due = match before {
            Standby::Unasked => has_nothing_to_do && !works,
            _ if before.stays() && works => {
                self.planner.standby = Standby::Unasked;
                false
            }
            _ => before.renew_at().is_some_and(|at| at <= Instant::now()),
        };
        if is_due {
            self.planner.standby = self.beside(before.claim(&context)).await;
        }
        self.membership.stands_by(self.planner.standby.stays());
        is_due
    }

    /// Records how the stream is consumed, once the run has held a lease. Returns whether to plan again.
    async fn record_consumption(&mut self) -> bool {
        let context = self.context.clone();
        let has_held = context.counters.max_held.get() > 0;
        let Some(entry) = self.entry.take_if(|entry| has_held && entry.is_due()) else {
            return false;
        };
        self.entry = self.beside(entry.record(&context)).await;
        true
    }

    /// Makes a plan and starts what it asks for. Returns the next step, and whether there is nothing to wait for.
    fn act(&mut self) -> (Step, bool) {
        self.claims.read_answers(&self.context, &self.shards);
        let plan = self.planner.plan(
            &self.context,
            self.membership,
            &self.shards,
            &self.workers,
            &mut self.claims,
        );
        let has_nothing_to_do = plan.idle && !self.expects_shards();
        self.membership.plans(plan.is_others, has_nothing_to_do);
        for (shard, holder) in plan.claim {
            self.claims.send(&self.context, &mut self.shards, shard, holder);
        }
        // What cannot be started at once is planned again when an acquisition returns.
        let has_started_all = self.workers.acquire(plan.take, plan.shards, &mut self.shards);
        (if has_started_all { plan.next } else { Step::Wait }, has_nothing_to_do)
    }

    /// Grants or denies the pending claims. It follows a full scan, since a full run's view is stale.
    fn answer_claims(&mut self) {
        let Grants { count: mut spare, to } = self.planner.grants(
            &self.context,
            self.membership,
            &self.shards,
            &self.workers,
            &self.claims,
        );
        for seen in self.claims.take_unanswered() {
            let by = &seen.claim.by;
            let grants = (spare > 0 && to.as_ref().is_none_or(|to| to.contains(by)))
                || by.as_str().starts_with(OPERATOR_PREFIX)
                || by.supersedes(&self.context.owner);
            spare =
                spare.saturating_sub(self.workers.answer(seen, grants, &mut self.shards).into());
        }
    }

    fn list_if_due(&mut self, stream: &Arc<OpenStream>) -> Option<Instant> {
        let Self { context, calls, shards, planner, .. } = self;
        self.discovery.list_if_due(context, calls, stream, shards, &mut planner.rng)
    }

    /// Whether more shards are about to be listed, or to become readable.
    fn expects_shards(&self) -> bool {
        self.discovery.expects_shards(&self.shards) || self.shards.waits_for_a_parent()
    }

    /// Fails if a task has found that the whole stream cannot be read.
    fn check(&mut self) -> Result<(), Problem> {
        self.discovery.failure.take().or(self.workers.stream_failure.take()).map_or(Ok(()), Err)
    }

    async fn scan(&mut self, stream: &OpenStream, scope: ScanScope) -> Result<(), Problem> {
        let context = self.context.clone();
        let is_full_scan = scope == ScanScope::All;
        self.workers.has_finished_shard &= !is_full_scan;
        let ids = match scope {
            ScanScope::All => self.shards.unfinished_of_others(),
            ScanScope::Rows(ids) => ids,
        };
        self.calls.begin(Call::READ_ROWS);
        let scan = self.beside(scan::read(&context, ids)).await?;
        let rows = scan.rows.len();
        let is_complete = scan.failure.is_none();
        self.planner.note_scan(is_full_scan, scan.failure.clone());
        self.shards.apply(&context, scan);
        // Now, because the other owners may have released their shards by the end of this run.
        let now = context.store.now();
        self.workers.outcomes.pass_on(|shard| self.shards.is_others(shard, now, &context.owner));
        if is_full_scan && is_complete {
            tracing::debug!(rows, "scanned all rows");
            context.counters.unread.found(self.shards.without_reader(
                &context.run,
                stream.opened_at,
                now,
            ));
        }
        Ok(())
    }

    /// Waits for one task to finish or report, and applies its result.
    async fn event(&mut self) {
        tokio::select! {
            biased;
            event = self.workers.next() => {
                if self.workers.apply(event, &mut self.shards) {
                    self.claims.note_activity();
                }
            }
            event = self.claims.next() => self.claims.apply(event, &self.context, &mut self.shards),
            listing = self.discovery.next() => {
                if let Some((shards, sent)) = listing {
                    self.shards.update_listing(&self.context, shards, sent);
                    self.workers.outcomes.retain(|shard| self.shards.is_known(shard));
                    self.log_size();
                }
            }
        }
        self.membership.works(self.workers.is_working());
    }

    /// Waits for `call`, and applies events meanwhile: a new lease must not wait for its worker behind a slow call.
    async fn beside<T>(&mut self, call: impl Future<Output = T>) -> T {
        tokio::pin!(call);
        loop {
            tokio::select! {
                biased;
                () = self.event() => {}
                value = &mut call => return value,
            }
        }
    }

    /// Joins every task. A shard whose acquisition returns now is released at once.
    async fn shut_down(&mut self) {
        let end = self.context.phases.end.clone();
        self.workers.clear_queue();
        self.claims.shut_down().await;
        self.discovery.shut_down().await;
        while !self.workers.is_idle() {
            let is_acquiring = self.workers.is_acquiring();
            tokio::select! {
                biased;
                () = self.event() => {}
                () = end.cancelled(), if is_acquiring => self.workers.abort_acquisitions().await,
            }
        }
    }

    /// Logs the size of all collections, for tests that a service's memory is bounded.
    fn log_size(&self) {
        let shards = self.shards.listed();
        let owners = self.claims.len() + self.planner.len();
        let entries = self.workers.len() + self.shards.len();
        tracing::trace!(target: "leasehold::size", stream = %self.context.stream, shards, entries, owners, "state size");
    }
}
