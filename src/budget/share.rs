//! What one shard has of the budget.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::RecvError;
use tokio::time::timeout;

use super::estimate::{Expected, InTime, PageSize};
use super::queue::Waiter;
use super::{Budget, Granted};

/// How long who waits lets others pass, and then does not: at first, and at most.
const TURNS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(80));

/// The share of one shard.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Arc<Budget>,
    number: u64,
    stream: Arc<str>,
    expected: Expected,
    /// What comes in time.
    in_time: InTime,
}

impl Share {
    pub(super) fn new(
        budget: Arc<Budget>,
        number: u64,
        stream: Arc<str>,
        expected: Expected,
        in_time: InTime,
    ) -> Self {
        Self { budget, number, stream, expected, in_time }
    }

    /// Whether nothing of the shard is in memory.
    pub(crate) fn holds_nothing(&self) -> bool {
        !self.budget.state().in_use.contains_key(&self.number)
    }

    /// Room for nothing yet.
    pub(crate) fn nothing(&self) -> Reservation {
        Reservation { budget: self.budget.clone(), share: self.number, bytes: 0 }
    }

    /// Waits for room for the next page, and says so before if it has to. May be dropped at any await.
    pub(crate) async fn room(&self, waits: impl Fn()) -> Granted {
        loop {
            let (place, granted) = match self.try_room() {
                Ok(granted) => return self.in_time(granted),
                Err(waiting) => waiting,
            };
            waits();
            let granted = self.served(granted).await;
            drop(place);
            // The budget outlives its shares, and forgets nobody: there is always an answer.
            if let Ok(granted) = granted {
                return self.in_time(granted);
            }
        }
    }

    /// Waits to be served. Who is passed all the time lets nobody pass every other time.
    async fn served(&self, mut granted: Receiver<Granted>) -> Result<Granted, RecvError> {
        let (mut turn, mut insists) = (TURNS.0, false);
        loop {
            if let Ok(granted) = timeout(turn, &mut granted).await {
                return granted;
            }
            insists = !insists;
            self.budget.insist(self.number, insists);
            if !insists {
                turn = (2 * turn).min(TURNS.1);
            }
        }
    }

    fn in_time(&self, granted: Granted) -> Granted {
        Granted { limit: self.in_time.limit(granted.limit), ..granted }
    }

    /// A page of at most so many records did not come in time.
    pub(crate) fn cut_short(&mut self, limit: u32) {
        self.in_time.cut_short(limit);
        self.budget.comes_in_time(&self.stream, self.in_time);
    }

    /// Takes room, or a place among those who wait.
    fn try_room(&self) -> Result<Granted, (Ticket<'_>, oneshot::Receiver<Granted>)> {
        let mut state = self.budget.state();
        let others = state.sizes.get(&self.stream).copied();
        let expected = others.map_or(self.expected, |others| self.expected.like(others));
        if let Some(room) = self.budget.room(&state, self.number, expected) {
            return Ok(self.budget.grant(&mut state, self.number, room));
        }
        let (wake, granted) = oneshot::channel();
        let (share, stream) = (self.number, self.stream.clone());
        let in_use = state.in_use.get(&share).copied().unwrap_or_default();
        state.queue.join(Waiter { share, stream, expected, in_use, wake });
        Err((Ticket { budget: &self.budget, share }, granted))
    }

    /// The shard had a page like this.
    pub(crate) fn saw(&mut self, page: PageSize) {
        self.expected = self.expected.after(page);
        if page.records > 0 {
            self.budget.learn(&self.stream, self.expected);
        }
        if self.in_time.came(page) {
            self.budget.comes_in_time(&self.stream, self.in_time);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.end();
    }
}

/// A place among those who wait, given up when dropped.
struct Ticket<'a> {
    budget: &'a Arc<Budget>,
    share: u64,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.budget.leave(self.share);
    }
}

/// Bytes reserved; given back when dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    pub(super) budget: Arc<Budget>,
    pub(super) share: u64,
    pub(super) bytes: usize,
}

impl Reservation {
    /// The page is here, decoded, and holds `bytes`. How many more there is room for in this shard.
    pub(crate) fn settle(&mut self, bytes: usize) -> usize {
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.budget.change(self.share, before, bytes)
    }

    /// Parts with so many bytes of it, for who holds as much of the page.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        let mut part = self.empty();
        part.bytes = bytes.min(self.bytes);
        self.bytes -= part.bytes;
        part
    }

    /// Another one of the same shard, of nothing yet.
    pub(crate) fn empty(&self) -> Self {
        Self { budget: self.budget.clone(), share: self.share, bytes: 0 }
    }

    /// One of no budget that matters.
    #[cfg(test)]
    pub(crate) fn nothing() -> Self {
        Self { budget: Budget::new(1), share: 0, bytes: 0 }
    }

    /// How many bytes it is.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.change(self.share, self.bytes, 0);
        }
    }
}
