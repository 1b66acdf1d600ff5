//! Where to open a shard. Pure.

use crate::record::SequenceNumber;
use crate::source::Start;
use crate::source::timing::CLOCK_RESOLUTION;
use crate::source::tracker::tip::{ReadTo, after_silence};
use crate::time::Timestamp;

/// How far a shard has been fetched.
#[derive(Debug)]
pub(super) struct ReadPosition {
    /// Where to open the shard until a record has been fetched.
    start: Start,
    /// The newest record that was fetched or is done.
    last: Option<SequenceNumber>,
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
        let (start, time) = match (&self.last, &self.start) {
            (Some(last), _) if self.has_fetched => {
                (Start::AfterSequenceNumber(last.clone()), self.last_arrival)
            }
            (_, start @ Start::AtTimestamp(time)) => (start.clone(), Some(*time)),
            (_, start) => (start.clone(), None),
        };
        self.after_silence.filter(|later| Some(*later) > time).map_or(start, Start::AtTimestamp)
    }

    /// Where to open the shard so that the last record fetched comes again.
    pub(super) fn before_last(&self) -> Start {
        let arrival = self.last_arrival.filter(|_| self.has_fetched);
        arrival.map_or_else(|| self.start(), |at| Start::AtTimestamp(at - CLOCK_RESOLUTION))
    }

    /// The checkpoint, if the shard is opened by time instead and nothing has been fetched yet.
    pub(super) fn probed_checkpoint(&self) -> Option<&SequenceNumber> {
        let is_probed = !self.has_fetched && matches!(self.start, Start::AtTimestamp(_));
        self.last.as_ref().filter(|_| is_probed)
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

    /// The time of the position, if known.
    pub(super) fn at(&self) -> Option<Timestamp> {
        self.at
    }

    /// The same, once a record has been fetched.
    pub(super) fn fetched_to(&self) -> Option<Timestamp> {
        self.at.filter(|_| self.has_fetched)
    }

    /// Advances over a page that came `at` that time and ends with this record. If it has records, returns the previous
    /// position.
    pub(super) fn advance(
        &mut self,
        last: Option<(&SequenceNumber, Option<Timestamp>)>,
        read_to: Option<ReadTo>,
        at: Timestamp,
    ) -> Option<SequenceNumber> {
        self.at = read_to.map(|read_to| read_to.time).or(self.at);
        let Some((last, arrival)) = last else {
            self.after_silence =
                read_to.map(|to| after_silence(to.time, at)).or(self.after_silence);
            return None;
        };
        self.has_fetched = true;
        self.last_arrival = arrival;
        self.after_silence = None;
        // A service may return earlier records. The position never moves back.
        if Some(last) > self.last.as_ref() {
            self.last.replace(last.clone())
        } else {
            self.last.clone()
        }
    }
}
