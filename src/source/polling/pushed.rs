//! Lets a subscriber advance a poller over pages that Kinesis has pushed.

use tokio::time::Instant;

use super::Poller;
use super::reply::put_in_order;
use crate::record::{Record, SequenceNumber};
use crate::source::Retrieved;
use crate::source::bound::{Overflow, PageBytes};
use crate::source::continuation::Continuation;
use crate::source::tracker::ArrivedPage;
use crate::time::Timestamp;

/// The records of one or more events, or of a part of one.
#[derive(Debug)]
pub(in crate::source) struct EventPage {
    pub(in crate::source) records: Vec<Record>,
    pub(in crate::source) size: PageBytes,
    pub(in crate::source) continuation: Continuation<SequenceNumber>,
    /// Set if the page was truncated for lack of memory, rather than at its record limit.
    pub(in crate::source) overflow: Option<Overflow>,
    /// The lag that the last event reported, if the page ends with it.
    pub(in crate::source) behind_ms: Option<u64>,
}

impl Poller {
    /// Whether the shard must be polled next, to look for a gap or to settle a stall or a possible end.
    pub(in crate::source) fn must_poll(&mut self) -> bool {
        if self.tracker.probe_if_expired() {
            self.iterator = None;
        }
        self.tracker.needs_verification()
    }

    /// Advances over a page that began to arrive `at` that time.
    pub(in crate::source) fn accept_pushed(&mut self, page: EventPage, at: Timestamp) -> Retrieved {
        let EventPage { mut records, size, continuation, overflow, behind_ms } = page;
        let malformed = put_in_order(&mut records).then_some("its records are not in order");
        self.iterator = None;
        self.is_resumed = false;
        let is_full = continuation == Continuation::Truncated;
        let (continuation, behind_ms) = match continuation {
            Continuation::Next(_) | Continuation::Ended => {
                (continuation.without_token(), behind_ms)
            }
            // A poll settles this. It starts after the last record, as it does for a truncated page.
            Continuation::Unknown | Continuation::Circle => (Continuation::Truncated, None),
            // The event's lag has not arrived yet, and would describe the end of the event rather than of this page.
            Continuation::Truncated => {
                let age = records.last().and_then(|last| age_ms(last.arrived_at?, at));
                (Continuation::Truncated, age)
            }
        };
        let has_more = is_full || (continuation.has_next() && behind_ms > Some(0));
        let arrived = ArrivedPage {
            records,
            size,
            overflow,
            is_full,
            behind_ms,
            continuation,
            malformed,
            at,
        };
        Retrieved { more: has_more.then(Instant::now), ..self.tracker.advance(arrived).0 }
    }
}

/// The lag of a page that ends with a record of this arrival time and is followed by more. Never 0, which is the tip.
fn age_ms(arrived_at: Timestamp, now: Timestamp) -> Option<u64> {
    u64::try_from(now.since(arrived_at).as_millis()).ok().map(|age| age.max(1))
}
