//! Where each lane of a shard is, and so how far another may go. Pure.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::forecast::{MeanCall, Outlook, TimeLeft};
use super::queue::IndexQueue;
use crate::handler::RecentSteps;

#[derive(Debug)]
pub(super) struct Positions {
    pub(super) lanes: Vec<LanePosition>,
    /// The mean of all lanes, which stands in for that of a lane in its first call.
    mean: MeanCall,
    /// The last batches of any lanes.
    recent: RecentSteps,
    /// The index after the furthest item that a lane has started. The catch-up ends there.
    front: u64,
    /// The same, without the starts that rested on no measurement. Every lane may go this far, whatever a later
    /// forecast says, or the records that were handled up to there would certainly be repeated.
    agreed: u64,
}

/// A lane's unfinished items are those of `running`, `waiting` and `queue`, in that order.
#[derive(Debug, Default)]
pub(super) struct LanePosition {
    running: Option<Running>,
    /// The first item of the batch that is being filled or held back.
    waiting: Option<u64>,
    pub(super) queue: IndexQueue,
    /// How many items have left the queue since the last batch ended.
    examined: u64,
    pub(super) batch_size: usize,
    mean: MeanCall,
    /// How many batches it has finished.
    batches: u64,
    pub(super) has_ended: bool,
}

#[derive(Clone, Copy, Debug)]
struct Running {
    first: u64,
    since: Instant,
}

impl LanePosition {
    /// Notes that the items before `end` have left the queue, and that those from `waiting` on await a call.
    pub(super) fn examine(&mut self, end: u64, waiting: Option<u64>) {
        self.examined += self.queue.remove_before(end);
        self.waiting = waiting;
    }

    fn oldest(&self) -> Option<u64> {
        self.running.map(|running| running.first).or(self.waiting).or(self.queue.nth(0))
    }

    /// The first item that is left after so many more `calls`, each of which uses up so many `items`.
    fn left_after(&self, mut calls: f64, items: f64) -> Option<u64> {
        if self.waiting.is_some() {
            if calls < 1.0 {
                return self.waiting;
            }
            calls -= 1.0;
        }
        if calls < 1.0 {
            return self.queue.nth(0);
        }
        // The last call counts as one full batch. Earlier batches may have been small only because little was queued,
        // and a filter may drop fewer items than it has so far.
        self.queue.nth(((calls - 1.0) * items + self.batch_size as f64).round() as u64)
    }
}

/// What a lane may do with its next batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Start its items before this index, of which there is at least one.
    Before(u64),
    /// Ask again when another lane has moved, or after this time.
    Wait(Option<Duration>),
}

impl Positions {
    pub(super) fn new(lanes: usize, batch_size: usize) -> Self {
        let lane = |_| LanePosition { batch_size, ..LanePosition::default() };
        Self {
            lanes: (0..lanes).map(lane).collect(),
            mean: MeanCall::default(),
            recent: RecentSteps::default(),
            front: 0,
            agreed: 0,
        }
    }

    fn others(&self, number: usize) -> impl Iterator<Item = &LanePosition> {
        self.lanes[..number].iter().chain(&self.lanes[number + 1..])
    }

    fn mean_of(&self, lane: &LanePosition) -> MeanCall {
        if lane.mean.is_measured() { lane.mean } else { self.mean }
    }

    /// The lane's reach, or `u64::MAX` if it will empty its queue.
    fn reach(&self, lane: &LanePosition, outlook: Outlook, time: &TimeLeft) -> u64 {
        if lane.has_ended {
            return lane.oldest().unwrap_or(u64::MAX);
        }
        let running = lane.running.map(|running| time.now - running.since);
        let calls = |mean: MeanCall, outlook| {
            let left =
                time.until_last_start(mean.time).and_then(|left| left.checked_sub(time.slack));
            left.map_or(0.0, |left| mean.calls_within(left, running, outlook))
        };

        let mean = self.mean_of(lane);
        let reach = if mean.is_measured() {
            lane.left_after(calls(mean, outlook), mean.items(lane.batch_size))
        } else {
            // This only keeps the first batches from lying further apart than a whole run could make up for. In a
            // very short run, they must still start side by side.
            let calls = calls(MeanCall::assumed(), Outlook::Cautious).max(2.0);
            lane.left_after(calls, lane.batch_size as f64)
        };
        reach.unwrap_or(u64::MAX)
    }

