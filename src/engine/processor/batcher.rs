//! Cuts what was read into batches.
//!
//! A batch that is not full takes in what has been read already. Without a window it is handled then,
//! unless the shard is behind and its next page is being fetched: it waits for that page, for a moment, and
//! never for one that is not on its way. Where the reader pauses, backs off, or waits for memory, it says so,
//! and the batch goes. Nor does it take in page after page for longer: there may be little in them for it.
//!
//! With a window it waits until what comes first: it has all the records, or the bytes, that it may have;
//! its oldest record has waited for so long; it takes the memory that the next page needs; or a later call
//! might not come to its end in this run.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::task::coop::consume_budget;
use tokio::time::Instant;

use super::item::{Disposition, Item, Items};
use super::lanes::{Ahead, Entry, Lane, Records};
use crate::counters::Counters;
use crate::engine::budget::memory::{BatchMemory, PartMemory};
use crate::engine::context::Context;
use crate::engine::renewal::watermark::Mark;
use crate::engine::timing::BATCH_LINGER;
use crate::esm;
use crate::filter::Filter;
use crate::handler::ErasedHandler;
use crate::record::Record;
use crate::time::at;

/// How many records of other lanes are looked at before others may have the thread.
const LOOKS: usize = 1_000;

/// The records of one lane that wait to be handled, in order.
pub(crate) struct Batcher {
    lane: Lane,
    waiting: VecDeque<Part>,
    /// The batch that is being made.
    batch: Items,
    payload: PayloadSize,
    /// What the batch takes; while none is being made, what the last one did.
    memory: BatchMemory,
    /// Since when it waits.
    since: Option<Since>,
    behind_ms: Option<u64>,
    size: usize,
    window: Duration,
    flush_at: Option<Instant>,
    filter: Option<Arc<Filter>>,
    handler: Arc<dyn ErasedHandler>,
    counters: Arc<Counters>,
}

/// How old the batch is that is being made.
#[derive(Clone, Copy, Debug)]
struct Since {
    /// When its oldest record was read.
    read: Instant,
    /// When that was put into it.
    begun: Instant,
}

impl Since {
    fn read(read: Instant) -> Self {
        Self { read, begun: Instant::now() }
    }
}

/// What was taken in of a page, and not looked at yet.
#[derive(Debug)]
struct Part {
    read_at: Instant,
    entries: VecDeque<Entry>,
    memory: Arc<PartMemory>,
}

/// How much a batch has, as it would be in the event of an event source mapping.
#[derive(Debug, Default)]
struct PayloadSize {
    bytes: usize,
    is_full: bool,
}

impl PayloadSize {
    /// Whether the record has a place in the batch, too. The first one always has.
    fn takes(&mut self, record: &Record) -> bool {
        let bytes = self.bytes + esm::size_of(record);
        self.is_full = self.bytes > 0 && bytes > esm::PAYLOAD_LIMIT;
        if !self.is_full {
            self.bytes = bytes;
        }
        !self.is_full
    }
}

/// What comes next in a lane.
#[derive(Debug)]
pub(crate) enum Ready {
    /// To be handled together.
    Batch(Items),
    /// Nothing is to be done with these.
    Passed(Vec<Item>),
}

/// How long a batch waits for more.
#[derive(Debug)]
enum Patience {
    /// Not at all.
    None,
    /// Until then; for ever, where there is no time.
    Until(Option<Instant>),
}

impl Batcher {
    /// Batches out of `lane`. One that is not full waits for more (`BatchSize` and
    /// `MaximumBatchingWindowInSeconds` of the event source mapping).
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
            window: context.read.batching_window,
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

    /// Takes the batch that is waiting for more records, if there is one.
    pub(crate) fn take_pending(&mut self) -> Option<Items> {
        (self.batch.len() > 0).then(|| self.go())
    }

    /// How many lanes the shard has.
    pub(crate) fn lanes(&self) -> usize {
        self.lane.lanes()
    }

    /// How far behind the tip the newest page ended.
    pub(crate) fn behind_ms(&self) -> Option<u64> {
        self.behind_ms
    }

