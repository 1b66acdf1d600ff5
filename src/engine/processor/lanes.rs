//! The lanes of a shard: as many batches are handled at once, each in its own (§in-order).
//!
//! Records of one partition key go through one lane, and so stay in order.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::item::{Disposition, Item};
use crate::engine::budget::Reservation;
use crate::engine::budget::memory::PartMemory;
use crate::engine::renewal::watermark::Mark;
use crate::record::Record;
use crate::record::kpl::Users;

/// What a lane may wait for. Only the newest word counts: one that is stuck is told for days, and takes in
/// nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ahead {
    /// Whether a page is being fetched, or will be as soon as it is asked for, that has more of what the shard
    /// is behind with.
    pub(crate) coming: bool,
    /// How many bytes there is room for of that.
    pub(crate) room: usize,
    /// Whether nothing more is read before the lane says that it has nothing left.
    pub(crate) waits: bool,
}

/// Nothing was read yet.
const NOTHING: Ahead = Ahead { coming: false, room: usize::MAX, waits: false };

/// What was read and is to be handled, in order.
#[derive(Debug)]
pub(crate) struct Records {
    pub(crate) entries: Vec<Entry>,
    pub(crate) read_at: Instant,
    pub(crate) behind_ms: Option<u64>,
    /// What these take.
    pub(crate) memory: Arc<PartMemory>,
    /// Whether no other lane has any.
    pub(crate) alone: bool,
    /// Until the lane takes them in.
    _untaken: Option<Untaken>,
}

impl Records {
    /// Records that nobody waits for.
    #[cfg(test)]
    pub(crate) fn new(entries: Vec<Entry>, behind_ms: Option<u64>) -> Self {
        let memory = PartMemory::new(Reservation::nothing(), None).into();
        Self { entries, read_at: Instant::now(), behind_ms, memory, alone: false, _untaken: None }
    }
}

/// How many parts of pages each lane has still to take in.
#[derive(Debug)]
struct Backlog {
    lanes: Vec<AtomicUsize>,
    /// Told when one is taken in.
    taken: Notify,
}

/// A part of a page that a lane has still to take in.
#[derive(Debug)]
struct Untaken {
    backlog: Arc<Backlog>,
    lane: usize,
}

impl Untaken {
    fn new(backlog: &Arc<Backlog>, lane: usize) -> Self {
        backlog.lanes[lane].fetch_add(1, Ordering::SeqCst);
        Self { backlog: backlog.clone(), lane }
    }
}

impl Drop for Untaken {
    fn drop(&mut self) {
        self.backlog.lanes[self.lane].fetch_sub(1, Ordering::SeqCst);
        self.backlog.taken.notify_one();
    }
}

/// A part of what was read.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// Plain records, which are nearly always all of a page: not one of them is moved before it is
    /// handled.
    Plain {
        /// The number of the next one.
        index: u64,
        records: std::vec::IntoIter<Record>,
    },
    /// One record.
    Item(Item),
    /// An aggregate, which is taken apart as it is handled: how much it holds is its producer's choice.
    Aggregate {
        /// The number of its next user record.
        index: u64,
        users: Users,
    },
}

impl Entry {
    /// How many items it is.
    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Plain { records, .. } => records.len() as u64,
            Self::Item(_) => 1,
            Self::Aggregate { users, .. } => users.len() as u64,
        }
    }

    /// Roughly what it costs in memory.
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Plain { records, .. } => records.as_slice().iter().map(Record::size).sum(),
            Self::Item(item) => item.record.size(),
            Self::Aggregate { users, .. } => users.size(),
        }
    }

    /// The next item of several, if there is one.
    pub(crate) fn next(&mut self) -> Option<Item> {
        match self {
            Self::Plain { index, records } => {
                let record = records.next()?;
                let mark = Mark { index: *index, last: true };
                *index += 1;
                Some(Item { mark, record, what: Disposition::Handle })
            }
            Self::Item(_) => None,
            Self::Aggregate { index, users } => {
                let record = users.next()?;
                let mark = Mark { index: *index, last: users.len() == 0 };
                *index += 1;
                Some(Item { mark, record, what: Disposition::Handle })
            }
        }
    }
}

