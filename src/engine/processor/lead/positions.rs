//! Where each lane of a shard is, and so how far another may go. Pure.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;

use super::forecast::{MeanCall, Outlook, TimeLeft};
use super::queue::IndexQueue;
use crate::engine::timing::catch_up_time;
use crate::handler::RecentSteps;

#[derive(Debug, Default)]
pub(super) struct Positions {
    pub(super) lanes: Vec<LanePosition>,
    /// The mean of all lanes, which stands in for that of a lane in its first calls.
    mean: MeanCall,
    /// The last steps of any lanes' last batches, which stand in until a lane has made two.
    steps: RecentSteps,
    /// The most time that halving or retries have added to a batch. That can happen to any lane's last one.
    setback: Duration,
    /// The index after the furthest item that a lane has started. The catch-up ends there.
    front: u64,
    /// The same, without the starts that rested on no measurement. While all lanes have a chance to get this
    /// far they may, whatever their reach, or the records that were handled up to there would certainly be repeated.
    agreed: u64,
}

/// A lane's unfinished items are those of `running`, `waiting` and `queue`, in that order.
#[derive(Debug, Default)]
pub(super) struct LanePosition {
    running: Option<Running>,
    /// The first item of the batch that is being filled or held back.
    waiting: Option<u64>,
    /// The index after that batch.
    examined_to: u64,
    pub(super) queue: IndexQueue,
    /// How many items have left the queue since the last batch ended.
    examined: u64,
    pub(super) batch_size: usize,
    mean: MeanCall,
    steps: RecentSteps,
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
        self.examined_to = end;
        self.waiting = waiting;
    }

    fn oldest(&self) -> Option<u64> {
        self.running.map(|running| running.first).or(self.waiting).or(self.queue.nth(0))
    }

    /// Whether the lane has a chance to finish its items before `index`, with `mean` calls for this `span`.
    fn may_reach(&self, index: u64, mean: MeanCall, span: Duration) -> bool {
        let left = self.left_after(span.div_duration_f64(mean.time), |calls| calls * mean.items);
        mean.time.is_zero() || left.is_none_or(|left| left >= index)
    }

    /// The first item that is left after so many more `calls`, given the `items_of` a number of calls.
    fn left_after(&self, mut calls: f64, items_of: impl Fn(f64) -> f64) -> Option<u64> {
        if let Some(first) = self.waiting {
            if calls < 1.0 {
                return Some(
                    first + (self.examined_to.saturating_sub(first) as f64 * calls) as u64,
                );
            }
            calls -= 1.0;
        }
        // The last call counts as a full batch. Earlier batches may have been small only because little was queued,
        // and a filter may drop fewer items than it has so far.
        let last = calls.min(1.0);
        self.queue.nth((items_of(calls - last) + last * self.batch_size as f64).round() as u64)
    }
}

/// What a lane may do with its next batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// Start its items before this index, of which there is at least one.
    Before(u64),
    /// Ask again when another lane has moved, or after this time.
    Wait(Duration),
}

impl Positions {
    pub(super) fn new(lanes: usize, batch_size: usize) -> Self {
        let lane = |_| LanePosition { batch_size, ..LanePosition::default() };
        Self { lanes: (0..lanes).map(lane).collect(), ..Self::default() }
    }

    fn others(&self, number: usize) -> impl Iterator<Item = &LanePosition> {
        self.lanes[..number].iter().chain(&self.lanes[number + 1..])
    }

    fn mean_of(&self, lane: &LanePosition) -> MeanCall {
        if lane.mean.stands_alone(self.mean) { lane.mean } else { self.mean }
    }

    fn steps_of(&self, lane: &LanePosition) -> RecentSteps {
        if lane.steps.shorter().is_some() { lane.steps } else { self.steps }
    }

    /// The time until the lane begins its catch-up, or `None` if it has.
    fn until_catch_up(&self, lane: &LanePosition, time: &TimeLeft) -> Option<Duration> {
        let left = time.until_last_start(self.steps_of(lane))?;
        left.checked_sub(catch_up_time(self.mean_of(lane).time)).filter(|wait| !wait.is_zero())
    }

