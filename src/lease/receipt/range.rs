//! The first and the last record of a receipt, which show what a rewind covers without the batch's document.

use crate::lease::Value;
use crate::lease::value::{Stored, map, member};
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// A record, or one user record of an aggregate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RangeEnd {
    pub(crate) sequence: SequenceNumber,
    pub(crate) user: Option<u64>,
}

/// Consecutive records of one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordRange {
    pub(crate) first: RangeEnd,
    pub(crate) last: RangeEnd,
    /// The earliest and the latest arrival. Times may step back along a shard, so they need not be those of the ends.
    pub(crate) earliest: Option<Timestamp>,
    pub(crate) latest: Option<Timestamp>,
}

impl RecordRange {
    /// `None` if there are no records.
    pub(super) fn of(records: &[Record]) -> Option<Self> {
        let end = |record: &Record| RangeEnd {
            sequence: record.sequence.clone(),
            user: record.sub_sequence,
        };
        let arrivals = || records.iter().map(|record| record.arrived_at);
        let earliest = arrivals().min()?;
        Some(Self {
            first: end(records.first()?),
            last: end(records.last()?),
            earliest,
            latest: earliest.and(arrivals().max()?),
        })
    }

    /// Whether all of `record` lies in the range.
    pub(crate) fn contains(&self, record: &Record) -> bool {
        let Self { first, last, .. } = self;
        let user = record.sub_sequence;
        (&first.sequence, first.user.unwrap_or(0)) <= (&record.sequence, user.unwrap_or(0))
            && (&record.sequence, user.unwrap_or(u64::MAX))
                <= (&last.sequence, last.user.unwrap_or(u64::MAX))
    }
}

impl Stored for RecordRange {
    const EXPECTED: &'static str =
        "a map of first, first_user, last, last_user, earliest and latest";

    fn store(&self) -> Value {
        map([
            ("first", Some(Value::text(self.first.sequence.as_str()))),
            ("first_user", self.first.user.as_ref().map(Stored::store)),
            ("last", Some(Value::text(self.last.sequence.as_str()))),
            ("last_user", self.last.user.as_ref().map(Stored::store)),
            ("earliest", self.earliest.as_ref().map(Stored::store)),
            ("latest", self.latest.as_ref().map(Stored::store)),
        ])
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Map(members) = value else { return None };
        let end = |sequence: &str, user: &str| {
            let sequence = member::<String>(members, sequence)??.parse().ok()?;
            Some(RangeEnd { sequence, user: member(members, user)? })
        };
        Some(Self {
            first: end("first", "first_user")?,
            last: end("last", "last_user")?,
            earliest: member(members, "earliest")?,
            latest: member(members, "latest")?,
        })
    }
}

#[cfg(all(test, feature = "cli"))]
mod tests {
    use super::*;
    use crate::handler::testing::plain;

    #[test]
    fn a_range_that_ends_inside_an_aggregate_contains_only_its_user_records() {
        let user = |sequence, index| Record { sub_sequence: Some(index), ..plain(sequence) };
        let range = RecordRange::of(&[user(2, 1), plain(3), user(4, 0)]).unwrap();
        assert_eq!(RecordRange::load(&range.store()), Some(range.clone()));
        let records = [user(2, 0), user(2, 1), plain(2), user(3, 9), user(4, 0), plain(4)];
        assert_eq!(records.map(|it| range.contains(&it)), [false, true, false, true, true, false]);
    }
}
