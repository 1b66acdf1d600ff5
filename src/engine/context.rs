//! The settings and services shared by all work on one stream in one run.

use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::engine::budget::Budget;
use crate::engine::call_time::CallTime;
use crate::engine::capacity::Capacity;
use crate::engine::recovery::Isolation;
use crate::engine::target::Target;
use crate::engine::timing::LONGEST_RUN;
use crate::handler::ErasedHandler;
use crate::lease::load::OwnerLoad;
use crate::lease::{LeaseKey, LeaseStore, OwnerId};
use crate::report::counters::Counters;
use crate::source::{Source, StreamName};
use crate::subscription::ReadSettings;
use crate::subscription::run::{Ends, Run};
use crate::time::{SharedClock, Timestamp};
use crate::util::sync::lock;

/// The steps of a shutdown, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct Phases {
    /// Stop reading and acquiring. Running handler calls may finish.
    pub(crate) stop: CancellationToken,
    /// Cancel running handler calls, then checkpoint and release.
    pub(crate) cancel: CancellationToken,
    /// Bar processors that never got a thread, while there is still time to release their shards.
    pub(crate) shut: CancellationToken,
    /// Abandon whatever is left, and return.
    pub(crate) end: CancellationToken,
    /// The earliest time of `cancel`. It is set when the run stops, which may be earlier than planned.
    pub(crate) cancel_at: Arc<OnceLock<Instant>>,
}

impl Phases {
    /// Phases that follow these, and that one stream can also start by itself.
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

/// A run's settings and schedule. The times are `None` for a run without a deadline.
#[derive(Clone, Debug)]
pub(crate) struct RunSettings {
    pub(crate) began: Instant,
    pub(crate) max_shards: Option<NonZeroUsize>,
    pub(crate) relay: Option<Duration>,
    pub(crate) stop_when_caught_up: bool,
    pub(crate) idle_exit: Option<Duration>,
    pub(crate) recovers: bool,
    /// The most working runs, if this is a relay that scales out.
    pub(crate) max_runs: Option<usize>,
    /// Whether it applies to be the permanent standby.
    pub(crate) keeps_standby: bool,
    /// Whether `leasehold run` started it.
    pub(crate) is_local: bool,
    /// The planned length of this run.
    pub(crate) total: Option<Duration>,
    /// The usual length of the runs that follow it.
    pub(crate) usual: Option<Duration>,
    /// When it stops reading the stream and releases its shards.
    pub(crate) stop_at: Option<Instant>,
    /// The planned phases of the whole run's shutdown.
    pub(crate) ends: Option<Ends>,
    /// The seed of its random choices.
    pub(crate) seed: u64,
}

impl RunSettings {
    /// The settings of a run that begins now.
    pub(crate) fn new(run: &Run, ends: Option<&Ends>) -> Self {
        let now = Instant::now();
        let total = ends.map(|ends| ends.deadline.saturating_duration_since(now));
        let may_scale = run.relay.is_some() && run.max_shards.is_none() && !run.stop_when_caught_up;
        Self {
            began: now,
            max_shards: run.max_shards,
            relay: run.relay,
            stop_when_caught_up: run.stop_when_caught_up,
            idle_exit: run.idle_exit,
            recovers: run.recovers,
            max_runs: Some(run.max_runs.get()).filter(|max| *max > 1 && may_scale),
            keeps_standby: run.standby && !run.recovers && !run.stop_when_caught_up,
            is_local: run.is_local,
            total,
            usual: total.map(|total| total.max(run.usual.unwrap_or_default())),
            stop_at: ends.map(|ends| ends.stop),
            ends: ends.copied(),
            seed: run.seed.unwrap_or(fastrand::u64(..)),
        }
    }

    /// The settings for a stream whose handler declares this time for a call.
    pub(crate) fn for_calls_of(&self, declared: Option<Duration>) -> Self {
        Self { stop_at: CallTime::new(declared, self).stop_at(), ..self.clone() }
    }

    /// Scales a wait down for a short run: it takes at most one in so many `parts` of it.
    pub(crate) fn scaled(&self, wait: Duration, parts: u32) -> Duration {
        self.total.map_or(wait, |total| wait.min(total / parts))
    }

    /// Whether the run is a service, which never exits by itself.
    pub(crate) fn is_service(&self) -> bool {
        self.total.is_none() && !self.stop_when_caught_up
    }

    /// Whether the run continues for longer than a scheduled run could, and so cannot leave work to the next one.
    pub(crate) fn outlasts_others(&self) -> bool {
        let lasts = |stop_at: Instant| Instant::now() + LONGEST_RUN < stop_at;
        !self.stop_when_caught_up && self.stop_at.is_none_or(lasts)
    }
}

/// The settings and services shared by all work on one stream in one run.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) source: Arc<Source>,
    pub(crate) store: Arc<dyn LeaseStore>,
    pub(crate) handler: Arc<dyn ErasedHandler>,
    /// The time that the handler says a call needs.
    pub(crate) declared_call_time: Option<Duration>,
    /// The runtime that handlers are called on.
    pub(crate) handlers: Handle,
    pub(crate) clock: SharedClock,
    pub(crate) counters: Arc<Counters>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) capacity: Capacity,
    pub(crate) isolation: Isolation,
    pub(crate) target: Arc<Target>,
    pub(crate) stream: StreamName,
    pub(crate) invocation: Arc<str>,
    pub(crate) owner: OwnerId,
    pub(crate) read: ReadSettings,
    /// Whether KPL aggregates are unpacked: the subscription's choice, or else the handler's.
    pub(crate) deaggregate: bool,
    pub(crate) run: RunSettings,
    pub(crate) phases: Phases,
}

impl Context {
    pub(crate) fn shard_key(&self, shard: &str) -> LeaseKey {
        LeaseKey::shard(self.read.namespace.as_deref(), self.stream.name(), shard)
    }

    /// The earliest time at which running handler calls are cancelled, with the leases that are held now.
    pub(crate) fn cancel_at(&self) -> Option<Instant> {
        let planned = || Some(self.run.ends?.cancel_for(self.capacity.release_time()));
        self.phases.cancel_at.get().copied().or_else(planned)
    }

    /// When the run releases its shards, by the store's clock.
    pub(crate) fn releases_at(&self) -> Option<Timestamp> {
        let left = self.run.stop_at?.saturating_duration_since(Instant::now());
        Some(self.store.now() + left)
    }

    /// This run's load, if it has a CPU quota and has measured its use.
    pub(crate) fn load(&self) -> Option<OwnerLoad> {
        let cpu_percent = self.capacity.cpu_percent()?;
        let needed_percent = *lock(&self.counters.needed_percent);
        Some(OwnerLoad { owner: self.owner.clone(), cpu_percent, needed_percent })
    }

    pub(crate) fn stream_key(&self) -> LeaseKey {
        LeaseKey::stream(self.read.namespace.as_deref(), self.stream.name())
    }
}
