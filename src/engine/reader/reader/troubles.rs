//! What a reader does about calls that fail, and about replies that make no sense: it goes on, and tells of it
//! where it lasts (§told-as-it-happens).

use std::fmt::Display;
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};

use super::{Reader, ReaderState};
use crate::engine::budget::Reservation;
use crate::engine::capacity::Permit;
use crate::error::problem::{Cause, Problem};
use crate::stream::{SourceError, SourceErrorKind};
use crate::time::SCHEDULED;

/// What has gone wrong for so long when the run ends is the run's error: the last of many calls may always
/// fail. Of a shard that was never read half of the run is enough, where that is less.
const LASTING: Duration = Duration::from_secs(5);

/// What goes on failing is logged again after this long. What comes of others' doing is told only if it lasts so
/// long, or for half of the run: they read the shard too, or need memory too.
const MINUTE: Duration = Duration::from_secs(60);

/// What has gone wrong since the last page.
#[derive(Debug)]
pub(super) struct Stall {
    since: Instant,
    what: Problem,
    kind: StallKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StallKind {
    /// A call fails, or its reply makes no sense.
    Fault,
    /// The shard's limits are used up, by others too.
    Throttle,
    /// Nothing of the shard is in memory, and there is no room for any of it.
    Memory,
}

impl Reader {
    /// A reply contradicts itself, or what the listing shows.
    pub(super) fn malformed(&self, state: &mut ReaderState, what: &str) {
        let (stream, shard) = (&self.context.stream, &self.shard);
        self.context.counters.malformed_replies.add(1);
        if state.warned.is_none_or(|at| at.elapsed() >= SCHEDULED) {
            state.warned = Some(Instant::now());
            tracing::warn!(what, "a malformed reply: going on behind the last record");
        }
        let text =
            format!("reading shard {shard} of stream {stream} gave a malformed reply: {what}");
        note(state, SourceError::new(SourceErrorKind::Unavailable, text), StallKind::Fault);
    }

    /// Waits until a page is wanted, for memory for it, and for this shard's turn at the CPU.
    pub(super) async fn room(&self, state: &mut ReaderState) -> (Reservation, Option<Permit>) {
        // An earlier failure is not retried meanwhile, so this time does not count towards its duration.
        let (before, began) = (state.stall.take(), Instant::now());
        self.lanes.wanted().await;
        let reservation = self.memory(state).await;
        let expected = (state.has_read && !state.has_more).then_some(state.last_page.1);
        let mut turn = pin!(self.context.capacity.admit_page(expected));
        let room = match turn.as_mut().now_or_never() {
            Some(permit) => (reservation, permit),
            None => {
                // The shards ahead may need this memory, or the permit of a batch that waits for this page.
                drop(reservation);
                self.lanes.coming(false);
                let permit = turn.await;
                (self.memory(state).await, permit)
            }
        };
        state.stall =
            before.map(|before| Stall { since: before.since + began.elapsed(), ..before });
        room
    }

    /// Waits for memory for one record, and logs it if other shards keep all of it.
    async fn memory(&self, state: &mut ReaderState) -> Reservation {
        let (ReaderState { share, stall, logged, .. }, cost) = (state, self.page_cost());
        let mut room = pin!(share.room(&cost, || self.lanes.no_room()));
        let reservation = loop {
            tokio::select! {
                biased;
                reservation = &mut room => break reservation,
                () = sleep(LASTING) => {}
            }
            if !share.holds_nothing() {
                *stall = None;
                continue;
            }
            let text = format!(
                "shard {} of stream {} cannot be read: other shards have filled the read-ahead buffer; check \
                 for stalled handlers, or raise the memory (MemorySize, LEASEHOLD_MEMORY_MB or \
                 Broker::read_ahead)",
                self.shard, self.context.stream
            );
            let what = Problem::new(Cause::NoMemory, text);
            let since = stall.as_ref().map_or_else(Instant::now, |stall| stall.since);
            self.report(logged, since.elapsed(), StallKind::Memory, &what);
            *stall = Some(Stall { since, what, kind: StallKind::Memory });
        };
        *stall = None;
        reservation
    }

