//! Decides when a read bounded by arrival time is complete (§ends-at-a-time). Does no I/O.
//!
//! A shard is ordered by sequence number. Arrival times are approximate and may go backwards, because each of the
//! service's hosts stamps them with its own clock. So a record that arrived at or after the end time does not end the
//! read: it is excluded, and later records that arrived before the end time are still delivered. The read is complete
//! when one of these holds:
//!
//! - A record arrived more than a minute ([`ARRIVAL_SKEW`]) after the end time. A record from before the end time could
//!   follow it only if the service's clocks differed by more than that, and at five minutes of skew it already rejects
//!   request signatures.
//! - Empty pages show that the shard has been read that far ([`tip`](crate::source::tracker::tip)).
//! - No record has been excluded, and empty pages show that the shard has nothing more, one second after the end time
//!   by the service's clock ([`CLOCK_RESOLUTION`]). No earlier record can then remain.
//!
//! The checkpoint stays before the first excluded record, so a later run with a later end time, or none, finds that
//! record. Records that were delivered after it are then delivered again.

use crate::engine::timing::{ARRIVAL_SKEW, CLOCK_RESOLUTION};
use crate::record::Record;
use crate::source::tracker::tip::ReadTo;
use crate::time::Timestamp;

/// The end time of a bounded read, and the progress towards it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Until {
    end: Timestamp,
    has_excluded: bool,
    is_complete: bool,
}

impl Until {
    pub(crate) fn new(end: Timestamp) -> Self {
        Self { end, has_excluded: false, is_complete: false }
    }

    /// Whether every record that arrived before the end time has been read.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(crate) fn has_excluded(&self) -> bool {
        self.has_excluded
    }

    /// Truncates `records` at the first one that arrived at or after the end time. Returns the later records that must
    /// still be delivered, or `None` if no record was excluded.
    pub(crate) fn cut(&mut self, records: &mut Vec<Record>) -> Option<Vec<Record>> {
        let is_late = |record: &Record, end| record.arrived_at.is_some_and(|at| at >= end);
        let first = records.iter().position(|record| is_late(record, self.end))?;
        let mut later = records.split_off(first);
        self.has_excluded = true;
        self.is_complete |= later.iter().any(|record| is_late(record, self.end + ARRIVAL_SKEW));
        later.retain(|record| !is_late(record, self.end));
        Some(later)
    }

    /// Notes that the shard has been read up to a time, by the service's clock.
    pub(crate) fn advance_to(&mut self, read: ReadTo) {
        // Unless the shard has nothing more, an earlier record may still follow within the skew.
        let needed = if read.is_all { self.completes_at() } else { self.end + ARRIVAL_SKEW };
        self.is_complete |= read.time >= needed;
    }

    /// The earliest time at which a shard without further records completes the read.
    pub(crate) fn completes_at(&self) -> Timestamp {
        self.end + if self.has_excluded { ARRIVAL_SKEW } else { CLOCK_RESOLUTION }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::SequenceNumber;

    const END: Timestamp = Timestamp::from_secs(1_000);

    /// Given arrival times in seconds, returns those delivered before and after the first excluded record, and whether
    /// the read is complete.
    fn cut(arrivals: &[i64]) -> (Vec<i64>, Option<Vec<i64>>, bool) {
        let record = |(index, at): (usize, &i64)| Record {
            sequence: SequenceNumber::parse(&index.to_string()).unwrap(),
            sub_sequence: None,
            partition_key: None,
            data: Default::default(),
            arrived_at: (*at >= 0).then(|| Timestamp::from_secs(*at)),
        };
        let mut records = arrivals.iter().enumerate().map(record).collect();
        let times = |records: Vec<Record>| {
            let time = |record: Record| record.arrived_at.map_or(-1, |at| at.as_millis() / 1_000);
            records.into_iter().map(time).collect::<Vec<_>>()
        };
        let mut until = Until::new(END);
        let later = until.cut(&mut records).map(times);
        assert_eq!(until.has_excluded(), later.is_some());
        (times(records), later, until.is_complete())
    }

    #[test]
    fn records_before_the_end_time_are_kept_in_any_order() {
        assert_eq!(cut(&[1, 999]), (vec![1, 999], None, false));
        assert_eq!(cut(&[1, 1_000, 999, 1_059, 998]), (vec![1], Some(vec![999, 998]), false));
        assert_eq!(cut(&[1_060, 999]), (vec![], Some(vec![999]), true), "a minute past the end");
        assert_eq!(cut(&[-1, 1_000, -1]), (vec![-1], Some(vec![-1]), false), "unknown");
    }

    #[test]
    fn services_clock_ends_the_read_of_a_quiet_shard() {
        let over = |has_excluded, is_all, secs| {
            let mut until = Until { has_excluded, ..Until::new(END) };
            until.advance_to(ReadTo { time: Timestamp::from_secs(secs), is_all });
            until.is_complete()
        };
        assert!(!over(false, true, 1_000) && over(false, true, 1_001));
        assert!(!over(true, true, 1_059) && over(true, true, 1_060));
        assert!(!over(false, false, 1_059) && over(false, false, 1_060));
    }
}
