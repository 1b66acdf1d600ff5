//! A stream's shards, and what they hold.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::Value;

/// How a shard appears in listings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Listing {
    /// As it is.
    #[default]
    Accurate,
    /// Not at all, although it can be read.
    Omitted,
    /// As open, even if it is closed.
    Open,
    /// Even after it is removed.
    Lingering,
}

/// One step of a shard's iterator.
#[derive(Debug)]
pub(super) struct Slot {
    /// In whole seconds since 1970.
    pub(super) second: u64,
    /// `None` is a stretch without records, which takes one call to cross.
    pub(super) change: Option<Change>,
}

#[derive(Debug)]
pub(super) struct Change {
    pub(super) sequence: String,
    /// The record as `GetRecords` returns it.
    pub(super) json: String,
}

#[derive(Debug)]
pub(super) struct Shard {
    pub(super) id: String,
    pub(super) parent: Option<String>,
    /// The hashes of its items' keys. The service does not reveal them.
    pub(super) hashes: RangeInclusive<u64>,
    pub(super) starting_sequence: String,
    pub(super) ending_sequence: Option<String>,
    pub(super) slots: Vec<Slot>,
    /// How many of the first slots are past retention.
    pub(super) trimmed: usize,
    /// Whether the whole shard is past retention.
    pub(super) is_gone: bool,
    pub(super) listing: Listing,
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) arn: String,
    pub(super) table: String,
    pub(super) created: Duration,
    pub(super) is_enabled: bool,
    pub(super) is_gone: bool,
    /// Whether the table exists, and whether it still names this stream.
    pub(super) has_table: bool,
    pub(super) is_named: bool,
    pub(super) view_type: &'static str,
    /// In the order of their ids, which is the order of creation.
    pub(super) shards: Vec<Shard>,
    /// The table's items by the JSON of their keys, for old images.
    pub(super) items: BTreeMap<String, Value>,
    pub(super) pads_sequences: bool,
    pub(super) sequences: u64,
}

impl Stream {
    pub(super) fn next_sequence(&mut self) -> String {
        self.sequences += 1;
        match self.pads_sequences {
            true => format!("{:026}", self.sequences),
            false => format!("1{:025}", self.sequences),
        }
    }

    /// Adds an open shard, and returns its id.
    pub(super) fn open(
        &mut self,
        parent: Option<String>,
        hashes: RangeInclusive<u64>,
        now: Duration,
    ) -> String {
        let id = format!("shardId-{:020}-{:08x}", now.as_millis(), self.shards.len());
        let starting_sequence = self.next_sequence();
        self.shards.push(Shard {
            id: id.clone(),
            parent,
            hashes,
            starting_sequence,
            ending_sequence: None,
            slots: Vec::new(),
            trimmed: 0,
            is_gone: false,
            listing: Listing::Accurate,
        });
        id
    }

    /// Closes a shard, and returns its hashes.
    pub(super) fn close(&mut self, shard: &str) -> RangeInclusive<u64> {
        let end = self.next_sequence();
        let shard = self.shard(shard);
        assert!(shard.ending_sequence.replace(end).is_none(), "{} is closed already", shard.id);
        shard.hashes.clone()
    }

    pub(super) fn shard(&mut self, id: &str) -> &mut Shard {
        self.shards.iter_mut().find(|shard| shard.id == id).expect("a shard of this stream")
    }

    pub(super) fn open_shards(&self) -> impl Iterator<Item = &Shard> {
        self.shards.iter().filter(|shard| shard.ending_sequence.is_none())
    }

    /// The open shard that receives the changes of the item with this key.
    pub(super) fn shard_of(&mut self, key: &str) -> &mut Shard {
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        let hash = hasher.finish();
        let owns =
            |shard: &&mut Shard| shard.ending_sequence.is_none() && shard.hashes.contains(&hash);
        self.shards.iter_mut().find(owns).expect("an open shard for every key")
    }
}

/// Divides hashes into equal parts.
pub(super) fn divide(hashes: &RangeInclusive<u64>, parts: usize) -> Vec<RangeInclusive<u64>> {
    let (start, count) =
        (u128::from(*hashes.start()), u128::from(hashes.end() - hashes.start()) + 1);
    let bound = |part: usize| start + count * part as u128 / parts as u128;
    (0..parts).map(|part| bound(part) as u64..=(bound(part + 1) - 1) as u64).collect()
}
