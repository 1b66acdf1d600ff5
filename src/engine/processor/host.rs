//! A held shard's lane as the [`Host`] of its batches. It passes each step of a delivery to the part that owns it.

use std::time::Duration;

use super::attempts::{AttemptLog, PreparedCall};
use super::blockage::LaneFailures;
use super::call::{BatchFailure, Called, place};
use super::caller::Caller;
use super::delivery::{Failed, Host, Work};
use super::end::ProcessEnd;
use super::give_up::GiveUp;
use super::held_lane::HeldLane;
use super::tumbling::{self, FinalCalls};
use crate::destination::GivenUp;
use crate::engine::renewal::commit_slot::Committed;
use crate::handler::{Batch, TumblingWindow, Writes};
use crate::lease::{Attempts, Cancellation};
use crate::record::Record;
use crate::report::problem::Problem;

/// The parts of a lane's processor that a delivery uses.
pub(super) struct LaneHost {
    pub(super) lane: HeldLane,
    pub(super) attempts: AttemptLog,
    pub(super) blockage: LaneFailures,
    pub(super) caller: Caller,
}

impl LaneHost {
    pub(super) fn final_calls(&mut self) -> FinalCalls<'_> {
        let Self { lane, attempts, blockage, caller } = self;
        FinalCalls { lane, attempts, blockage, caller }
    }

    fn giving_up(&mut self) -> GiveUp<'_> {
        GiveUp { lane: &self.lane, attempts: &mut self.attempts, blockage: &mut self.blockage }
    }
}

impl Host for LaneHost {
    type End = ProcessEnd;
    type Call = (PreparedCall, Option<TumblingWindow>);

    fn batch_of(&self, records: Vec<Record>) -> Batch {
        self.lane.batch_of(records)
    }

    async fn next_part(
        &mut self,
        work: &mut Work,
        is_first: bool,
    ) -> Result<Option<Attempts>, ProcessEnd> {
        let lane = &self.lane;
        // Whether to continue after an interrupted wait is decided below.
        let _ = lane.unless_stopped(lane.shard.context.capacity.yield_to_lease_writes()).await;
        lane.check_lease()?;
        // A batch that was ready at the stop gets one call.
        if !is_first && lane.stop.is_cancelled() {
            return Err(ProcessEnd::Stopped);
        }
        let before = self.attempts.get(lane, work).unwrap_or_default();
        work.cut(before.size);
        let is_given_up = self.giving_up().if_due(work, before).await?;
        Ok((!is_given_up).then_some(before))
    }

    async fn prepare(
        &mut self,
        work: &mut Work,
        before: &mut Attempts,
    ) -> Result<Option<Self::Call>, ProcessEnd> {
        match tumbling::next_window(&self.lane, work) {
            Some(window) if window.is_final() => {
                self.final_calls().close(window).await.map(|()| None)
            }
            window => {
                let waits = (&mut self.blockage, self.caller.was_throttled());
                let call = self.attempts.prepare_call(&self.lane, work, before, waits).await?;
                Ok(Some((call, window)))
            }
        }
    }

    async fn call(
        &mut self,
        work: &Work,
        batch: &mut Batch,
        (call, window): &mut Self::Call,
    ) -> (Called, usize) {
        if let Some(window) = window.take() {
            *batch = batch.clone().with_window(window);
        }
        let beside = self.attempts.unrecord_after_timeout(&self.lane, work, call);
        let called = self.caller.call(&self.lane, batch, beside).await;
        self.caller.end_turn(call.turn.take(), &called.0);
        called
    }

    async fn commit(
        &mut self,
        work: &Work,
        batch: &Batch,
        writes: &Writes,
    ) -> Result<Result<(), Cancellation>, ProcessEnd> {
        if writes.is_empty() {
            return Ok(Ok(()));
        }
        self.lane.commit(work, batch, Committed::Writes(writes.clone())).await
    }

    fn complete(
        &mut self,
        work: &mut Work,
        batch: &Batch,
        done: usize,
    ) -> Result<(), BatchFailure> {
        tumbling::complete_with_state(&self.lane, work, batch, done)?;
        if done > 0 {
            self.blockage.note_progress();
        }
        Ok(())
    }

    fn set_attempts(&self, work: &mut Work, attempts: Attempts) {
        self.attempts.set(&self.lane, work, attempts);
    }

    fn undo(&mut self, work: &mut Work, (call, _): &mut Self::Call) -> Option<Attempts> {
        self.attempts.undo(work, call)
    }

    async fn finish(&mut self, (call, _): Self::Call) {
        self.attempts.finish_call(&self.lane, call).await;
    }

    async fn abandon(
        &mut self,
        work: &mut Work,
        (called, batch, done): (Called, &Batch, usize),
        call: Self::Call,
        before: Attempts,
    ) -> ProcessEnd {
        if let Called::Unwanted = called {
            let (end, attempts) = Caller::cut_off(&self.lane, batch, done, before);
            self.set_attempts(work, attempts);
            return end;
        }
        self.set_attempts(work, before);
        self.finish(call).await;
        // An earlier failure of these records is the more useful error.
        if self.blockage.is_failing() {
            return ProcessEnd::Stopped;
        }
        let which = format!("{} of {}", place(&batch[done..]), self.lane.shard.id);
        self.caller.not_started(&self.lane, batch, &which)
    }

    fn narrowed(&self, work: &Work, len: usize) -> usize {
        self.blockage.narrowed(&self.lane, work, len)
    }

    fn is_queued(&self) -> bool {
        self.caller.is_queued()
    }

    fn is_too_old(&self, batch: &Batch) -> bool {
        self.lane.policy().too_old(batch, self.lane.shard.context.store.now()) > 0
    }

    async fn back_off(
        &mut self,
        work: &Work,
        wait: Option<Duration>,
        problem: &Problem,
    ) -> Result<(), ProcessEnd> {
        match wait {
            Some(wait) => self.blockage.back_off(&self.lane, work, wait, problem).await,
            None => {
                self.blockage.note_failure(&self.lane, work, problem);
                Ok(())
            }
        }
    }

    async fn give_up(
        &mut self,
        work: &mut Work,
        reason: GivenUp,
        attempts: Attempts,
        last_call: Option<Failed>,
    ) -> Result<(), ProcessEnd> {
        self.giving_up().part(work, reason, attempts, last_call).await
    }
}
