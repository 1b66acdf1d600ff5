//! The processor of one lane of a shard: hands batches to the handler until they are done or given up.

mod abreast;
mod foresight;
mod giving_up;
mod out_of_time;
mod parked;
mod tries;
mod work;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::abreast::Drain;
pub(crate) use self::abreast::Front;
pub(crate) use self::foresight::Foresight;
use self::work::Work;
use super::batcher::{Batcher, Ready};
use super::item::Item;
use crate::counters::Counter;
use crate::engine::context::Context;
use crate::engine::renewal::tenure::Tenure;
use crate::engine::renewal::watermark::Mark;
use crate::error::problem::Problem;
use crate::handler::{Batch, BatchParts};
use crate::lease::Attempts;
use crate::record::Record;
use crate::subscription::failure::FailurePolicy;

/// Why a processor ended. In rising order: of several lanes of a shard the worst counts.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProcessEnd {
    /// The reader has ended, and all that it had read is done.
    Drained,
    /// The run stops; the rest is for the next one.
    Stopped,
    /// The run's deadline cut a call short, or was too near for another: what is not done is left to the
    /// next run.
    CutShort(Problem),
    /// The same, and this run has failed: its last call had, or the run before had too little time too.
    NoTime(Problem),
    /// The handler failed, or a call had about a whole run and did not come to an end.
    Failed(Problem),
    /// The lease is lost.
    Lost,
}

impl ProcessEnd {
    /// Of several lanes of a shard the worst counts; of two that ended alike, always the same one.
    pub(crate) fn or_worse(self, other: Self) -> Self {
        if other.rank() > self.rank() { other } else { self }
    }

    fn rank(&self) -> (u8, &str) {
        match self {
            Self::Drained => (0, ""),
            Self::Stopped => (1, ""),
            Self::CutShort(problem) => (2, problem.text()),
            Self::NoTime(problem) => (3, problem.text()),
            Self::Failed(problem) => (4, problem.text()),
            Self::Lost => (5, ""),
        }
    }
}

/// The processor of one lane.
pub(crate) struct Processor {
    pub(crate) context: Arc<Context>,
    pub(crate) tenure: Arc<Tenure>,
    pub(crate) shard: Arc<str>,
    pub(crate) stream_arn: Arc<str>,
    /// Ends the handling of this shard, behind the batch that is being handled.
    pub(crate) stop: CancellationToken,
    pub(crate) batcher: Batcher,
    /// Which batches are counted before they are handled, if any are.
    pub(crate) foresight: Option<Foresight>,
    /// Dropped when what the run begins with is done, it lets the other lanes begin.
    pub(crate) alone: Option<DropGuard>,
    /// Up to where the lanes of the shard have begun.
    pub(crate) front: Arc<Front>,
    /// The records that all lanes of the shard have done.
    pub(crate) records: Arc<Counter>,
}

impl Processor {
    /// Works off what the reader reads, until that ends, the run stops, or the lease is lost.
    pub(crate) async fn process(mut self) -> ProcessEnd {
        let stop = self.stop.clone();
        let wanted = self.tenure.wanted().clone();
        self.batcher.plan(&self.context.run);
        let mut ending = None;
        loop {
            let batch = tokio::select! {
                biased;
                () = wanted.cancelled() => break self.unwanted(),
                () = stop.cancelled() => {
                    match self.last(ending.get_or_insert_with(Drain::now)).await {
                        None => break ProcessEnd::Stopped,
                        last => last,
                    }
                }
                batch = self.batcher.next() => batch,
            };
            self.foresight.iter_mut().for_each(Foresight::begin);
            let worked = match batch {
                None => break ProcessEnd::Drained,
                Some(Ready::Passed(items)) => self.pass(&items),
                Some(Ready::Batch(items)) => {
                    self.front.begun(items.end());
                    let worked = self.work_off(items).await;
                    self.front.ended(&worked);
                    // What failed before does not hold the other lanes up any more.
                    worked.map(|()| self.has_begun_well())
                }
            };
            let trusted = match worked {
                Ok(()) => self.trust().await,
                end => end,
            };
            if let Err(end) = trusted {
                break end;
            }
        }
    }

    /// Nothing is to be done with these: they count as done.
    fn pass(&mut self, items: &[Item]) -> Result<(), ProcessEnd> {
        if !self.tenure.may_work() {
            return Err(self.unwanted());
        }
        if items.iter().any(|item| item.mark.index == 0) {
            // What failed before, or killed, is left out by now.
            self.has_begun_well();
        }
        self.tenure.done(items.iter().map(|item| (item.mark, &item.record)));
        Ok(())
    }

