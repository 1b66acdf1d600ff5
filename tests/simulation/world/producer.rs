//! Puts records into the streams, and decides which of them are bad.

use leasehold::lease::{Checkpoint, Row};
use leasehold::{Aggregate, Bytes, Record};

use super::{EPOCH, Item, ItemId, World};
use crate::plan::{Aggregates, Flaw, Keys, Spread, Trouble};

/// Four groups have fewer keys than a shard may park.
const KEYS_PER_GROUP: usize = 24;
const USER_RECORDS: usize = 4;
const QUIET_INTERVAL_MS: u64 = 170_000;

/// The age of an imported stream's records at the start.
const LONG_AGO_MS: i64 = 3_600_000;

/// Both kinds of stream can be filtered by `eventName`.
const KEPT: &[u8] = br#"{"eventName":"INSERT"}"#;
const FILTERED: &[u8] = br#"{"eventName":"REMOVE"}"#;

#[derive(Default)]
pub(super) struct Producer {
    groups: Vec<Group>,
    keys: Vec<Key>,
    /// The records that the trouble could have made bad, and the first that it did.
    candidates: usize,
    pub(super) first_bad: Option<ItemId>,
}

/// The keys of one of the first shards.
#[derive(Default)]
struct Group {
    items: usize,
    next_at: i64,
}

struct Key {
    /// The open shard that has it.
    shard: usize,
    last_kept: Option<ItemId>,
}

impl Producer {
    pub(super) fn move_keys(&mut self, parents: &[usize], children: &[usize]) {
        let moved = self.keys.iter_mut().filter(|key| parents.contains(&key.shard));
        for (key, child) in moved.zip(children.iter().cycle()) {
            key.shard = *child;
        }
    }
}

impl World {
    pub(super) fn create_streams(&mut self) {
        let workload = self.plan.workload.clone();
        for group in 0..workload.shards {
            let is_last = group + 1 == workload.shards;
            let shard = self.add_shard(usize::from(is_last && workload.has_second_stream), &[]);
            self.producer.keys.extend((0..KEYS_PER_GROUP).map(|_| Key { shard, last_kept: None }));
            // The backlog arrived within the last minute, so that no age limit has passed.
            let backlog = if self.is_quiet(group) { 0 } else { workload.backlog };
            self.producer.groups.push(Group::default());
            while self.producer.groups[group].items < backlog {
                let left = backlog - self.producer.groups[group].items;
                self.put(group, -((left * 50_000 / backlog) as i64));
            }
        }
    }

    fn is_quiet(&self, group: usize) -> bool {
        self.plan.workload.has_quiet_shard && group + 1 == self.plan.workload.shards
    }

    /// Whether a record that is put now must be handled. With `latest`, an earlier one is rightly skipped.
    pub fn wants_records(&self) -> bool {
        !self.plan.settings.starts_at_latest || self.are_streams_open()
    }

    /// Puts the records that are due at the workload's rates.
    pub fn produce(&mut self) {
        let now = self.now as i64;
        let wants_records = self.wants_records();
        for group in 0..self.producer.groups.len() {
            let is_quiet = self.is_quiet(group);
            let interval =
                if is_quiet { QUIET_INTERVAL_MS } else { self.plan.workload.interval_ms };
            while self.producer.groups[group].next_at <= now {
                let items = if wants_records { self.put(group, now) } else { 1 };
                let intervals = if is_quiet { 1 } else { items };
                self.producer.groups[group].next_at += intervals as i64 * interval as i64;
            }
        }
    }

    /// Puts so many records into a random group.
    pub fn put_some(&mut self, count: usize) {
        let group = self.rng.usize(..self.producer.groups.len());
        for _ in 0..count {
            self.put(group, self.now as i64);
        }
    }

    /// Sets up a shard that another consumer read up to its third record long ago, and that has since been split. All
    /// later records must be delivered, however old they are.
    pub fn import(&mut self) {
        let put_old = |world: &mut Self, count| {
            for _ in 0..count {
                world.put(0, -LONG_AGO_MS);
            }
        };
        put_old(self, 8);
        self.replace_shards(&[0], 2);
        put_old(self, 10);

        let checkpoint = Some(Checkpoint::At(self.shards[0].records[2].sequence.clone()));
        self.edit_row(0, |row| *row = Row { counter: Some(1), checkpoint, ..Row::default() });
    }

    fn draw_key(&mut self, group: usize) -> usize {
        let number = self.producer.groups[group].items;
        self.producer.groups[group].items += 1;
        let key = match self.plan.workload.keys {
            Keys::Hot if self.rng.u32(..3) > 0 => 0,
            Keys::Even | Keys::Hot => self.rng.usize(..KEYS_PER_GROUP),
            Keys::Few => number % 5,
            Keys::Bursts => number / 25 % 5,
        };
        group * KEYS_PER_GROUP + key
    }

