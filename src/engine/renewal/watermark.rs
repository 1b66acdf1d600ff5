//! Up to where a shard is done, and what is to be said beyond that.
//!
//! Whatever is handed on to be handled is an [`Item`] with a number of its own, in the order of the
//! shard. Items may be done in any order; the mark rises over those that are done without a gap.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

use crate::lease::{Attempts, Checkpoint, IssuedIterator, Partial, Progress, Resume, Standing};
use crate::position::Window;
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// Where an item stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    /// Its number: items are counted from 0, in the order of the shard.
    pub(crate) index: u64,
    /// Whether its record is done with it: all but the last user records of an aggregate are not.
    pub(crate) last: bool,
}

/// How far a reader has got.
#[derive(Clone, Debug)]
pub(crate) struct Reached {
    /// The number of the next item.
    pub(crate) index: u64,
    /// What a later run may go on with there.
    pub(crate) bookmark: Option<String>,
    /// When that was, by the service's clock.
    pub(crate) at: Timestamp,
    /// Up to when the shard is read, if that is known.
    pub(crate) read_to: Option<Timestamp>,
}

/// The mark below which everything is done. It only rises, and nothing rises above the shard's end.
#[derive(Debug, Default)]
pub(crate) struct Watermark {
    checkpoint: Option<Checkpoint>,
    checkpoint_at: Option<Timestamp>,
    since: Option<Timestamp>,
    parked: Arc<BTreeSet<String>>,
    partial: Option<Partial>,
    /// Where to go on, if everything below `next` is all that was read.
    resume: Option<Resume>,
    /// Since when the first record behind the checkpoint waits, as long as this run has not passed it.
    waits_since: Option<Timestamp>,
    /// The lowest number that is not done.
    next: u64,
    /// In front of the item of this number lies a record that was left out: the mark stays before it,
    /// whatever is done behind it.
    left_out: Option<u64>,
    /// What is done above it: the first number of each stretch, and the one behind its last. Where keys
    /// alternate between lanes, each user record of a large aggregate is a stretch.
    above: BTreeMap<u64, u64>,
    /// The records that the mark comes to when it rises to the end of a stretch, by the number of an item:
    /// of one that is whole the last, of any other the first that is noted.
    ahead: BTreeMap<u64, DoneRecord>,
    /// Failed tries, by the number of the first item of what failed.
    attempts: BTreeMap<u64, Attempts>,
    /// When a run, this or an earlier one, first had no time left to begin what follows the mark.
    left_at: Option<Timestamp>,
    /// How far the reader is ahead.
    reached: Option<Reached>,
}

/// A record of which an item is done.
#[derive(Debug)]
struct DoneRecord {
    sequence: SequenceNumber,
    sub_sequence: Option<u64>,
    arrived_at: Option<Timestamp>,
    /// Whether it is the last item.
    is_whole: bool,
}

impl DoneRecord {
    fn of(record: &Record, is_whole: bool) -> Self {
        Self {
            sequence: record.sequence.clone(),
            sub_sequence: record.sub_sequence,
            arrived_at: record.arrived_at,
            is_whole,
        }
    }

    fn is_part_of(&self, record: &Record) -> bool {
        !self.is_whole && self.sequence == record.sequence
    }
}

impl Watermark {
    /// The mark of a shard that was opened at `since`, if at a time, and of which `progress` is known.
    /// Records of keys that are `parked` are not handled.
    pub(crate) fn new(
        since: Option<Timestamp>,
        progress: Progress,
        parked: BTreeSet<String>,
    ) -> Self {
        let parked = Arc::new(parked);
        let Progress { partial, mut resume, attempts } = progress;
        let waits_since = resume.as_mut().and_then(|resume| resume.waits_since.take());
        let resume = resume.filter(|resume| *resume != Resume::default());
        let left_at = attempts.and_then(|attempts| attempts.left_at);
        let tried = attempts.map(|attempts| Attempts { left_at: None, ..attempts });
        let tried = tried.filter(|tried| *tried != Attempts::default());
        let attempts = tried.map(|tried| (0, tried)).into_iter().collect();
        Self { since, parked, partial, resume, waits_since, attempts, left_at, ..Self::default() }
    }

    /// A page begins with a record that arrived at this time; the next item to come has this number.
    pub(crate) fn note_page_start(&mut self, index: u64, arrived_at: Timestamp) {
        if index <= self.next && !self.is_behind() {
            self.waits_since = Some(arrived_at);
        } else if let Some(reached) = &mut self.reached {
            // The shard may not have been read so far.
            reached.read_to = None;
        }
    }

