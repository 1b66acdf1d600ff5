//! Decides which items a lane starts next: its batcher's, as far as its [lead](super::lead) and a release allow.

use std::mem::{replace, take};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::batcher::{Batcher, Ready};
use super::caller::Caller;
use super::held_lane::HeldLane;
use super::item::Items;
use super::lanes::{Lane, ReaderStatus};
use super::lead::{Admission, Lead, TimeLeft};
use crate::engine::context::Context;
use crate::engine::timing::{CATCH_UP, LANE_SLACK, OUTAGE, RENEWAL_TICK, SHORT_BATCH};
use crate::time::at;

pub(super) struct Dispatcher {
    pub(super) batcher: Batcher,
    /// `None` for a shard's only lane.
    lead: Option<Lead>,
    reader: watch::Receiver<ReaderStatus>,
    /// Items that have left the batcher, and may not start yet. Its next batch must wait for them, to keep the order.
    held: Items,
    /// Set for `each` with lanes: how many records take about [`SHORT_BATCH`]. Lanes are levelled between batches, and
    /// to `each` their size makes no difference.
    short_batch: Option<usize>,
    /// Whether the partly filled batch has had its one chance of a flush before the release.
    has_flushed: bool,
}

/// What has held up a batch. If several things have, the last of this list counts.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Delay {
    #[default]
    None,
    /// It waited for a retry or the destination.
    Failure,
    /// It had an invalid record.
    Halving,
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        self.lead.iter().for_each(Lead::end);
    }
}

impl Dispatcher {
    pub(super) fn new(lane: Lane, context: &Context) -> Self {
        let lead = lane.lead.clone();
        let short_batch = (lead.is_some() && context.handler.stops_between_records()).then_some(1);
        let reader = lane.status.clone();
        let batcher = Batcher::new(lane, context);
        let mut dispatcher =
            Self { batcher, lead, reader, held: Items::default(), short_batch, has_flushed: false };
        dispatcher.set_size(context.read.batch_size);
        dispatcher
    }

    /// Sets the most records of the next batches.
    pub(super) fn set_size(&mut self, size: usize) {
        self.short_batch = self.short_batch.map(|short| short.min(size));
        let size = self.short_batch.unwrap_or(size);
        self.batcher.set_size(size);
        self.lead.iter().for_each(|lead| lead.set_batch_size(size));
    }

    /// The next unit of work, or `None` once the reader has ended and nothing is left. Cancel-safe.
    pub(super) async fn next(&mut self, lane: &HeldLane) -> Option<Ready> {
        let Some(lead) = self.lead.clone() else { return self.batcher.next().await };
        if self.held.len() == 0 {
            match self.batcher.next().await? {
                Ready::Batch(items) => self.hold(&lead, items),
                skipped @ Ready::Skipped(_) => return Some(skipped),
            }
        }

        // Without a deadline, only memory bounds the lead.
        let Some(stop_at) = lane.shard.context.stop_at() else {
            return self.start_before(&lead, u64::MAX);
        };
        // A repeat is better than a record that is given up for its age, without ever having had a call.
        let due = self.batcher.due_by_age(&self.held);
        loop {
            // Before the decision, so that a move right after it is not missed.
            let moved = lead.moved();
            let batch = self.held.indexes();
            // Only the watermark knows how far other lanes are within their batches.
            let is_oldest = lane.shard.lease.watermark().next_index() >= batch.start;
            let time = self.time_left(lane, stop_at + CATCH_UP - Instant::now());
            match lead.admit(batch, is_oldest, &time) {
                Admission::Before(limit) => return self.start_before(&lead, limit),
                Admission::Wait(wait) => tokio::select! {
                    biased;
                    () = at(due) => return self.start_before(&lead, u64::MAX),
                    () = moved => {}
                    // Progress within a batch is no move, and a lane that fails or hangs after it makes none.
                    () = sleep(wait.min(RENEWAL_TICK)) => {}
                },
            }
        }
    }

