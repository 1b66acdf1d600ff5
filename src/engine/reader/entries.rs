//! Prepares a page's records for handling: drops finished and unwanted ones, unpacks aggregates (§aggregates-opened),
//! and numbers the rest. Pure.

use crate::engine::processor::item::{Disposition, Item};
use crate::engine::processor::lanes::Entry;
use crate::engine::reader::until::Until;
use crate::engine::renewal::watermark::Mark;
use crate::lease::Partial;
use crate::record::kpl::{self, Unpacked, Users};
use crate::record::{HashRange, Record, SequenceNumber};
use crate::time::Timestamp;

/// Turns records into entries.
#[derive(Debug)]
pub(super) struct Sieve {
    /// Records that arrived before this time are dropped.
    pub(super) not_before: Option<Timestamp>,
    /// The end of a bounded read.
    pub(super) until: Option<Until>,
    pub(super) opens_aggregates: bool,
    /// How much of an aggregate after the checkpoint earlier runs have finished.
    pub(super) partial: Option<Partial>,
    /// The shard's hash key range, if the listing had it.
    pub(super) hash_range: Option<HashRange>,
    /// The number of the next item.
    pub(super) next: u64,
}

/// The entries of one page.
#[derive(Debug, Default)]
pub(super) struct Sifted {
    pub(super) entries: Vec<Entry>,
    /// The arrival time of the first record.
    pub(super) begins_at: Option<Timestamp>,
    /// The number of the first item after a record that a bounded read excluded by its arrival time.
    pub(super) left_out: Option<u64>,
    /// The number of user records whose keys belong to other shards, in aggregates built before a reshard.
    pub(super) outside: u64,
}

/// The items of one stored record, as a reader would make them.
#[cfg(any(feature = "lambda", feature = "cli"))]
pub(crate) fn unpack(record: Record, opens_aggregates: bool) -> Vec<Item> {
    let (not_before, until, partial, hash_range) = Default::default();
    let mut sieve = Sieve { not_before, until, opens_aggregates, partial, hash_range, next: 0 };
    let entries = sieve.sift(vec![record], None).entries.into_iter();
    let items = |entry| match entry {
        Entry::Item(item) => vec![item],
        mut several => std::iter::from_fn(|| several.next()).collect(),
    };
    entries.flat_map(items).collect()
}

impl Sieve {
    /// Converts a page. Records at or before `after` are already done.
    pub(super) fn sift(
        &mut self,
        mut records: Vec<Record>,
        after: Option<&SequenceNumber>,
    ) -> Sifted {
        self.drop_unwanted(&mut records, after);
        let begins_at = records.first().and_then(|first| first.arrived_at);
        let mut sifted = Sifted { begins_at, ..Sifted::default() };
        let after_cut = self.until.as_mut().and_then(|until| until.cut(&mut records));
        self.number(records, &mut sifted);
        if let Some(after_cut) = after_cut {
            sifted.left_out = Some(self.next);
            self.number(after_cut, &mut sifted);
        }
        sifted
    }

    /// Whether a bounded read has excluded any record.
    pub(super) fn leaves_out(&self) -> bool {
        self.until.is_some_and(|until| until.has_left_out())
    }

    /// Drops records at or before `after`, or older than `not_before`, even if the service returns them
    /// (§after-the-checkpoint).
    fn drop_unwanted(&self, records: &mut Vec<Record>, after: Option<&SequenceNumber>) {
        let is_old = |record: &Record| {
            after.is_some_and(|after| record.sequence <= *after)
                || self.not_before.is_some_and(|time| record.arrived_at.is_some_and(|at| at < time))
        };
        // Records are in order, and nearly always all of them are wanted.
        if records.first().is_some_and(is_old) || self.not_before.is_some() {
            records.retain(|record| !is_old(record));
        }
    }

    /// Numbers records and unpacks aggregates.
    fn number(&mut self, records: Vec<Record>, sifted: &mut Sifted) {
        if !(self.opens_aggregates && records.iter().any(kpl::may_be_aggregate)) {
            let index = self.next;
            self.next += records.len() as u64;
            let plain = Entry::Plain { index, records: records.into_iter() };
            sifted.entries.extend((plain.len() > 0).then_some(plain));
            return;
        }
        sifted.entries.reserve(records.len());
        for record in records {
            let partial = self.partial.as_ref().filter(|of| of.sequence == record.sequence);
            let done = partial.map_or(0, |partial| partial.done);
            let opened = kpl::open(&record);
            let mark = Mark { index: self.next, last: true };
            let item = |what| Entry::Item(Item { mark, record, what });
            let entry = match opened {
                Unpacked::Plain => item(Disposition::Handle),
                Unpacked::Broken(malformed) => {
                    item(Disposition::Broken(malformed.to_string().into()))
                }
                Unpacked::Users(mut users) => {
                    users.pass_to(done);
                    sifted.outside += self.outside(&users);
                    match users.len() {
                        0 => item(Disposition::Skip),
                        _ => Entry::Aggregate { index: self.next, users },
                    }
                }
            };
            self.next += entry.len();
            sifted.entries.push(entry);
        }
    }

    fn outside(&self, users: &Users) -> u64 {
        self.hash_range.as_ref().map_or(0, |range| users.outside(range))
    }
}
