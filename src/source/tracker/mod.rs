//! Tracks one shard's position, tip, end and gaps. Does no I/O.
//!
//! [`ShardTracker::advance`] is the one place where a reply moves them, whether it was polled or pushed.
//!
//! DynamoDB Streams reports no lag, so there only empty pages suggest the tip, and they never move the position.

mod confirmation;
pub(crate) mod gap;
mod position;
pub(crate) mod tip;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use self::confirmation::Confirmation;
use self::gap::GapDetector;
use self::position::ReadPosition;
use self::tip::{Observation, Tip, TipState, TipTracker};
use super::bound::{Overflow, PageBytes};
use super::continuation::Continuation;
use super::profile::TipEvidence;
use super::{Opening, Retrieved, ShardPhase, Start, StreamFacts};
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// A validated reply. `overflow` did not fit in memory and is read again, and `malformed` names a fault in the reply.
pub(super) struct ArrivedPage {
    /// The records, in order and without duplicates.
    pub(super) records: Vec<Record>,
    pub(super) size: PageBytes,
    pub(super) overflow: Option<Overflow>,
    /// Whether the page could take no more records.
    pub(super) is_full: bool,
    /// The reported lag, if the reply is consistent.
    pub(super) behind_ms: Option<u64>,
    pub(super) continuation: Continuation,
    pub(super) malformed: Option<&'static str>,
    /// When it came, by the service's clock.
    pub(super) at: Timestamp,
}

/// How a reply relates to the earlier ones.
#[derive(Clone, Copy, Debug)]
pub(super) struct Movement {
    /// Whether it has a record after the position.
    pub(super) advances: bool,
    /// Whether all of its records were already received.
    pub(super) repeats: bool,
    /// Whether the previous reply reached the tip.
    pub(super) follows_tip: bool,
}

pub(super) enum OpenAt {
    Start(Start),
    Record(SequenceNumber),
}

/// The state of one shard.
pub(super) struct ShardTracker {
    facts: Arc<dyn StreamFacts>,
    evidence: TipEvidence,
    /// Whether a listing has shown the shard closed.
    is_closed: bool,
    /// The record that reading must start with, if the caller named one. It is dropped when a record arrives.
    required_first: Option<SequenceNumber>,
    position: ReadPosition,
    tip: TipTracker,
    confirmation: Confirmation,
    gaps: GapDetector,
    /// When empty pages last suggested the tip, if no record has come since. It is no position to resume at.
    quiet_at: Option<Timestamp>,
    /// The lag after the latest reply that had records, a next iterator or the shard's end.
    behind_ms: Option<u64>,
}

impl ShardTracker {
    /// `run` is the run's length, if it is limited.
    pub(super) fn new(from: Opening, evidence: TipEvidence, run: Option<Duration>) -> Self {
        Self {
            gaps: GapDetector::new(from.facts.clone(), from.past_retention, from.partial),
            facts: from.facts,
            evidence,
            is_closed: from.is_closed,
            required_first: from.first,
            position: ReadPosition::new(from.start, from.after, from.past_retention),
            tip: TipTracker::new(run),
            confirmation: Confirmation::default(),
            quiet_at: None,
            behind_ms: None,
        }
    }

    /// The time by the service's clock. `reported` is the time in the reply just received; without one it is estimated.
    pub(super) fn now(&self, reported: Option<Timestamp>) -> Timestamp {
        self.facts.now(reported)
    }

    pub(super) fn state(&self) -> TipState {
        self.tip.state()
    }

    /// Whether reading makes no progress, wherever the shard is reopened.
    pub(super) fn is_stuck(&self) -> bool {
        self.tip.is_stuck()
    }

    /// Whether the shard must be polled, to look for a gap or to settle a stall or a possible end.
    pub(super) fn needs_verification(&self) -> bool {
        self.gaps.is_probing()
            || matches!(self.state(), TipState::Stalled(_) | TipState::DeadEnd(_))
    }

    /// Whether to retry an iterator whose last reply had no new records and no next iterator.
    pub(super) fn may_retry_iterator(&self) -> bool {
        self.tip.may_retry_iterator()
    }

    /// The newest record that was fetched or is done.
    pub(super) fn last(&self) -> Option<&SequenceNumber> {
        self.position.last()
    }

    /// The position after the records fetched so far.
    pub(super) fn start(&self) -> Start {
        self.position.start()
    }

