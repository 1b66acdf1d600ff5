//! Acquires leases, starts a worker for each, and notes how they end.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use tokio::sync::mpsc::UnboundedSender;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use super::acquire::{Acquisition, acquire};
use super::log;
use super::outcomes::Outcomes;
use super::plan::TAKES;
use super::shard::{Eligibility, Ownership};
use super::table::ShardTable;
use crate::engine::capacity::LeaseCount;
use crate::engine::context::Context;
use crate::engine::control::Control;
use crate::engine::held_shard::HeldShard;
use crate::engine::open_stream::OpenStream;
use crate::engine::reader::start::{StartTerms, begin};
use crate::engine::renewal::ClaimSeen;
use crate::engine::timing::{ACQUIRE_RETRY, CLAIM_BACKOFF};
use crate::engine::worker::{ShardReport, Worker};
use crate::lease::{Acquire, FAILED_AGAIN, StoreErrorKind, Taken};
use crate::record::position::OnGap;
use crate::report::problem::{Cause, Problem};
use crate::report::spans;
use crate::report::summary::Outcome;
use crate::source::{CursorFactory, StreamFacts};
use crate::time::{Moment, Timestamp};
use crate::util::panics::catch_panic;

pub(super) enum WorkerEvent {
    Acquired(Arc<str>, Result<Acquisition, Problem>),
    Ended(Box<ShardReport>),
}

/// What a new worker needs of the open stream.
#[derive(Clone)]
struct Attachment {
    stream: Arc<OpenStream>,
    cursors: Arc<dyn CursorFactory>,
    /// Where workers report claims.
    claims: UnboundedSender<ClaimSeen>,
}

/// The acquisitions and workers of one stream.
pub(super) struct Workers {
    context: Arc<Context>,
    /// Set once the stream is open.
    stream: Option<Attachment>,
    started: Instant,
    /// The shards that the last plan chose, and that wait for a free slot.
    queue: std::vec::IntoIter<Arc<str>>,
    acquiring: JoinSet<WorkerEvent>,
    running: JoinSet<WorkerEvent>,
    controls: BTreeMap<Arc<str>, (Control, Arc<HeldShard>)>,
    leases: LeaseCount,
    pub(super) outcomes: Outcomes,
    /// An error that concerns the whole stream.
    pub(super) stream_failure: Option<Problem>,
    /// Whether a shard has been finished since the last full scan began.
    pub(super) has_finished_shard: bool,
}

impl Workers {
    pub(super) fn new(context: Arc<Context>) -> Self {
        let Context { stream, capacity, .. } = &*context;
        Self {
            stream: None,
            started: Instant::now(),
            queue: Vec::new().into_iter(),
            acquiring: JoinSet::new(),
            running: JoinSet::new(),
            controls: BTreeMap::new(),
            leases: LeaseCount::new(capacity),
            outcomes: Outcomes::new(stream.name()),
            stream_failure: None,
            has_finished_shard: false,
            context,
        }
    }

    pub(super) fn attach(&mut self, stream: Arc<OpenStream>, claims: UnboundedSender<ClaimSeen>) {
        let Context { source, read, run, capacity, .. } = &*self.context;
        let cursors = source.cursor_factory(
            &stream.name,
            &read.pages,
            run.total,
            run.stop_when_caught_up,
            capacity.ticks(),
        );
        self.stream = Some(Attachment { stream, cursors, claims });
    }

    /// Takes over the outcomes of the previous session, and its workers that are still ending.
    pub(super) fn inherit(&mut self, previous: Self) {
        self.running = previous.running;
        self.outcomes = previous.outcomes;
    }

    /// The most shards to hold: as configured, and no more than the CPU quota can renew.
    pub(super) fn limit(&self) -> Option<usize> {
        self.context.run.max_shards.map(usize::from).into_iter().chain(self.leases.limit()).min()
    }

    pub(super) fn is_full(&self) -> bool {
        self.limit().is_some_and(|limit| self.running.len() >= limit)
    }

    pub(super) fn is_working(&self) -> bool {
        !self.running.is_empty()
    }

    pub(super) fn is_acquiring(&self) -> bool {
        !self.acquiring.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_working() && !self.is_acquiring()
    }