    /// In front of the item of this number, the next one to come, records are lost. What was told of what
    /// follows may speak of those.
    pub(crate) fn skip_gap(&mut self, index: u64) {
        self.attempts.split_off(&index);
        if index <= self.next {
            (self.partial, self.waits_since, self.left_at) = (None, None, None);
        }
    }

    /// These items are done.
    pub(crate) fn done<'a>(&mut self, items: impl Iterator<Item = (Mark, &'a Record)>) {
        let ceiling = self.left_out.unwrap_or(u64::MAX);
        // Nearly always all are in order, and only the newest of them matter.
        let (mut start, mut end, mut whole, mut part) = (self.next, self.next, None, None);
        for (mark, record) in items {
            if mark.index != end {
                self.add(start, end, whole, part);
                (start, end, whole, part) = (mark.index, mark.index, None, None);
            }
            end += 1;
            match mark.last {
                _ if mark.index >= ceiling => {}
                true => (whole, part) = (Some((mark.index, record)), None),
                false => part = Some((mark.index, record)),
            }
        }
        self.add(start, end, whole, part);
        if let Some(end) = self.above.remove(&self.next) {
            self.rise(end);
        }
    }

    /// A stretch is done, with these as its newest record that is whole, and the newest part of one behind
    /// that. It becomes one with those that it touches.
    fn add(
        &mut self,
        start: u64,
        end: u64,
        whole: Option<(u64, &Record)>,
        part: Option<(u64, &Record)>,
    ) {
        let (mut start, mut end) = (start.max(self.next), end);
        if end <= start {
            return;
        }
        if let Some((index, record)) = whole {
            self.ahead.insert(index, DoneRecord::of(record, true));
        }
        if let Some((index, record)) = part {
            self.note_part(index, record);
        }
        end = self.above.remove(&end).unwrap_or(end);
        if let Some((first, _)) =
            self.above.range(..start).next_back().filter(|(_, end)| **end == start)
        {
            start = *first;
        }
        self.above.insert(start, end);
        // A filter may leave out millions behind a record that waits: only the newest of them matters.
        let newest = self.ahead.range(start..end).rev().find(|(_, done)| done.is_whole);
        let Some(newest) = newest.map(|(index, _)| *index) else { return };
        while let Some((index, _)) = self.ahead.range(start..newest).next() {
            let index = *index;
            self.ahead.remove(&index);
        }
    }

    /// A part of a record is done: of each, the first item that is noted will do.
    fn note_part(&mut self, index: u64, record: &Record) {
        let before = self.ahead.range(..=index).next_back();
        if before.is_some_and(|(_, done)| done.is_part_of(record)) {
            return;
        }
        let behind = self.ahead.range(index..).next().filter(|(_, done)| done.is_part_of(record));
        if let Some(behind) = behind.map(|(index, _)| *index) {
            self.ahead.remove(&behind);
        }
        self.ahead.insert(index, DoneRecord::of(record, false));
    }

    /// All is done up to here.
    fn rise(&mut self, end: u64) {
        self.next = end;
        let ahead = self.ahead.split_off(&end);
        let mut passed = replace(&mut self.ahead, ahead);
        let top =
            passed.last_entry().filter(|top| !top.get().is_whole).map(|top| top.remove_entry());
        let whole = passed.into_values().rev().find(|done| done.is_whole);
        let has_risen = top.is_some() || whole.is_some();
        if let Some(done) = whole {
            self.rise_to(done);
        }
        if let Some((index, part)) = top {
            let done = part.sub_sequence.map_or(0, |n| n + (end - index));
            self.partial = Some(Partial { sequence: part.sequence.clone(), done });
            self.ahead.insert(index, part);
        }
        self.settle(has_risen);
    }

    /// A record was left out that lies in front of the item of this number.
    pub(crate) fn stop_before(&mut self, index: u64) {
        if self.left_out.is_none() {
            // What failed may be that record.
            self.attempts.split_off(&index);
            self.left_out = Some(index);
        }
    }

    fn rise_to(&mut self, done: DoneRecord) {
        let checkpoint = Checkpoint::At(done.sequence);
        if self.checkpoint.as_ref().is_none_or(|stored| *stored < checkpoint) {
            (self.checkpoint, self.checkpoint_at) = (Some(checkpoint), done.arrived_at);
            (self.partial, self.waits_since, self.resume) = (None, None, None);
        }
    }

    /// Whether what follows the mark is a record that was left out: nobody has tried that.
    fn is_behind(&self) -> bool {
        self.left_out.is_some_and(|left_out| self.next >= left_out)
    }

    /// More is done; if the mark has risen, what was true of what followed it before is over.
    fn settle(&mut self, has_risen: bool) {
        self.attempts = self.attempts.split_off(&self.next);
        if !has_risen {
            return;
        }
        self.left_at = None;
        // Inside an aggregate the checkpoint is the one before, and so is up to when nothing follows it.
        let kept = self.resume.take().filter(|resume| resume.empty_at.is_some());
        self.resume = kept.filter(|_| self.partial.is_some()).map(|resume| {
            let Resume { empty_at, told_at, .. } = resume;
            Resume { empty_at, told_at, ..Resume::default() }
        });
        if self.reached.as_ref().is_some_and(|reached| reached.index <= self.next) {
            self.go_on();
        }
    }

    /// Everything up to where the reader is has been done.
    fn go_on(&mut self) {
        let Some(Reached { bookmark, at, read_to, .. }) = self.reached.take() else { return };
        let earlier = self.resume.take().unwrap_or_default();
        let (empty_at, told_at) = match read_to {
            Some(_) => (read_to, Some(at)),
            None => (earlier.empty_at, earlier.told_at),
        };
        // What arrived before that does not wait.
        self.waits_since = self.waits_since.filter(|since| read_to.is_none_or(|to| to < *since));
        let iterator = bookmark.map(|iterator| IssuedIterator { iterator, at });
        self.resume = Some(Resume { iterator, empty_at, told_at, ..Resume::default() });
    }

    /// The reader has got here.
    pub(crate) fn note_position(&mut self, reached: Reached) {
        let all_done = reached.index <= self.next;
        self.reached = Some(reached);
        if all_done {
            self.go_on();
        }
    }

    /// The partition keys that are parked.
    pub(crate) fn parked(&self) -> Arc<BTreeSet<String>> {
        self.parked.clone()
    }

    /// Parks keys, if that leaves no more than `most`.
    pub(crate) fn park(&mut self, keys: BTreeSet<String>, most: usize) -> bool {
        let mut parked = (*self.parked).clone();
        parked.extend(keys);
        let fits = parked.len() <= most;
        if fits {
            self.parked = Arc::new(parked);
        }
        fits
    }

    /// The row shows these keys, in the reply to a write of `written`: what is lacking was released by
    /// somebody.
    pub(crate) fn sync_parked(&mut self, written: &BTreeSet<String>, row: &BTreeSet<String>) {
        let is_released = |key: &String| written.contains(key) && !row.contains(key);
        if self.parked.iter().any(is_released) {
            let kept = self.parked.iter().filter(|key| !is_released(key)).cloned().collect();
            self.parked = Arc::new(kept);
        }
    }

    /// The failed tries of what begins with this item.
    pub(crate) fn attempts(&self, index: u64) -> Attempts {
        self.attempts.get(&index).copied().unwrap_or_default()
    }

    /// Sets the failed tries of what begins with this item.
    pub(crate) fn set_attempts(&mut self, index: u64, attempts: Attempts) {
        if attempts == Attempts::default() {
            self.attempts.remove(&index);
        } else if index >= self.next {
            self.attempts.insert(index, attempts);
        }
    }

    /// There is no time left to begin what waits, `now`; when that was so first for what follows the mark.
    pub(crate) fn note_no_time(&mut self, now: Timestamp) -> Timestamp {
        *self.left_at.get_or_insert(now)
    }

    /// The shard is closed and everything in it is done.
    pub(crate) fn finish(&mut self) {
        self.checkpoint = Some(Checkpoint::ShardEnd);
        (self.partial, self.resume, self.reached) = (None, None, None);
        self.waits_since = None;
        self.attempts.clear();
    }

    /// All is done that this read wants, unless the shards that follow have more of it.
    pub(crate) fn complete_window(&mut self, window: Window, goes_on: bool) {
        let resume = self.resume.get_or_insert_default();
        (resume.read_from, resume.read_until) = (window.start_at.time(), Some(window.until));
        resume.goes_on = goes_on;
    }

    /// What to store.
    pub(crate) fn standing(&self) -> Standing {
        let tried = self.attempts.get(&self.next).copied().unwrap_or_default();
        let attempts = Attempts { left_at: self.left_at, ..tried };
        let is_reported = attempts != Attempts::default() && !self.is_behind();
        let mut resume = self.resume.clone();
        if self.waits_since.is_some() {
            resume.get_or_insert_default().waits_since = self.waits_since;
        }
        Standing {
            checkpoint: self.checkpoint.clone(),
            checkpoint_at: self.checkpoint_at,
            since: self.since,
            parked: Some((*self.parked).clone()),
            progress: Some(Progress {
                partial: self.partial.clone(),
                resume,
                attempts: is_reported.then_some(attempts),
            }),
            failure: None,
        }
    }
}

#[cfg(test)]
#[path = "watermark/tests.rs"]
mod tests;
