//! Tracks an operation that keeps failing, and decides whether its failure has lasted (§log-obstacles).
//!
//! A single failure is normal and is retried. A run fails only on one that has lasted until its end. Callers name
//! their [`Operation`], and compare no durations themselves.
//!
//! A *streak* is the failures since the last success. *Contention* is caused by other readers, and a *conflict* by
//! other writers of a transaction's items. Both often pass, so they get more time.

use std::time::Duration;

use tokio::time::Instant;

use super::run_settings::RunSettings;
use super::timing::{LASTING_CONTENTION, LASTING_FAILURE, LOG_INTERVAL};
use crate::report::problem::{Cause, Problem};
use crate::source::SourceErrorKind;

/// The operations whose failures can fail a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// A call for the whole stream, such as listing its shards.
    StreamCall,
    /// Reading a shard's row. Only scans attempt it, which may be far apart.
    RowRead,
    /// Reading a shard, before any page has arrived.
    FirstRead,
    /// Reading a shard, after a page has arrived.
    Read,
    /// Handling, committing or giving up the next records in one of a shard's queues.
    Batch,
}

/// What is known about an operation that has not succeeded.
#[derive(Clone, Copy)]
enum Evidence<'a> {
    Failures(&'a Streak),
    /// A call has been in progress for this long.
    Unanswered(Duration),
}

impl Operation {
    /// Whether a call that has been unanswered for `waited` counts as a lasting failure.
    pub(crate) fn is_overdue(self, waited: Duration, run: &RunSettings) -> bool {
        self.has_lasted(Evidence::Unanswered(waited), run)
    }

    /// Whether `evidence` shows a lasting failure of this operation. The first arm that matches applies.
    ///
    /// Limits are scaled to the run, since a short run could otherwise never fail.
    fn has_lasted(self, evidence: Evidence<'_>, run: &RunSettings) -> bool {
        use Evidence::{Failures, Unanswered};
        let quarter = run.scaled(LASTING_FAILURE, 4);
        let half = run.scaled(LASTING_FAILURE, 2);
        match (self, evidence) {
            // Reads of a row may be far apart, so the time since the last failure shows nothing.
            (Self::RowRead, Failures(streak)) => streak.span() >= quarter,
            // Not shortened in a short run: shards that share a table item are healthy if each commits now and then.
            (Self::Batch, Failures(streak)) if is_conflict(&streak.problem) => {
                streak.age() >= LASTING_CONTENTION
            }
            // One failure does not last merely because its retry is waiting, so it must repeat. Earlier conflicts do
            // not count, or they would make a single later error look lasting.
            (Self::Batch, Failures(streak)) => streak
                .first_error_at
                .is_some_and(|first| streak.last_at > first && first.elapsed() >= quarter),
            // A run that has read nothing must fail on any error of the service, even throttling (§no-silent-failure).
            (Self::FirstRead, Failures(streak))
                if matches!(streak.problem.cause(), Cause::Source(_)) =>
            {
                streak.age() >= half
            }
            (Self::FirstRead | Self::Read, Failures(streak)) if streak.is_contention() => {
                streak.age() >= run.scaled(LASTING_CONTENTION, 2).max(LASTING_FAILURE)
            }
            (_, Failures(streak)) => streak.age() >= LASTING_FAILURE,
            (Self::FirstRead | Self::Batch, Unanswered(waited)) => waited >= half,
            // The shard has proved readable, so a slow call gets half of the run.
            (Self::Read, Unanswered(waited)) => {
                let limit = run.total.map_or(LASTING_CONTENTION, |total| total / 2);
                waited >= limit.max(2 * LASTING_FAILURE)
            }
            (_, Unanswered(waited)) => waited >= LASTING_FAILURE,
        }
    }
}

/// Whether a transaction was cancelled because another write held one of its items.
pub(crate) fn is_conflict(problem: &Problem) -> bool {
    matches!(problem.cause(), Cause::Store(error) if error.is_conflict)
}