    /// Since when no record has arrived, if this run holds shards and has nothing to do on any.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        let times: Option<Vec<_>> =
            self.controls.values().map(|(_, shard)| shard.idle_since()).collect();
        times?.into_iter().max().filter(|_| !self.is_acquiring() && self.queue.len() == 0)
    }

    /// The held shards, in order.
    pub(super) fn held(&self) -> impl Iterator<Item = &HeldShard> {
        self.controls.values().map(|(_, shard)| &**shard)
    }

    pub(super) fn len(&self) -> usize {
        self.controls.len() + self.outcomes.len()
    }

    /// Replaces the queue with the `chosen` of so many `readable` shards. Returns whether all could be started.
    pub(super) fn acquire(
        &mut self,
        chosen: Vec<Arc<str>>,
        readable: usize,
        shards: &mut ShardTable,
    ) -> bool {
        self.queue = chosen.into_iter();
        self.start_acquisitions(shards);
        // A run that only catches up releases shards as it goes, and acquires the others itself.
        if !self.context.run.stop_when_caught_up {
            let allowed = self.context.run.max_shards.map_or(usize::MAX, usize::from);
            self.leases.warn_if_limited(readable.min(allowed));
        }
        self.queue.len() == 0
    }

    pub(super) fn clear_queue(&mut self) {
        self.queue = Vec::new().into_iter();
    }

    pub(super) async fn abort_acquisitions(&mut self) {
        self.acquiring.shutdown().await;
    }

    fn start_acquisitions(&mut self, shards: &mut ShardTable) {
        self.leases.set(self.running.len() + self.acquiring.len());
        while self.acquiring.len() < TAKES
            && !self.leases.is_full()
            && let Some(shard) = self.queue.next()
        {
            if shards.may_have_reopened_parent(&shard) {
                continue;
            }
            let seen = shards.begin_acquisition(&shard, &self.context);
            let context = self.context.clone();
            let acquiring = async move {
                let result = acquire(&context, &shard, seen).await;
                WorkerEvent::Acquired(shard, result)
            };
            self.acquiring.spawn(acquiring.in_current_span());
            self.leases.set(self.running.len() + self.acquiring.len());
        }
    }

    /// Answers a claim. Returns whether the shard is being handed over.
    pub(super) fn answer(
        &self,
        ClaimSeen { shard, claim }: ClaimSeen,
        given: bool,
        shards: &mut ShardTable,
    ) -> bool {
        let Some((control, _)) = self.controls.get(&shard) else { return false };
        tracing::info!(event = "shard_claimed", %shard, by = %claim.by, given, "another run has claimed the shard");
        if given {
            control.grant();
            shards.state(&shard).ownership = Ownership::HandingOver(claim.by);
        } else {
            control.deny();
        }
        given
    }

    /// Waits for an acquisition or a worker to end.
    pub(super) async fn next(&mut self) -> WorkerEvent {
        tokio::select! {
            biased;
            Some(Ok(event)) = self.acquiring.join_next() => event,
            Some(Ok(event)) = self.running.join_next() => event,
            else => pending().await,
        }
    }

    /// Applies an event. Returns whether it completes a hand-over to a claimant.
    pub(super) fn apply(&mut self, event: WorkerEvent, shards: &mut ShardTable) -> bool {
        let mut is_handed_over = false;
        match event {
            WorkerEvent::Acquired(
                shard,
                Ok(Acquisition { sent, result: Acquire::Taken(taken), .. }),
            ) => {
                self.start_worker(shard, sent, *taken, shards);
                self.start_acquisitions(shards);
            }
            WorkerEvent::Acquired(
                shard,
                Ok(Acquisition { at, result: Acquire::Held(row), .. }),
            ) => {
                self.context.counters.unread.remove(&shard);
                shards.observe(&shard, at, row.map(|row| *row), &self.context.owner);
                shards.state(&shard).end_acquisition(Ownership::None);
            }
            WorkerEvent::Acquired(shard, Err(problem)) => {
                self.note_failure(&shard, problem, shards)
            }
            WorkerEvent::Ended(report) => is_handed_over = self.note_end(*report, shards),
        }
        self.leases.set(self.running.len() + self.acquiring.len());
        is_handed_over
    }

    fn note_failure(&mut self, shard: &Arc<str>, problem: Problem, shards: &mut ShardTable) {
        let store_error =
            if let Cause::Store(error) = problem.cause() { Some(error) } else { None };
        let is_transient = store_error.is_some_and(|error| error.is_transient());
        tracing::warn!(event = "acquire_failed", %shard, error = %problem, "failed to acquire lease");
        if store_error.is_some_and(|error| error.kind() == StoreErrorKind::Table) {
            // No shard can be acquired.
            self.stream_failure.get_or_insert_with(|| problem.clone());
        }
        let state = shards.state(shard);
        let now = Instant::now();
        let delay = if is_transient { ACQUIRE_RETRY } else { FAILED_AGAIN };
        state.ownership = Ownership::None;
        state.forget_row();
        state.defer(Eligibility::backoff(self.context.store.now() + delay));
        // One transient failure that leaves no time for a retry is left to the next run.
        let is_last = self.context.run.stop_at.is_some_and(|stop_at| stop_at <= now + delay);
        let is_first = state.acquire_failure.problem().is_none() && now > self.started + delay;
        if !(is_transient && is_first && is_last) {
            state.acquire_failure.record(problem);
        }
    }

    fn start_worker(
        &mut self,
        id: Arc<str>,
        sent: Moment,
        mut taken: Taken,
        shards: &mut ShardTable,
    ) {
        let Some(Attachment { stream, cursors, claims }) = self.stream.clone() else { return };
        let context = self.context.clone();
        let state = shards.state(&id);
        taken.had_expired |= std::mem::take(&mut state.from_expired);
        state.end_acquisition(Ownership::Held);
        let terms = StartTerms {
            start_at: context.read.start_at,
            until: context.read.until,
            deaggregate: context.deaggregate,
            opened_at: stream.opened_at,
            created_at: stream.row().created_at,
            retention: stream.retention(),
            is_young: shards.is_young(&id, context.store.now()),
            reset_at: taken.lease.inherited.reset_at,
            has_finished_parent: shards.has_finished_parent(&id),
            lost_parent: shards
                .lost_parent(&context, &id)
                .filter(|_| context.read.on_gap == OnGap::Fail),
            now: stream.now(None),
            profile: context.source.catalog.profile(&context.stream),
        };
        let start = begin(&taken.row, shards.inherited(&id), &terms);
        context.counters.took(&id);
        if let Some(start) = &start {
            log::acquired(&context, &id, start, &taken, shards.row(&id));
        }
        let control = Control::new(&context.phases.stop);

        let worker = Worker {
            context,
            cursors,
            stream,
            id: id.clone(),
            hash_range: shards.listing(&id).and_then(|shard| shard.hash_range),
            is_closed: shards.listing(&id).is_some_and(|shard| shard.closed),
            parked: shards.parked(&id, &taken.row),
            taken,
            sent,
            start,
            control,
            claims,
        };
        self.spawn(worker);
    }

    fn spawn(&mut self, worker: Worker) {
        let id = worker.id.clone();
        let shard = Arc::new(worker.held_shard());
        self.controls.insert(id.clone(), (worker.control.clone(), shard.clone()));
        let span = spans::shard(&id);
        self.running.spawn(async move {
            let work = catch_panic("the work on the shard", worker.work(shard));
            let report = work.instrument(span.clone()).await;
            let report = report.unwrap_or_else(|panicked| ShardReport::failed(id, panicked.into()));
            spans::end_shard(&span, report.outcome, report.records);
            WorkerEvent::Ended(Box::new(report))
        });
    }

    /// Returns whether the shard went to a claimant.
    fn note_end(&mut self, report: ShardReport, shards: &mut ShardTable) -> bool {
        let context = &self.context;
        let shard = &report.shard;
        context.counters.ended.add(1);
        context.counters.lost.add((report.outcome == Outcome::Lost || report.row_deleted).into());
        log::ended(context, &report);
        if report.is_of_stream {
            self.stream_failure = self.stream_failure.take().or_else(|| report.error.clone());
        }
        self.has_finished_shard |= report.outcome == Outcome::Finished;
        self.controls.remove(shard);
        let now = context.store.now();
        match &report.row {
            Some(row) => shards.observe(shard, now, Some(row.clone()), &context.owner),
            None => shards.state(shard).forget_row(),
        }
        let state = shards.state(shard);
        let is_handed_over =
            matches!(std::mem::take(&mut state.ownership), Ownership::HandingOver(_));
        state.held_at = Some(now);
        state.defer(eligibility_after(&report, is_handed_over, context, now));
        // A deleted row or a blocked thread is not the claimant's to report.
        let is_passed_on = is_handed_over && !report.row_deleted && !report.stuck;
        self.outcomes.add(report, is_passed_on);
        is_handed_over
    }
}

/// When this run may acquire a shard again after its worker has ended.
fn eligibility_after(
    report: &ShardReport,
    is_handed_over: bool,
    context: &Context,
    now: Timestamp,
) -> Eligibility {
    match report.outcome {
        _ if report.row_deleted => Eligibility::RowDeleted { at: now },
        _ if is_handed_over => Eligibility::HandedOver { until: now + CLAIM_BACKOFF.max },
        // The cause may be fixed meanwhile.
        Outcome::Failed if !context.run.stop_when_caught_up && !report.had_no_time => {
            let stored = report.row.as_ref().and_then(|row| row.rests_until(now));
            Eligibility::backoff(stored.unwrap_or(now + FAILED_AGAIN))
        }
        Outcome::Finished | Outcome::Lost | Outcome::Left => Eligibility::Ready,
        _ if report.was_asked => Eligibility::Ready,
        _ if context.run.outlasts_others() => Eligibility::backoff(now + FAILED_AGAIN),
        Outcome::Released | Outcome::Failed => Eligibility::DoneForRun,
    }
}
