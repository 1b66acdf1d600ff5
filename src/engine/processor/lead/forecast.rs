//! Predicts how many more calls a lane will make before its shard is released. Pure.

use std::time::Duration;

use tokio::time::Instant;

use crate::engine::call_time::step_need;
use crate::engine::timing::ASSUMED_CALL;
use crate::handler::RecentSteps;

/// What is left of a call's weight after each later one.
const DECAY: f64 = 63.0 / 64.0;

/// A mean is taken to be wrong by this share, or by the second divided by its number of calls if that is more.
/// Otherwise one quick call would admit a batch that the slowest lane never reaches.
const LEAST_ERROR: f64 = 0.03;
const ERROR_OF_ONE_CALL: f64 = 0.2;

/// How many standard deviations of a filter's yield are kept in reserve.
const DEVIATIONS: f64 = 2.0;

/// A lane is judged by the mean of all lanes until it has made more than this many calls, unless it is this much slower.
/// With uneven calls, the first few would always make some lane look slow, and it would hold the others back.
const OWN_CALLS: f64 = 7.0;
const SLOWER_LANE: f64 = 1.5;

/// The share of a call by which a running one may be late, however little time is left.
const LATE_CALL: f64 = 0.2;

/// The share of a call by which the need of a Rust handler grows if its last two steps are slow.
const LATE_STEPS: f64 = 0.15;

/// The mean of the last hundred calls or so. They are weighted by their records, because the full batches of a long
/// queue matter here, and a run's first batch often has a single record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MeanCall {
    weight: f64,
    calls: f64,
    pub(super) time: Duration,
    /// How many queued items a call uses up, including filtered ones.
    pub(super) items: f64,
}

impl MeanCall {
    /// Stands in for the mean until a call has ended.
    pub(super) fn assumed() -> Self {
        Self { calls: 1.0, time: ASSUMED_CALL, ..Self::default() }
    }

    pub(super) fn is_measured(&self) -> bool {
        self.weight > 0.0
    }

    pub(super) fn add(&mut self, records: usize, time: Duration, items: u64) {
        self.calls = self.calls * DECAY + 1.0;
        self.weight = self.weight * DECAY + records as f64;
        let share = records as f64 / self.weight;
        self.time = self.time.mul_f64(1.0 - share) + time.mul_f64(share);
        self.items += (items as f64 - self.items) * share;
    }

    /// Whether a lane's own mean says more about it than that of `all` lanes.
    pub(super) fn stands_alone(&self, all: Self) -> bool {
        self.calls > OWN_CALLS
            || self.time.mul_f64(all.items) > all.time.mul_f64(SLOWER_LANE * self.items)
    }

    /// The mean without a `setback` that it may include, but no quicker than a lane's `steps`.
    pub(super) fn without(self, setback: Duration, steps: RecentSteps) -> Self {
        Self { time: self.time.saturating_sub(setback).max(steps.longest()).min(self.time), ..self }
    }

    /// How many items to rely on from so many `calls`. A filter keeps records by chance, so each call's items vary, and
    /// their mean is inexact.
    pub(super) fn least_items(&self, calls: f64, batch_size: usize) -> f64 {
        let kept = self.items.min(batch_size as f64);
        let variance = self.items * (self.items / kept - 1.0);
        let deviation = (variance * calls * (1.0 + calls / self.calls)).sqrt();
        // Infinitely many calls make the first term NaN, which `max` ignores.
        (calls * self.items - DEVIATIONS * deviation).max(calls * kept)
    }

    /// How many more calls a lane with these `steps` makes, if its current one has been `running` for that long. The
    /// last counts only in part if it has several steps, and not all of them fit. A `setback` is kept in reserve.
    pub(super) fn calls_within(
        &self,
        time: &TimeLeft,
        steps: RecentSteps,
        running: Option<Duration>,
        setback: Duration,
        outlook: Outlook,
    ) -> f64 {
        let Some(left) = time.until_last_start(steps) else { return 0.0 };
        if self.time.is_zero() {
            return f64::INFINITY;
        }
        let calls_in = |span: Duration| span.div_duration_f64(self.time);
        let count = calls_in(left);
        let error = match outlook {
            Outlook::Cautious => 0.5,
            Outlook::Likely => LEAST_ERROR.max(ERROR_OF_ONE_CALL / self.calls),
        };
        let mut reserve = error * count;
        if let Some(running) = running {
            reserve = reserve.max(LATE_CALL) + (1.0 - calls_in(running)).max(0.0);
        }
        if time.reserved.is_none() {
            reserve += LATE_STEPS;
        }
        reserve += calls_in(time.slack + setback);
        (count - reserve).ceil().min(calls_in(time.until_cancel) - reserve).max(0.0)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Outlook {
    /// Calls may become twice as slow.
    Cautious,
    /// Calls stay about as they are.
    Likely,
}

/// The limits on starting a call, counted from `now`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeLeft {
    pub(crate) now: Instant,
    /// Until running calls are cancelled.
    pub(crate) until_cancel: Duration,
    /// Until the catch-up ends.
    pub(crate) until_release: Duration,
    /// A call's need, if that does not depend on its lane's steps.
    pub(crate) reserved: Option<Duration>,
    /// How much later than predicted a lane may get to its call, as under a CPU quota.
    pub(crate) slack: Duration,
    /// Whether the lanes' queues hold all that is left of the shard.
    pub(crate) is_at_tip: bool,
}

impl TimeLeft {
    /// For how long a lane with these `steps` may still start calls, or `None` if it is too late.
    pub(super) fn until_last_start(&self, steps: RecentSteps) -> Option<Duration> {
        let need = self.reserved.unwrap_or(step_need(steps));
        let left = self.until_cancel.checked_sub(need)?.min(self.until_release);
        (!left.is_zero()).then_some(left)
    }
}
