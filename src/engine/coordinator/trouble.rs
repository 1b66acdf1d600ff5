//! What keeps a stream from being read: told as it happens, and the run's error where it lasts to its end.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::backoff::Backoff;
use crate::error::problem::Problem;
use crate::lease::{LeaseKey, StoreError, StoreErrorKind};
use crate::stream::{SourceError, SourceErrorKind, StreamName};

/// Waits between tries of a call for the whole stream.
const RETRY: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

/// What goes on failing is told again after this long.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A call that has failed for this long when the run ends is what the run failed on: the last of many
/// calls may always be one that was throttled.
pub(super) const LASTING: Duration = Duration::from_secs(5);

/// What keeps the whole stream from being read.
#[derive(Debug)]
pub(crate) struct Trouble(Mutex<TroubleState>);

#[derive(Debug, Default)]
struct TroubleState {
    /// What the opening waits for, or failed on last, and since when; nothing once the stream is open.
    opening: Option<(Instant, Problem)>,
    /// Calls that are tried again, by what is waited for.
    failing: BTreeMap<Awaited, Failing>,
}

/// A call that goes on failing.
#[derive(Debug)]
struct Failing {
    since: Instant,
    logged: Instant,
    error: Problem,
}

/// What is waited for, and whose answer it is: a text that says what to do where none comes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Awaited {
    Kinesis(String),
    Table(String),
}

impl Awaited {
    /// The run ended before it came.
    fn timed_out(&self) -> Problem {
        let text = |what: &str| format!("the run ended before {what}");
        match self {
            Self::Kinesis(what) => {
                SourceError::new(SourceErrorKind::Unavailable, text(what)).into()
            }
            Self::Table(what) => StoreError::new(StoreErrorKind::Unavailable, text(what)).into(),
        }
    }
}

impl Trouble {
    /// A stream that is to be opened.
    pub(crate) fn new() -> Self {
        let table = Awaited::Table("the lease table had been read".to_owned());
        let opening = Some((Instant::now(), table.timed_out()));
        let state = TroubleState { opening, ..TroubleState::default() };
        Self(Mutex::new(state))
    }

    fn state(&self) -> MutexGuard<'_, TroubleState> {
        // Nothing panics while it holds the lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The stream is open: a call that has not been answered yet is no trouble any more.
    pub(crate) fn opened(&self) {
        self.state().opening = None;
    }

    /// A call is made that the opening waits for, if it is not over.
    pub(crate) fn waits(&self, what: &Awaited) {
        if let Some(opening) = &mut self.state().opening {
            *opening = (Instant::now(), what.timed_out());
        }
    }

    /// What was waited for failed, and is tried again. Told at once, and then once a minute.
    pub(crate) fn failed(&self, what: &Awaited, error: impl Into<Problem>) {
        let (now, error) = (Instant::now(), error.into());
        let mut state = self.state();
        if let Some((_, opening)) = &mut state.opening {
            opening.clone_from(&error);
        }
        let failing = state.failing.get_mut(what);
        if failing.as_ref().is_none_or(|failing| now >= failing.logged + LOG_INTERVAL) {
            let since = failing.as_ref().map_or(now, |failing| failing.since);
            let for_secs = (now - since).as_secs();
            tracing::warn!(%error, for_secs, "trying again");
            state.failing.insert(what.clone(), Failing { since, logged: now, error });
        } else if let Some(failing) = failing {
            failing.error = error;
        }
    }

    /// What was waited for has come.
    pub(crate) fn answered(&self, what: &Awaited) {
        if self.state().failing.remove(what).is_some() {
            tracing::info!("answered again");
        }
    }

    /// What kept the stream from being read when the run stopped: the opening, or what has failed for longest
    /// and is still being tried. Who stops it before its time (`is_early`) does not ask for what was under way.
    pub(crate) fn at_the_end(&self, is_early: bool) -> Option<Problem> {
        let state = self.state();
        let now = Instant::now();
        let lasting = state.failing.values().filter(|failing| now >= failing.since + LASTING);
        let longest = lasting.min_by_key(|failing| failing.since);
        let logged = longest.map(|failing| {
            let secs = (now - failing.since).as_secs();
            failing
                .error
                .with_text(format!("in vain for the last {secs} s of the run: {}", failing.error))
        });
        let opening = state.opening.as_ref();
        let opening = opening.filter(|(since, _)| !is_early || now >= *since + LASTING);
        opening.map(|(_, problem)| problem.clone()).or(logged)
    }
}

/// A call to Kinesis for the whole stream that is waited for.
pub(crate) fn of_kinesis(action: &str, stream: &StreamName) -> Awaited {
    Awaited::Kinesis(format!(
        "{action} on stream {stream} was answered: see whether Kinesis can be reached from here (from \
         a VPC: by a NAT gateway or an endpoint), or give the run more time"
    ))
}

/// A call to the lease table for the stream's own row that is waited for.
pub(crate) fn of_the_table(action: &str, key: &LeaseKey) -> Awaited {
    of_rows(action, &format!("row \"{key}\""))
}

/// A call to the lease table for these rows that is waited for.
pub(crate) fn of_rows(action: &str, rows: &str) -> Awaited {
    Awaited::Table(format!(
        "{action} for the lease table's {rows} was answered: see whether DynamoDB can be reached from \
         here (from a VPC: by a NAT gateway or an endpoint), or give the run more time"
    ))
}

/// Tries `call` until it succeeds or fails for good, and notes that it is `waiting` for it, and then
/// what went wrong last.
pub(crate) async fn persist<T, E, F>(
    trouble: &Trouble,
    waiting: &Awaited,
    call: impl Fn() -> F,
    is_transient: impl Fn(&E) -> bool,
) -> Result<T, Problem>
where
    E: Into<Problem>,
    F: Future<Output = Result<T, E>>,
{
    trouble.waits(waiting);
    let mut backoff = Backoff::new(RETRY.0, RETRY.1);
    loop {
        let error = match call().await {
            Ok(value) => {
                trouble.answered(waiting);
                return Ok(value);
            }
            Err(error) => error,
        };
        if !is_transient(&error) {
            return Err(error.into());
        }
        trouble.failed(waiting, error);
        sleep(backoff.next()).await;
    }
}
