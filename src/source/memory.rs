//! A stream in memory, for tests of handlers and of this crate.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use super::{
    KinesisApi, Page, Shard, SourceError, SourceErrorKind, Start, StreamDescription, StreamName,
};
use crate::record::{HashRange, Record, SequenceNumber};
use crate::time::{SharedClock, Timestamp};
use crate::util::sync::lock;

/// How long an iterator is valid.
const ITERATOR_LIFE: Duration = Duration::from_secs(300);

/// An in-memory stream that behaves like Kinesis.
///
/// Shards split and merge, closed shards end, pages report their lag, iterators and records expire, and a time ahead of
/// the stream's clock is rejected. Each shard has a hash key range, but accepts any record that is put into it. Clones
/// share the same stream.
///
#[doc = include_str!("test_a_handler.md")]
#[derive(Clone, Debug)]
pub struct MemoryStream {
    name: StreamName,
    clock: SharedClock,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    shards: BTreeMap<String, Contents>,
    next_sequence: u64,
    created_at: Timestamp,
    calls: BTreeMap<&'static str, u64>,
    /// Iterators issued up to this time are expired.
    expired_before: Option<Timestamp>,
    retention: Option<Duration>,
    /// Records before this time had expired when the retention was last set.
    gone: Timestamp,
    /// Whether a position past retention is rejected. Otherwise reading starts at the horizon.
    refuses_trimmed: bool,
    /// The longest span of arrival times that one page scans.
    span: Option<Duration>,
    /// The maximum record size to report, in bytes.
    largest_record: Option<usize>,
}

#[derive(Debug, Default)]
struct Contents {
    shard: Shard,
    /// The number of its children.
    children: usize,
    records: Vec<Record>,
}

impl MemoryStream {
    /// Creates a stream with this many open shards.
    pub fn new(name: StreamName, shards: usize, clock: SharedClock) -> Self {
        let state = State { created_at: clock.wall(), next_sequence: 1, ..State::default() };
        let stream = Self { name, clock, state: Arc::new(Mutex::new(state)) };
        for hash_range in HashRange::parts(shards) {
            stream.state().add(&[], Some(hash_range));
        }
        stream
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The ids of all shards, in creation order.
    pub fn shards(&self) -> Vec<String> {
        self.state().shards.keys().cloned().collect()
    }

    /// Puts a record into a shard. Returns `None` if the shard does not exist or is closed.
    pub fn put(&self, shard: &str, key: &str, data: impl Into<Bytes>) -> Option<SequenceNumber> {
        let arrived_at = Some(self.profile(&self.name).arrival_at(self.clock.wall()));
        let mut state = self.state();
        let sequence = SequenceNumber::parse(&state.next_sequence.to_string()).ok()?;
        let contents = state.shards.get_mut(shard).filter(|contents| !contents.shard.closed)?;
        contents.records.push(Record {
            sequence: sequence.clone(),
            sub_sequence: None,
            partition_key: Some(key.to_owned()),
            data: data.into(),
            arrived_at,
        });
        state.next_sequence += 1;
        Some(sequence)
    }

    /// Splits a shard, and returns the ids of its two children.
    pub fn split(&self, shard: &str) -> [String; 2] {
        let mut state = self.state();
        let halves = state.close(shard).map(HashRange::halves);
        let half = |half: usize| halves.map(|halves| halves[half]);
        [state.add(&[shard], half(0)), state.add(&[shard], half(1))]
    }

    /// Closes a shard as a table does, and returns the id of its only child.
    #[cfg(test)]
    pub(crate) fn roll_over(&self, shard: &str) -> String {
        let mut state = self.state();
        let range = state.close(shard);
        state.add(&[shard], range)
    }

    /// Merges two shards, and returns the id of their child.
    pub fn merge(&self, one: &str, other: &str) -> String {
        let mut state = self.state();
        let joined = match (state.close(one), state.close(other)) {
            (Some(range), Some(other)) => Some(range.joined(other)),
            _ => None,
        };
        state.add(&[one, other], joined)
    }

    /// Removes a shard, as if it had expired.
    pub fn forget(&self, shard: &str) {
        let mut state = self.state();
        for parent in state.shards.remove(shard).iter().flat_map(|gone| gone.shard.parents()) {
            state.shards.entry(parent.to_owned()).and_modify(|contents| contents.children -= 1);
        }
    }

    /// Sets the retention period from now on; expired records are not restored. If `refuses` is true, a position past
    /// retention is rejected. Otherwise reading silently starts at the oldest remaining record.
    pub fn retain(&self, retention: Duration, refuses: bool) {
        let now = self.clock.wall();
        let mut state = self.state();
        state.gone = state.horizon(now);
        state.retention = Some(retention);
        state.refuses_trimmed = refuses;
    }

    /// Limits the span of arrival times that one page scans, so that a quiet period yields empty pages that are behind
    /// the tip.
    pub fn look_through(&self, span: Duration) {
        self.state().span = Some(span);
    }

    /// Sets the maximum record size that the stream reports, in bytes.
    pub fn set_largest_record(&self, bytes: usize) {
        self.state().largest_record = Some(bytes);
    }

    /// Expires every iterator issued before now.
    pub fn expire_iterators(&self) {
        self.state().expired_before = Some(self.clock.wall());
    }

    /// The number of calls to each operation.
    pub fn calls(&self) -> BTreeMap<&'static str, u64> {
        self.state().calls.clone()
    }
}