    /// Where a new iterator starts. During a probe for a gap, that is before the position.
    pub(super) fn open_at(&self) -> OpenAt {
        match &self.required_first {
            Some(first) => OpenAt::Record(first.clone()),
            None if self.gaps.is_probing() => OpenAt::Start(self.position.before_last()),
            None => OpenAt::Start(self.position.start()),
        }
    }

    /// Asks for empty pages to confirm that the shard is read up to `time`. A reported lag already shows that.
    pub(super) fn confirm_up_to(&mut self, time: Option<Timestamp>) {
        self.confirmation.wanted = if self.evidence == TipEvidence::Lag { None } else { time };
    }

    pub(super) fn on_open(&mut self) {
        self.tip.on_open();
    }

    /// Starts a probe for a gap if the position has expired. Returns whether it did, and the shard must be reopened.
    pub(super) fn probe_if_expired(&mut self) -> bool {
        // Empty pages do not move the position, so without `quiet_at` an idle shard would report a false gap.
        let fetched_to = self.position.fetched_to().map(|to| to.max(self.quiet_at.unwrap_or(to)));
        self.gaps.probe_if_expired(fetched_to)
    }

    /// Uses the first records of a shard that was opened before its checkpoint to look for a gap. Returns whether to
    /// discard them and reopen at the checkpoint, which avoids reading old records and respects a manual rewind.
    /// Otherwise the caller must pass them to [`Self::advance`].
    pub(super) fn end_probe(&mut self, records: &[Record], at: Timestamp) -> bool {
        if !self.gaps.is_probing() {
            return false;
        }
        // Only a probe before the first fetched record has such a checkpoint. `advance` settles any other probe.
        let (Some(checkpoint), Some(first), Some(last)) =
            (self.position.probed_checkpoint(), records.first(), records.last())
        else {
            return false;
        };

        // If the page starts after the checkpoint, the suspicion stays, and the page after the reopening settles it.
        let is_checkpoint_retained = first.sequence <= *checkpoint;
        if is_checkpoint_retained {
            if last.sequence > *checkpoint {
                // The page already has the records that follow the checkpoint, so reopening would gain nothing.
                return false;
            }
            self.gaps.clear_suspicion();
        }

        self.note_retained(records, at);
        self.position.return_to_checkpoint();
        true
    }

    /// Reports that the first record has not expired, which can extend the stream's known retention.
    fn note_retained(&self, records: &[Record], at: Timestamp) {
        if let Some(first_at) = records.first().and_then(|record| record.arrived_at) {
            self.facts.record_read(first_at, at);
        }
    }

    /// Returns the page for the reader. The caller knows when more can be fetched, and sets [`Retrieved::more`].
    pub(super) fn advance(&mut self, page: ArrivedPage) -> (Retrieved, Movement) {
        let ArrivedPage {
            records,
            size,
            overflow,
            is_full,
            behind_ms,
            continuation,
            malformed,
            at,
        } = page;
        self.note_retained(&records, at);
        let last = records.last().map(|record| (&record.sequence, record.arrived_at));
        let has_iterator = continuation.has_next();
        let has_ended = continuation == Continuation::Ended;
        let reports_lag = self.evidence == TipEvidence::Lag;

        // Compare the page with the earlier ones before it changes the state.
        let position = self.position.last();
        let movement = Movement {
            advances: last.is_some_and(|(last, _)| position.is_none_or(|position| last > position)),
            repeats: last.is_some_and(|(last, _)| self.tip.has_received(last)),
            follows_tip: self.tip.state() == TipState::AtTip,
        };

        let observation = Observation {
            last,
            advances: movement.advances,
            is_full,
            // Any other source only estimates its lag, which is no evidence of the tip.
            lag: if reports_lag { behind_ms.map(Duration::from_millis) } else { None },
            has_iterator,
            is_dead_end: continuation == Continuation::Unknown,
            at,
        };
        let read_to = self.tip.on_reply(observation, Instant::now());
        let tip = self.tip.tip(read_to, self.evidence);
        self.confirmation.on_page(records.is_empty() && has_iterator, at);
        if !records.is_empty() {
            self.quiet_at = None;
            self.required_first = None;
        } else if !reports_lag && tip >= Tip::Presumed {
            self.quiet_at = Some(at);
        }

        // An empty reply that leads nowhere may be faulty, so it does not replace the last known lag.
        let behind_ms = behind_ms.or_else(|| self.estimated_lag(tip));
        if !records.is_empty() || has_iterator || has_ended {
            self.behind_ms = behind_ms;
        }

        // Without a lag, empty pages give no `read_to`, so only a confirmed tip shows that nothing follows a gap.
        let is_all_read = has_ended || (!reports_lag && tip == Tip::Confirmed);
        let gap =
            self.gaps.on_page(self.position.last(), records.first(), read_to, is_all_read, at);
        // `after` is the previous position, up to which the reader drops repeated records. An empty page has none.
        let after = self.position.advance(last, read_to, at);

        // Reading goes on at full pace while a confirmation is pending or a gap is undecided. A run that presumed the
        // tip would store a recent position, and the suspected gap would be forgotten.
        let is_unsettled =
            self.confirmation.is_pending(at) || (!reports_lag && self.gaps.is_undecided());
        let retrieved = Retrieved {
            gap,
            after,
            tip: if is_unsettled { Tip::NotReached } else { tip },
            confirmed_to: self.confirmation.reached,
            phase: match continuation {
                Continuation::Ended => ShardPhase::Ended,
                // `Circle` returned the request's own iterator, and `Unknown` is a dead end. Later pages settle both.
                Continuation::Circle | Continuation::Unknown => ShardPhase::Unclear,
                // `Truncated` has no usable iterator, but reading continues after its last record.
                Continuation::Next(()) | Continuation::Truncated if self.is_closed => {
                    ShardPhase::Closed
                }
                Continuation::Next(()) | Continuation::Truncated => ShardPhase::Open,
            },
            records,
            size,
            overflow,
            behind_ms,
            read_to,
            at,
            more: None,
            malformed,
        };
        (retrieved, movement)
    }