    /// The index before which a lane may start items.
    ///
    /// A lane that has time to spare keeps within the others' cautious reach, and catches up as that grows. One that
    /// needs most of the time left goes as far as their likely reach, because waiting would hold the checkpoint back.
    /// That is the usual case if keys come in bursts.
    pub(super) fn limit(&self, number: usize, time: &TimeLeft) -> u64 {
        let lane = &self.lanes[number];
        let of_others = |outlook| {
            self.others(number)
                .map(|other| self.reach(other, outlook, time))
                .fold(u64::MAX, u64::min)
        };
        let likely = of_others(Outlook::Likely);
        let has_time = self.reach(lane, Outlook::Cautious, time) >= likely
            && !time.until_catch_up(self.mean_of(lane).time).is_zero();
        self.agreed.max(if has_time { of_others(Outlook::Cautious) } else { likely })
    }

    /// Decides on a `batch` of a lane that has not been asked to stop.
    pub(super) fn admit(&self, number: usize, batch: Range<u64>, time: &TimeLeft) -> Admission {
        // A call with a reserved time is declined if it does not fit, but any other would be cut off. A lane prevents
        // that by its last two steps, and until it has them, by the other lanes' last batches.
        let lane = &self.lanes[number];
        if time.reserved.is_none()
            && lane.batches < 2
            && !self.recent.next_fits(Some(time.until_cancel))
        {
            return Admission::Wait(None);
        }

        // Calls are billed, so a batch is cut at the limit only if the checkpoint waits for it, or time runs out. No
        // reach lies before the oldest item, so its lane never waits, and the lanes cannot deadlock.
        let limit = self.limit(number, time);
        let is_oldest =
            self.others(number).filter_map(LanePosition::oldest).all(|it| it >= batch.start);
        let until_catch_up =
            Some(time.until_catch_up(self.mean_of(lane).time)).filter(|wait| !wait.is_zero());
        let may_cut = batch.start < limit && (is_oldest || until_catch_up.is_none());
        if batch.end <= limit || may_cut {
            Admission::Before(limit)
        } else {
            Admission::Wait(until_catch_up)
        }
    }

    /// The index up to which a lane catches up once it has been asked to stop. `None` if it has no time for a call.
    pub(super) fn goal(&self, number: usize, time: &TimeLeft) -> Option<u64> {
        time.until_last_start(self.mean_of(&self.lanes[number]).time)?;
        // The checkpoint cannot pass an item that its lane has left to the next owner.
        let left =
            self.others(number).filter(|lane| lane.has_ended).filter_map(LanePosition::oldest);
        Some(left.fold(self.front, u64::min))
    }

    /// Notes that a lane starts `batch`, and holds back the items from `rest` on.
    pub(super) fn start(
        &mut self,
        number: usize,
        batch: Range<u64>,
        rest: Option<u64>,
        now: Instant,
    ) {
        let lane = &mut self.lanes[number];
        lane.running = Some(Running { first: batch.start, since: now });
        lane.waiting = rest;
        self.front = self.front.max(batch.end);
        if self.mean.is_measured() {
            self.agreed = self.agreed.max(batch.end);
        }
    }

    /// Notes that a lane's batch is done. `records` is its size, unless its time says nothing about later batches.
    pub(super) fn finish(&mut self, number: usize, records: Option<usize>, now: Instant) {
        let lane = &mut self.lanes[number];
        let running = lane.running.take();
        lane.batches += 1;
        let items = std::mem::take(&mut lane.examined);
        // Of a batch that was cut, the first piece would count all items, and the others none.
        let is_whole = lane.waiting.is_none() && items > 0;
        if is_whole && let Some((running, records)) = running.zip(records) {
            lane.mean.add(records, now - running.since, items);
            self.mean.add(records, now - running.since, items);
            self.recent.record(now - running.since);
        }
    }
}
