//! A stream that may be read: what it says of itself, and what time it is there.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use crate::lease::{LeaseStore, Retention, StreamRow};
use crate::stream::{StreamDescription, StreamFacts};
use crate::time::Timestamp;

/// A stream that may be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenStream {
    pub(crate) arn: Arc<str>,
    /// When it was first opened by anyone on this table: the durable meaning of `LATEST`.
    pub(crate) at: Timestamp,
    /// What it says of itself, to all that read it.
    last: Arc<Mutex<LastDescription>>,
}

/// What a stream has said of itself.
#[derive(Clone, Debug, Default)]
struct LastDescription {
    /// Which one it is, as its row says.
    identity: StreamRow,
    /// How long it keeps records, and how long before it was asked the last ones had left it that were gone
    /// when that was raised.
    retention: Option<(Duration, Duration)>,
    /// A record that has come though it was believed to be gone: when it arrived.
    kept: Option<Timestamp>,
    /// How many bytes a record of it may have.
    largest_record: Option<usize>,
    /// What Kinesis's clock showed, and when.
    time: Option<(Timestamp, Instant)>,
    /// When it was asked.
    asked: Option<Instant>,
}

impl LastDescription {
    /// What a description says that came at `asked`, when it was `now`.
    fn by(
        description: &StreamDescription,
        identity: StreamRow,
        (now, asked): (Timestamp, Instant),
    ) -> Self {
        let retention = retention(&identity, description, now);
        let retention = retention.map(|kept| (kept.lasts, now.since(kept.gone)));
        let time = description.server_time.map(|time| (time, asked));
        let largest_record = description.largest_record;
        Self { identity, retention, kept: None, largest_record, time, asked: Some(asked) }
    }

    /// How long ago it was asked.
    fn since(&self) -> Duration {
        self.asked.map_or(Duration::ZERO, |asked| asked.elapsed())
    }
}

impl OpenStream {
    /// The stream of this ARN, which was first opened at `at`, and has described itself like this at `asked`, when
    /// it was `now`; `row` is its own.
    pub(crate) fn new(
        arn: &str,
        at: Timestamp,
        description: &StreamDescription,
        row: StreamRow,
        (now, asked): (Timestamp, Instant),
    ) -> Self {
        let last = LastDescription::by(description, row, (now, asked));
        Self { arn: arn.into(), at, last: Arc::new(Mutex::new(last)) }
    }

    /// The row of a stream that was asked so long ago or longer, or has kept more than its row tells: since then, at
    /// the least.
    pub(crate) fn known_for(&self, time: Duration) -> Option<(StreamRow, Option<Timestamp>)> {
        let last = self.last();
        let is_old = last.asked.is_some_and(|asked| asked.elapsed() >= time);
        (is_old || last.kept.is_some()).then(|| (last.identity.clone(), last.kept))
    }

    /// Whether it has kept more than its row tells.
    pub(crate) fn exceeds_stored_retention(&self) -> bool {
        self.last().kept.is_some()
    }

    /// A record has come at `at` that arrived then. When a retention was raised is not known, if nobody read the stream
    /// at that time: it may reach further back than was believed.
    pub(crate) fn has_kept(&self, arrived_at: Timestamp, at: Timestamp) {
        let mut last = self.last();
        let since = last.since();
        let age = at.since(arrived_at);
        if let Some((lasts, gone)) = &mut last.retention
            && gone.saturating_add(since) < age.min(*lasts)
        {
            *gone = age.saturating_sub(since);
            last.kept = Some(arrived_at);
        }
    }

    /// It has described itself again.
    pub(crate) fn learn(
        &self,
        description: &StreamDescription,
        row: StreamRow,
        (now, asked): (Timestamp, Instant),
    ) {
        *self.last() = LastDescription::by(description, row, (now, asked));
    }

    fn last(&self) -> MutexGuard<'_, LastDescription> {
        // Nothing panics while it holds the lock.
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long the stream has kept its records, if it told. Where that was raised it reaches no further back
    /// than it did then, and then comes to it day by day (§gap-is-counted).
    pub(crate) fn retention(&self) -> Option<Duration> {
        let last = self.last();
        let (lasts, gone) = last.retention?;
        Some(lasts.min(gone.saturating_add(last.since())))
    }

    /// When the stream was created, if it told.
    pub(crate) fn created_at(&self) -> Option<Timestamp> {
        self.last().identity.created_at
    }

    /// How many bytes a record of the stream may have, if it told.
    pub(crate) fn largest_record(&self) -> Option<usize> {
        self.last().largest_record
    }

    /// Kinesis's clock, or `else_now` where it did not tell. It is never ahead of the true one: its
    /// answer was on the way, and it tells whole seconds.
    pub(crate) fn now(&self, else_now: Timestamp) -> Timestamp {
        self.last().time.map_or(else_now, |(time, at)| time + at.elapsed())
    }

    /// Kinesis's clock as a reply has reported it, or `else_now` where none ever did. No reply is believed
    /// that it is later than by the clock of the opening: what arrives until then would be taken for read.
    pub(crate) fn now_by(&self, server_time: Option<Timestamp>, else_now: Timestamp) -> Timestamp {
        server_time.map_or_else(|| self.now(else_now), |time| time.min(self.now(time)))
    }
}

/// An open stream, and the clock that tells the time where it does not.
pub(crate) struct Clocked {
    opened: OpenStream,
    store: Arc<dyn LeaseStore>,
}

impl Clocked {
    pub(crate) fn new(opened: OpenStream, store: Arc<dyn LeaseStore>) -> Self {
        Self { opened, store }
    }
}

impl StreamFacts for Clocked {
    fn now(&self, server_time: Option<Timestamp>) -> Timestamp {
        self.opened.now_by(server_time, self.store.now())
    }

    fn retention(&self) -> Option<Duration> {
        self.opened.retention()
    }

    fn has_kept(&self, arrived_at: Timestamp, at: Timestamp) {
        self.opened.has_kept(arrived_at, at);
    }
}

/// What is known of the stream's retention now that it has told it, if it has.
pub(crate) fn retention(
    row: &StreamRow,
    description: &StreamDescription,
    now: Timestamp,
) -> Option<Retention> {
    let lasts = description.retention.filter(|lasts| !lasts.is_zero())?;
    Some(Retention::updated(row.retention, lasts, now))
}