impl State {
    fn add(&mut self, parents: &[&str], hash_range: Option<HashRange>) -> String {
        let last =
            self.shards.keys().next_back().and_then(|id| id.rsplit('-').next()?.parse().ok());
        let id = format!("shardId-{:012}", last.map_or(0, |last: u64| last + 1));
        for parent in parents {
            self.shards.entry((*parent).to_owned()).and_modify(|contents| contents.children += 1);
        }
        let mut parents = parents.iter().map(|parent| (*parent).to_owned());
        let shard = Shard {
            id: id.clone(),
            parent: parents.next(),
            adjacent_parent: parents.next(),
            closed: false,
            hash_range,
        };
        self.shards.insert(id.clone(), Contents { shard, ..Contents::default() });
        id
    }

    /// Closes a shard, and returns its hash key range.
    fn close(&mut self, shard: &str) -> Option<HashRange> {
        let contents = self.shards.get_mut(shard)?;
        contents.shard.closed = true;
        contents.shard.hash_range
    }

    fn count(&mut self, call: &'static str) {
        *self.calls.entry(call).or_default() += 1;
    }

    fn contents(&self, shard: &str) -> Result<&Contents, SourceError> {
        let missing =
            || SourceError::new(SourceErrorKind::Shard, format!("there is no shard {shard}"));
        self.shards.get(shard).ok_or_else(missing)
    }

    /// The arrival time before which records have expired.
    fn horizon(&self, now: Timestamp) -> Timestamp {
        self.retention.map_or(self.gone, |retention| self.gone.max(now - retention))
    }

    /// The number of a shard's records that have expired.
    fn trimmed(&self, records: &[Record], now: Timestamp) -> usize {
        let horizon = self.horizon(now);
        records.partition_point(|record| record.arrived_at.is_some_and(|at| at < horizon))
    }
}

/// A position in a shard, which callers get as text.
struct ShardIterator<'a> {
    shard: &'a str,
    /// The number of the next record.
    index: usize,
    /// When it was issued.
    at: Timestamp,
    /// The arrival time up to which the shard has been scanned.
    through: Timestamp,
}

impl<'a> ShardIterator<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split('/');
        let shard = parts.next()?;
        let index = parts.next()?.parse().ok()?;
        let mut time = || Some(Timestamp::from_millis(parts.next()?.parse().ok()?));
        Some(Self { shard, index, at: time()?, through: time()? })
    }

    fn text(&self) -> String {
        let Self { shard, index, at, through } = self;
        format!("{shard}/{index}/{}/{}", at.as_millis(), through.as_millis())
    }
}

fn to_the_second(time: Timestamp) -> Timestamp {
    Timestamp::from_secs(time.as_millis() / 1000)
}

