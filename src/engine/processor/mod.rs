//! The processor of one lane: passes batches to the handler until they are done or given up.
//!
//! [`lanes`] divides a shard's records by key, and [`batcher`] cuts a lane into batches. [`delivery`] is the retry loop
//! of one batch, which a redrive uses too. [`host`] connects it to the lane's parts: [`caller`] makes the calls,
//! [`attempts`] records them, [`blockage`] reports lasting failures, and [`give_up`] writes to the destination.

mod attempts;
mod batcher;
mod blockage;
pub(crate) mod call;
mod caller;
pub(crate) mod delivery;
mod drain;
pub(super) mod end;
pub(super) mod gate;
mod give_up;
mod held_lane;
mod host;
pub(crate) mod item;
pub(super) mod lanes;
pub(crate) mod parked;
mod tumbling;

use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::attempts::AttemptLog;
use self::batcher::{Batcher, Ready};
use self::blockage::Blockage;
use self::caller::Caller;
use self::delivery::{Delivery, Rules, Work};
use self::drain::Drain;
pub(super) use self::drain::Front;
use self::end::ProcessEnd;
use self::held_lane::HeldLane;
use self::host::LaneHost;
use self::item::{Item, Items};
use self::lanes::Lane;
use super::held_shard::HeldShard;
use super::recovery::CrashTracker;
use crate::time::{Timestamp, at};

/// What only the first lane of a shard gets.
#[derive(Default)]
pub(super) struct FirstLane {
    /// Set if the previous owner may have crashed.
    pub(super) recovery: Option<CrashTracker>,
    /// Set if the first batch has failed before. The other lanes start when this is dropped.
    pub(super) single_lane: Option<DropGuard>,
    /// Set if windows are on. When the reader ends for good, it receives the time before which no record is left.
    pub(super) read_to: Option<oneshot::Receiver<Timestamp>>,
}

/// The processor of one lane.
pub(super) struct Processor {
    batcher: Batcher,
    delivery: Delivery,
    host: LaneHost,
    front: Arc<Front>,
    single_lane: Option<DropGuard>,
    read_to: Option<oneshot::Receiver<Timestamp>>,
}

impl Processor {
    pub(super) fn new(
        shard: Arc<HeldShard>,
        lane: Lane,
        FirstLane { recovery, single_lane, read_to }: FirstLane,
        stop: CancellationToken,
        front: Arc<Front>,
    ) -> Self {
        let context = &shard.context;
        let batcher = Batcher::new(lane, context);
        let caller = Caller::new(&shard);
        let delivery = Delivery::new(Rules {
            shard: shard.id.clone(),
            handler: context.handler.clone(),
            is_remote: caller.is_remote,
            policy: context.read.failure.clone(),
            transactions: context.read.transactions.clone(),
            redacts_errors: context.read.redacts_errors,
            counters: context.counters.clone(),
        });
        let host = LaneHost {
            lane: HeldLane { shard, stop, lanes: batcher.lanes(), behind_ms: None },
            attempts: AttemptLog { recovery },
            blockage: Blockage::default(),
            caller,
            item_turn: None,
            long_backoff: None,
        };
        Self { batcher, delivery, host, front, single_lane, read_to }
    }

    /// Handles the lane's records until the reader ends, the run stops or the lease is lost.
    pub(super) async fn process(mut self) -> ProcessEnd {
        let mut drain = None;
        loop {
            if let Err(end) = self.host.final_calls().close_if_due().await {
                return end;
            }
            let LaneHost { lane, attempts, caller, .. } = &mut self.host;
            let window_check = tumbling::next_window_check(lane);
            // Other shards wait for a suspect batch, so it does not wait for its batching window.
            let is_awaited = attempts.recovery.as_ref().is_some_and(CrashTracker::has_priority);
            self.batcher.flush_at(is_awaited.then(Instant::now).or(caller.time.flush_at()));
            let ready = tokio::select! {
                biased;
                () = lane.shard.lease.cancelled() => return lane.cancelled(),
                () = lane.stop.cancelled() => {
                    let drain = drain.get_or_insert_with(Drain::now);
                    match drain.next(&mut self.batcher, &self.front, &caller.time, &lane.shard.context).await {
                        None => return ProcessEnd::Stopped,
                        ready => ready,
                    }
                }
                ready = self.batcher.next() => ready,
                () = at(window_check) => {
                    lane.behind_ms = self.batcher.behind_ms();
                    continue;
                }
            };
            lane.lanes = self.batcher.lanes();
            lane.behind_ms = self.batcher.behind_ms();
            let Some(ready) = ready else {
                let closed = self.host.final_calls().close_last(self.read_to).await;
                return closed.err().unwrap_or(ProcessEnd::Drained);
            };
            if let Err(end) = self.advance(ready).await {
                return end;
            }
        }
    }

    async fn advance(&mut self, ready: Ready) -> Result<(), ProcessEnd> {
        self.host.attempts.recovery.iter_mut().for_each(CrashTracker::begin);
        let has_first = match ready {
            Ready::Passed(items) => self.skip(&items)?,
            Ready::Batch(items) => {
                self.front.begun(items.end());
                let handled = self.handle(items).await;
                self.front.ended(&handled);
                handled.map(|()| true)?
            }
        };
        let LaneHost { lane, attempts, caller, .. } = &mut self.host;
        if has_first {
            // The batch that failed or crashed before is done, and need not hold up others any longer.
            self.single_lane = None;
            attempts.yield_priority();
        }
        self.batcher.set_size(self.delivery.batch_size(lane.shard.context.read.batch_size));
        attempts.end_recovery_if_complete(lane, caller.time.longest().unwrap_or_default()).await
    }

    /// Marks items as done without a call. Returns whether they include the lease's first.
    fn skip(&self, items: &[Item]) -> Result<bool, ProcessEnd> {
        let lane = &self.host.lane;
        lane.check_lease()?;
        lane.shard.lease.watermark().mark_done(items.iter().map(|item| (item.mark, &item.record)));
        Ok(items.iter().any(|item| item.mark.index == 0))
    }

    /// Handles one batch until all of it is done or given up.
    async fn handle(&mut self, items: Items) -> Result<(), ProcessEnd> {
        let LaneHost { lane, attempts, .. } = &self.host;
        if lane.shard.window.is_some() {
            // A state must not include records after the checkpoint, so a bounded read ends at its first excluded one.
            let left_out = lane.shard.lease.watermark().after_excluded();
            return self.deliver(items.before(left_out.unwrap_or(u64::MAX)), false).await;
        }
        let [first, second] = parked::separate(lane, items, attempts.recovery.is_some());
        let is_apart = second.len() > 0;
        self.deliver(first, is_apart).await?;
        if is_apart { self.deliver(second, true).await } else { Ok(()) }
    }

    /// `is_apart` means that other records lie between the `items`.
    async fn deliver(&mut self, items: Items, is_apart: bool) -> Result<(), ProcessEnd> {
        let mut work = Work::new(items, |records| self.host.lane.batch_of(records));
        work.is_apart = is_apart;
        self.host.caller.begin_batch();
        self.delivery.deliver(&mut self.host, &mut work).await.map_err(|end| {
            let LaneHost { lane, attempts, blockage, .. } = &self.host;
            attempts.leave_unfinished(lane, &mut work);
            blockage.end_with_failure(lane, end)
        })
    }
}
