//! Groups a lane's records into batches.
//!
//! A batch is first filled with records that were already read. Without a batching window it is then dispatched, unless
//! the shard is behind and its next page is being fetched. In that case it waits briefly for that page. It never waits
//! for a page that is not on its way: the reader signals when it pauses, backs off or waits for memory, and the batch
//! is dispatched. The same time limit applies across successive pages, which may each hold few records for the batch.
//!
//! With a batching window, a batch waits until one of these holds:
//!
//! - it has reached its record or byte limit;
//! - its oldest record has waited for the whole batching window;
//! - it holds memory that the next page needs;
//! - a later handler call might not finish within this run.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use super::item::{Disposition, Item, Items};
use super::lanes::{Ahead, Entry, Lane, Records};
use crate::engine::budget::memory::{BatchMemory, PartMemory};
use crate::engine::context::Context;
use crate::engine::renewal::watermark::Mark;
use crate::engine::timing::BATCH_LINGER;
use crate::esm;
use crate::filter::{Filter, Verdict};
use crate::handler::ErasedHandler;
use crate::record::Record;
use crate::report::counters::Counters;
use crate::time::at;

/// How many records of other lanes are skipped before giving other tasks a chance to run.
const LOOKS: usize = 1_000;

/// One lane's pending records, in order.
pub(crate) struct Batcher {
    lane: Lane,
    waiting: VecDeque<Part>,
    /// The batch being built.
    batch: Items,
    payload: PayloadSize,
    /// The memory held by the batch being built, or by the previous batch until the next one starts.
    memory: BatchMemory,
    /// `None` while the batch is empty.
    since: Option<Since>,
    behind_ms: Option<u64>,
    size: usize,
    batching_window: Duration,
    flush_at: Option<Instant>,
    filter: Option<Arc<Filter>>,
    handler: Arc<dyn ErasedHandler>,
    counters: Arc<Counters>,
}

/// The age of the batch being built.
#[derive(Clone, Copy, Debug)]
struct Since {
    /// When its oldest record was read.
    read: Instant,
    /// When that record was added to the batch.
    begun: Instant,
}

impl Since {
    fn read(read: Instant) -> Self {
        Self { read, begun: Instant::now() }
    }
}

/// The entries of a received page that have not been examined yet.
#[derive(Debug)]
struct Part {
    read_at: Instant,
    entries: VecDeque<Entry>,
    memory: Arc<PartMemory>,
}

/// A batch's size, measured as an event source mapping's payload.
#[derive(Debug, Default)]
struct PayloadSize {
    bytes: usize,
    is_full: bool,
}

impl PayloadSize {
    /// Counts `record` if it fits in the batch, and returns whether it does. The first record always fits.
    fn takes(&mut self, record: &Record) -> bool {
        let bytes = self.bytes + esm::size_of(record);
        self.is_full = self.bytes > 0 && bytes > esm::PAYLOAD_LIMIT;
        if !self.is_full {
            self.bytes = bytes;
        }
        !self.is_full
    }
}

/// A lane's next unit of work.
#[derive(Debug)]
pub(crate) enum Ready {
    Batch(Items),
    /// Items that skip the handler and count as done.
    Passed(Vec<Item>),
}

/// How long a batch waits for more records.
#[derive(Debug)]
enum Wait {
    None,
    /// Until this deadline, or indefinitely if there is none.
    Until(Option<Instant>),
}

impl Batcher {
    /// Creates a batcher for `lane`. Its size and batching window correspond to the event source mapping's `BatchSize`
    /// and `MaximumBatchingWindowInSeconds`.
    pub(crate) fn new(lane: Lane, context: &Context) -> Self {
        Self {
            lane,
            waiting: VecDeque::new(),
            batch: Items::default(),
            payload: PayloadSize::default(),
            memory: BatchMemory::default(),
            since: None,
            behind_ms: None,
            size: context.read.batch_size,
            batching_window: context.read.batching_window,
            flush_at: None,
            filter: context.read.filter.clone(),
            handler: context.handler.clone(),
            counters: context.counters.clone(),
        }
    }

    /// Sets the time after which no batch waits for more records.
    pub(crate) fn flush_at(&mut self, at: Option<Instant>) {
        self.flush_at = at;
    }

    /// Sets the most records in later batches.
    pub(crate) fn set_size(&mut self, size: usize) {
        self.size = size;
    }