/// The consecutive failures of one operation.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureTracker {
    streak: Option<Streak>,
    /// Outlives a streak, so that an operation that fails intermittently does not flood the log.
    logged_at: Option<Instant>,
}

#[derive(Clone, Debug)]
pub(crate) struct Streak {
    first_at: Instant,
    /// The first failure that was no conflict.
    first_error_at: Option<Instant>,
    last_at: Instant,
    problem: Problem,
}

impl Streak {
    fn age(&self) -> Duration {
        self.first_at.elapsed()
    }

    /// The time from the first failure to the last.
    fn span(&self) -> Duration {
        self.last_at - self.first_at
    }

    /// Whether other readers cause this failure, by using the shard's quota or the memory.
    fn is_contention(&self) -> bool {
        match self.problem.cause() {
            Cause::Source(error) => error.kind() == SourceErrorKind::Throttled,
            cause => matches!(cause, Cause::NoMemory),
        }
    }
}

impl FailureTracker {
    pub(crate) fn record(&mut self, problem: impl Into<Problem>) {
        self.record_since(Instant::now(), problem);
    }

    /// Records a failure. If it is the first of a streak, the streak counts from `began`.
    pub(crate) fn record_since(&mut self, began: Instant, problem: impl Into<Problem>) {
        let first_at = self.streak.as_ref().map_or(began, |streak| streak.first_at);
        let problem = problem.into();
        let mut first_error_at = self.streak.as_ref().and_then(|streak| streak.first_error_at);
        if first_error_at.is_none() && !is_conflict(&problem) {
            first_error_at = Some(began);
        }
        self.streak = Some(Streak { first_at, first_error_at, last_at: Instant::now(), problem });
    }

    /// Ends the streak, and returns it.
    pub(crate) fn clear(&mut self) -> Option<Streak> {
        self.streak.take()
    }

    /// Continues a streak that was cleared while the operation was not attempted, without counting that `pause`.
    pub(crate) fn resume(&mut self, streak: Option<Streak>, pause: Duration) {
        self.streak = streak.map(|streak| Streak {
            first_at: streak.first_at + pause,
            first_error_at: streak.first_error_at.map(|first| first + pause),
            ..streak
        });
    }

