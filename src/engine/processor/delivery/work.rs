//! Tracks progress through a batch, and which part of it to handle next.
//!
//! An *offset* counts within the batch, and an item's *index* within the shard.

use super::races::Races;
use crate::destination::FunctionReply;
use crate::engine::processor::call::handled_together;
use crate::engine::processor::item::Items;
use crate::engine::renewal::watermark::ItemMark;
use crate::handler::{Batch, ErasedHandler};
use crate::lease::Attempts;
use crate::record::{Record, kpl};
use crate::report::problem::Problem;

/// The failure of the last handler call.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) error: Problem,
    pub(crate) reply: Option<FunctionReply>,
}

/// A batch, and the parts it was split into.
pub(crate) struct Work {
    marks: Vec<ItemMark>,
    whole: Batch,
    /// Set if this batch's only record fails without a call. It holds the reason.
    broken: Option<Box<str>>,
    /// The number of leading records that are done or given up.
    finished: usize,
    /// A stack of the parts' end offsets, with the current part's on top.
    ends: Vec<usize>,
    /// Whether the whole batch has been passed to the handler.
    is_handed_out: bool,
    /// The failed attempts that this run counted, with the index of the part's first item. They describe the whole
    /// part, whereas those stored for other runs may describe only its first record.
    attempts: Option<(u64, Attempts)>,
    /// Whether this batch was picked out of a larger one, so other records lie between its own. The caller sets it.
    pub(crate) is_scattered: bool,
    /// The failed transaction conditions of the next records, which limit how often they are retried without counting.
    pub(crate) races: Races,
    /// The last call's error and reply, for the on-failure destination if the records are given up before another call.
    pub(crate) last_call: Option<Failed>,
    /// How many of the next records may have caused the last call's failure.
    pub(crate) suspects: Option<usize>,
}

impl Work {
    /// Starts with all `items` as one part. `batch_of` wraps their records, in order, in the batch that a handler gets.
    pub(crate) fn new(items: Items, batch_of: impl FnOnce(Vec<Record>) -> Batch) -> Self {
        let (marks, records, broken) = match items {
            Items::Good { marks, records } => (marks, records, None),
            Items::Broken { mark, record, reason } => (vec![mark], vec![record], Some(reason)),
        };
        Self {
            ends: vec![marks.len()],
            marks,
            whole: batch_of(records),
            broken,
            finished: 0,
            is_handed_out: false,
            attempts: None,
            is_scattered: false,
            races: Races::default(),
            last_call: None,
            suspects: None,
        }
    }

    /// Advances to the next part. Returns the index of its first item, or `None` if nothing is left.
    pub(crate) fn select_next_part(&mut self) -> Option<u64> {
        while self.ends.last().is_some_and(|end| *end <= self.finished) {
            self.ends.pop();
        }
        self.ends.last()?;
        self.next_index()
    }

    /// The index of the first item that is neither done nor given up.
    pub(crate) fn next_index(&self) -> Option<u64> {
        self.marks.get(self.finished).map(|mark| mark.index)
    }

    /// The record of that item.
    pub(crate) fn next_record(&self) -> Option<&Record> {
        self.whole.get(self.finished)
    }

    /// The current part's failed attempts, if this run has counted any.
    pub(crate) fn attempts(&self) -> Option<Attempts> {
        let (index, attempts) = self.attempts?;
        (self.next_index() == Some(index)).then_some(attempts)
    }

    pub(crate) fn set_attempts(&mut self, attempts: Attempts) {
        self.attempts = self.next_index().map(|index| (index, attempts));
    }

    pub(crate) fn part_end(&self) -> usize {
        self.ends.last().copied().unwrap_or(self.finished)
    }

    /// How many of the next records the handler processes together.
    pub(crate) fn together(&self, handler: &dyn ErasedHandler) -> usize {
        handled_together(handler, &self.whole, self.finished)
    }

    /// Limits the current part to its first `len` records, if given, but at least one. The rest becomes another part.
    pub(crate) fn cut(&mut self, len: Option<u32>) {
        let end = len.map_or(usize::MAX, |len| self.finished.saturating_add(len.max(1) as usize));
        if end < self.part_end() {
            self.ends.push(end);
        }
    }

    /// Undoes the splits before `end`, the part's earlier end.
    pub(crate) fn undo_cuts_before(&mut self, end: usize) {
        while self.ends.last().is_some_and(|last| *last < end) {
            self.ends.pop();
        }
    }

    /// Undoes the split between the current part and the next one, if there is one.
    pub(super) fn join_next_part(&mut self) {
        if self.ends.len() > 1 {
            self.ends.pop();
        }
    }

    pub(crate) fn records(&self) -> &[Record] {
        &self.whole[self.finished..self.part_end()]
    }

    pub(crate) fn marks(&self) -> &[ItemMark] {
        &self.marks[self.finished..self.part_end()]
    }

    pub(crate) fn broken(&self) -> Option<&str> {
        self.broken.as_deref()
    }

    /// Why the filter cannot read this batch's only record. It keeps every aggregate, so a broken one is none of these.
    pub(crate) fn undecided(&self) -> Option<&str> {
        let reason = self.broken()?;
        if self.whole.iter().any(kpl::is_aggregate) { None } else { Some(reason) }
    }

    /// The current part as a separate batch.
    pub(crate) fn batch(&mut self, batch_of: impl FnOnce(Vec<Record>) -> Batch) -> Batch {
        let is_whole = self.records().len() == self.whole.len();
        // Most batches are handled once and whole, which needs no copy of the records.
        if is_whole && !self.is_handed_out {
            self.is_handed_out = true;
            return self.whole.clone();
        }
        batch_of(self.records().to_vec())
    }

    /// Marks the current part's first `count` records as done or given up.
    pub(crate) fn mark_done(&mut self, count: usize) {
        self.finished += count;
        if count > 0 {
            self.last_call = None;
            self.suspects = None;
            self.races.record_progress(count);
        }
    }
}
