//! Builds the report of how the work on a shard ended.

use std::sync::Arc;

use crate::engine::processor::end::ProcessEnd;
use crate::engine::reader::{Read, ReadEnd};
use crate::engine::renewal::{LeaseEnd, LeaseOutcome};
use crate::lease::Row;
use crate::report::problem::{Cause, Problem};
use crate::report::summary::{Origin, Outcome};
use crate::source::SourceErrorKind;
use crate::util::panics::Panicked;

/// The error for a shard whose handler cannot be stopped.
const STUCK: &str = "the handler blocks its thread and could not be cancelled, so its shard was not released; \
     restart the process, and move blocking work to `spawn_blocking`";

/// The result of the work on a shard.
#[derive(Debug)]
pub(crate) struct ShardReport {
    pub(crate) shard: Arc<str>,
    pub(crate) outcome: Outcome,
    pub(crate) from: Option<Origin>,
    pub(crate) records: u64,
    pub(crate) checkpoint: Option<String>,
    pub(crate) behind_ms: Option<u64>,
    pub(crate) error: Option<Problem>,
    /// Whether the shard had no new records, and should not be read again in this run.
    pub(crate) caught_up: bool,
    /// Whether a handler call blocks its thread, so that it neither returned nor could be cancelled.
    pub(crate) stuck: bool,
    /// Whether the error affects the whole stream, such as a missing read permission.
    pub(crate) is_of_stream: bool,
    /// Whether the shard's row was deleted during this run.
    pub(crate) row_deleted: bool,
    /// Whether the shard was released because the run stopped, or another run claimed it.
    pub(crate) was_asked: bool,
    /// Whether the shard was released because too little time remained.
    pub(crate) had_no_time: bool,
    /// The row's final state, if known.
    pub(crate) row: Option<Row>,
}

impl ShardReport {
    /// The report for a worker that ended without producing one.
    pub(crate) fn failed(shard: Arc<str>, error: Problem) -> Self {
        Self {
            shard,
            outcome: Outcome::Failed,
            from: None,
            records: 0,
            checkpoint: None,
            behind_ms: None,
            error: Some(error),
            caught_up: false,
            stuck: false,
            is_of_stream: false,
            row_deleted: false,
            was_asked: false,
            had_no_time: false,
            row: None,
        }
    }
}

/// How reading and processing ended.
#[derive(Default)]
pub(super) struct WorkEnd {
    pub(super) read: Option<Result<Read, Panicked>>,
    /// `None` if the handler could not be joined (or there was nothing to do).
    pub(super) processed: Option<ProcessEnd>,
    pub(super) records: u64,
}

impl WorkEnd {
    fn read(&self) -> Option<&Read> {
        self.read.as_ref()?.as_ref().ok()
    }

    pub(super) fn read_end(&self) -> Option<&ReadEnd> {
        self.read().map(|read| &read.end)
    }

    /// How reading ended, if every record that was read is done.
    fn drained(&self) -> Option<&ReadEnd> {
        let processed = self.processed.as_ref()?;
        self.read_end().filter(|_| *processed == ProcessEnd::AllDone)
    }

    /// Whether the shard is closed and all its records are done.
    pub(super) fn finished(&self) -> bool {
        matches!(self.drained(), Some(ReadEnd::Closed))
    }

    /// Whether a bounded read of the shard is complete.
    pub(super) fn read_until(&self) -> bool {
        matches!(self.drained(), Some(ReadEnd::Until { .. }))
    }

    fn caught_up(&self) -> bool {
        matches!(self.read_end(), Some(ReadEnd::CaughtUp))
    }

    /// Whether the whole stream cannot be read.
    fn is_of_stream(&self) -> bool {
        matches!(self.read_end(), Some(ReadEnd::Failed(error))
            if error.kind() == SourceErrorKind::Stream)
    }

    /// The reader's error or panic.
    fn unreadable(&self) -> Option<Problem> {
        match &self.read {
            Some(Ok(Read { end: ReadEnd::Failed(error), .. })) => Some(error.clone().into()),
            Some(Err(panicked)) => Some(panicked.clone().into()),
            _ => None,
        }
    }

    /// The error, unless it affects the whole stream.
    pub(super) fn of_the_shard(&self) -> Option<Problem> {
        self.problem().filter(|_| !self.is_of_stream())
    }

    /// Whether the only problem is a handler call interrupted by the run's deadline. That is reported, but is not a
    /// failure.
    fn excused(&self) -> bool {
        matches!(&self.processed, Some(ProcessEnd::CutShort(_))) && self.had_no_time()
    }