    fn policy(&self) -> &FailurePolicy {
        &self.context.read.failure
    }

    /// What the run has begun with is done.
    fn has_begun_well(&mut self) {
        self.alone = None;
        self.has_come();
    }

    /// Ends the suspicion when it is disproved. Who comes after a later death begins behind what is done.
    async fn trust(&mut self) -> Result<(), ProcessEnd> {
        let longest = self.batcher.longest().unwrap_or_default();
        if self.foresight.as_ref().is_some_and(|foresight| foresight.is_over(longest)) {
            self.store().await?;
            self.foresight = None;
        }
        Ok(())
    }

    /// Has what is noted stored before anything else is done.
    async fn store(&self) -> Result<(), ProcessEnd> {
        self.unless_over(self.tenure.stored()).await
    }

    /// Waits for this, unless the work on the shard is over before.
    async fn unless_over<T>(&self, what: impl Future<Output = T>) -> Result<T, ProcessEnd> {
        tokio::select! {
            biased;
            // What was at hand when the run stopped is begun all the same.
            what = what => Ok(what),
            () = self.tenure.wanted().cancelled() => Err(self.unwanted()),
            () = self.stop.cancelled() => Err(ProcessEnd::Stopped),
        }
    }

    /// Notes the tries of what is next.
    fn tried(&self, work: &mut Work, attempts: Attempts) {
        work.tried(attempts);
        if let Some(index) = work.index() {
            self.tenure.tried(index, self.in_lanes(attempts, work.is_apart));
        }
    }

    /// What was tried may be more than the part that ended with `last`: the rest is given up as it comes.
    fn tried_rest(&self, work: &mut Work, last: Mark, attempts: Attempts) {
        match work.index() {
            Some(_) => self.tried(work, attempts),
            None if self.batcher.lanes() == 1 => self.tenure.tried(last.index + 1, attempts),
            // What comes next may be another lane's.
            None => {}
        }
    }

    /// Of several lanes each has records of its own, and another run may have other lanes: to others,
    /// tries are only told of the first record, which is the same whoever counts. So they are of what stood apart.
    /// What is suspected goes through one lane, whoever has the shard.
    fn in_lanes(&self, attempts: Attempts, is_apart: bool) -> Attempts {
        match self.batcher.lanes() {
            _ if self.foresight.is_some() && !is_apart => attempts,
            1 if !is_apart => attempts,
            _ => Attempts { size: attempts.size.map(|_| 1), ..attempts },
        }
    }

    fn batch_of(&self, records: Vec<Record>) -> Batch {
        let batch = Batch::from(BatchParts {
            records,
            stream: self.context.stream.clone(),
            stream_arn: self.stream_arn.clone(),
            shard: self.shard.clone(),
            invocation: self.context.invocation.clone(),
            behind_ms: self.batcher.behind_ms(),
            deadline: self.context.run.cancel_at,
            // Whoever has it may cancel it, and ends nothing but what hangs on it.
            cancelled: self.tenure.wanted().child_token(),
        });
        batch.ending(self.context.phases.cancel_at.clone())
    }

    /// Raises the watermark over `done` and counts it; a lease that was lost meanwhile is not written.
    fn count(&mut self, marks: &[Mark], done: &[Record]) {
        self.tenure.done(marked(marks, done));
        self.records.add(done.len() as u64);
        self.context.counters.records.add(done.len() as u64);
        let bytes = done.iter().map(|record| record.data.len() as u64).sum();
        self.context.counters.bytes.add(bytes);
    }

    async fn wait(&self, time: Duration, problem: &Problem) -> Result<(), ProcessEnd> {
        tokio::select! {
            biased;
            () = self.tenure.wanted().cancelled() => Err(match self.unwanted() {
                ProcessEnd::Lost => ProcessEnd::Lost,
                _ => ProcessEnd::NoTime(problem.clone()),
            }),
            () = self.stop.cancelled() => Err(ProcessEnd::NoTime(problem.clone())),
            () = sleep(time) => Ok(()),
        }
    }

    fn unwanted(&self) -> ProcessEnd {
        let run_is_over = self.context.phases.cancel.is_cancelled();
        if run_is_over && !self.tenure.is_lost() { ProcessEnd::Stopped } else { ProcessEnd::Lost }
    }
}

fn marked<'a>(
    marks: &'a [Mark],
    records: &'a [Record],
) -> impl Iterator<Item = (Mark, &'a Record)> {
    marks.iter().copied().zip(records)
}