    /// Puts a record that arrived `at` that time, and returns the number of its items.
    fn put(&mut self, group: usize, at: i64) -> usize {
        let key = self.draw_key(group);
        let shard = self.producer.keys[key].shard;
        let name = |key| format!("key-{key}");
        let first = self.items.len();
        self.first_items.push(first);

        let data = match self.plan.settings.aggregates {
            Aggregates::None => self.add_item(key, at),
            // The filter lets a whole aggregate through.
            Aggregates::Whole => {
                Aggregate::default().user("a", self.add_item(key, at)).user("b", KEPT).seal()
            }
            Aggregates::Unpacked => {
                let mut keys = vec![key];
                keys.extend((1..USER_RECORDS).map(|_| self.draw_key(group)));
                keys.retain(|key| self.producer.keys[*key].shard == shard);
                let add = |all: Aggregate, key| all.user(&name(key), self.add_item(key, at));
                keys.into_iter().fold(Aggregate::default(), add).seal()
            }
        };
        let record = Record {
            sequence: (self.first_items.len() as u64).into(),
            sub_sequence: None,
            partition_key: Some(name(key)),
            data,
            arrived_at: Some(self.items[first].arrived_at),
        };
        let state = &mut self.shards[shard];
        state.records.push(record);
        state.item_counts.push(state.items.len());
        self.items.len() - first
    }

    /// Adds an item to the record that is being put, and returns its payload.
    fn add_item(&mut self, key: usize, at: i64) -> Bytes {
        let settings = &self.plan.settings;
        let filtered_percent = settings.filtered_percent;
        let can_filter = settings.aggregates != Aggregates::Whole;
        let is_filtered = can_filter && self.rng.u32(..100) < filtered_percent;
        let id = self.items.len();
        let is_candidate = !is_filtered && at >= self.plan.trouble_at && !self.is_mended;
        let flaw = match self.plan.storm() {
            Some(storm) if !is_filtered => storm.invalid.and_then(|it| self.draw_invalid(it, key)),
            None if is_candidate && key < KEYS_PER_GROUP => self.draw_flaw(key),
            _ => None,
        };
        if flaw.is_some() {
            self.producer.first_bad.get_or_insert(id);
        }

        let arrived_at = self.arrival_at(EPOCH.shifted(at));
        let Key { shard, last_kept } = &mut self.producer.keys[key];
        let state = &mut self.shards[*shard];
        let previous_in_shard = state.items.last().and_then(|last| match &self.items[*last] {
            Item { is_filtered: true, previous_in_shard, .. } => *previous_in_shard,
            _ => Some(*last),
        });
        let mut item = Item {
            shard: *shard,
            index: state.items.len(),
            sequence: self.first_items.len() as u64,
            arrived_at,
            key,
            is_filtered,
            previous_of_key: *last_kept,
            previous_in_shard,
            flaw,
            ..Item::default()
        };
        if !is_filtered {
            *last_kept = Some(id);
        }
        if is_filtered || state.edits.has_ended_shard {
            item.mark_done();
        }
        state.items.push(id);
        state.pace.add_entry();
        self.items.push(item);
        Bytes::from_static(if is_filtered { FILTERED } else { KEPT })
    }

    fn draw_flaw(&mut self, key: usize) -> Option<Flaw> {
        match self.plan.trouble {
            Trouble::Record(flaw) if self.producer.first_bad.is_none() => Some(flaw),
            Trouble::Invalid(spread) => self.draw_invalid(spread, key),
            _ => None,
        }
    }

    fn draw_invalid(&mut self, spread: Spread, key: usize) -> Option<Flaw> {
        let number = self.producer.candidates;
        self.producer.candidates += 1;
        let is_invalid = match spread {
            Spread::Scattered(one_in) => number.is_multiple_of(one_in),
            Spread::OneKey => key == 0,
            Spread::OneKeyAndScattered => key == 0 || number.is_multiple_of(13),
            Spread::Burst(count) => number < count,
            Spread::Stretches => (10..50).contains(&(number % 100)),
        };
        is_invalid.then_some(Flaw::Invalid)
    }

    pub(super) fn key_number(partition_key: &str) -> usize {
        partition_key.strip_prefix("key-").unwrap().parse().unwrap()
    }

    pub(super) fn item_of(&self, record: &Record) -> ItemId {
        let sequence: usize = record.sequence.as_str().parse().unwrap();
        self.first_items[sequence - 1] + record.sub_sequence.unwrap_or(0) as usize
    }

    pub fn shard_of(&self, record: &Record) -> usize {
        self.items[self.item_of(record)].shard
    }
}
