//! The log of a shard's rewinds, which voids the receipts of the records that they replay (§redrive-once).
//!
//! One row per shard takes the place of a mark in each receipt. A rewind therefore needs no scan to find the receipts,
//! and it also covers documents that have none.

use std::collections::BTreeMap;

use super::Issue;
use super::range::RecordRange;
use crate::lease::attribute::Attribute;
use crate::lease::value::{Stored, map, member};
use crate::lease::{
    Annotation, Attributes, Edit, LeaseKey, MalformedAttribute, Partial, Test, Value,
};
use crate::record::{Record, SequenceNumber};
use crate::source::SourceProfile;
use crate::time::Timestamp;

/// Follows the stream's key and a colon in the key of a log: `orders:rewinds:SHARD`.
pub(crate) const REWINDS_PREFIX: &str = "rewinds:";

const REWINDS: Attribute<Rewinds> = Attribute::named("rewinds");

/// Where a rewound shard starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplayStart {
    /// At the first record that arrived at this time or later.
    Since(Timestamp),
    After(SequenceNumber),
}

/// How much of a stored batch a replay covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    Nothing,
    PartOrUnknown,
    All,
}

impl ReplayStart {
    /// `range` is `None` for a receipt that stores none.
    pub(crate) fn coverage(&self, range: Option<&RecordRange>) -> Coverage {
        let Some(range) = range else { return Coverage::PartOrUnknown };
        match self {
            Self::After(sequence) if range.first.sequence > *sequence => Coverage::All,
            Self::After(sequence) if range.last.sequence <= *sequence => Coverage::Nothing,
            Self::Since(time) if range.earliest.is_some_and(|at| at >= *time) => Coverage::All,
            Self::Since(time) if range.latest.is_some_and(|at| at < *time) => Coverage::Nothing,
            _ => Coverage::PartOrUnknown,
        }
    }
}

/// One new position of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rewind {
    pub(crate) at: Timestamp,
    pub(crate) start: ReplayStart,
    /// The user records of the next aggregate that are not replayed.
    pub(crate) partial: Option<Partial>,
}

/// When records were given up, in terms that can be compared with a rewind.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GivenUpAt {
    /// The counter of the shard's row.
    Counter(u64),
    /// The document's time, if no receipt was issued.
    Time(Timestamp),
}

impl GivenUpAt {
    /// Whether the receipt with this issue is of a later batch.
    pub(crate) fn is_before(self, issue: &Issue) -> bool {
        match self {
            Self::Counter(counter) => counter < issue.counter,
            Self::Time(time) => time < issue.at,
        }
    }
}

/// A shard's rewinds, by the counter that its row had before each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rewinds(BTreeMap<u64, Rewind>);

impl Rewind {
    pub(crate) fn replays(&self, record: &Record) -> bool {
        let is_left_out = self.partial.as_ref().is_some_and(|partial| {
            partial.sequence == record.sequence
                && record.sub_sequence.is_some_and(|index| index < partial.done)
        });
        !is_left_out
            && match &self.start {
                ReplayStart::Since(time) => record.arrived_at.is_none_or(|at| at >= *time),
                ReplayStart::After(sequence) => record.sequence > *sequence,
            }
    }

    /// Whether it replays every record that `other` does.
    fn includes(&self, other: &Self) -> bool {
        self.partial.is_none()
            && match (&self.start, &other.start) {
                (ReplayStart::Since(own), ReplayStart::Since(other)) => own <= other,
                (ReplayStart::After(own), ReplayStart::After(other)) => own <= other,
                _ => false,
            }
    }
}

impl Rewinds {
    pub(crate) fn key(stream: &LeaseKey, shard: &str) -> LeaseKey {
        LeaseKey::shard(None, stream.as_str(), &format!("{REWINDS_PREFIX}{shard}"))
    }

    /// # Errors
    /// If the row is malformed.
    pub(crate) fn read(row: &Attributes) -> Result<Self, MalformedAttribute> {
        Ok(REWINDS.read(row)?.unwrap_or_default())
    }

    /// The log with its times rounded as runs round them. A stored log may have them as typed.
    pub(crate) fn rounded(mut self, profile: &SourceProfile) -> Self {
        for rewind in self.0.values_mut() {
            if let ReplayStart::Since(time) = &mut rewind.start {
                *time = profile.arrival_at(*time);
            }
        }
        self
    }

    /// Whether a rewind that came after a receipt's issue may replay any of its records.
    pub(crate) fn may_cover(&self, issue: &Issue, range: Option<&RecordRange>) -> bool {
        self.0.range(issue.counter..).any(|(_, it)| it.start.coverage(range) != Coverage::Nothing)
    }

