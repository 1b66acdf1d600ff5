//! What everything that works on one stream in one run has in common.

use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::counters::Counters;
use crate::engine::budget::Budget;
use crate::engine::capacity::Capacity;
use crate::engine::suspects::Suspects;
use crate::handler::ErasedHandler;
use crate::lease::{LeaseKey, LeaseStore, OwnerId};
use crate::run::{Ends, Run};
use crate::stream::{Source, StreamName};
use crate::subscription::ReadSettings;
use crate::time::{SCHEDULED, SharedClock, Timestamp};

/// The end of a run, step by step. Each is a child of the run's own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Phases {
    /// Stop reading and taking; let running handler calls finish.
    pub(crate) stop: CancellationToken,
    /// Cancel handler calls that still run; checkpoint and release.
    pub(crate) cancel: CancellationToken,
    /// Shut out the processors that no thread was left for: there is still time to release.
    pub(crate) shut: CancellationToken,
    /// Give up on what has not ended by now: the run returns.
    pub(crate) end: CancellationToken,
    /// When `cancel` comes: known when the run stops, which may be before its time.
    pub(crate) cancel_at: Arc<OnceLock<Instant>>,
}

impl Phases {
    /// The same end, which one stream may come to earlier by itself.
    pub(crate) fn child(&self) -> Self {
        Self {
            stop: self.stop.child_token(),
            cancel: self.cancel.child_token(),
            shut: self.shut.child_token(),
            end: self.end.child_token(),
            cancel_at: self.cancel_at.clone(),
        }
    }
}

/// How one run behaves.
#[derive(Clone, Debug)]
pub(crate) struct RunSettings {
    /// When it began.
    pub(crate) began: Instant,
    pub(crate) max_shards: Option<NonZeroUsize>,
    pub(crate) relay: Option<Duration>,
    pub(crate) stop_when_caught_up: bool,
    /// How long the run was going to last, when it began; `None`: it has no end.
    pub(crate) total: Option<Duration>,
    /// How long runs last that may go on with what this one leaves; `None`: they have no end.
    pub(crate) usual: Option<Duration>,
    /// When it stops reading this stream, and gives its shards back.
    pub(crate) stop_at: Option<Instant>,
    /// When running handler calls are cancelled.
    pub(crate) cancel_at: Option<Instant>,
    /// The seed of everything that is left to chance.
    pub(crate) seed: u64,
}

impl RunSettings {
    /// Those of a run that begins now, and ends so if it has an end.
    pub(crate) fn new(run: &Run, ends: Option<&Ends>) -> Self {
        let now = Instant::now();
        let total = ends.map(|ends| ends.deadline.saturating_duration_since(now));
        Self {
            began: now,
            max_shards: run.max_shards,
            relay: run.relay,
            stop_when_caught_up: run.stop_when_caught_up,
            total,
            usual: total.map(|total| total.max(run.usual.unwrap_or_default())),
            stop_at: ends.map(|ends| ends.stop),
            cancel_at: ends.map(|ends| ends.cancel),
            seed: run.seed.unwrap_or(fastrand::u64(..)),
        }
    }

    /// The run for a stream whose handler's calls need so much time, if that is known: where none may begin any
    /// more, a shard is of use to others alone, and is given back then, as announced. For a call that needs
    /// more than half of the run there may never be time: that has to show.
    pub(crate) fn with_calls(mut self, call: Option<Duration>) -> Self {
        let is_short = |call: &Duration| self.total.is_some_and(|total| *call <= total / 2);
        let call = call.filter(is_short);
        let last = self.cancel_at.zip(call).and_then(|(at, call)| at.checked_sub(call));
        self.stop_at = self.stop_at.map(|stop_at| last.map_or(stop_at, |last| last.min(stop_at)));
        self
    }

    /// Whether the run never leaves by itself: a service's.
    pub(crate) fn stays(&self) -> bool {
        self.total.is_none() && !self.stop_when_caught_up
    }

    /// Whether more is left of it than a run of a schedule has. No next run will come before long to try what its
    /// handler did not begin, and it was not for want of time.
    pub(crate) fn outlasts_others(&self) -> bool {
        let lasts = |stop_at: Instant| Instant::now() + SCHEDULED < stop_at;
        !self.stop_when_caught_up && self.stop_at.is_none_or(lasts)
    }

    /// When a batch that waits for more records is handled as it is, so that a call of this length comes
    /// to its end before the run cancels it. One of which nothing is known has half of the run: a call
    /// for which that is not enough fails the run, so that none is cut off again and again.
    pub(crate) fn flush_at(&self, call: Option<Duration>) -> Option<Instant> {
        let (total, stop_at, cancel_at) = (self.total?, self.stop_at?, self.cancel_at?);
        let early = Duration::from_secs(1).min(total / 10);
        let begins = cancel_at.checked_sub(call.unwrap_or(total / 2));
        // Before any time that there was: at once.
        let begins = begins.and_then(|begins| begins.min(stop_at).checked_sub(early));
        Some(begins.unwrap_or_else(Instant::now))
    }
}

/// What everything that works on one stream in one run has in common.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) source: Arc<Source>,
    pub(crate) store: Arc<dyn LeaseStore>,
    pub(crate) handler: Arc<dyn ErasedHandler>,
    /// The runtime that handlers are called on.
    pub(crate) handlers: Handle,
    pub(crate) clock: SharedClock,
    pub(crate) counters: Arc<Counters>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) capacity: Capacity,
    /// The calls that the process may die of.
    pub(crate) suspects: Suspects,
    pub(crate) stream: StreamName,
    pub(crate) invocation: Arc<str>,
    pub(crate) owner: OwnerId,
    pub(crate) read: ReadSettings,
    /// Whether KPL aggregates are taken apart: as `read` says, or else the handler.
    pub(crate) deaggregate: bool,
    pub(crate) run: RunSettings,
    pub(crate) phases: Phases,
}

impl Context {
    pub(crate) fn shard_key(&self, shard: &str) -> LeaseKey {
        LeaseKey::shard(self.read.namespace.as_deref(), self.stream.name(), shard)
    }

    /// When the run gives its shards back, by the store's clock as it is corrected by now.
    pub(crate) fn releases_at(&self) -> Option<Timestamp> {
        let left = self.run.stop_at?.saturating_duration_since(Instant::now());
        Some(self.store.now() + left)
    }

    pub(crate) fn stream_key(&self) -> LeaseKey {
        LeaseKey::stream(self.read.namespace.as_deref(), self.stream.name())
    }
}
