//! A batch that is being worked off: which part of it is next.

use crate::destination::FunctionReply;
use crate::engine::processor::call::begun;
use crate::engine::processor::item::Items;
use crate::engine::renewal::watermark::Mark;
use crate::error::problem::Problem;
use crate::handler::{Batch, ErasedHandler};
use crate::lease::Attempts;
use crate::record::Record;

/// What the last call has failed with.
#[derive(Debug)]
pub(super) struct Failed {
    pub(super) error: Problem,
    pub(super) reply: Option<FunctionReply>,
}

/// A batch, and the parts that it was cut into.
pub(super) struct Work {
    marks: Vec<Mark>,
    whole: Batch,
    /// Why the one record of this batch cannot be handled.
    broken: Option<Box<str>>,
    /// What is done or given up.
    from: usize,
    /// Where the parts end, the next one's end last.
    ends: Vec<usize>,
    /// Whether the whole batch has been handed out.
    handed_out: bool,
    /// Failed tries that this run has counted, of what begins with the item of this number: all of it, of
    /// which other runs may be told the first record alone.
    tried: Option<(u64, Attempts)>,
    /// Whether others lie between its records.
    pub(super) is_apart: bool,
    /// What the last call has failed with, if nothing has got on since.
    pub(super) problem: Option<Failed>,
}

impl Work {
    pub(super) fn new(items: Items, batch_of: impl FnOnce(Vec<Record>) -> Batch) -> Self {
        let (marks, records, broken) = match items {
            Items::Good { marks, records } => (marks, records, None),
            Items::Broken { mark, record, reason } => (vec![mark], vec![record], Some(reason)),
        };
        let (ends, whole) = (vec![marks.len()], batch_of(records));
        let (handed_out, tried, problem) = (false, None, None);
        Self { marks, whole, broken, from: 0, ends, handed_out, tried, is_apart: false, problem }
    }

    /// Goes to the next part; the number of its first item, or `None` if nothing is left.
    pub(super) fn next(&mut self) -> Option<u64> {
        while self.ends.last().is_some_and(|end| *end <= self.from) {
            self.ends.pop();
        }
        self.ends.last()?;
        self.index()
    }

    /// The number of the first item that is neither done nor given up.
    pub(super) fn index(&self) -> Option<u64> {
        self.marks.get(self.from).map(|mark| mark.index)
    }

    /// The failed tries of what is next, as this run has counted them; `None`: it has counted none.
    pub(super) fn attempts(&self) -> Option<Attempts> {
        let (index, attempts) = self.tried?;
        (self.index() == Some(index)).then_some(attempts)
    }

    /// Sets the failed tries of what is next.
    pub(super) fn set_attempts(&mut self, attempts: Attempts) {
        self.tried = self.index().map(|index| (index, attempts));
    }

    /// Where the part ends.
    pub(super) fn end(&self) -> usize {
        self.ends.last().copied().unwrap_or(self.from)
    }

    /// How many of what is next are handled together.
    pub(super) fn together(&self, handler: &dyn ErasedHandler) -> usize {
        begun(handler, &self.whole, self.from)
    }

    /// Cuts the part to its first `len` records; the rest is a part of its own.
    pub(super) fn cut(&mut self, len: Option<u32>) {
        let end = len.map_or(usize::MAX, |len| self.from.saturating_add(len.max(1) as usize));
        if end < self.end() {
            self.ends.push(end);
        }
    }

    /// Undoes the cuts before `end`, which was the part's end.
    pub(super) fn join(&mut self, end: usize) {
        while self.ends.last().is_some_and(|last| *last < end) {
            self.ends.pop();
        }
    }

    /// The part.
    pub(super) fn records(&self) -> &[Record] {
        &self.whole[self.from..self.end()]
    }

    /// The marks of the part.
    pub(super) fn marks(&self) -> &[Mark] {
        &self.marks[self.from..self.end()]
    }

    /// Why the part cannot be handled.
    pub(super) fn broken(&self) -> Option<&str> {
        self.broken.as_deref()
    }

    /// The part as a batch of its own.
    pub(super) fn batch(&mut self, batch_of: impl FnOnce(Vec<Record>) -> Batch) -> Batch {
        let is_whole = self.records().len() == self.whole.len();
        // Nearly always a batch is handed out once, as a whole: nothing is copied then.
        if is_whole && !std::mem::replace(&mut self.handed_out, true) {
            return self.whole.clone();
        }
        batch_of(self.records().to_vec())
    }

    /// The first `count` records of the part are done, or given up.
    pub(super) fn done(&mut self, count: usize) {
        self.from += count;
        if count > 0 {
            self.problem = None;
        }
    }
}