    /// Takes the batch that is waiting for more records, if there is one.
    pub(crate) fn take_pending(&mut self) -> Option<Items> {
        (self.batch.len() > 0).then(|| self.go())
    }

    /// The number of lanes that the last received page was divided among.
    pub(crate) fn lanes(&self) -> usize {
        self.lane.lanes()
    }

    /// How far behind the tip the newest page ended.
    pub(crate) fn behind_ms(&self) -> Option<u64> {
        self.behind_ms
    }

    /// Returns the next unit of work, or `None` once the reader has ended and nothing is left. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<Ready> {
        if self.batch.len() == 0 {
            self.memory.give_back();
        }
        loop {
            // If a page is always ready, nothing else in this loop yields.
            consume_budget().await;
            let passed = self.fill();
            if !passed.is_empty() {
                return Some(Ready::Passed(passed));
            }
            if self.is_complete() || self.is_overdue() {
                break;
            }
            if !self.waiting.is_empty() {
                continue;
            }
            // Read the status first, so that every page sent before it is already in the channel.
            let ahead = *self.lane.ahead.borrow_and_update();
            let page = match self.lane.pages.try_recv() {
                Ok(page) => Some(page),
                Err(TryRecvError::Disconnected) => None,
                Err(TryRecvError::Empty) => match self.wait(ahead) {
                    Wait::None => break,
                    Wait::Until(until) => {
                        // The lane is empty: with `waits` set, a pending batch would have been dispatched.
                        if ahead.waits {
                            self.lane.emptied.notify_one();
                        }
                        tokio::select! {
                            biased;
                            page = self.lane.pages.recv() => page,
                            Ok(()) = self.lane.ahead.changed() => continue,
                            () = at(until) => break,
                        }
                    }
                },
            };
            let Some(Records { entries, read_at, behind_ms, memory, alone, .. }) = page else {
                break;
            };
            self.behind_ms = behind_ms;
            self.lane.alone = alone;
            self.waiting.push_back(Part { read_at, entries: entries.into(), memory });
        }
        let batch = self.go();
        (batch.len() > 0).then_some(Ready::Batch(batch))
    }

    /// Takes the current batch, full or not.
    fn go(&mut self) -> Items {
        self.since = None;
        self.payload = PayloadSize::default();
        std::mem::take(&mut self.batch)
    }

    fn wait(&self, ahead: Ahead) -> Wait {
        let waits = match self.batching_window.is_zero() {
            true => ahead.coming,
            // Wait only while the batch holds less than the available room, so that it does not shrink the next page.
            false => self.memory.bytes() < ahead.room,
        };
        match self.since {
            None => Wait::Until(None),
            Some(since) if waits => Wait::Until(self.due(since)),
            Some(_) => Wait::None,
        }
    }

    /// The deadline for dispatching a waiting batch, full or not.
    fn due(&self, Since { read, begun }: Since) -> Option<Instant> {
        let due = match self.batching_window.is_zero() {
            true => begun.checked_add(BATCH_LINGER),
            false => read.checked_add(self.batching_window),
        };
        due.into_iter().chain(self.flush_at).min()
    }

    /// Whether the batch is due, and has had time to collect the records that were already read.
    fn is_overdue(&self) -> bool {
        let is_due = |since| self.due(since).is_some_and(|due| due <= Instant::now());
        self.since.is_some_and(|since| since.begun.elapsed() >= BATCH_LINGER && is_due(since))
    }

    /// Moves pending items into the batch until it is complete. Returns the items that skip the handler.
    fn fill(&mut self) -> Vec<Item> {
        let mut passed = Vec::new();
        let mut looks = LOOKS;
        while !self.is_complete() && passed.len() < self.size {
            if self.take_plain() {
                continue;
            }
            let Some(item) = self.take_one(&mut looks) else { break };
            match item.what {
                Disposition::Pass => passed.push(item),
                Disposition::Handle if self.filter_out(&item.record) => passed.push(item),
                Disposition::Handle | Disposition::Broken(_) => {
                    // An item that does not fit starts the next batch.
                    if let Some(item) = self.put(item) {
                        self.put_back(item);
                        break;
                    }
                }
            }
        }
        self.memory.settle(&*self.handler);
        self.drop_emptied();
        passed
    }

    /// Returns whether the filter drops `record`. Dropped records count as done (§filtered-is-done).
    fn filter_out(&self, record: &Record) -> bool {
        let Some(filter) = &self.filter else { return false };
        let verdict = filter.verdict(record);
        if verdict == Verdict::Unreadable {
            self.counters.filter_unreadable.add(1);
            if !self.counters.warned_of_payload.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    event = "filter_unreadable_payload", sequence = %record.sequence,
                    "dropping records whose payload is not one JSON value, which a `data` filter cannot read; \
                     if they are wanted, remove LEASEHOLD_FILTER and filter in the handler"
                );
            }
        }
        self.counters.filtered.add((verdict != Verdict::Matched).into());
        verdict != Verdict::Matched
    }

    /// The common fast path: moves as many records as fit, when none needs a filter or lane check.
    fn take_plain(&mut self) -> bool {
        let (None, 1) = (&self.filter, self.lane.lanes()) else { return false };
        let Some(part) = self.waiting.front_mut() else { return false };
        let (Some(Entry::Plain { index, records }), Items::Good { marks, records: taken }) =
            (part.entries.front_mut(), &mut self.batch)
        else {
            return false;
        };
        let mut count = records.len().min(self.size - taken.len());
        if !self.batching_window.is_zero() {
            let fitting = records.as_slice()[..count].iter();
            count = fitting.take_while(|record| self.payload.takes(record)).count();
        }
        let first = *index;
        *index += count as u64;
        let mark = |index| Mark { index, last: true };
        marks.extend((first..*index).map(mark));
        taken.extend(records.by_ref().take(count));
        self.since.get_or_insert_with(|| Since::read(part.read_at));
        self.memory.hold(&part.memory);
        if records.len() == 0 {
            part.entries.pop_front();
            self.drop_emptied();
        }
        true
    }

    /// Takes this lane's next item, skipping at most `looks` items of other lanes. An emptied part stays at the front
    /// until the item has been placed.
    fn take_one(&mut self, looks: &mut usize) -> Option<Item> {
        loop {
            self.drop_emptied();
            let part = self.waiting.front_mut()?;
            match part.entries.pop_front()? {
                Entry::Item(item) => return Some(item),
                mut several => {
                    let Some(item) = several.next() else { continue };
                    part.entries.push_front(several);
                    if self.lane.takes(&item) {
                        return Some(item);
                    }
                    *looks = looks.checked_sub(1)?;
                }
            }
        }
    }

    /// Adds `item` to the batch, or returns it if it does not fit.
    fn put(&mut self, mut item: Item) -> Option<Item> {
        if !self.batching_window.is_zero() && !self.payload.takes(&item.record) {
            return Some(item);
        }
        if let Some(part) = self.waiting.front() {
            self.since.get_or_insert_with(|| Since::read(part.read_at));
            match self.filter {
                None => self.memory.hold(&part.memory),
                // The filter may drop nearly all of the part, so hold memory only for this record.
                Some(_) => {
                    let bytes = part.detach(&mut item.record);
                    self.memory.hold_record(&part.memory, bytes);
                }
            }
        }
        self.batch.push(item)
    }

    fn put_back(&mut self, item: Item) {
        if let Some(part) = self.waiting.front_mut() {
            part.entries.push_front(Entry::Item(item));
        }
    }

    /// Drops empty parts, which releases their memory.
    fn drop_emptied(&mut self) {
        while self.waiting.front().is_some_and(|part| part.entries.is_empty()) {
            self.waiting.pop_front();
        }
    }

    /// Whether the batch is known to be complete. It does not look past the rest of an aggregate, which may hold
    /// nothing for this lane and be followed by an item that ends the batch.
    fn is_complete(&self) -> bool {
        let ends_there = || match self.waiting.front().and_then(|part| part.entries.front()) {
            Some(Entry::Item(item)) => matches!(item.what, Disposition::Broken(_)),
            _ => false,
        };
        self.batch.len() >= self.size
            || self.payload.is_full
            || matches!(self.batch, Items::Broken { .. })
            || (self.batch.len() > 0 && ends_there())
    }
}

impl Part {
    /// Copies the record just taken out of its aggregate's buffer, unless it makes up most of that buffer. Returns the
    /// number of bytes that the record then keeps alive.
    fn detach(&self, record: &mut Record) -> usize {
        match self.entries.front() {
            Some(Entry::Aggregate { users, .. }) if record.sub_sequence.is_some() => {
                if record.data.len() > users.size() / 2 {
                    return users.size();
                }
                record.data = Bytes::copy_from_slice(&record.data);
            }
            _ => {}
        }
        record.size()
    }
}

#[cfg(test)]
mod tests;
