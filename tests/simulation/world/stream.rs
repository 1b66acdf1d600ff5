//! The simulated stream, and its correct replies.

use leasehold::lease::{Checkpoint, LeaseKey, Row};
use leasehold::stream::{Page, Shard, Start, StreamDescription};
use leasehold::time::Timestamp;
use leasehold::{Record, SequenceNumber};

use super::{EPOCH, ShardState, World};

/// The age of an imported stream's records at the start.
const LONG_AGO_MS: i64 = 3_600_000;

fn number(sequence: u64) -> SequenceNumber {
    SequenceNumber::parse(&sequence.to_string()).unwrap()
}

impl World {
    pub(super) fn add_shard(&mut self, parents: &[&str]) -> String {
        let id = format!("shardId-{:012}", self.shards.len());
        let mut parents = parents.iter().map(|parent| (*parent).to_owned());
        let (parent, adjacent_parent) = (parents.next(), parents.next());
        let shard = Shard { id: id.clone(), parent, adjacent_parent, ..Shard::default() };
        let made_at = self.now;
        self.shards.insert(id.clone(), ShardState { shard, made_at, ..ShardState::default() });
        id
    }

    pub fn stream_name(&self) -> &'static str {
        if self.is_table { "orders@dynamodb" } else { "s" }
    }

    pub fn open_shards(&self) -> Vec<String> {
        let open = self.shards.values().filter(|state| !state.shard.closed);
        open.map(|state| state.shard.id.clone()).collect()
    }

    pub fn shard_of(&self, record: &Record) -> String {
        let has_record = |state: &&ShardState| {
            state.records.binary_search_by(|it| it.sequence.cmp(&record.sequence)).is_ok()
        };
        self.shards.values().find(has_record).unwrap().shard.id.clone()
    }

    pub fn put(&mut self, shard: &str, count: usize) {
        for _ in 0..count {
            let record = Record {
                sequence: number(self.next_sequence),
                sub_sequence: None,
                partition_key: Some(self.workload.key_of(self.next_sequence)),
                data: Default::default(),
                arrived_at: Some(self.time()),
            };
            self.next_sequence += 1;
            let state = self.shards.get_mut(shard).unwrap();
            let key = record.partition_key.clone().unwrap_or_default();
            let rank = state.of_key.entry(key).or_default();
            state.ranks.push(*rank);
            *rank += 1;
            state.records.push(record);
            if state.ended_manually {
                state.skip_to(state.records.len());
            }
        }
    }

    /// Sets up a shard that another consumer read up to its `done`th record long ago, and that has
    /// since been split. All later records must be delivered, however old they are.
    pub fn import(&mut self, shard: &str, done: usize) {
        self.put(shard, done + 5);
        self.split(shard);
        for child in self.open_shards() {
            self.put(&child, 5);
        }
        for state in self.shards.values_mut() {
            for record in &mut state.records {
                record.arrived_at = Some(EPOCH.shifted(-LONG_AGO_MS));
            }
        }
        let Some(state) = self.shards.get_mut(shard) else { return };
        let checkpoint = Checkpoint::At(state.records[done - 1].sequence.clone());
        state.done.extend(0..done);
        state.delivered_of_key = state.of_key.clone();
        (state.delivered, state.checkpoint) = (done, Some(checkpoint.clone()));
        let key = LeaseKey::shard(None, self.stream_name(), shard);
        let row = Row { counter: Some(1), checkpoint: Some(checkpoint), ..Row::default() };
        self.rows.insert(key, row);
    }

    fn close(&mut self, shard: &str) {
        let state = self.shards.get_mut(shard).unwrap();
        (state.shard.closed, state.closed_at) = (true, self.now);
    }

    pub fn split(&mut self, shard: &str) {
        self.close(shard);
        let children = [self.add_shard(&[shard]), self.add_shard(&[shard])];
        self.log(format!("{shard} splits into {children:?}"));
    }

    pub fn roll_over(&mut self, shard: &str) {
        self.close(shard);
        let child = self.add_shard(&[shard]);
        self.log(format!("{shard} rolls over to {child}"));
    }

    pub fn merge(&mut self, one: &str, other: &str) {
        for shard in [one, other] {
            self.close(shard);
        }
        let child = self.add_shard(&[one, other]);
        self.log(format!("{one} and {other} merge into {child}"));
    }

    pub fn describe(&self) -> StreamDescription {
        StreamDescription {
            arn: "arn".to_owned(),
            created_at: Some(EPOCH),
            server_time: Some(Timestamp::from_secs(self.time().as_millis() / 1000)),
            retention: None,
            largest_record: None,
        }
    }

    pub fn list(&self) -> Vec<Shard> {
        self.shards.values().map(|state| state.shard.clone()).collect()
    }

    pub fn iterator(&self, shard: &str, start: &Start) -> String {
        let records = &self.shards[shard].records;
        let index = match start {
            Start::TrimHorizon => 0,
            Start::AtTimestamp(time) => {
                records.partition_point(|record| record.arrived_at.is_some_and(|at| at < *time))
            }
            Start::AfterSequenceNumber(at) => records.partition_point(|r| r.sequence <= *at),
        };
        format!("{shard}/{index}")
    }

    pub fn page(&self, iterator: &str) -> Page {
        let (shard, index) = iterator.split_once('/').unwrap();
        let (state, index) = (&self.shards[shard], index.parse::<usize>().unwrap());
        let records: Vec<_> = state.records.iter().skip(index).take(20).cloned().collect();
        let next = index + records.len();
        let rest = next < state.records.len();
        let ended = state.shard.closed && !rest;
        Page {
            next: (!ended).then(|| format!("{shard}/{next}")),
            behind_ms: (!self.is_table).then_some(u64::from(rest)),
            server_time: Some(Timestamp::from_secs(self.time().as_millis() / 1000)),
            has_children: ended,
            records,
        }
    }
}
