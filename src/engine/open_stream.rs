//! A stream that is open for reading: its identity, its clock and its retention.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use super::gap::Horizon;
use super::timing::{GAP_CHECK, LONGEST_RUN};
use crate::lease::{LeaseStore, Retention, StreamRow};
use crate::source::{StreamDescription, StreamFacts, StreamName};
use crate::time::Timestamp;
use crate::util::sync::lock;

/// A stream that is open for reading. The coordinator and the workers share it.
pub(crate) struct OpenStream {
    /// The name for calls to the source. It stays with this stream if another one replaces it.
    pub(crate) name: StreamName,
    pub(crate) arn: Arc<str>,
    /// When any run first opened it with this table: the durable meaning of `LATEST`.
    pub(crate) opened_at: Timestamp,
    /// Provides the time if Kinesis does not.
    store: Arc<dyn LeaseStore>,
    described: Mutex<LatestDescription>,
}

struct LatestDescription {
    at: Instant,
    row: StreamRow,
    /// How far back the stream has records, if it reports its retention.
    horizon: Option<Horizon>,
    server_time: Option<Timestamp>,
    largest_record: Option<usize>,
}

impl LatestDescription {
    fn new(description: &StreamDescription, row: StreamRow, at: Instant, now: Timestamp) -> Self {
        let StreamDescription { server_time, largest_record, .. } = *description;
        let horizon =
            retention(&row, description, now).map(|retention| Horizon::new(retention, now));
        Self { at, row, horizon, server_time, largest_record }
    }
}

impl OpenStream {
    /// `row` is the stream's own row in the lease table, into which the caller has merged the ARN and `opened_at`. An
    /// ARN that the service never reported stays empty. `description` arrived `at` that instant.
    pub(crate) fn new(
        name: &StreamName,
        store: Arc<dyn LeaseStore>,
        description: &StreamDescription,
        row: StreamRow,
        at: Instant,
    ) -> Self {
        let arn = row.arn.as_deref().unwrap_or_default().into();
        let opened_at = row.opened_at.unwrap_or_default();
        let now = description.server_time.unwrap_or_else(|| store.now());
        Self {
            // A DynamoDB table's name is pinned to the ARN of the described stream. A Kinesis name has no such form.
            name: name.pinned(&description.arn).unwrap_or_else(|| name.clone()),
            arn,
            opened_at,
            store,
            described: LatestDescription::new(description, row, at, now).into(),
        }
    }

    /// Replaces the description with a newer one.
    pub(crate) fn update(&self, description: &StreamDescription, row: StreamRow, at: Instant) {
        let now = description.server_time.unwrap_or_else(|| self.store.now());
        *lock(&self.described) = LatestDescription::new(description, row, at, now);
    }

    /// The stream's row as of the latest description.
    pub(crate) fn row(&self) -> StreamRow {
        lock(&self.described).row.clone()
    }

    /// The arrival time of a record that was read although the stream's row says that it had expired, if there is one.
    pub(crate) fn retention_correction(&self) -> Option<Timestamp> {
        lock(&self.described).horizon?.arrival_beyond_reach()
    }

    /// Whether to describe the stream again with the next listing. Retention can change, clocks drift, and the stream
    /// may be replaced.
    pub(crate) fn is_stale(&self) -> bool {
        self.retention_correction().is_some() || lock(&self.described).at.elapsed() >= LONGEST_RUN
    }

    /// The longest time until the next listing. A corrected retention is stored with one, even in a short run.
    pub(crate) fn listing_deadline(&self) -> Option<Duration> {
        self.retention_correction().map(|_| GAP_CHECK)
    }

    /// The stream's limit on the size of a record, if it reported one.
    pub(crate) fn largest_record(&self) -> Option<usize> {
        lock(&self.described).largest_record
    }
}

impl StreamFacts for OpenStream {
    fn arn(&self) -> Arc<str> {
        self.arn.clone()
    }

    /// The time by the service's clock. Without a `reported` one, it is estimated from the stream's last description.
    ///
    /// Never ahead of the true time, since replies take time and report whole seconds. A reply that claims a later time
    /// than the description implies is not believed: records up to then would count as read.
    fn now(&self, reported: Option<Timestamp>) -> Timestamp {
        let described = lock(&self.described);
        let expected = described.server_time.map(|time| time + described.at.elapsed());
        drop(described);
        reported.into_iter().chain(expected).min().unwrap_or_else(|| self.store.now())
    }

    fn retention(&self) -> Option<Duration> {
        lock(&self.described).horizon.as_ref().map(Horizon::reach)
    }

    fn record_read(&self, arrived_at: Timestamp, now: Timestamp) {
        if let Some(horizon) = &mut lock(&self.described).horizon {
            horizon.extend_to(arrived_at, now);
        }
    }
}

/// The retention to store in `row`, if the description reports one.
pub(crate) fn retention(
    row: &StreamRow,
    description: &StreamDescription,
    now: Timestamp,
) -> Option<Retention> {
    let lasts = description.retention.filter(|lasts| !lasts.is_zero())?;
    Some(Retention::updated(row.retention, lasts, now))
}
