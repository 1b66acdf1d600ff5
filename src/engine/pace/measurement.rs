//! Books what a shard's lanes and its reader do into consecutive periods.
//!
//! A period begins and ends at a moment when a lane has moved the watermark. At any other moment, such as a renewal, the
//! lag includes a part of the running call. With slow calls that part would hide the trend.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::period::{Activity, KEY_GROUPS, Period, summarize};
use crate::lease::lanes::lane_of;
use crate::lease::pace::Pace;
use crate::record::{Record, kpl};
use crate::time::Timestamp;

/// The shortest period. The figures need two.
const PERIOD: Duration = Duration::from_secs(10);

/// The figures cover this long, so that producers who write once a minute do not show as a trend.
const HISTORY: Duration = Duration::from_secs(240);

/// So many of a call's keys are sampled.
const SAMPLED_KEYS: usize = 16;

/// The distance between two sampled records. A prime does not fall into step with a producer that cycles through its
/// keys.
const SAMPLE_STRIDE: usize = 7_919;

/// Where the watermark is.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) next_index: u64,
    /// The checkpoint's arrival time. `None` until it moves under this lease.
    pub(super) done_to: Option<Timestamp>,
}

#[derive(Debug)]
pub(super) struct Measurement {
    closed: VecDeque<Period>,
    open: Period,
    /// When the open period began, and the checkpoint's arrival time then. `None` until the watermark first moves.
    began: Option<(Instant, Timestamp)>,
    /// The watermark's index when a lane last looked.
    next_index: u64,
    lanes: Vec<LaneState>,
    has_been_blocked: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct LaneState {
    /// What the lane does, and since when. `None` until it first reports.
    activity: Option<(Activity, Instant)>,
    /// The index of its latest call's first item, until it has finished that batch.
    first_index: Option<u64>,
    /// The latest call, until its outcome is known. With transactions, that is after its commit.
    call: Option<Call>,
    /// How many keys it has sampled.
    samples: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Call {
    took: Duration,
    records: usize,
    done: usize,
}

impl Measurement {
    pub(super) fn new(lanes: usize, position: Position) -> Self {
        Self {
            closed: VecDeque::new(),
            open: Period::new(lanes),
            began: None,
            next_index: position.next_index,
            lanes: vec![LaneState::default(); lanes],
            has_been_blocked: false,
        }
    }

    /// Books the time of the lane's last activity, and begins the next.
    pub(super) fn begin(&mut self, lane: usize, activity: Activity) {
        let now = Instant::now();
        let state = &mut self.lanes[lane];
        let Some((ended, since)) = state.activity.replace((activity, now)) else { return };
        match &mut state.call {
            // Only the call's outcome shows whether its time was of use.
            Some(call) if ended == Activity::Handler && call.records > 0 => call.took = now - since,
            _ => self.open.lanes[lane].add_time(ended, now - since),
        }
    }

    /// A window's final call has no `records`, and no `first_index`.
    pub(super) fn begin_call(&mut self, lane: usize, records: &[Record], first_index: Option<u64>) {
        self.begin(lane, Activity::Handler);
        let lanes = self.lanes.len();
        let state = &mut self.lanes[lane];
        state.call = Some(Call { records: records.len(), ..Call::default() });
        state.first_index = first_index;

        for _ in 0..records.len().min(SAMPLED_KEYS) {
            state.samples += 1;
            let record = &records[state.samples.wrapping_mul(SAMPLE_STRIDE) % records.len()];
            // The remainder of this division is the lane, and so is the same for all of these records.
            let group = lane_of(record, lanes * KEY_GROUPS) / lanes;
            self.open.lanes[lane].keys[group] += 1;
            self.open.has_aggregates = self.open.has_aggregates || kpl::is_aggregate(record);
        }
    }

    pub(super) fn note_done(&mut self, lane: usize, done: usize) {
        if let Some(call) = &mut self.lanes[lane].call {
            call.done = done;
        }
    }

    /// Books the lane's latest call. After a `failure`, its commit and the wait for its retry count as that too.
    pub(super) fn end_call(&mut self, lane: usize, failure: Option<Activity>, position: Position) {
        let state = &mut self.lanes[lane];
        if let Some(failure) = failure
            && let Some((activity, _)) = &mut state.activity
        {
            *activity = failure;
        }

        // A call that began before the measurement is left out.
        if let Some(Call { took, records, done }) = state.call.take() {
            let tally = &mut self.open.lanes[lane];
            match failure {
                None => tally.add_success(took, done),
                Some(failure) => tally.add_failure(failure, took, records, done),
            }
        }
        self.begin(lane, failure.unwrap_or(Activity::Other));
        self.follow_watermark(lane, position);
    }

    /// Notes that the lane waits for records. It may have moved the watermark without a call, by a filter or a limit.
    pub(super) fn end_batch(&mut self, lane: usize, position: Position) {
        self.begin(lane, Activity::Waiting);
        self.follow_watermark(lane, position);
        self.lanes[lane].first_index = None;
    }

    pub(super) fn count_read(&mut self, is_throttled: bool) {
        self.open.reads += 1;
        self.open.throttled_reads += u64::from(is_throttled);
    }

    pub(super) fn add_pacing(&mut self, wait: Duration) {
        self.open.paced += wait;
    }

    pub(super) fn add_cpu_sample(&mut self, percent: u64) {
        self.open.cpu_percents += percent;
        self.open.cpu_samples += 1;
    }

    /// Drops the figures at the first blockage, which may be an outage that says nothing about the time after it.
    /// Later ones are measured, or a handler that keeps failing would never be named.
    pub(super) fn note_blockage(&mut self) {
        if !std::mem::replace(&mut self.has_been_blocked, true) {
            self.closed.clear();
            self.began = None;
        }
    }

    /// Credits the watermark's move to the lane that had held it, and closes the period if that is due.
    fn follow_watermark(&mut self, reporting_lane: usize, position: Position) {
        let from = std::mem::replace(&mut self.next_index, position.next_index);
        let moved = position.next_index.saturating_sub(from);
        if moved == 0 {
            return;
        }

        // The holder need not be the reporting lane, because renewals mark the first records of a running call as done.
        let first_indexes = self.lanes.iter().enumerate();
        let first_indexes = first_indexes.filter_map(|(lane, it)| Some((it.first_index?, lane)));
        let holder = first_indexes.filter(|(first, _)| *first <= from).min();
        let holder = holder.map_or(reporting_lane, |(_, lane)| lane);
        self.open.lanes[holder].moved += moved;

        let is_due = holder == reporting_lane && self.open_for().is_none_or(|time| time >= PERIOD);
        if is_due && let Some(done_to) = position.done_to {
            self.begin_period(done_to);
        }
    }

    fn begin_period(&mut self, done_to: Timestamp) {
        let now = Instant::now();
        let ended = std::mem::replace(&mut self.open, Period::new(self.lanes.len()));
        // What came before the watermark's first move is dropped, since it may include an outage.
        let Some((began_at, from)) = self.began.replace((now, done_to)) else { return };

        // If arrival times step back, the advance is zero.
        let advance = done_to.since(from);
        self.closed.push_back(Period { length: now - began_at, advance, ..ended });
        while self.closed.len() > 2
            && self.closed.iter().map(|period| period.length).sum::<Duration>() > HISTORY
        {
            self.closed.pop_front();
        }
    }

    /// For how long the present period has been open.
    pub(super) fn open_for(&self) -> Option<Duration> {
        self.began.map(|(at, _)| at.elapsed())
    }

    /// The figures of the closed periods, without the owner's settings.
    pub(super) fn figures(&mut self) -> Option<Pace> {
        let longest = self.closed.iter().map(|period| period.length).max()?;
        // If the watermark has stood still for unusually long, the figures describe a state that is over.
        let is_current = self.open_for() <= Some(2 * longest);
        (self.closed.len() >= 2 && is_current).then(|| summarize(self.closed.make_contiguous()))
    }
}
