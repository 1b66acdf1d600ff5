//! Decides from a shard's pages whether there is a gap before them.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::record::{Record, SequenceNumber};
use crate::source::StreamFacts;
use crate::source::timing::{CLOCK_RESOLUTION, GAP_CHECK};
use crate::source::tracker::tip::ReadTo;
use crate::time::Timestamp;

/// A position of unknown age counts as expired if the lag is this many tenths of the retention. An error is harmless:
/// the shard is reopened at the horizon, and records that are done are dropped.
const EXPIRED_LAG_TENTHS: u32 = 9;

/// A stretch of a shard that has expired unread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The last record before the gap, and the time up to which the shard was done.
    pub(crate) after: Option<SequenceNumber>,
    pub(crate) done_at: Option<Timestamp>,
    /// The first record after the gap, and its arrival time. `None` if the shard has no records left.
    next: Option<(SequenceNumber, Option<Timestamp>)>,
    retention: Option<Duration>,
}

impl Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.after {
            Some(after) => write!(f, "the checkpoint {after}")?,
            None => f.write_str("the position")?,
        }
        if let Some(done_at) = self.done_at {
            write!(f, " (done up to {done_at})")?;
        }
        f.write_str(" is past the stream's retention")?;
        if let Some(retention) = self.retention {
            write!(f, " of {} h", retention.as_secs() / 3_600)?;
        }
        match &self.next {
            None => f.write_str(": no later record is left"),
            Some((next, None)) => write!(f, ": the next record that is left is {next}"),
            Some((next, Some(at))) => {
                write!(f, ": the next record that is left is {next} (arrived at {at})")
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Suspicion {
    None,
    /// The position, done up to this time, is older than the horizon. The shard is opened just before it.
    Old(Timestamp),
    /// The service cannot serve the position. The shard is opened at the horizon.
    Rejected(Option<Timestamp>),
}

/// The gap detector of one shard.
pub(crate) struct GapDetector {
    stream: Arc<dyn StreamFacts>,
    suspicion: Suspicion,
    checked_at: Instant,
    /// An aggregate that earlier runs have partly handled.
    partial: Option<SequenceNumber>,
}

impl GapDetector {
    /// `expired` is the time up to which the shard is done, if that is older than the horizon.
    pub(crate) fn new(
        stream: Arc<dyn StreamFacts>,
        expired: Option<Timestamp>,
        partial: Option<SequenceNumber>,
    ) -> Self {
        let suspicion = expired.map_or(Suspicion::None, Suspicion::Old);
        Self { stream, suspicion, checked_at: Instant::now(), partial }
    }

    /// Whether the shard must be opened before its position, to see if that is still there.
    pub(crate) fn is_probing(&self) -> bool {
        matches!(self.suspicion, Suspicion::Old(_))
    }

    /// Whether a gap is suspected, and no page has settled that yet.
    pub(crate) fn is_undecided(&self) -> bool {
        self.suspicion != Suspicion::None
    }

    /// The probe has found the position.
    pub(crate) fn clear(&mut self) {
        self.suspicion = Suspicion::None;
    }

    /// Starts a probe if the position has expired while its records were handled, and returns whether it did. Even a
    /// valid iterator may silently jump to the horizon.
    pub(crate) fn probe_if_expired(&mut self, fetched_to: Option<Timestamp>) -> bool {
        if self.suspicion != Suspicion::None || self.checked_at.elapsed() < GAP_CHECK {
            return false;
        }
        let now = self.stream.now(None);
        if let Some(at) = fetched_to.filter(|at| self.is_expired(*at - CLOCK_RESOLUTION, now)) {
            self.suspicion = Suspicion::Old(at);
            self.checked_at = Instant::now();
        }
        self.is_probing()
    }

    /// The service has rejected a position of this time. Returns whether to continue at the horizon.
    pub(crate) fn on_rejection(&mut self, is_trimmed: bool, position: Option<Timestamp>) -> bool {
        let is_old = position.is_some_and(|at| self.is_expired(at, self.stream.now(None)));
        (is_trimmed || is_old || self.is_probing()) && self.reject(None)
    }

    /// Reopening at a position of this time has not helped a shard with this lag. Returns whether to continue at the
    /// horizon.
    pub(crate) fn on_stall(&mut self, position: Option<Timestamp>, lag: Duration) -> bool {
        let is_old = match position {
            Some(at) => self.is_expired(at, self.stream.now(None)),
            None => self.stream.retention().is_some_and(|all| lag >= all * EXPIRED_LAG_TENTHS / 10),
        };
        is_old && self.reject(position)
    }

    /// Returns `false` if the shard was already opened at the horizon.
    fn reject(&mut self, position: Option<Timestamp>) -> bool {
        self.suspicion = match self.suspicion {
            Suspicion::None => Suspicion::Rejected(position),
            Suspicion::Old(done_at) => Suspicion::Rejected(Some(done_at)),
            Suspicion::Rejected(_) => return false,
        };
        true
    }

    fn is_expired(&self, at: Timestamp, now: Timestamp) -> bool {
        self.stream.retention().is_some_and(|retention| at < now - retention)
    }

    /// Judges a page that came at `now`, starts with `first`, and follows the record `after`. `read_to` and `has_ended`
    /// describe the shard after it.
    pub(crate) fn on_page(
        &mut self,
        after: Option<&SequenceNumber>,
        first: Option<&Record>,
        read_to: Option<ReadTo>,
        has_ended: bool,
        now: Timestamp,
    ) -> Option<Gap> {
        let retention = self.stream.retention();
        let is_retained = |at| retention.is_some_and(|all| at > now - all + CLOCK_RESOLUTION);
        let done_at = match self.suspicion {
            Suspicion::None => return None,
            Suspicion::Old(done_at) if is_retained(done_at) => {
                self.clear();
                return None;
            }
            Suspicion::Old(done_at) => Some(done_at),
            Suspicion::Rejected(done_at) => done_at,
        };
        let is_past = |read: ReadTo| read.is_all || done_at < Some(read.time);
        if first.is_none() && !has_ended && !read_to.is_some_and(is_past) {
            return None;
        }
        self.clear();
        let reaches_back = |first: &Record| {
            Some(&first.sequence) <= after.max(self.partial.as_ref())
                || first.arrived_at.is_some_and(|at| Some(at) <= done_at)
        };
        let next = first.map(|first| (first.sequence.clone(), first.arrived_at));
        (!first.is_some_and(reaches_back)).then(|| Gap {
            after: after.cloned(),
            done_at,
            next,
            retention,
        })
    }
}