    /// Whether the only problem is that the run ran out of time.
    pub(super) fn had_no_time(&self) -> bool {
        let is_late = matches!(
            &self.processed,
            Some(ProcessEnd::LastingFailure(_) | ProcessEnd::CutShort(_))
        );
        is_late && self.unreadable().is_none()
    }

    /// The reader's or the handler's error.
    fn problem(&self) -> Option<Problem> {
        let handler = match &self.processed {
            Some(
                ProcessEnd::Failed(problem)
                | ProcessEnd::CutShort(problem)
                | ProcessEnd::LastingFailure(problem),
            ) => Some(problem.clone()),
            _ => None,
        };
        let unread = || match self.read() {
            // A run without a single successful read has failed.
            Some(Read { end: ReadEnd::Stopped, unread, .. }) => unread.clone(),
            _ => None,
        };
        // A read error is more informative than a lack of time.
        self.unreadable().or(handler).or_else(unread)
    }
}

/// Combines the results of the work and of the lease into the shard's report.
pub(super) fn report(
    shard: Arc<str>,
    from: Option<Origin>,
    done: WorkEnd,
    ending: LeaseEnd,
) -> ShardReport {
    let stuck = done.processed.is_none();
    let stuck_problem = stuck.then(|| Problem::new(Cause::StuckThread, STUCK));
    let finished_manually =
        ending.outcome == LeaseOutcome::Edited && ending.row.as_ref().is_some_and(Row::is_finished);
    let error = match ending.outcome {
        LeaseOutcome::Edited if finished_manually => stuck_problem,
        LeaseOutcome::Lost | LeaseOutcome::Deleted | LeaseOutcome::Edited => {
            stuck_problem.or(ending.error).or_else(|| done.problem())
        }
        LeaseOutcome::Released | LeaseOutcome::Abandoned => {
            stuck_problem.or_else(|| done.problem()).or(ending.error)
        }
    };
    let outcome = match ending.outcome {
        LeaseOutcome::Edited if finished_manually && !stuck => Outcome::Finished,
        LeaseOutcome::Lost | LeaseOutcome::Edited if !stuck => Outcome::Lost,
        LeaseOutcome::Deleted => Outcome::Failed,
        LeaseOutcome::Released if done.excused() => Outcome::Released,
        _ if error.is_some() => Outcome::Failed,
        _ if from.is_none() || done.finished() || done.read_until() => Outcome::Finished,
        // A frozen process woke at its fence and only then read its renewal's reply. The remaining records are
        // unprocessed.
        _ if done.processed == Some(ProcessEnd::Lost) => Outcome::Lost,
        _ => Outcome::Released,
    };
    ShardReport {
        shard,
        outcome,
        from,
        records: done.records,
        checkpoint: ending.checkpoint,
        behind_ms: done.read().and_then(|read| read.behind_ms),
        error,
        caught_up: done.caught_up(),
        stuck,
        is_of_stream: done.is_of_stream(),
        row_deleted: ending.outcome == LeaseOutcome::Deleted,
        was_asked: false,
        had_no_time: done.had_no_time(),
        row: ending.row,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::source::SourceError;

    /// This run is not finished with the shard, and may reacquire it immediately.
    #[test]
    fn a_shard_that_a_thawed_process_gave_back_undone_was_lost() {
        let outcome = |processed| {
            let read = Read { end: ReadEnd::CaughtUp, behind_ms: None, unread: None };
            let done = WorkEnd { read: Some(Ok(read)), processed: Some(processed), records: 0 };
            let ending = LeaseEnd {
                outcome: LeaseOutcome::Released,
                checkpoint: None,
                row: None,
                error: None,
            };
            report("shard".into(), Some(Origin::Checkpoint), done, ending).outcome
        };
        assert_eq!(outcome(ProcessEnd::Lost), Outcome::Lost);
        assert_eq!(outcome(ProcessEnd::AllDone), Outcome::Released);
    }

    #[test]
    fn a_read_that_has_failed_is_told_before_a_lack_of_time() {
        let late = || Problem::new(Cause::NoTime, "there was no time");
        for processed in [ProcessEnd::LastingFailure(late()), ProcessEnd::CutShort(late())] {
            let read = |end| Some(Ok(Read { end, behind_ms: None, unread: None }));
            let done =
                WorkEnd { read: read(ReadEnd::Stopped), processed: Some(processed), records: 0 };
            assert_eq!((done.problem(), done.had_no_time()), (Some(late()), true));

            let error = SourceError::new(SourceErrorKind::Shard, "it cannot be read");
            let done = WorkEnd { read: read(ReadEnd::Failed(error.clone())), ..done };
            assert_eq!(done.of_the_shard(), Some(error.into()));
            assert!(
                !done.had_no_time() && !done.excused(),
                "the shard rests, and the run has failed"
            );
        }
    }
}
