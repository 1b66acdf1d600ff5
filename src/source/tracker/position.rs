//! Tracks how far a shard has been fetched, and so where to open it when it needs a new iterator. Pure.
//!
//! A *silence* is a stretch without records. Reopening near its end saves reading its empty pages again.

use crate::record::SequenceNumber;
use crate::source::Start;
use crate::source::timing::CLOCK_RESOLUTION;
use crate::source::tracker::tip::{ReadTo, after_silence};
use crate::time::Timestamp;

#[derive(Debug)]
pub(super) struct ReadPosition {
    /// Where to open the shard until a record has been fetched.
    start: Start,
    /// The newest record that was fetched or is done.
    last: Option<SequenceNumber>,
    /// Whether a record has been fetched since `start` was set.
    has_fetched: bool,
    /// The time up to which the shard is read, if known.
    at: Option<Timestamp>,
    /// The arrival time of the last record fetched.
    last_arrival: Option<Timestamp>,
    /// A later time to open at, because the shard was empty until then.
    after_silence: Option<Timestamp>,
}

impl ReadPosition {
    /// A shard that is opened at `start`, and is done up to `last`. `expired` is the time of an expired position.
    pub(super) fn new(
        start: Start,
        last: Option<SequenceNumber>,
        expired: Option<Timestamp>,
    ) -> Self {
        let at = match start {
            Start::AtTimestamp(time) => Some(time),
            _ => expired,
        };
        Self { start, last, has_fetched: false, at, last_arrival: None, after_silence: None }
    }

    /// Where to open the shard: after the last record fetched, or after a long silence that followed it.
    pub(super) fn start(&self) -> Start {
        let (start, start_time) = match (&self.last, &self.start) {
            (Some(last), _) if self.has_fetched => {
                (Start::AfterSequenceNumber(last.clone()), self.last_arrival)
            }
            (_, start @ Start::AtTimestamp(time)) => (start.clone(), Some(*time)),
            (_, start) => (start.clone(), None),
        };
        match self.after_silence {
            // It lies well before the silence's end, to allow for late records, so it may be no later than `start`.
            Some(time) if start_time.is_none_or(|start| time > start) => Start::AtTimestamp(time),
            _ => start,
        }
    }

    /// Where to open the shard so that the last record fetched comes again.
    pub(super) fn before_last(&self) -> Start {
        match self.last_arrival {
            Some(at) if self.has_fetched => Start::AtTimestamp(at - CLOCK_RESOLUTION),
            _ => self.start(),
        }
    }

    /// The checkpoint, if the shard is opened by time instead and nothing has been fetched yet.
    pub(super) fn probed_checkpoint(&self) -> Option<&SequenceNumber> {
        let is_probed = !self.has_fetched && matches!(self.start, Start::AtTimestamp(_));
        if is_probed { self.last.as_ref() } else { None }
    }

    /// Opens the shard after the checkpoint next.
    pub(super) fn return_to_checkpoint(&mut self) {
        if let Some(last) = &self.last {
            self.start = Start::AfterSequenceNumber(last.clone());
            self.after_silence = None;
        }
    }

    /// Opens the shard at its oldest record next.
    pub(super) fn move_to_horizon(&mut self) {
        self.start = Start::TrimHorizon;
        self.has_fetched = false;
        self.after_silence = None;
    }

    pub(super) fn last(&self) -> Option<&SequenceNumber> {
        self.last.as_ref()
    }

    pub(super) fn at(&self) -> Option<Timestamp> {
        self.at
    }

    /// The time of the position, if it is known and a record has been fetched.
    pub(super) fn fetched_to(&self) -> Option<Timestamp> {
        if self.has_fetched { self.at } else { None }
    }

    /// Advances over a page that came `at` that time, and whose `last` record has this number and arrival time. If it
    /// has records, returns the newest record that was fetched or done before it. `read_to` is the time up to which the
    /// shard is read with this page, or `None` if the replies do not show that.
    pub(super) fn advance(
        &mut self,
        last: Option<(&SequenceNumber, Option<Timestamp>)>,
        read_to: Option<ReadTo>,
        at: Timestamp,
    ) -> Option<SequenceNumber> {
        if let Some(read_to) = read_to {
            self.at = Some(read_to.time);
            if last.is_none() {
                self.after_silence = Some(after_silence(read_to.time, at));
            }
        }
        let (last, arrival) = last?;

        self.has_fetched = true;
        self.last_arrival = arrival;
        self.after_silence = None;

        // A service may return earlier records. The position never moves back.
        let previous = self.last.clone();
        if previous.as_ref().is_none_or(|previous| last > previous) {
            self.last = Some(last.clone());
        }
        previous
    }
}
