//! The worker of one shard: everything between its take and its release.

mod ended;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

pub(crate) use self::ended::ShardReport;
use self::ended::{WorkEnd, report};
use crate::counters::Counter;
use crate::engine::context::{Context, Phases};
use crate::engine::processor::batcher::Batcher;
use crate::engine::processor::gate::Gate;
use crate::engine::processor::lanes::Lanes;
use crate::engine::processor::processor::{Foresight, Front, ProcessEnd, Processor};
use crate::engine::reader::opened::OpenStream;
use crate::engine::reader::reader::{ReadEnd, Reader};
use crate::engine::reader::start::Beginning;
use crate::engine::renewal::keeper::{ClaimSeen, Fate, Keeper, LeaseEnd, Order};
use crate::engine::renewal::tenure::Tenure;
use crate::engine::renewal::watermark::Watermark;
use crate::error::problem::{Cause, Problem};
use crate::lease::{Attempts, FAILED_AGAIN, Progress, ShardFailure, Taken};
use crate::panics::{Panicked, catch_panic};
use crate::record::HashRange;
use crate::stream::Consumer;
use crate::time::{Moment, at};
use crate::words::{ONE_NAME, cut};

/// How long a cancelled processor may take to be joined, if its thread is not blocked.
const LAST_JOIN: Duration = Duration::from_millis(100);

/// What is told of a shard whose handler was not at work, and could not be ended either.
const NO_THREAD: &str = "the handlers of other shards block all threads that handlers are called on, so that \
     this shard's had none; what was not handled is left for the next run";

/// What a coordinator may ask of a worker that answers a claim.
#[derive(Clone, Debug)]
pub(crate) struct Control {
    /// Ends the reading of this shard alone, or with the run.
    stop: CancellationToken,
    keep: Arc<Notify>,
}

impl Control {
    pub(crate) fn new(stop: &CancellationToken) -> Self {
        Self { stop: stop.child_token(), keep: Arc::default() }
    }

    /// Finish the batch, and give the shard back.
    pub(crate) fn give(&self) {
        self.stop.cancel();
    }

    /// Remove the claim at once.
    pub(crate) fn keep(&self) {
        self.keep.notify_one();
    }
}

/// A shard that was taken.
pub(crate) struct Worker {
    pub(crate) context: Arc<Context>,
    pub(crate) stream: Arc<dyn Consumer>,
    pub(crate) shard: Arc<str>,
    pub(crate) opened: OpenStream,
    /// The partition keys that are parked, by its row or its parents'.
    pub(crate) parked: BTreeSet<String>,
    /// Which records the shard takes, if the listing told.
    pub(crate) hash_range: Option<HashRange>,
    /// Whether the listing showed it closed.
    pub(crate) is_closed: bool,
    pub(crate) taken: Taken,
    /// When the acquire was sent: the lease counts from here.
    pub(crate) sent: Moment,
    /// Where to begin; `None` if the shard is done.
    pub(crate) beginning: Option<Beginning>,
    pub(crate) control: Control,
    pub(crate) claims: mpsc::UnboundedSender<ClaimSeen>,
}

impl Worker {
    /// Reads, handles, renews and, in the end, gives the shard back.
    pub(crate) async fn work(self) -> ShardReport {
        let since = self.beginning.as_ref().and_then(|beginning| beginning.since);
        let progress = self.beginning.as_ref().map(|beginning| beginning.progress.clone());
        let mut progress = progress.unwrap_or_else(|| self.taken.row.progress());
        let has_lived = self.taken.was_own && !self.taken.had_expired;
        if let Some(attempts) = progress.attempts.as_mut().filter(|_| has_lived) {
            // Nobody has died of the last call: the lease was lost under it. If none was counted, one death is
            // forgotten, and another follows.
            attempts.unended = attempts.unended.saturating_sub(1);
        }
        let tenure = Arc::new(Tenure::new(
            self.context.clock.clone(),
            self.sent,
            &self.context.phases.cancel,
            Watermark::opened(since, progress.clone(), self.parked.clone()),
        ));
        let (order, keeper) = self.keep(tenure.clone());
        let Some(beginning) = self.beginning.clone() else {
            let ending = hand_back(order, Order::HandBack, keeper).await;
            return report(self.shard, None, WorkEnd::default(), ending);
        };
        let from = Some(beginning.origin);
        let done = self.read_and_handle(&tenure, beginning, progress).await;
        self.note(&tenure, &done);
        let what = if done.processed.is_none() { Order::Abandon } else { Order::HandBack };
        let ending = hand_back(order, what, keeper).await;
        let was_asked = self.control.stop.is_cancelled();
        let report = report(self.shard, from, done, ending);
        // A stream that stopped meanwhile may be read again by now: it knows what was wrong with it.
        let is_of_stream = report.is_of_stream && !self.context.phases.stop.is_cancelled();
        ShardReport { was_asked, is_of_stream, ..report }
    }

