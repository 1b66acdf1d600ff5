//! Up to when a shard is read, as far as its replies show it (§no-reply-alone). Pure.
//!
//! Whether a run has caught up, whether a read with an end is over, where a gap ends and where a later run begins:
//! all of that goes by this.
//!
//! A record is a fact: the shard is read up to its arrival. A page without records only says how far behind the
//! tip it ends, and a service that goes wrong says so in the midst of a backlog too. What a run believes of it is
//! stored and outlives the run, and then what waits there is never read. So two such pages in a row have to say
//! it, with no record between them, and it holds for the earlier of their times. Where they do not say that this
//! is all, their lag must have fallen, too: of a service that has lost the position it stays as it is, or grows.

use std::mem::replace;
use std::time::Duration;

use crate::time::Timestamp;

/// What arrived so long before a reply is not still to come. Kinesis has been seen to give out records only half an
/// hour after they were put, though it was asked all the time (<https://github.com/aws/aws-sdk-java/issues/1522>).
/// Where a shard had nothing new, this costs some empty pages.
pub(crate) const LATE: Duration = Duration::from_secs(3_600);

/// How far arrival times may step back.
pub(crate) const STEP_BACK: Duration = Duration::from_secs(60);

/// Where to open a shard that had nothing up to a time, as was told then: arrivals step back, and what is late may
/// still come.
pub(crate) fn behind_silence(time: Timestamp, told_at: Timestamp) -> Timestamp {
    (time - STEP_BACK).min(told_at - LATE)
}

/// The service tells whole seconds, and records may show a moment after they arrived.
pub(crate) const MOMENT: Duration = Duration::from_secs(1);

/// Up to when a shard is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadTo {
    /// Whatever arrived before this was read ...
    pub(crate) time: Timestamp,
    /// ... and by then that was all there was.
    pub(crate) is_all: bool,
}

impl ReadTo {
    /// Whether all was read that was there at a time, which is not ahead of the last reply's.
    pub(crate) fn has_all_of(self, time: Timestamp) -> bool {
        self.is_all || self.time >= time + MOMENT
    }
}

/// What the replies have shown since the shard was opened.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tip {
    /// The lag that two pages without records have told first, since the last record.
    first: Option<Duration>,
    /// What the last page has told, if it had no records: its lag, and when that was.
    last: Option<(Duration, Timestamp)>,
}

impl Tip {
    /// A page came that ends with a record of this arrival.
    pub(crate) fn found(&mut self, arrived_at: Option<Timestamp>) -> Option<ReadTo> {
        *self = Self::default();
        arrived_at.map(|time| ReadTo { time, is_all: false })
    }

    /// A page without records came `now`, by the service's clock, and has told this lag. Says up to when the
    /// shard is read, if that is known.
    pub(crate) fn found_nothing(
        &mut self,
        lag: Option<Duration>,
        now: Timestamp,
    ) -> Option<ReadTo> {
        let sample = lag.map(|lag| (lag, now));
        let ((before, earlier), (lag, now)) = replace(&mut self.last, sample).zip(sample)?;
        let both = before.max(lag);
        let first = *self.first.get_or_insert(both);
        // Less than what a later run looks back would be of no use to it.
        let is_known = both.is_zero() || both.saturating_add(STEP_BACK) <= first;
        let time = (earlier - before).min(now - lag);
        is_known.then_some(ReadTo { time, is_all: both.is_zero() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Up to which second a shard is read by pages without records that tell these lags, one a second from 100
    /// on; and whether that is all.
    fn read(lags: &[Option<u64>]) -> Option<(i64, bool)> {
        let mut tip = Tip::default();
        let pages = (100..).zip(lags).map(|(secs, lag)| {
            tip.found_nothing(lag.map(Duration::from_secs), Timestamp::from_secs(secs))
        });
        pages.last().flatten().map(|read| (read.time.as_millis() / 1_000, read.is_all))
    }

    #[test]
    fn what_one_page_says_is_believed_when_the_next_one_says_it_too() {
        assert_eq!(read(&[Some(0)]), None);
        assert_eq!(read(&[Some(0), Some(0)]), Some((100, true)), "up to the first of them");
        assert_eq!(read(&[Some(0), None, Some(0)]), None, "nothing was told");
        assert_eq!(read(&[Some(0), Some(9)]), None, "the second takes it back");
        assert_eq!(read(&[Some(9), Some(0), Some(0)]), Some((101, true)));
        let mut tip = Tip::default();
        let at = Timestamp::from_secs(7);
        assert_eq!(tip.found_nothing(Some(Duration::ZERO), at), None);
        assert_eq!(tip.found(Some(at)), Some(ReadTo { time: at, is_all: false }), "a fact");
        assert_eq!(tip.found_nothing(Some(Duration::ZERO), at), None, "a record came between");
    }

    #[test]
    fn behind_the_tip_a_shard_is_read_as_far_as_its_lag_falls() {
        let falling = [90, 70, 50, 30, 10].map(Some);
        assert_eq!(read(&falling[..4]), None, "from 90 to 50");
        assert_eq!(read(&falling), Some((73, false)));
        assert_eq!(read(&[Some(90), Some(90), Some(0), Some(90)]), None, "one page is wrong");
        assert_eq!(read(&[Some(90); 9]), None, "it stays as it is");
        assert_eq!(read(&[90, 91, 92, 93].map(Some)), None, "it grows with time");
    }

    #[test]
    fn all_is_read_that_was_there_at_a_time_where_later_records_come() {
        let time = Timestamp::from_secs(100);
        let has_all = |time, is_all| ReadTo { time, is_all }.has_all_of(Timestamp::from_secs(100));
        assert!(has_all(time, true) && has_all(time + MOMENT, false) && !has_all(time, false));
    }
}