    /// The next unit of work once the lane has been asked to stop, if its call fits: a batch that would wait for more
    /// records again at the next owner, or items that other lanes have passed. `None` ends the lane.
    pub(super) async fn next_before_release(
        &mut self,
        lane: &HeldLane,
        caller: &Caller,
    ) -> Option<Ready> {
        let catch_up_left = || caller.catch_up_time().saturating_sub(lane.release.waited());
        let may_flush = !replace(&mut self.has_flushed, true) && caller.flush_fits(lane);
        let Some(lead) = self.lead.clone() else {
            return if may_flush { self.batcher.take_pending().map(Ready::Batch) } else { None };
        };

        // A flushed batch may pass the other lanes, which is worth it only if it would wait for a batching window.
        let has_window = !lane.shard.context.read.batching_window.is_zero();
        let flushed = if may_flush && has_window { self.batcher.take_pending() } else { None };
        let is_flushed = flushed.is_some();
        if let Some(items) = flushed {
            self.hold(&lead, items);
        } else if self.held.len() == 0 {
            // The reader has stopped, so only records that were already read can come.
            match timeout(catch_up_left(), self.batcher.next()).await.ok()?? {
                Ready::Batch(items) => self.hold(&lead, items),
                Ready::Skipped(_) if catch_up_left().is_zero() => return None,
                skipped @ Ready::Skipped(_) => return Some(skipped),
            }
        }

        let time = self.time_left(lane, catch_up_left());
        // A pause, a claimant or a signal waits for the release. Before a deadline, the time has no other use.
        let is_awaited = lane.shard.context.stop_at().is_none_or(|planned| time.now < planned);
        let goal = lead.goal(is_awaited, &time)?;
        self.start_before(&lead, if is_flushed { goal.max(lead.limit(&time)) } else { goal })
    }

    fn time_left(&self, lane: &HeldLane, until_release: Duration) -> TimeLeft {
        TimeLeft {
            now: Instant::now(),
            until_cancel: lane.time_left().unwrap_or(Duration::MAX),
            until_release,
            reserved: lane.shard.context.call_time().reserved(),
            slack: lane.shard.context.run.scaled(LANE_SLACK, 50),
            is_at_tip: self.reader.borrow().is_at_tip(),
        }
    }

    fn hold(&mut self, lead: &Lead, items: Items) {
        lead.examine(items.indexes().end, items.first_index());
        self.held = items;
    }

    /// Takes the held items before `limit`, if there are any.
    fn start_before(&mut self, lead: &Lead, limit: u64) -> Option<Ready> {
        let [started, rest] = take(&mut self.held).split_at(limit);
        self.held = rest;
        if started.len() == 0 {
            return None;
        }
        lead.start(started.indexes(), self.held.first_index());
        Some(Ready::Batch(started))
    }

    /// Notes that the lane's batch of so many `records` is done.
    pub(super) fn finish(
        &mut self,
        lane: &HeldLane,
        caller: &Caller,
        records: usize,
        took: Duration,
        delay: Delay,
    ) {
        let Some(lead) = &self.lead else { return };
        // Scattered failures go on, so the time of their halving and retries belongs to the forecast.
        let extra = took.saturating_sub(caller.longest.unwrap_or_default());
        let is_outage = delay == Delay::Failure && extra > OUTAGE;
        let setback = if delay == Delay::None || is_outage { Duration::ZERO } else { extra };
        let setback = lane.shard.context.run.scaled(setback, 10);
        lead.finish((!is_outage).then_some(records), setback, caller.steps);
        if let Some(size) = &mut self.short_batch {
            // It grows in steps, because the first few records may be unusually quick.
            let fitting = records as f64 * SHORT_BATCH.div_duration_f64(took);
            *size = (fitting as usize).clamp(1, *size * 4);
        }
    }
}
