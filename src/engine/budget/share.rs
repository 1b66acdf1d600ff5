//! One shard's access to the budget.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::estimate::{Expected, PageCost, PageSize, SMALL_PAGE};
use super::reservation::Holder;
use super::{Budget, PageAllowance, Reservation, Waiter};
use crate::util::backoff::Waits;

/// How long a waiter has priority, and then does not: at first, and at most.
const TURNS: Waits = Waits { first: Duration::from_secs(2), max: Duration::from_secs(80) };

/// How often a shard that waits to read ahead checks whether other shards have released memory.
const RECHECK: Duration = Duration::from_secs(1);

/// The share of one shard.
#[derive(Debug)]
pub(crate) struct Share {
    holder: Arc<Holder>,
    stream: Arc<str>,
    expected: Expected,
}

impl Share {
    pub(super) fn new(
        budget: &Arc<Budget>,
        stream: Arc<str>,
        largest: Option<usize>,
        has_lanes: bool,
    ) -> Self {
        let of_stream = budget.state().streams.get(&stream).copied().unwrap_or_default();
        let expected = Expected::first(of_stream, largest);
        Self { holder: Holder::new(budget, has_lanes), stream, expected }
    }

    /// Whether nothing of the shard is in memory.
    pub(crate) fn holds_nothing(&self) -> bool {
        self.holder.held() == 0
    }

    /// A reservation of no bytes.
    pub(crate) fn nothing(&self) -> Reservation {
        self.holder.reservation()
    }

    /// Waits for room for the next record, and calls `waits` first if it has to. May be dropped at any await.
    pub(crate) async fn room(&self, cost: &PageCost, waits: impl Fn()) -> Reservation {
        let mut reservation = self.nothing();
        loop {
            let released = self.holder.released.notified();
            let need = self.expected.need(cost);
            let held = self.holder.held();
            // Reading ahead in ever smaller pages would waste calls.
            if reservation.try_grow(need.max(held.min(SMALL_PAGE) / 2), need, true) {
                return reservation;
            }
            waits();
            if held > 0 {
                let _ = timeout(RECHECK, released).await;
            } else if let Some(granted) = self.wait_in_queue(need).await {
                return granted;
            }
        }
    }

    async fn wait_in_queue(&self, need: usize) -> Option<Reservation> {
        let budget = &*self.holder.budget;
        let (grant, mut granted) = oneshot::channel();
        let waiter = Waiter { need, has_priority: true, reservation: self.nothing(), grant };
        let ticket = Ticket { budget, number: budget.state().enqueue(waiter) };
        let mut turn = TURNS.first;
        let mut has_priority = true;
        loop {
            ticket.set_priority(has_priority);
            if let Ok(granted) = timeout(turn, &mut granted).await {
                return granted.ok();
            }
            has_priority = !has_priority;
            if has_priority {
                turn = (2 * turn).min(TURNS.max);
            }
        }
    }

    /// Grows the room for one record to a whole page, as far as is fair. Returns the page's `Limit`, too.
    pub(crate) fn page(
        &self,
        mut reservation: Reservation,
        cost: &PageCost,
    ) -> (u32, PageAllowance) {
        let room = reservation.room(false);
        let budget = &self.holder.budget;
        let state = budget.state();
        let even_share = budget.for_pages(&state) / state.shares;
        drop(state);
        let (limit, bytes) = self.expected().page(room, even_share, cost);
        reservation.try_grow(0, bytes, false);
        (limit, PageAllowance::new(reservation, cost.clone()))
    }

    /// What is expected of this shard; until it has had records, they are assumed to be like the stream's.
    fn expected(&self) -> Expected {
        let budget = &self.holder.budget;
        self.expected
            .or_like(|| budget.state().streams.get(&self.stream).copied().unwrap_or_default())
    }

    /// A page of at most `limit` records did not arrive in time.
    pub(crate) fn cut_short(&mut self, limit: u32) {
        self.expected.cut_short(limit);
        self.publish();
    }

    /// The shard had a page like this.
    pub(crate) fn saw(&mut self, page: PageSize) {
        if page.record().is_none() {
            self.expected = self.expected.after(page);
        } else {
            self.expected = self.expected().after(page);
            self.publish();
        }
    }

    fn publish(&self) {
        let mut state = self.holder.budget.state();
        state.streams.entry(self.stream.clone()).or_default().update(self.expected);
    }
}

impl Drop for Share {
    /// The other shards' parts of the reserve grow.
    fn drop(&mut self) {
        let mut state = self.holder.budget.state();
        state.shares -= 1;
        self.holder.budget.serve(state);
    }
}

/// A place in the queue, which is given up when this is dropped.
struct Ticket<'a> {
    budget: &'a Budget,
    number: u64,
}

impl Ticket<'_> {
    fn set_priority(&self, has_priority: bool) {
        let mut state = self.budget.state();
        if let Some(waiter) = state.waiters.get_mut(&self.number) {
            waiter.has_priority = has_priority;
        }
        self.budget.serve(state);
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut state = self.budget.state();
        state.dequeue(self.number);
        self.budget.serve(state);
    }
}