    /// Has the lease renewed from now on, until the keeper is told what to do with it.
    fn keep(&self, tenure: Arc<Tenure>) -> (oneshot::Sender<Order>, Keeping) {
        let (order, orders) = oneshot::channel();
        let keeper = Keeper {
            store: self.context.store.clone(),
            clock: self.context.clock.clone(),
            tenure,
            lease: self.taken.lease.clone(),
            end: self.context.phases.end.clone(),
            shard: self.shard.clone(),
            giving: self.control.stop.clone(),
            keep: self.control.keep.clone(),
            claims: self.claims.clone(),
            counters: self.context.counters.clone(),
            capacity: self.context.capacity.clone(),
            claim: None,
        };
        // A run that is dropped takes all of its tasks with it: nothing goes on without its keeper.
        let keeping = catch_panic("leasehold itself, or the clock,", keeper.keep(orders));
        (order, AbortOnDropHandle::new(tokio::spawn(keeping.in_current_span())))
    }

    /// Reads the shard and has it handled, until one of both ends.
    async fn read_and_handle(
        &self,
        tenure: &Arc<Tenure>,
        beginning: Beginning,
        progress: Progress,
    ) -> WorkEnd {
        let context = &self.context;
        let has_failed = progress.attempts.is_some_and(|attempts| attempts.size.is_some());
        // A lane that ends before its time ends the others, and the reading.
        let stop = self.control.stop.child_token();
        let a_batch = u32::try_from(context.read.batch_size).unwrap_or(u32::MAX);
        let (lanes, ends) = Lanes::new(context.read.lanes);
        let mut foresight = self.foresight(progress.attempts.unwrap_or_default(), &lanes, a_batch);
        // What is behind a record that fails again would be done once more by each run.
        let mut alone = (has_failed && foresight.is_none()).then(|| lanes.one_by_one(a_batch));
        let (gate, records) = (Arc::new(Gate::default()), Arc::new(Counter::default()));
        let front = Arc::new(Front::default());
        let mut processor = |lane| Processor {
            context: context.clone(),
            tenure: tenure.clone(),
            shard: self.shard.clone(),
            stream_arn: self.opened.arn.clone(),
            stop: stop.clone(),
            batcher: Batcher::new(lane, context),
            // The first lane's.
            foresight: foresight.take(),
            alone: alone.take(),
            front: front.clone(),
            records: records.clone(),
        };
        // Dropped with the worker, the set takes its tasks with it.
        let mut processors = JoinSet::new();
        for lane in ends {
            let processing = processing(gate.clone(), processor(lane)).in_current_span();
            processors.spawn_on(processing, &context.handlers);
        }
        let reader = Reader {
            context: context.clone(),
            stream: self.stream.clone(),
            tenure: tenure.clone(),
            shard: self.shard.clone(),
            stop: stop.clone(),
            lanes,
            opened: self.opened.clone(),
            partial: progress.partial,
            hash_range: self.hash_range,
            is_closed: self.is_closed,
        };
        let done = run(context, reader, beginning, processors, &gate, stop).await;
        WorkEnd { records: records.get(), ..done }
    }

    /// Suspects what follows, if the earlier owner may have died of a record. Which, is found one batch after the other.
    fn foresight(&self, tried: Attempts, lanes: &Lanes, a_batch: u32) -> Option<Foresight> {
        let Taken { had_expired, row, .. } = &self.taken;
        let was_suspect = || row.progress().attempts.is_some_and(|attempts| attempts.unended > 0);
        if !*had_expired && !was_suspect() {
            return None;
        }
        let policy = &self.context.read.failure;
        // Without a limit nothing is given up, and it is enough that the others get on.
        let (lanes_before, a_page) = match policy.retries {
            None => (1, a_batch),
            Some(_) => (self.context.read.lanes.get(), a_batch.saturating_mul(10)),
        };
        // What has killed more than one process is held back instead.
        let is_first = tried.unended < 2 && policy.may_have_killed(tried);
        let first = is_first.then(|| self.context.suspects.first());
        Some(Foresight::new(lanes_before, lanes.one_by_one(a_page), first))
    }

