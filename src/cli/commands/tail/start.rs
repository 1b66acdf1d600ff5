//! Starts that are more exact than a time: a record, or a user record of an aggregate.

use std::collections::HashMap;

use crate::cli::args::parse::NamedRecord;
use crate::record::{Record, SequenceNumber};

/// A user record's place in its shard. A plain record counts as user record 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordPlace(pub(super) SequenceNumber, u64);

impl RecordPlace {
    pub(super) fn of(record: &Record) -> Self {
        Self(record.sequence.clone(), record.sub_sequence.unwrap_or(0))
    }

    pub(super) fn at(record: &NamedRecord) -> Self {
        Self(record.sequence.clone(), record.user.unwrap_or(0))
    }

    /// Without the number of a user record, this is after the whole aggregate.
    pub(super) fn after(record: &NamedRecord) -> Self {
        Self(record.sequence.clone(), record.user.unwrap_or(u64::MAX)).next()
    }

    pub(super) fn next(self) -> Self {
        Self(self.0, self.1.saturating_add(1))
    }
}

/// For some shards, the place before which records are not printed.
#[derive(Default)]
pub(super) struct SkippedPrefixes(HashMap<String, RecordPlace>);

impl SkippedPrefixes {
    pub(super) fn skip_before(&mut self, shard: String, first: RecordPlace) {
        self.0.insert(shard, first);
    }

    pub(super) fn contains(&self, shard: &str, record: &Record) -> bool {
        self.0.get(shard).is_some_and(|first| RecordPlace::of(record) < *first)
    }
}