/// Where a reader puts what it has read.
#[derive(Debug)]
pub(crate) struct Lanes {
    lanes: Vec<Inlet>,
    backlog: Arc<Backlog>,
    /// Whether the lanes were told last that a page is coming.
    coming: AtomicBool,
    /// How many of them are in use: all, or the first alone.
    used: AtomicUsize,
    /// The most records of a page as long as that is the first alone.
    most: AtomicU32,
    /// Cancelled when the others may begin.
    alone: CancellationToken,
}

/// One of the lanes of a shard, as its reader sees it.
#[derive(Debug)]
pub(crate) struct Inlet {
    pub(crate) pages: mpsc::UnboundedSender<Records>,
    pub(crate) ahead: watch::Sender<Ahead>,
    /// Told when the lane has nothing left, if that is waited for.
    emptied: Arc<Notify>,
}

/// One of the lanes of a shard, as seen from its end.
#[derive(Debug)]
pub(crate) struct Lane {
    /// The lane's parts of the pages.
    pub(crate) pages: mpsc::UnboundedReceiver<Records>,
    pub(crate) ahead: watch::Receiver<Ahead>,
    pub(crate) number: usize,
    pub(crate) of: usize,
    /// Whether no other lane has any of what it took in last.
    pub(crate) alone: bool,
    pub(crate) emptied: Arc<Notify>,
}

impl Lanes {
    /// So many lanes, and their ends.
    pub(crate) fn new(count: NonZeroUsize) -> (Self, Vec<Lane>) {
        let of = count.get();
        let (lanes, ends) = (0..of).map(|number| lane(number, of)).unzip();
        let backlog = (0..of).map(|_| AtomicUsize::default()).collect();
        let backlog = Arc::new(Backlog { lanes: backlog, taken: Notify::new() });
        let (coming, alone) = (AtomicBool::default(), CancellationToken::new());
        let (used, most) = (of.into(), u32::MAX.into());
        (Self { lanes, backlog, coming, used, most, alone }, ends)
    }

    /// All goes through the first lane until what is returned is dropped. What that has been sent by then it does
    /// alone too, which is two pages of at most so many records.
    pub(crate) fn one_by_one(&self, most: u32) -> DropGuard {
        self.most.store(most, Ordering::Relaxed);
        self.used.store(1, Ordering::Relaxed);
        self.alone.clone().drop_guard()
    }

    /// The most records that the next page is to have.
    pub(crate) fn most(&self) -> u32 {
        let all_are_used = self.used() == self.lanes.len();
        if all_are_used { u32::MAX } else { self.most.load(Ordering::Relaxed) }
    }

    /// How many lanes the next page is divided among.
    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// The other lanes begin when the first has nothing left: so each key stays in order.
    async fn spread(&self) {
        self.coming.store(false, Ordering::Relaxed);
        self.lanes[0].ahead.send_replace(Ahead { coming: false, room: 0, waits: true });
        self.lanes[0].emptied.notified().await;
        self.lanes[0].ahead.send_replace(NOTHING);
        self.used.store(self.lanes.len(), Ordering::Relaxed);
    }

    /// Waits until some lane has taken in all that it was sent. So one page is read ahead, and a lane that
    /// is slow keeps nothing from the others: what waits for it is bounded by its memory alone. May be
    /// dropped.
    pub(crate) async fn wanted(&self) {
        let is_behind = |untaken: &AtomicUsize| untaken.load(Ordering::SeqCst) > 0;
        while self.backlog.lanes[..self.used()].iter().all(is_behind) {
            self.backlog.taken.notified().await;
        }
        if self.used() < self.lanes.len() && self.alone.is_cancelled() {
            self.spread().await;
        }
    }

    /// Tells whether a page is being fetched now that has more of what the shard is behind with.
    pub(crate) fn coming(&self, coming: bool) {
        if self.coming.swap(coming, Ordering::Relaxed) != coming {
            for lane in &self.lanes {
                lane.ahead.send_modify(|ahead| ahead.coming = coming);
            }
        }
    }

    /// Tells that there is no room for a page.
    pub(crate) fn no_room(&self) {
        self.coming.store(false, Ordering::Relaxed);
        for lane in &self.lanes {
            lane.ahead.send_replace(Ahead { coming: false, room: 0, waits: false });
        }
    }