    /// The lag after a page that reports none, if the source never does: 0 at the tip, and unchanged before.
    fn estimated_lag(&self, tip: Tip) -> Option<u64> {
        match self.evidence {
            TipEvidence::Lag => None,
            TipEvidence::EmptyPages(_) if tip >= Tip::Presumed => Some(0),
            TipEvidence::EmptyPages(_) => self.behind_ms,
        }
    }

    /// Resolves a dead end, using a listing made after it. `is_dropped` means that the iterator will not be retried.
    /// Returns an empty page that moves no position, or `None` if the shard is closed and must be read again.
    pub(super) fn resolve_dead_end(
        &mut self,
        is_listed_closed: bool,
        is_dropped: bool,
    ) -> Option<Retrieved> {
        self.is_closed |= is_listed_closed;
        // The tip tracker remembers the first dropped iterator of a closed shard, and returns true for the second.
        let has_ended = self.tip.resolve_dead_end(is_listed_closed && is_dropped);
        let at = self.facts.now(None);
        if is_listed_closed && !has_ended {
            // One faulty iterator must not end the shard, because nothing is read after its end.
            return None;
        }

        // This page has no first record and no `read_to`, so only the shard's end can settle a suspected gap.
        let gap = self.gaps.on_page(self.position.last(), None, None, has_ended, at);
        Some(Retrieved {
            records: Vec::new(),
            size: PageBytes::default(),
            overflow: None,
            after: None,
            gap,
            behind_ms: self.behind_ms,
            read_to: None,
            confirmed_to: self.confirmation.reached,
            tip: Tip::NotReached,
            at,
            phase: if has_ended { ShardPhase::Ended } else { ShardPhase::Unclear },
            more: None,
            malformed: (!has_ended).then_some("it has no next iterator, and the shard is open"),
        })
    }

    /// Prepares to reopen a stalled shard at its position. If that has not helped before and the position has expired,
    /// it is reopened at the horizon.
    pub(super) fn resolve_stall(&mut self, lag: Duration) {
        // `times` counts the reopenings without progress, including this one.
        let times = self.tip.resolve_stall();
        let at_horizon =
            if times > 1 { self.gaps.on_stall(self.position.at(), lag) } else { false };
        if at_horizon {
            self.position.move_to_horizon();
        }
        tracing::warn!(
            event = "shard_stalled",
            behind_ms = self.behind_ms,
            times,
            at_horizon,
            "the shard returns no records and its lag does not fall; reopening it"
        );
    }

    /// Call when the service rejects the position. Returns whether it has expired, and reading moves to the horizon.
    pub(super) fn on_rejection(&mut self, is_trimmed: bool) -> bool {
        // The caller asked for one particular record, so its expiry is an error and no gap.
        if self.required_first.is_some() {
            return false;
        }
        let has_expired = self.gaps.on_rejection(is_trimmed, self.position.at());
        if has_expired {
            self.position.move_to_horizon();
        }
        has_expired
    }
}