    /// What comes next; `None` once the reader has ended and nothing is left. May be dropped at any
    /// await.
    pub(crate) async fn next(&mut self) -> Option<Ready> {
        if self.batch.len() == 0 {
            self.memory.give_back();
        }
        loop {
            // Nothing else here waits, where a page is always there.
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
            // Looked at first: what was read before that was said is there.
            let ahead = *self.lane.ahead.borrow_and_update();
            let page = match self.lane.pages.try_recv() {
                Ok(page) => Some(page),
                Err(TryRecvError::Disconnected) => None,
                Err(TryRecvError::Empty) => match self.patience(ahead) {
                    Patience::None => break,
                    Patience::Until(until) => {
                        // A batch that is being made would go.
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
            (self.behind_ms, self.lane.alone) = (behind_ms, alone);
            self.waiting.push_back(Part { read_at, entries: entries.into(), memory });
        }
        let batch = self.go();
        (batch.len() > 0).then_some(Ready::Batch(batch))
    }

    /// The batch goes as it is.
    fn go(&mut self) -> Items {
        (self.since, self.payload) = (None, PayloadSize::default());
        std::mem::take(&mut self.batch)
    }

    /// How long the batch waits for more.
    fn patience(&self, ahead: Ahead) -> Patience {
        let waits = match self.window.is_zero() {
            true => ahead.coming,
            // What it takes is less than there is room for: the next page is not small for its sake.
            false => self.memory.bytes() < ahead.room,
        };
        match self.since {
            None => Patience::Until(None),
            Some(since) if waits => Patience::Until(self.due(since)),
            Some(_) => Patience::None,
        }
    }

    /// When a batch goes that waits, full or not.
    fn due(&self, Since { read, begun }: Since) -> Option<Instant> {
        let window = match self.window.is_zero() {
            true => begun.checked_add(BATCH_LINGER),
            false => read.checked_add(self.window),
        };
        window.into_iter().chain(self.flush_at).min()
    }

    /// Whether the batch is due, and had its time to take in what was there already.
    fn is_overdue(&self) -> bool {
        let is_due = |since| self.due(since).is_some_and(|due| due <= Instant::now());
        self.since.is_some_and(|since| since.begun.elapsed() >= BATCH_LINGER && is_due(since))
    }

    /// Moves what waits into the batch, as much as it takes; what nothing is to be done with is given
    /// out.
    fn fill(&mut self) -> Vec<Item> {
        let (mut passed, mut looks) = (Vec::new(), LOOKS);
        while !self.is_complete() && passed.len() < self.size {
            if self.take_plain() {
                continue;
            }
            let Some(item) = self.take_one(&mut looks) else { break };
            match item.what {
                Disposition::Pass => passed.push(item),
                Disposition::Handle if self.filter_out(&item.record) => passed.push(item),
                Disposition::Handle | Disposition::Broken(_) => {
                    // What has no place in this batch is the next one.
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

    /// What the filter leaves out counts as done (§filtered-is-done).
    fn filter_out(&self, record: &Record) -> bool {
        let left_out = self.filter.as_ref().is_some_and(|filter| !filter.keeps(record));
        if left_out {
            self.counters.filtered.add(1);
        }
        left_out
    }

    /// Takes as many records as there is room for, where they need no second look: nearly always.
    fn take_plain(&mut self) -> bool {
        let (None, 1) = (&self.filter, self.lane.lanes()) else { return false };
        let Some(part) = self.waiting.front_mut() else { return false };
        let (Some(Entry::Plain { index, records }), Items::Good { marks, records: taken }) =
            (part.entries.front_mut(), &mut self.batch)
        else {
            return false;
        };
        let mut count = records.len().min(self.size - taken.len());
        if !self.window.is_zero() {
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

    /// Takes the next item of this lane, if there is one among the next so many. What is emptied stays in front
    /// until the item has its place.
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

    /// Puts an item that was taken into the batch, or gives it back if it has no place there.
    fn put(&mut self, mut item: Item) -> Option<Item> {
        if !self.window.is_zero() && !self.payload.takes(&item.record) {
            return Some(item);
        }
        if let Some(part) = self.waiting.front() {
            self.since.get_or_insert_with(|| Since::read(part.read_at));
            match self.filter {
                None => self.memory.hold(&part.memory),
                // Nearly all of the part may be left out.
                Some(_) => {
                    let bytes = part.detach(&mut item.record);
                    self.memory.choose(&part.memory, bytes);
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

    /// Drops parts of which nothing is left, and gives their memory back.
    fn drop_emptied(&mut self) {
        while self.waiting.front().is_some_and(|part| part.entries.is_empty()) {
            self.waiting.pop_front();
        }
    }

    /// Whether the batch takes no more, as far as can be seen: behind what is left of an aggregate, which
    /// may be nothing for this lane, there may be another end.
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
    /// Frees a record, the last that was taken, from the aggregate that it is a slice of, unless it is most
    /// of that. How many bytes it holds then.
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