    /// The lane's reach, or `u64::MAX` if it will empty its queue.
    fn reach(&self, lane: &LanePosition, outlook: Outlook, time: &TimeLeft) -> u64 {
        let running = lane.running.map(|running| time.now - running.since);
        let mean = self.mean_of(lane);
        // By its last call, the lane will have made the two steps that give it a need.
        let mut steps = self.steps_of(lane);
        steps.repeat_first();
        let calls = |mean: MeanCall, outlook| {
            mean.calls_within(time, steps, running, self.setback, outlook)
        };
        let reach = if lane.has_ended {
            lane.oldest()
        } else if mean.is_measured() {
            lane.left_after(calls(mean, outlook), |calls| mean.least_items(calls, lane.batch_size))
        } else {
            // This only keeps the first batches from lying further apart than a whole run could make up for. In a
            // very short run, they must still start side by side.
            let calls = calls(MeanCall::assumed(), Outlook::Cautious);
            lane.left_after(calls.max(2.0), |calls| calls * lane.batch_size as f64)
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
        // Waiting would then only delay fresh records. In a backlog, the queues merely end where reading has got to.
        let will_all_finish = time.is_at_tip && likely == u64::MAX;
        let is_cautious = !will_all_finish
            && self.reach(lane, Outlook::Cautious, time) >= likely
            && self.until_catch_up(lane, time).is_some();
        let limit = if is_cautious { of_others(Outlook::Cautious) } else { likely };

        // Quick first batches can take a lane far ahead before slow ones have ended. If even quicker calls and one
        // more would not get the slow lanes there, following it only adds repeats.
        let keeps_agreement = |other: &LanePosition| {
            let left = time.until_cancel.min(time.until_release);
            let mean = self.mean_of(other);
            other.may_reach(self.agreed, mean, left + left / 4 + mean.time)
        };
        if limit < self.agreed && self.others(number).all(keeps_agreement) {
            self.agreed
        } else {
            limit
        }
    }

    /// Decides on a `batch` of a lane that has not been asked to stop. It `is_oldest` if all items before it are done.
    pub(super) fn admit(
        &self,
        number: usize,
        batch: Range<u64>,
        is_oldest: bool,
        time: &TimeLeft,
    ) -> Admission {
        // Other lanes count on a batch that is admitted, so its call must fit. One with a reserved time is admitted all
        // the same, and then declined, which reports the lack of time.
        let lane = &self.lanes[number];
        if time.reserved.is_none() && time.until_last_start(self.steps_of(lane)).is_none() {
            return Admission::Wait(Duration::MAX);
        }

        // Calls are billed, so a batch is cut at the limit only if the checkpoint waits for it, or time runs out. No
        // reach lies before the oldest item, so its lane never waits, and the lanes cannot deadlock.
        let limit = self.limit(number, time);
        let until_catch_up = self.until_catch_up(lane, time);
        let may_cut = batch.start < limit && (is_oldest || until_catch_up.is_none());
        if batch.end <= limit || may_cut {
            Admission::Before(limit)
        } else {
            Admission::Wait(until_catch_up.unwrap_or(Duration::MAX))
        }
    }

    /// The index up to which a lane catches up once it has been asked to stop. `None` if it has no time for a call. If
    /// some lane cannot complete the catch-up, the others keep to their limits, or stop if the release `is_awaited`.
    pub(super) fn goal(&self, number: usize, is_awaited: bool, time: &TimeLeft) -> Option<u64> {
        time.until_last_start(self.steps_of(&self.lanes[number]))?;
        let may_catch_up = |lane: &LanePosition| {
            // A mean that includes a setback is too high to rule a catch-up out.
            let mean = self.mean_of(lane).without(self.setback, lane.steps);
            // Its last call may start at the last moment.
            let span = catch_up_time(mean.time) + mean.time;
            lane.may_reach(self.front, mean, span.min(time.until_cancel))
        };
        if !self.lanes.iter().all(may_catch_up) {
            return Some(if is_awaited { 0 } else { self.limit(number, time).min(self.front) });
        }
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
    pub(super) fn finish(
        &mut self,
        number: usize,
        records: Option<usize>,
        setback: Duration,
        steps: RecentSteps,
        now: Instant,
    ) {
        let lane = &mut self.lanes[number];
        let running = lane.running.take();
        lane.steps = steps;
        self.setback = self.setback.max(setback);
        steps.last().into_iter().for_each(|step| self.steps.record(step));
        let items = std::mem::take(&mut lane.examined);
        // Of a batch that was cut, the first piece would count all items, and the others none.
        let is_whole = lane.waiting.is_none() && items > 0;
        if is_whole && let Some((running, records)) = running.zip(records) {
            lane.mean.add(records, now - running.since, items);
            self.mean.add(records, now - running.since, items);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One lane is 20 batches behind the other, and its only batch so far took 20 s.
    #[seeded::test]
    async fn a_retried_batch_does_not_rule_out_a_catch_up() {
        let took = Duration::from_secs(20);
        for (setback, goal) in [(Duration::ZERO, 0), (took - Duration::from_millis(50), 220)] {
            let now = Instant::now();
            let mut positions = Positions::new(2, 10);
            (0..210).for_each(|index| positions.lanes[0].queue.push(index));
            positions.lanes[0].examine(10, Some(0));
            positions.start(0, 0..10, None, now);
            positions.start(1, 210..220, None, now);
            positions.finish(0, Some(10), setback, RecentSteps::default(), now + took);

            let time = TimeLeft {
                now: now + took,
                until_cancel: Duration::MAX,
                until_release: Duration::from_secs(3),
                reserved: None,
                slack: Duration::ZERO,
                is_at_tip: false,
            };
            assert_eq!(positions.goal(0, true, &time), Some(goal));
        }
    }
}
