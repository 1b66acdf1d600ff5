//! Lanes end abreast (§done-stays-done): what one has done beyond another is handed over again by whoever reads
//! the shard next.

use std::mem::replace;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::{Instant, timeout_at};

use super::{ProcessEnd, Processor};
use crate::engine::context::Context;
use crate::engine::processor::batcher::Ready;
use crate::engine::processor::item::Items;
use crate::engine::timing::LANE_DRAIN;

/// Up to where the lanes of a shard have begun.
#[derive(Debug, Default)]
pub(crate) struct Front(AtomicU64);

impl Front {
    /// A lane ends with something undone: the shard is done up to there, whatever the others do.
    const BROKEN: u64 = u64::MAX;

    /// A lane begins a batch that ends before the item of this number.
    pub(super) fn begun(&self, end: u64) {
        self.0.fetch_max(end, Ordering::AcqRel);
    }

    /// What a lane has begun came to this.
    pub(super) fn ended(&self, worked: &Result<(), ProcessEnd>) {
        if worked.is_err() {
            self.begun(Self::BROKEN);
        }
    }

    /// The number of the item that a lane need not go beyond; `None`: nothing comes of it.
    fn goal(&self) -> Option<u64> {
        Some(self.0.load(Ordering::Acquire)).filter(|front| *front != Self::BROKEN)
    }
}

/// What is left to a lane once the shard is given back.
#[derive(Debug)]
pub(crate) struct Drain {
    since: Instant,
    /// What waited to fill when that was so has gone.
    has_flushed: bool,
    /// Something was left to the next owner: whatever comes behind it would overtake it.
    is_over: bool,
}

impl Drain {
    pub(super) fn now() -> Self {
        Self { since: Instant::now(), has_flushed: false, is_over: false }
    }

    /// Up to where a lane still begins what comes next; `None`: nothing more comes of it.
    fn goal(&self, front: &Front) -> Option<u64> {
        front.goal().filter(|_| !self.is_over)
    }

    /// What it begins of these. What it leaves is not overtaken, though other lanes may raise the goal yet.
    fn begins(&mut self, items: Items, goal: u64) -> Option<Items> {
        let all = items.len();
        let items = items.before(goal);
        self.is_over = items.len() < all;
        (items.len() > 0).then_some(items)
    }
}

impl Processor {
    /// The next batch to handle while the shard is being released, if a call of it fits: one that was waiting for more
    /// records and would wait again at the next owner, or records that other lanes have passed.
    pub(super) async fn next_before_release(&mut self, drain: &mut Drain) -> Option<Ready> {
        let Context { phases, run, .. } = &*self.shard.context;
        let cancel_at = phases.cancel_at.get().copied().or(run.cancel_at);
        let left = |at: Instant| at.saturating_duration_since(Instant::now());
        if !replace(&mut drain.has_flushed, true)
            && self.call_time.surely_fits(cancel_at.map(left))
            && let Some(pending) = self.batcher.take_pending()
        {
            return Some(Ready::Batch(pending));
        }
        let until = drain.since + LANE_DRAIN;
        let until = cancel_at.map_or(until, |at| at.min(until));
        if self.batcher.lanes() == 1 || !self.call_time.surely_fits(Some(left(until))) {
            return None;
        }
        let goal = drain.goal(&self.front)?;
        // The reader has stopped, so only records that were already read can come.
        match timeout_at(until, self.batcher.next()).await.ok()?? {
            Ready::Batch(items) => drain.begins(items, goal).map(Ready::Batch),
            passed @ Ready::Passed(_) => Some(passed),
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

    /// §in-order: another lane may have gone on in the same moment.
    #[tokio::test]
    async fn what_a_lane_has_left_is_not_overtaken_though_others_go_further() {
        let (mut ending, front) = (Drain::now(), Front::default());
        front.begun(8);
        let goal = ending.goal(&front).unwrap();
        assert_eq!(ending.begins(items(0..5), goal).unwrap().len(), 5);
        assert_eq!(ending.begins(items(5..10), goal).unwrap().len(), 3);
        front.begun(20);
        assert_eq!(ending.goal(&front), None);
    }
}
