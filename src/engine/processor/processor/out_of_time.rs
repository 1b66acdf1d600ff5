//! What becomes of records that a run had too little time for (§only-work-is-a-try).

use std::time::Duration;

use super::work::Work;
use super::{ProcessEnd, Processor};
use crate::engine::processor::call::{begun, place};
use crate::error::problem::{Cause, Problem};
use crate::handler::{Batch, HandlerError};
use crate::lease::Attempts;
use crate::record::Record;
use crate::time::Timestamp;

impl Processor {
    /// A call was cut off. What had half of the run or more, and did not come to an end, will not in the next run
    /// either: that is a try of it. Of a run that is shorter than usual it is one if an earlier run has begun it and
    /// left it too.
    pub(super) fn cut_short(
        &self,
        work: &mut Work,
        batch: &Batch,
        done: usize,
        before: Attempts,
    ) -> ProcessEnd {
        self.tried(work, before);
        let begun = begun(&*self.context.handler, batch, done);
        let end = self.unwanted();
        if end != ProcessEnd::Stopped || begun == 0 {
            return end;
        }
        let lasted = batch.at_work();
        let problem = format!(
            "the handler did not finish {} before the run's deadline, and had {} ms for that; what is not \
             done is left for the next run",
            place(&batch[done..][..begun]),
            lasted.as_millis()
        );
        let run = &self.context.run;
        let had_half = |of: Option<Duration>| of.is_some_and(|of| lasted >= of / 2);
        // A run without an end was stopped by somebody: that says nothing of the call.
        if had_half(run.total) {
            if had_half(run.usual) || (self.left_before().is_some() && before.size.is_some()) {
                self.tried(work, self.policy().tried(before, begun).0);
                return ProcessEnd::Failed(no_time(problem));
            }
            // That so many were begun tells this from what was left for lack of time to begin it.
            self.tried(work, Attempts { size: u32::try_from(begun).ok(), ..before });
        }
        ProcessEnd::CutShort(no_time(problem))
    }

    /// There is too little time for what waits: since when, if an earlier run had too little for it too.
    fn left_before(&self) -> Option<Timestamp> {
        let now = self.context.store.now();
        Some(self.tenure.leave(now))
            .filter(|first| *first <= now - self.context.run.began.elapsed())
    }

    /// Too little time was left for the handler to begin with these. Where that is about all that a run
    /// has, or was so in the run before too, no run will ever begin.
    pub(super) fn not_started(&self, batch: &Batch, records: &[Record]) -> ProcessEnd {
        let before = self.left_before();
        let Some((left, usual)) = batch.time_left().zip(self.context.run.usual) else {
            if self.stop.is_cancelled() {
                return ProcessEnd::Stopped;
            }
            // Time is not what it lacks.
            let error = HandlerError::new("the handler began nothing, though the run has no end");
            let text = error.text().to_owned();
            return ProcessEnd::Failed(Problem::new(Cause::Handler(error), text));
        };
        let (left_ms, total_ms) = (left.as_millis(), usual.as_millis());
        if left > usual * 3 / 4 {
            return ProcessEnd::Failed(no_time(format!(
                "the handler began nothing, though {left_ms} of the {total_ms} ms that a run has were left: it needs \
                 more time than a run has (see LEASEHOLD_TARGET_TIMEOUT_MS and the function's timeout)"
            )));
        }
        let problem = format!(
            "the handler did not begin {} of {}, as only {left_ms} of the {total_ms} ms that a run has were left",
            place(records),
            self.shard
        );
        // One that was at work beside this one does not come before it; and a lane that has worked in this run
        // has begun what it was left.
        let Some(first) = before.filter(|_| self.batcher.longest().is_none()) else {
            return ProcessEnd::CutShort(no_time(format!("{problem}; the next run will")));
        };
        ProcessEnd::NoTime(no_time(format!(
            "{problem}, and the run before had too little time too, at {first}: let runs last longer, or see \
             that the handler needs less (LEASEHOLD_TARGET_TIMEOUT_MS)"
        )))
    }
}

fn no_time(text: impl Into<String>) -> Problem {
    Problem::new(Cause::NoTime, text)
}
