//! Predicts how many more calls a lane will start before its shard is released. Pure.

use std::time::Duration;

use tokio::time::Instant;

use crate::engine::timing::{ASSUMED_CALL, catch_up_time};
use crate::handler::with_headroom;

/// What is left of a call's weight after each later one.
const DECAY: f64 = 63.0 / 64.0;

/// How many standard deviations a likely forecast keeps in reserve.
const DEVIATIONS: f64 = 2.0;

/// The first calls cannot show how much calls vary, so they are taken to vary by a tenth. Otherwise one quick call
/// would admit a batch that the slowest lane never reaches. More would cost over a tenth of a short run's progress.
const ASSUMED_VARIANCE: f64 = 0.01;

/// The mean of the last hundred calls or so. They are weighted by their records, because the full batches of a long
/// queue matter here, and a run's first batch often has a single record.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct MeanCall {
    weight: f64,
    calls: f64,
    pub(super) time: Duration,
    /// How many queued items a call uses up, including filtered ones.
    items: f64,
    /// The variance of one call's progress, relative to the mean.
    variance: f64,
}

impl MeanCall {
    pub(super) fn is_measured(&self) -> bool {
        self.weight > 0.0
    }

    pub(super) fn add(&mut self, records: usize, time: Duration, items: u64) {
        self.calls = self.calls * DECAY + 1.0;
        self.weight = self.weight * DECAY + records as f64;
        let share = records as f64 / self.weight;
        self.time = self.time.mul_f64(1.0 - share) + time.mul_f64(share);
        self.items += (items as f64 - self.items) * share;

        if !self.time.is_zero() {
            // A call that takes twice as long for twice as many items is no surprise.
            let surprise = items as f64 / self.items - time.div_duration_f64(self.time);
            self.variance += (surprise * surprise - self.variance) * share;
        }
    }

    /// How many items to expect of a call. A few calls say little about what a filter drops, so they are averaged
    /// with one in which it dropped nothing.
    pub(super) fn items(&self, batch_size: usize) -> f64 {
        self.items.min((self.items * self.calls + batch_size as f64) / (self.calls + 1.0))
    }

    /// By how many calls a lane may fall short of `count` mean ones: each of them varies, and the mean is inexact.
    fn shortfall(&self, count: f64) -> f64 {
        let variance_of_mean = (self.variance + ASSUMED_VARIANCE / self.calls) / self.calls;
        DEVIATIONS * (self.variance * count + variance_of_mean * count * count).sqrt()
    }

    /// How many calls a lane starts in the time `left`, if its current one has been `running` for that long.
    pub(super) fn calls_within(
        &self,
        left: Duration,
        running: Option<Duration>,
        outlook: Outlook,
    ) -> f64 {
        if self.time.is_zero() {
            return f64::INFINITY;
        }
        let count = left.div_duration_f64(self.time);
        let busy =
            running.map_or(0.0, |running| 1.0 - running.div_duration_f64(self.time).min(1.0));
        let mut reserve = match outlook {
            Outlook::Cautious => count / 2.0,
            Outlook::Likely => self.shortfall(count).min(count / 2.0),
        };
        if running.is_some() {
            // However little time is left, the running call may be late by what a whole one varies.
            reserve = reserve.max(self.shortfall(1.0).min(1.0));
        }
        (count - reserve - busy).ceil().max(0.0)
    }

    /// Stands in for the mean until a call has ended.
    pub(super) fn assumed() -> Self {
        Self { calls: 1.0, time: ASSUMED_CALL, ..Self::default() }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Outlook {
    /// Calls may become twice as slow.
    Cautious,
    /// Calls go on varying as they have so far.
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
    /// How long before the cancellation a call must start, if that does not depend on its lane.
    pub(crate) reserved: Option<Duration>,
    /// How much later than predicted a lane may get to its call, as under a CPU quota.
    pub(crate) slack: Duration,
}

impl TimeLeft {
    /// For how long calls of this length may still start, or `None` if it is too late.
    pub(super) fn until_last_start(&self, call: Duration) -> Option<Duration> {
        let reserved = self.reserved.unwrap_or(with_headroom(call));
        let left = self.until_cancel.checked_sub(reserved)?.min(self.until_release);
        (!left.is_zero()).then_some(left)
    }

    /// The time until a lane with such calls begins its catch-up.
    pub(super) fn until_catch_up(&self, call: Duration) -> Duration {
        self.until_last_start(call).unwrap_or_default().saturating_sub(catch_up_time(call))
    }
}
