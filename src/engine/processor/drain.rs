//! Brings a shard's lanes to the same position before a release (§done-stays-done). Records that one lane has finished
//! ahead of another would be delivered again by the next owner.
//!
//! That is *draining*. A *lane* is one of a shard's concurrent queues, and an *item* a record in it. Items are numbered
//! in shard order, and a lane stops at its *goal*: the number after the furthest item that any lane has started.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::{Instant, timeout_at};

use super::end::ProcessEnd;
use crate::engine::call_time::CallTime;
use crate::engine::context::Context;
use crate::engine::processor::batcher::{Batcher, Ready};
use crate::engine::processor::item::Items;
use crate::engine::timing::LANE_DRAIN;

/// The furthest item that any lane of a shard has started.
#[derive(Debug, Default)]
pub(crate) struct Front(AtomicU64);

impl Front {
    /// A lane ended with unfinished records. The checkpoint cannot pass them, so draining is pointless.
    const ABANDONED: u64 = u64::MAX;

    /// Records that a lane has started a batch that ends before item `end`.
    pub(super) fn record_start(&self, end: u64) {
        self.0.fetch_max(end, Ordering::AcqRel);
    }

    pub(super) fn record_result(&self, worked: &Result<(), ProcessEnd>) {
        if worked.is_err() {
            self.record_start(Self::ABANDONED);
        }
    }

    /// The item at which lanes may stop, or `None` if draining is pointless.
    fn goal(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Acquire)).filter(|front| *front != Self::ABANDONED)
    }
}

/// The state of one lane while its shard is being released.
#[derive(Debug)]
pub(crate) struct Drain {
    started_at: Instant,
    /// Whether the partly filled batch has been considered for a flush.
    has_flushed: bool,
    /// Items were left to the next owner, so handling later ones would break the order.
    is_over: bool,
}

impl Drain {
    pub(super) fn now() -> Self {
        Self { started_at: Instant::now(), has_flushed: false, is_over: false }
    }

    /// The item at which this lane stops, or `None` if it must start nothing more.
    fn goal(&self, front: &Front) -> Option<u64> {
        if self.is_over { None } else { front.goal() }
    }

    /// Keeps the items before `goal`. If any are cut off, the drain ends, even if other lanes raise the goal later.
    fn take_before(&mut self, items: Items, goal: u64) -> Option<Items> {
        let all = items.len();
        let items = items.keep_before(goal);
        self.is_over = items.len() < all;
        (items.len() > 0).then_some(items)
    }

    /// The next batch to handle while the shard is being released, if a call of it fits: one that was waiting for more
    /// records and would wait again at the next owner, or records that other lanes have passed. `None` ends the lane.
    pub(super) async fn next(
        &mut self,
        batcher: &mut Batcher,
        front: &Front,
        call_time: &CallTime,
        context: &Context,
    ) -> Option<Ready> {
        // The run's shutdown cancels calls at this time. It is `None` without a deadline, and then any call fits.
        let cancel_at = context.cancel_at();
        let left = |at: Instant| at.saturating_duration_since(Instant::now());

        // The partly filled batch gets one chance, at the start of the drain.
        if !self.has_flushed {
            self.has_flushed = true;
            if call_time.surely_fits(cancel_at.map(left))
                && let Some(pending) = batcher.take_pending()
            {
                return Some(Ready::Batch(pending));
            }
        }

        // A single lane has no other to catch up with. Several lanes may delay the release by `LANE_DRAIN` to do so.
        let until = self.started_at + LANE_DRAIN;
        let until = cancel_at.map_or(until, |at| at.min(until));
        if batcher.lanes() == 1 || !call_time.surely_fits(Some(left(until))) {
            return None;
        }
        let goal = self.goal(front)?;
        // The reader has stopped, so only records that were already read can come. Skipped ones are done without a
        // call.
        match timeout_at(until, batcher.next()).await.ok()?? {
            Ready::Batch(items) => self.take_before(items, goal).map(Ready::Batch),
            skipped @ Ready::Skipped(_) => Some(skipped),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::renewal::watermark::Mark;
    use crate::handler::testing::plain;

    fn items(numbers: std::ops::Range<u64>) -> Items {
        let marks = numbers.clone().map(|index| Mark { index, last: true }).collect();
        Items::Good { marks, records: numbers.map(plain).collect() }
    }

    /// §in-order: another lane may advance at the same moment.
    #[tokio::test]
    async fn a_lane_that_left_items_stops_even_if_others_advance() {
        let mut drain = Drain::now();
        let front = Front::default();
        front.record_start(8);
        let goal = drain.goal(&front).unwrap();
        assert_eq!(drain.take_before(items(0..5), goal).unwrap().len(), 5);
        assert_eq!(drain.take_before(items(5..10), goal).unwrap().len(), 3);
        front.record_start(20);
        assert_eq!(drain.goal(&front), None);
    }
}
