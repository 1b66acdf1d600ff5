//! What is asked of a way to read shards, and what it gives: their pages.
//!
//! Nothing here knows how they are come by.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::Instant;

use super::bound::{Overflow, PageBound, PageBytes};
use super::tip::ReadTo;
use super::{SourceError, Start};
use crate::engine::gap::Gap;
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// A stream as one run reads it. Kinesis has two ways: its shards are polled, or they send what they have (enhanced
/// fan-out).
pub(crate) trait Consumer: Send + Sync {
    /// Opens a shard. Nothing is called before its first page is asked for.
    fn open(&self, shard: &Arc<str>, from: Opening) -> Box<dyn Pages>;
}

/// What is known of a stream by now.
pub(crate) trait StreamFacts: Send + Sync {
    /// The time by the service's clock, when a reply came that has reported it.
    fn now(&self, server_time: Option<Timestamp>) -> Timestamp;

    /// How long it has kept its records, if it told.
    fn retention(&self) -> Option<Duration>;

    /// Notes that a record of this arrival time was read at `now`, and so has not expired.
    fn record_read(&self, arrived_at: Timestamp, now: Timestamp);
}

/// Where the reading of a shard begins.
pub(crate) struct Opening {
    /// Exactly here, if that is still of use: the [bookmark](Pages::bookmark) of an earlier run ...
    pub(crate) bookmark: Option<String>,
    /// ... or else here.
    pub(crate) start: Start,
    /// Up to here all is done.
    pub(crate) after: Option<SequenceNumber>,
    /// The time of the position, where the stream no longer reaches back to it.
    pub(crate) past_retention: Option<Timestamp>,
    /// Whether the shard was listed as closed.
    pub(crate) is_closed: bool,
    /// An aggregate after the checkpoint that is partly done.
    pub(crate) partial: Option<SequenceNumber>,
    pub(crate) facts: Arc<dyn StreamFacts>,
}

/// Completes when a page may be fetched, and says how large it may be.
pub(crate) type Room<'a> = Pin<&'a mut (dyn Future<Output = PageBound> + Send)>;

/// The pages of a shard.
#[async_trait]
pub(crate) trait Pages: Send {
    /// Waits for the next page, as long as is fitting. There is `room` to be waited for, once, before it is
    /// fetched.
    ///
    /// # Errors
    /// Of a call that failed. It is told, and the next page asked for at once, where that may help: if the error
    /// is transient, or the iterator had expired.
    async fn next(&mut self, room: Room<'_>) -> Result<Retrieved, SourceError>;

    /// What a later run may go on with behind the last page, in words of its own; `None`: it opens the shard.
    fn bookmark(&self) -> Option<String> {
        None
    }

    /// The call that has no answer yet, and when it was made.
    fn unanswered(&self) -> Option<(&'static str, Instant)> {
        None
    }

    /// Whether the shard did not get on, wherever it was opened.
    fn is_stalled(&self) -> bool {
        false
    }
}

/// What was retrieved of a shard: a page, as far as the service's words are believed.
#[derive(Debug)]
pub(crate) struct Retrieved {
    /// The records, in order and each once.
    pub(crate) records: Vec<Record>,
    /// Roughly what they cost in memory.
    pub(crate) size: PageBytes,
    /// The part of the reply that did not fit in memory, and is read again.
    pub(crate) overflow: Option<Overflow>,
    /// What is at or before this was retrieved before, or is done.
    pub(crate) after: Option<SequenceNumber>,
    /// What the stream may have lost in front of them.
    pub(crate) gap: Option<Gap>,
    /// How far behind the tip the page ends, in milliseconds; `None`: unknown.
    pub(crate) behind_ms: Option<u64>,
    /// Up to when the shard is read by now, if that is known.
    pub(crate) read_to: Option<ReadTo>,
    /// When the page came, by the service's clock.
    pub(crate) at: Timestamp,
    pub(crate) onward: Onward,
    /// When more can be had of what the shard has already; `None`: it is not known to have more.
    pub(crate) more: Option<Instant>,
    /// Why the reply is malformed, if it is.
    pub(crate) malformed: Option<&'static str>,
}

/// How a shard goes on behind a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Onward {
    /// With what arrives.
    Open,
    /// With what is left of it: it is closed.
    Closed,
    /// Not at all: it is closed, and this was its last page.
    Ended,
    /// The reply did not tell: the next page is to show it.
    Unclear,
}