    /// What kept the run from getting on, though pages came.
    pub(super) fn stalled(&self, state: &ReaderState) -> Problem {
        let (stream, shard) = (&self.context.stream, &self.shard);
        let behind_ms = state.behind_ms.unwrap_or_default();
        let text = format!(
            "shard {shard} of stream {stream} gives nothing new, and its lag of {behind_ms} ms does \
             not fall, wherever it is opened: see that its position is within the stream's retention"
        );
        SourceError::new(SourceErrorKind::Shard, text).into()
    }

    /// What kept the run from reading anything, or from reading on when it ended: `asked` is the call that had no
    /// answer then, and when it was made.
    pub(super) fn failing(
        &self,
        state: &ReaderState,
        asked: Option<(&'static str, Instant)>,
    ) -> Option<Problem> {
        let half = self.context.run.total.map_or(MINUTE, |total| total / 2);
        if let Some(Stall { since, what, kind }) = &state.stall {
            let lasted = since.elapsed();
            let secs = lasted.as_secs();
            let least = match kind {
                StallKind::Fault | StallKind::Throttle if !state.has_read => LASTING.min(half),
                StallKind::Fault => LASTING,
                StallKind::Throttle | StallKind::Memory => MINUTE.min(half).max(LASTING),
            };
            let is_reported = lasted >= least;
            let text = || format!("in vain for the last {secs} s of the run: {what}");
            return is_reported.then(|| what.with_text(text()));
        }
        let (call, since) = asked?;
        let waited = since.elapsed();
        // Where pages come, one may take its time.
        let least = if state.has_read { half.max(2 * LASTING) } else { half.min(LASTING) };
        let is_reported = waited >= least;
        is_reported.then(|| {
            let text = format!(
                "{call} on shard {} of stream {} had no answer for {} ms when the run ended",
                self.shard,
                self.context.stream,
                waited.as_millis()
            );
            SourceError::new(SourceErrorKind::Unavailable, text).into()
        })
    }

    /// A call has failed, and is made again.
    fn failed(&self, state: &mut ReaderState, error: &SourceError) {
        let is_throttle = error.kind() == SourceErrorKind::Throttled;
        let kind = if is_throttle { StallKind::Throttle } else { StallKind::Fault };
        let for_time = note(state, error.clone(), kind);
        self.report(&mut state.logged, for_time, kind, error);
    }

    /// Logs a trouble that has lasted for this time, if it is due.
    fn report(
        &self,
        logged: &mut Option<Instant>,
        for_time: Duration,
        kind: StallKind,
        error: &dyn Display,
    ) {
        let is_due = logged.is_none_or(|logged| logged.elapsed() >= MINUTE);
        if is_due && (kind == StallKind::Fault || for_time >= MINUTE) {
            *logged = Some(Instant::now());
            tracing::warn!(%error, for_secs = for_time.as_secs(), "trying again");
        }
    }

    /// Takes note of an error. It is returned if the shard cannot be read on.
    pub(super) fn bear(
        &self,
        state: &mut ReaderState,
        error: SourceError,
    ) -> Result<(), SourceError> {
        self.lanes.coming(false);
        if error.is_cut_short() {
            state.share.cut_short(state.limit);
        }
        match error.kind() {
            SourceErrorKind::Throttled => {
                self.context.counters.throttled.add(1);
                self.failed(state, &error);
            }
            SourceErrorKind::Unavailable => self.failed(state, &error),
            SourceErrorKind::ExpiredIterator => {
                note(state, error, StallKind::Fault);
            }
            _ => return Err(error),
        }
        Ok(())
    }
}

/// Notes what has gone wrong; for how long something has.
fn note(state: &mut ReaderState, what: impl Into<Problem>, kind: StallKind) -> Duration {
    // Where pages come, one may take its time.
    let first = if state.has_read { Instant::now() } else { state.called };
    let since = state.stall.as_ref().map_or(first, |stall| stall.since);
    state.stall = Some(Stall { since, what: what.into(), kind });
    since.elapsed()
}