#[async_trait]
impl KinesisApi for MemoryStream {
    async fn describe(&self, stream: &StreamName) -> Result<StreamDescription, SourceError> {
        let mut state = self.state();
        state.count("describe");
        if !stream.may_be(&self.name) {
            let text = format!("the stream {stream} does not exist");
            return Err(SourceError::new(SourceErrorKind::Stream, text));
        }
        Ok(StreamDescription {
            arn: format!("arn:aws:kinesis:us-east-1:000000000000:stream/{}", self.name),
            created_at: Some(state.created_at),
            server_time: Some(to_the_second(self.clock.wall())),
            retention: state.retention,
            largest_record: state.largest_record,
        })
    }

    async fn list_shards(&self, _stream: &StreamName) -> Result<Vec<Shard>, SourceError> {
        let mut state = self.state();
        state.count("list_shards");
        Ok(state.shards.values().map(|contents| contents.shard.clone()).collect())
    }

    async fn iterator(
        &self,
        _stream: &StreamName,
        shard: &str,
        start: &Start,
    ) -> Result<String, SourceError> {
        let mut state = self.state();
        state.count("iterator");
        let now = self.clock.wall();
        let records = &state.contents(shard)?.records;
        let trimmed = state.trimmed(records, now);
        let invalid = |kind, text: &str| Err(SourceError::new(kind, text));
        let (index, through) = match start {
            Start::TrimHorizon => (trimmed, state.created_at),
            Start::AtTimestamp(time) if *time > now => {
                let text = format!("{time} is ahead of the stream's clock");
                return invalid(SourceErrorKind::InvalidPosition, &text);
            }
            Start::AtTimestamp(time) => {
                let from = self.profile(&self.name).arrival_at(*time);
                // Not a binary search, because arrival times can step back.
                let is_before = |record: &&Record| record.arrived_at.is_some_and(|at| at < from);
                (records.iter().take_while(is_before).count(), *time)
            }
            Start::AfterSequenceNumber(sequence) => {
                let index = records.partition_point(|record| record.sequence <= *sequence);
                let last = index.checked_sub(1).and_then(|last| records[last].arrived_at);
                (index, last.unwrap_or(state.created_at))
            }
        };
        let is_gone = matches!(start, Start::AfterSequenceNumber(_)) && index < trimmed;
        if is_gone && state.refuses_trimmed {
            let text = "the starting sequence number is not valid";
            return invalid(SourceErrorKind::InvalidPosition, text);
        }
        let horizon = state.horizon(now).max(state.created_at);
        let index = index.max(trimmed);
        let through = through.max(horizon);
        Ok(ShardIterator { shard, index, at: now, through }.text())
    }

    async fn records(
        &self,
        _stream: &StreamName,
        text: &str,
        limit: u32,
    ) -> Result<Page, SourceError> {
        let mut state = self.state();
        state.count("records");
        let now = self.clock.wall();
        let invalid =
            || SourceError::new(SourceErrorKind::Shard, format!("{text:?} is not an iterator"));
        let ShardIterator { shard, index, at, through } =
            ShardIterator::parse(text).ok_or_else(invalid)?;
        let is_early = state.expired_before.is_some_and(|before| at <= before);
        if is_early || now.since(at) > ITERATOR_LIFE {
            let text = "the iterator has expired";
            return Err(SourceError::new(SourceErrorKind::ExpiredIterator, text));
        }
        let contents = state.contents(shard)?;
        let index = index.max(state.trimmed(&contents.records, now));
        let through = state.span.map_or(now, |span| (through + span).min(now));
        let arrived = |record: &&Record| record.arrived_at.is_none_or(|at| at <= through);
        let records: Vec<_> = contents.records[index..]
            .iter()
            .take(limit as usize)
            .take_while(arrived)
            .cloned()
            .collect();
        let next = index + records.len();
        let rest = contents.records.get(next);
        // A page that is full ends where its last record arrived.
        let full = records.len() == limit as usize;
        let through =
            records.last().filter(|_| full).and_then(|last| last.arrived_at).unwrap_or(through);
        let least = Duration::from_millis(rest.is_some().into());
        let behind = now.since(through).max(least);
        let ended = contents.shard.closed && rest.is_none();
        let has_children = ended && contents.children > 0;
        let going_on = ShardIterator { shard, index: next, at: now, through };
        Ok(Page {
            next: (!ended).then(|| going_on.text()),
            behind_ms: Some(u64::try_from(behind.as_millis()).unwrap_or(u64::MAX)),
            server_time: Some(to_the_second(now)),
            has_children,
            records,
        })
    }
}
