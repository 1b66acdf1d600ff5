//! The end of a read by arrival time (§ends-at-a-time). Pure.
//!
//! A shard is ordered by its sequence numbers. Arrival times are approximate and may step back along
//! them: they are stamped by the service's hosts, each with a clock of its own. So a record that
//! arrived at the end or later does not end the read; it is left out, and what lies behind it and
//! arrived before the end is delivered. The read is over
//!
//! - with a record that arrived more than a minute ([`ARRIVAL_SKEW`]) past the end: for something older to
//!   lie behind it, clocks of one service would have to differ by more than that, while whole signatures
//!   are refused for five minutes;
//! - or where pages without records say that the shard is read so far ([`tip`](crate::stream::tip));
//! - or, where no record has shown a time past the end yet, where they say that there is nothing more, a
//!   second past the end by the service's clock ([`CLOCK_RESOLUTION`]): nothing that came before it is left.
//!
//! The checkpoint stays in front of the first record that is left out, whatever is delivered behind it:
//! a later run with a later end, or with none, finds it there. What was delivered behind it comes again
//! then.

use crate::engine::timing::{ARRIVAL_SKEW, CLOCK_RESOLUTION};
use crate::record::Record;
use crate::stream::tip::ReadTo;
use crate::time::Timestamp;

/// The end of a read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Until {
    end: Timestamp,
    /// Whether a record was left out.
    has_left_out: bool,
    is_over: bool,
}

impl Until {
    pub(crate) fn new(end: Timestamp) -> Self {
        Self { end, has_left_out: false, is_over: false }
    }

    /// Whether all was read that arrived before the end.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over
    }

    /// Whether there is a record that was left out.
    pub(crate) fn has_left_out(&self) -> bool {
        self.has_left_out
    }

    /// Leaves out what arrived at the end or later. What is returned lies behind the first such record
    /// and is wanted all the same; `None`: no record is left out.
    pub(crate) fn cut(&mut self, records: &mut Vec<Record>) -> Option<Vec<Record>> {
        let is_late = |record: &Record, end| record.arrived_at.is_some_and(|at| at >= end);
        let first = records.iter().position(|record| is_late(record, self.end))?;
        let mut behind = records.split_off(first);
        self.has_left_out = true;
        self.is_over |= behind.iter().any(|record| is_late(record, self.end + ARRIVAL_SKEW));
        behind.retain(|record| !is_late(record, self.end));
        Some(behind)
    }

    /// The shard is read up to a time, by the service's clock.
    pub(crate) fn advance_to(&mut self, read: ReadTo) {
        let after = if read.is_all && !self.has_left_out { CLOCK_RESOLUTION } else { ARRIVAL_SKEW };
        self.is_over |= read.time >= self.end + after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::SequenceNumber;

    const END: Timestamp = Timestamp::from_secs(1_000);

    /// Which of the records that arrived at these seconds are delivered, before and behind the first
    /// one that is not; and whether the read is over.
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
        let behind = until.cut(&mut records).map(times);
        assert_eq!(until.has_left_out(), behind.is_some());
        (times(records), behind, until.is_over())
    }

    #[test]
    fn what_arrived_before_the_end_is_kept_wherever_it_lies() {
        assert_eq!(cut(&[1, 999]), (vec![1, 999], None, false));
        assert_eq!(cut(&[1, 1_000, 999, 1_059, 998]), (vec![1], Some(vec![999, 998]), false));
        assert_eq!(cut(&[1_060, 999]), (vec![], Some(vec![999]), true), "a minute past the end");
        assert_eq!(cut(&[-1, 1_000, -1]), (vec![-1], Some(vec![-1]), false), "unknown");
    }

    #[test]
    fn where_nothing_comes_the_services_clock_ends_the_read() {
        let over = |has_left_out, is_all, secs| {
            let mut until = Until { has_left_out, ..Until::new(END) };
            until.advance_to(ReadTo { time: Timestamp::from_secs(secs), is_all });
            until.is_over()
        };
        assert!(!over(false, true, 1_000) && over(false, true, 1_001));
        assert!(!over(true, true, 1_059) && over(true, true, 1_060));
        assert!(!over(false, false, 1_059) && over(false, false, 1_060));
    }
}
