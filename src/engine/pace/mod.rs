//! Measures the [`Pace`] of a shard while it is behind, for `leasehold status` (§lag-is-measured).
//!
//! The shard's lanes and its reader report what they do through the methods here, once for each call or page. Each
//! renewal starts or stops the measurement. While it is stopped, a method only takes a lock and finds nothing to do.

mod measurement;
mod period;

use std::sync::Mutex;
use std::time::Duration;

use self::measurement::{Measurement, Position};
pub(super) use self::period::Activity;
use super::held_shard::HeldShard;
use super::renewal::watermark::ItemMark;
use crate::lease::pace::Pace;
use crate::record::Record;
use crate::source::{SourceError, SourceErrorKind};
use crate::time::Timestamp;
use crate::util::sync::lock;

/// A shard is measured from this lag on, beyond its batching window.
pub(crate) const MEASURED_LAG: Duration = Duration::from_secs(30);

/// After a blockage of this length, the earlier figures say nothing about the recovery, even if it was not the first.
const LONG_BLOCKAGE: Duration = Duration::from_secs(60);

/// `None` unless the shard is behind.
#[derive(Debug, Default)]
pub(super) struct PaceMeter(Mutex<Option<Measurement>>);

impl HeldShard {
    /// Applies `change` if the shard is being measured. The caller must not hold the watermark, which `change` may lock.
    fn measure(&self, change: impl FnOnce(&mut Measurement)) {
        if let Some(measurement) = &mut *lock(&self.observations.pace.0) {
            change(measurement);
        }
    }

    fn watermark_position(&self) -> Position {
        let watermark = self.lease.watermark();
        Position { next_index: watermark.next_index(), done_to: watermark.done_to(None) }
    }

    /// Notes what the lane does from now on.
    pub(super) fn note_activity(&self, lane: usize, activity: Activity) {
        self.measure(|it| it.begin(lane, activity));
    }

    /// Notes that the lane has finished its records, and waits for more.
    pub(super) fn note_lane_waits(&self, lane: usize) {
        self.measure(|it| it.end_batch(lane, self.watermark_position()));
    }

    /// Notes that the lane prepares a call. If other calls were throttled, it may have to queue.
    pub(super) fn note_call_wanted(&self, lane: usize) {
        self.measure(|it| {
            if self.context.target.is_limited() {
                it.begin(lane, Activity::Rejected);
            }
        });
    }

    pub(super) fn note_call_start(&self, lane: usize, records: &[Record], marks: &[ItemMark]) {
        self.measure(|it| it.begin_call(lane, records, marks.first().map(|mark| mark.index)));
    }

    /// Notes how many records the lane's latest call has finished.
    pub(super) fn note_records_done(&self, lane: usize, done: usize) {
        self.measure(|it| it.note_done(lane, done));
    }

    /// Notes the outcome of the lane's latest call. `failure` is the activity that it counts as if it has failed.
    pub(super) fn note_call_end(&self, lane: usize, failure: Option<Activity>) {
        self.measure(|it| it.end_call(lane, failure, self.watermark_position()));
    }

    pub(super) fn count_read(&self, error: Option<&SourceError>) {
        let is_throttled = error.is_some_and(|error| error.kind() == SourceErrorKind::Throttled);
        self.measure(|it| it.count_read(is_throttled));
    }

    /// Notes a `wait` between two pages of a backlog.
    pub(super) fn note_pacing(&self, wait: Duration) {
        self.measure(|it| it.add_pacing(wait));
    }

    /// Starts or stops the measurement, by the lag at `now`, and returns its figures if it has any.
    pub(super) fn update_pace(&self, now: Timestamp) -> Option<Pace> {
        let read = &self.context.read;
        let position = self.watermark_position();
        // The lag is unknown until the watermark moves. If it then is low, the measurement stops without any figures.
        let has_lag = |done_to| now.since(done_to) > MEASURED_LAG + read.batching_window;
        let is_behind = position.done_to.is_none_or(has_lag) && self.idle_since().is_none();
        let is_blocked = is_behind && self.lease.is_blocked();

        let mut meter = lock(&self.observations.pace.0);
        let open_for = meter.as_ref().and_then(Measurement::open_for);
        if !is_behind || (is_blocked && open_for >= Some(LONG_BLOCKAGE)) {
            *meter = None;
            return None;
        }

        let measurement = meter.get_or_insert_with(|| Measurement::new(read.lanes.get(), position));
        if is_blocked {
            measurement.note_blockage();
        }
        if let Some(percent) = self.context.capacity.cpu_percent() {
            measurement.add_cpu_sample(percent);
        }
        Some(Pace {
            memory_mb: self.context.capacity.memory_mb().unwrap_or(0).into(),
            lanes: read.lanes.get() as u64,
            batch_size: read.batch_size as u64,
            ..measurement.figures()?
        })
    }
}