    /// Notes what the row is to say beyond what is done.
    fn note(&self, tenure: &Tenure, done: &WorkEnd) {
        if done.finished() && !tenure.is_lost() {
            tenure.finish();
        }
        if let Some(window) = self.context.read.window().filter(|_| done.read_until()) {
            let goes_on = matches!(done.read_end(), Some(ReadEnd::Until { goes_on: true }));
            tenure.has_read(window, goes_on);
        }
        // Where the run stops, gives the shard to a claimant, or has no time left for it, somebody goes on
        // with it at once.
        let is_left = self.control.stop.is_cancelled() || done.had_no_time();
        if let (Some(why), false) = (done.of_the_shard(), is_left) {
            let again_at = self.context.store.now() + FAILED_AGAIN;
            tenure.failed(ShardFailure { why: cut(why.text(), 2 * ONE_NAME), again_at });
        }
    }
}

/// A keeper at work, and what became of its lease.
type Keeping = AbortOnDropHandle<Result<LeaseEnd, Panicked>>;

/// Processes one lane as long as the gate is open.
async fn processing(gate: Arc<Gate>, processor: Processor) -> ProcessEnd {
    // Neither a handler's call nor a destination's comes here.
    let whose = "leasehold itself, the clock, or what the handler says of itself,";
    match gate.admit(catch_panic(whose, processor.process())).await {
        Some(processed) => processed.unwrap_or_else(|panicked| ProcessEnd::Failed(panicked.into())),
        None => ProcessEnd::Stopped,
    }
}

fn without_a_thread() -> ProcessEnd {
    ProcessEnd::Failed(Problem::new(Cause::StuckThread, NO_THREAD))
}

/// Runs the reader and the processors to their ends.
async fn run(
    context: &Context,
    reader: Reader,
    beginning: Beginning,
    mut processors: JoinSet<ProcessEnd>,
    gate: &Gate,
    stop: CancellationToken,
) -> WorkEnd {
    let mut all = Some(ProcessEnd::Drained);
    let whose =
        "leasehold itself, the stream's source, the clock, or what the handler says of itself,";
    let mut reading = std::pin::pin!(catch_panic(whose, reader.read(beginning)));
    let mut read = None;
    let Phases { shut, end, .. } = &context.phases;
    let mut was_asked = false;
    let mut last_call = None;
    while read.is_none() || !processors.is_empty() {
        tokio::select! {
            biased;
            Some(joined) = processors.join_next() => {
                let one = joined.unwrap_or_else(|error| {
                    ProcessEnd::Failed(Panicked::ended("a processor of the shard", &error).into())
                });
                // It is of no use to read what nobody handles.
                if one != ProcessEnd::Drained {
                    stop.cancel();
                }
                all = all.map(|all| all.or_worse(one));
            }
            done = &mut reading, if read.is_none() => read = Some(done),
            () = shut.cancelled(), if !was_asked => {
                was_asked = true;
                if !processors.is_empty() && gate.shut_if_nobody_is_inside() {
                    processors.detach_all();
                    all = Some(without_a_thread());
                }
            }
            () = end.cancelled(), if last_call.is_none() => {
                processors.abort_all();
                last_call = Some(Instant::now() + LAST_JOIN);
            }
            // One that cannot be cancelled blocks its thread.
            () = at(last_call) => {
                if !processors.is_empty() {
                    all = Some(without_a_thread()).filter(|_| !gate.shut());
                    processors.detach_all();
                }
                last_call = Some(Instant::now() + LAST_JOIN);
            }
        }
    }
    WorkEnd { read, processed: all, records: 0 }
}

async fn hand_back(order: oneshot::Sender<Order>, what: Order, keeper: Keeping) -> LeaseEnd {
    // The keeper may have ended by itself: the lease is lost then, and it says so.
    let _ = order.send(what);
    let kept = keeper.await.map_err(|error| Panicked::ended("the keeper of the lease", &error));
    kept.flatten().unwrap_or_else(|panicked| {
        let error = Some(panicked.into());
        LeaseEnd { fate: Fate::Left, checkpoint: None, row: None, error }
    })
}
