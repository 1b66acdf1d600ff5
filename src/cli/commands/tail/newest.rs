//! Keeps the newest records of a read. Pure.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

use super::start::{RecordPlace, SkippedPrefixes};
use crate::record::Record;
use crate::time::Timestamp;

/// Beyond this many bytes only the records' places are kept, and they are read again.
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// Orders records by the latest arrival time seen in their shard, because arrival times can step back.
type Rank = (Timestamp, String, RecordPlace);

struct KeptRecord {
    /// How many records were added before it.
    index: u64,
    record: Record,
}

/// The newest records that were seen.
#[derive(Default)]
pub(super) struct Newest {
    wanted: usize,
    kept: BTreeMap<Rank, KeptRecord>,
    added: u64,
    bytes: usize,
    lacks_payloads: bool,
    latest: HashMap<String, Timestamp>,
    /// The records before the kept ones, and all that were added.
    older: SkippedPrefixes,
    seen: SkippedPrefixes,
    /// How many records were read, selected or not, from each of some times on and before the next.
    read_from: BTreeMap<Timestamp, u64>,
}

/// How the last records are printed.
pub(super) enum Last {
    /// From memory, in the order in which they were read. A later read must drop what was `seen`.
    Kept { records: Vec<(String, Record)>, seen: SkippedPrefixes },
    /// By a read from this time, which drops the `older` records.
    From { start: Timestamp, older: SkippedPrefixes },
}

impl Newest {
    /// `times` are those that [`Self::read_around`] may be asked about.
    pub(super) fn new(wanted: usize, times: &[Timestamp]) -> Self {
        let read_from =
            times.iter().chain(&[Timestamp::default()]).map(|time| (*time, 0)).collect();
        Self { wanted, read_from, ..Self::default() }
    }

    pub(super) fn note_read(&mut self, record: &Record) {
        let mut earlier = self.read_from.range_mut(..=record.arrived_at.unwrap_or_default());
        if let Some((_, count)) = earlier.next_back() {
            *count += 1;
        }
    }

    /// How many records were read that arrived before `time`, and how many others.
    pub(super) fn read_around(&self, time: Timestamp) -> (u64, u64) {
        let before = self.read_from.range(..time).map(|(_, count)| count).sum();
        (before, self.read_from.range(time..).map(|(_, count)| count).sum())
    }

    /// Adds the next selected record of a shard.
    pub(super) fn add(&mut self, shard: &str, record: &Record) {
        let latest = self.latest.entry(shard.to_owned()).or_default();
        *latest = record.arrived_at.unwrap_or_default().max(*latest);
        let place = RecordPlace::of(record);
        self.seen.skip_before(shard.to_owned(), place.clone().next());
        // A copy, because the payload may be a slice of a much larger page.
        let data =
            if self.lacks_payloads { Bytes::new() } else { Bytes::copy_from_slice(&record.data) };
        self.bytes += data.len();
        let kept = KeptRecord { index: self.added, record: Record { data, ..record.clone() } };
        self.added += 1;
        self.kept.insert((*latest, shard.to_owned(), place), kept);
        if self.kept.len() > self.wanted
            && let Some(((_, shard, place), dropped)) = self.kept.pop_first()
        {
            self.bytes -= dropped.record.data.len();
            self.older.skip_before(shard, place.next());
        }
        if self.bytes > MAX_BYTES {
            self.kept.values_mut().for_each(|kept| kept.record.data = Bytes::new());
            self.bytes = 0;
            self.lacks_payloads = true;
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.kept.len() == self.wanted
    }

    pub(super) fn into_last(self) -> Last {
        if self.lacks_payloads {
            let start = self.kept.values().filter_map(|kept| kept.record.arrived_at).min();
            return Last::From { start: start.unwrap_or_default(), older: self.older };
        }
        let mut kept: Vec<_> = self.kept.into_iter().collect();
        kept.sort_by_key(|(_, kept)| kept.index);
        let records = kept.into_iter().map(|((_, shard, _), kept)| (shard, kept.record)).collect();
        Last::Kept { records, seen: self.seen }
    }
}