    /// The time of a rewind that came after `record` was given up, and replays it.
    pub(crate) fn replayed_at(&self, record: &Record, given_up: GivenUpAt) -> Option<Timestamp> {
        let is_later = |(counter, rewind): &(&u64, &Rewind)| match given_up {
            GivenUpAt::Counter(issued) => issued <= **counter,
            GivenUpAt::Time(time) => time <= rewind.at,
        };
        let mut later = self.0.iter().filter(is_later).map(|(_, rewind)| rewind);
        later.find(|rewind| rewind.replays(record)).map(|rewind| rewind.at)
    }

    /// The log with a rewind of a row that has this `counter`. An entry with the same counter is replaced, because its
    /// position was never written.
    pub(crate) fn with(&self, counter: Option<u64>, rewind: Rewind) -> Self {
        let mut all = self.0.clone();
        let counter = counter.unwrap_or_default();
        all.retain(|earlier, other| *earlier > counter || !rewind.includes(other));
        all.insert(counter, rewind);
        Self(all)
    }

    /// The condition and the edit that replace this log by `new`.
    pub(crate) fn replacement(&self, new: Self) -> (Test, Annotation) {
        (REWINDS.is(Some(self).filter(|old| !old.0.is_empty())), REWINDS.edit(&Edit::Set(new)))
    }
}

impl Stored for Rewinds {
    const EXPECTED: &'static str = "a map from counters to positions";

    fn store(&self) -> Value {
        let text = |sequence: &SequenceNumber| Value::text(sequence.as_str());
        let entry = |(counter, Rewind { at, start, partial }): (&u64, &Rewind)| {
            let start = match start {
                ReplayStart::Since(time) => ("since", Some(time.store())),
                ReplayStart::After(sequence) => ("after", Some(text(sequence))),
            };
            let aggregate = ("aggregate", partial.as_ref().map(|partial| text(&partial.sequence)));
            let done = ("done", partial.as_ref().map(|partial| partial.done.store()));
            (counter.to_string(), map([("at", Some(at.store())), start, aggregate, done]))
        };
        Value::Map(self.0.iter().map(entry).collect())
    }

    fn load(value: &Value) -> Option<Self> {
        let Value::Map(entries) = value else { return None };
        let entry = |(counter, value): (&String, &Value)| {
            let Value::Map(members) = value else { return None };
            let sequence = |name| member::<String>(members, name)??.parse().ok();
            let start = match member(members, "since")? {
                Some(time) => ReplayStart::Since(time),
                None => ReplayStart::After(sequence("after")?),
            };
            let partial = sequence("aggregate").zip(member(members, "done")?);
            let partial = partial.map(|(sequence, done)| Partial { sequence, done });
            Some((counter.parse().ok()?, Rewind { at: member(members, "at")??, start, partial }))
        };
        entries.iter().map(entry).collect::<Option<_>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::testing::plain;

    const AT: Timestamp = Timestamp::from_secs(100);

    fn after(sequence: u64) -> Rewind {
        Rewind { at: AT, start: ReplayStart::After(sequence.into()), partial: None }
    }

    /// §redrive-once
    #[test]
    fn a_rewind_covers_only_earlier_receipts_of_the_records_that_it_replays() {
        let log = Rewinds::default().with(Some(10), after(3)).with(Some(20), after(7));
        assert_eq!(Rewinds::load(&log.store()), Some(log.clone()));
        for (sequence, counter, is_replayed) in
            [(3, 5, false), (4, 10, true), (4, 11, false), (8, 11, true), (8, 21, false)]
        {
            let found = log.replayed_at(&plain(sequence), GivenUpAt::Counter(counter));
            assert_eq!(found.is_some(), is_replayed, "record {sequence} at {counter}");
        }
        let at_time =
            |secs| log.replayed_at(&plain(4), GivenUpAt::Time(Timestamp::from_secs(secs)));
        assert_eq!((at_time(99), at_time(101)), (Some(AT), None));
    }

    #[test]
    fn a_rewind_into_an_aggregate_leaves_out_its_first_user_records() {
        let partial = Some(Partial { sequence: 5.into(), done: 2 });
        let start = ReplayStart::Since(Timestamp::from_secs(50));
        let log = Rewinds::default().with(Some(1), Rewind { at: AT, start, partial });
        assert_eq!(Rewinds::load(&log.store()), Some(log.clone()));
        let is_replayed = |secs, sub_sequence| {
            let record =
                Record { arrived_at: Some(Timestamp::from_secs(secs)), sub_sequence, ..plain(5) };
            log.replayed_at(&record, GivenUpAt::Counter(1)).is_some()
        };
        let found = [(49, None), (50, Some(1)), (50, Some(2)), (50, None)]
            .map(|(at, user)| is_replayed(at, user));
        assert_eq!(found, [false, false, true, true]);
    }

    #[test]
    fn a_further_rewind_replaces_the_entries_that_it_includes() {
        let log = Rewinds::default().with(Some(10), after(3)).with(Some(20), after(2));
        assert_eq!(log, Rewinds::default().with(Some(20), after(2)));
    }
}