    /// The latest failure, if the operation is failing.
    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.streak.as_ref().map(|streak| &streak.problem)
    }

    pub(crate) fn age(&self) -> Duration {
        self.streak.as_ref().map_or(Duration::ZERO, Streak::age)
    }

    /// The time from the first failure to the last, for an operation that is not retried continuously.
    pub(crate) fn span(&self) -> Duration {
        self.streak.as_ref().map_or(Duration::ZERO, Streak::span)
    }

    /// Logs the latest failure, at most once per [`LOG_INTERVAL`].
    pub(crate) fn log(&mut self) {
        let is_due = self.logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if is_due && let Some(error) = self.problem() {
            let for_secs = self.age().as_secs();
            tracing::warn!(event = "call_failing", %error, for_secs, "a call is failing; retrying");
            self.logged_at = Some(Instant::now());
        }
    }

    /// Like [`Self::log`], but is silent about contention until it has gone on for [`LASTING_CONTENTION`].
    pub(crate) fn log_unless_brief_contention(&mut self) {
        let is_brief =
            |streak: &Streak| streak.is_contention() && streak.age() < LASTING_CONTENTION;
        if !self.streak.as_ref().is_some_and(is_brief) {
            self.log();
        }
    }

    /// The latest failure, if `operation` has been failing for long enough to fail the run.
    pub(crate) fn lasting(&self, operation: Operation, run: &RunSettings) -> Option<&Problem> {
        let streak = self.streak.as_ref()?;
        operation.has_lasted(Evidence::Failures(streak), run).then_some(&streak.problem)
    }

    /// Like [`Self::lasting`], with a message that says for how long.
    pub(crate) fn run_error(&self, operation: Operation, run: &RunSettings) -> Option<Problem> {
        let problem = self.lasting(operation, run)?;
        let secs = self.age().as_secs();
        Some(problem.with_text(format!("failing for the last {secs} s of the run: {problem}")))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::source::SourceError;
    use crate::subscription::run::Run;

    const SECOND: Duration = Duration::from_secs(1);
    const MILLI: Duration = Duration::from_millis(1);

    fn run_of(secs: u32) -> RunSettings {
        let run = Run::lasting(SECOND * secs);
        RunSettings::new(&run, run.ends().as_ref())
    }

    fn source(kind: SourceErrorKind) -> Problem {
        SourceError::new(kind, "failed").into()
    }

    #[seeded::test]
    async fn a_streak_lasts_from_its_first_failure_and_excludes_pauses() {
        let mut tracker = FailureTracker::default();
        let run = run_of(900);
        for text in ["first", "second"] {
            tracker.record(Problem::new(Cause::NoMemory, text));
            advance(2 * SECOND).await;
        }
        assert_eq!((tracker.age(), tracker.span()), (4 * SECOND, 2 * SECOND));
        assert_eq!(tracker.lasting(Operation::StreamCall, &run), None);

        let streak = tracker.clear();
        advance(60 * SECOND).await;
        assert_eq!(tracker.lasting(Operation::StreamCall, &run), None);
        tracker.resume(streak, 59 * SECOND);
        let problem = tracker.run_error(Operation::StreamCall, &run).unwrap();
        assert_eq!(problem.text(), "failing for the last 5 s of the run: second");
    }

    #[seeded::test]
    async fn each_operation_has_its_limit_in_long_and_short_runs() {
        use SourceErrorKind::{Throttled, Unavailable};
        let no_memory = Problem::new(Cause::NoMemory, "full");
        // The limits in seconds, in a run of 900 s and in one of 4 s.
        for (operation, problem, limits) in [
            (Operation::StreamCall, source(Throttled), [5, 5]),
            (Operation::RowRead, source(Unavailable), [5, 1]),
            (Operation::Batch, source(Unavailable), [5, 1]),
            (Operation::FirstRead, source(Throttled), [5, 2]),
            (Operation::FirstRead, no_memory, [60, 5]),
            (Operation::Read, source(Throttled), [60, 5]),
            (Operation::Read, source(Unavailable), [5, 5]),
        ] {
            for (run, limit) in [run_of(900), run_of(4)].iter().zip(limits) {
                let mut tracker = FailureTracker::default();
                for (wait, has_lasted) in
                    [(Duration::ZERO, false), (SECOND * limit - MILLI, false), (MILLI, true)]
                {
                    advance(wait).await;
                    tracker.record(problem.clone());
                    let lasting = tracker.lasting(operation, run);
                    assert_eq!(lasting.is_some(), has_lasted, "{operation:?}, {limit} s");
                }
            }
        }
    }

    #[seeded::test]
    async fn a_batch_or_a_row_must_fail_twice() {
        let mut tracker = FailureTracker::default();
        let run = run_of(900);
        tracker.record(source(SourceErrorKind::Unavailable));
        advance(60 * SECOND).await;
        let operations = [Operation::Batch, Operation::RowRead, Operation::Read];
        assert_eq!(operations.map(|it| tracker.lasting(it, &run).is_some()), [false, false, true]);
    }

    #[seeded::test]
    async fn an_unanswered_read_gets_more_time_once_a_page_has_arrived() {
        for (operation, run_secs, limit) in [
            (Operation::StreamCall, 4, 5),
            (Operation::FirstRead, 4, 2),
            (Operation::Read, 4, 10),
            (Operation::Read, 900, 450),
        ] {
            let run = run_of(run_secs);
            let limit = SECOND * limit;
            let overdue = [limit - MILLI, limit].map(|waited| operation.is_overdue(waited, &run));
            assert_eq!(overdue, [false, true], "{operation:?}, {limit:?}");
        }
    }
}