    /// Puts a page, which takes this memory, into the lanes; behind it there is room for so many bytes more.
    /// Where a lane is gone the shard is no longer wanted.
    pub(crate) fn send(
        &self,
        entries: Vec<Entry>,
        behind_ms: Option<u64>,
        more_coming: bool,
        room: usize,
        memory: Reservation,
    ) {
        let was_coming = self.coming.swap(more_coming, Ordering::Relaxed);
        if entries.is_empty() && !was_coming {
            // Nobody has waited for it.
            self.coming.store(false, Ordering::Relaxed);
            return;
        }
        let used = self.used();
        let parts = match used {
            1 => vec![(entries, PartMemory::new(memory, None))],
            lanes => divided(entries, lanes, memory),
        };
        let (read_at, alone) = (Instant::now(), used == 1);
        for (number, (lane, (entries, memory))) in self.lanes.iter().zip(parts).enumerate() {
            // Who waited for a page that has nothing for this lane does not wait for another.
            let ahead = Ahead { coming: more_coming && !entries.is_empty(), room, waits: false };
            // That more is coming is said before the page is there, and that nothing is only behind it.
            if ahead.coming {
                lane.ahead.send_replace(ahead);
            }
            if !entries.is_empty() {
                let _untaken = Some(Untaken::new(&self.backlog, number));
                let memory = memory.into();
                let records = Records { entries, read_at, behind_ms, memory, alone, _untaken };
                let _ = lane.pages.send(records);
            }
            if !ahead.coming {
                lane.ahead.send_replace(ahead);
            }
        }
    }
}

/// Both ends of one of so many lanes.
pub(crate) fn lane(number: usize, of: usize) -> (Inlet, Lane) {
    let (pages, parts) = mpsc::unbounded_channel();
    let (ahead, seen) = watch::channel(NOTHING);
    let emptied = Arc::<Notify>::default();
    let inlet = Inlet { pages, ahead, emptied: emptied.clone() };
    (inlet, Lane { pages: parts, ahead: seen, number, of, alone: false, emptied })
}

/// What each of so many lanes has of a page, and of its memory.
fn divided(
    page: Vec<Entry>,
    lanes: usize,
    mut memory: Reservation,
) -> Vec<(Vec<Entry>, PartMemory)> {
    let mut parts: Vec<(Vec<Entry>, usize)> = (0..lanes).map(|_| (Vec::new(), 0)).collect();
    let mut shared = 0;
    for entry in page {
        let mut add = |item: Item| {
            let (entries, size) = &mut parts[lane_of(&item, lanes)];
            *size += item.record.size();
            entries.push(Entry::Item(item));
        };
        match entry {
            Entry::Item(item) => add(item),
            mut plain @ Entry::Plain { .. } => std::iter::from_fn(|| plain.next()).for_each(add),
            // Each lane takes its own out of it. They share what it holds.
            Entry::Aggregate { .. } => {
                shared += entry.size();
                parts.iter_mut().for_each(|(entries, _)| entries.push(entry.clone()));
            }
        }
    }
    let all = shared + parts.iter().map(|(_, size)| size).sum::<usize>();
    let bytes = memory.bytes();
    let mut part_of = |size| memory.split(bytes.saturating_mul(size) / all.max(1));
    let shared = (shared > 0).then(|| Arc::new(part_of(shared)));
    let with_memory = |(entries, size)| (entries, PartMemory::new(part_of(size), shared.clone()));
    parts.into_iter().map(with_memory).collect()
}

impl Lane {
    /// Among how many lanes that is divided which it took in last.
    pub(crate) fn lanes(&self) -> usize {
        if self.alone { 1 } else { self.of }
    }

    /// Whether the item goes through this lane.
    pub(crate) fn takes(&self, item: &Item) -> bool {
        self.lanes() == 1 || lane_of(item, self.of) == self.number
    }
}

/// Records without a partition key have no order to keep (§key-may-be-absent): they go round.
fn lane_of(item: &Item, lanes: usize) -> usize {
    let number = match &item.record.partition_key {
        Some(key) => {
            let mut hasher = DefaultHasher::new();
            key.hash(&mut hasher);
            hasher.finish()
        }
        None => item.mark.index,
    };
    (number % lanes as u64) as usize
}

#[cfg(test)]
mod tests;
