//! One shard's access to the memory budget. It first reserves room for one record, and then grows that to a page.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::estimate::{PageCost, PageSize, SMALL_PAGE, ShardEstimate};
use super::reservation::Holder;
use super::{Budget, PageAllowance, Reservation, RoomFor, Waiter};
use crate::util::backoff::Waits;

/// How long a waiter has priority, and then does not: at first, and at most.
const TURNS: Waits = Waits { first: Duration::from_secs(2), max: Duration::from_secs(80) };

/// How often a shard that waits to read ahead checks whether other shards have released memory.
const RECHECK: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Share {
    holder: Arc<Holder>,
    stream: Arc<str>,
    estimate: ShardEstimate,
}

impl Share {
    pub(super) fn new(
        budget: &Arc<Budget>,
        stream: Arc<str>,
        largest: Option<usize>,
        has_lanes: bool,
    ) -> Self {
        let of_stream = budget.state().streams.get(&stream).copied().unwrap_or_default();
        let estimate = ShardEstimate::new(of_stream, largest);
        Self { holder: Holder::new(budget, has_lanes), stream, estimate }
    }

    pub(crate) fn holds_nothing(&self) -> bool {
        self.holder.held() == 0
    }

    pub(crate) fn empty_reservation(&self) -> Reservation {
        self.holder.reservation()
    }

    /// Waits for room for the next record, and calls `on_wait` before each wait. May be dropped at any await.
    pub(crate) async fn reserve_record(&self, cost: &PageCost, on_wait: impl Fn()) -> Reservation {
        let mut reservation = self.empty_reservation();
        loop {
            // Before the attempt, so that a release right after it is not missed.
            let released = self.holder.released.notified();
            let need = self.estimate.least_room(cost);
            let held = self.holder.held();
            // `need` is the expected cost of one record, and only that is reserved. But reading ahead in ever smaller
            // pages would waste calls, so `min_room` must be available: half of what is held, up to half a small page.
            let min_room = need.max(held.min(SMALL_PAGE) / 2);
            if reservation.try_grow(min_room, need, RoomFor::OneRecord) {
                return reservation;
            }

            on_wait();
            if held > 0 {
                // Only this shard's own releases notify it, so it polls for those of the others.
                let _ = timeout(RECHECK, released).await;
            } else if let Some(granted) = self.wait_in_queue(need).await {
                return granted;
            }
        }
    }

    /// Queues until `need` bytes are granted, or returns `None` if the grant is dropped. The shard must hold nothing.
    async fn wait_in_queue(&self, need: usize) -> Option<Reservation> {
        let budget = &*self.holder.budget;
        let (grant, mut granted) = oneshot::channel();
        let waiter =
            Waiter { need, has_priority: true, reservation: self.empty_reservation(), grant };
        let ticket = Ticket { budget, number: budget.state().enqueue(waiter) };

        // Priority lets memory add up for this waiter, but would starve the others if stuck shards hold what it needs.
        // So it is on and off in turns, which get longer.
        let mut turn = TURNS.first;
        let mut has_priority = true;
        loop {
            // This also serves the queue, so memory that is free already is granted at once.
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
    pub(crate) fn grow_to_page(
        &self,
        mut reservation: Reservation,
        cost: &PageCost,
    ) -> (u32, PageAllowance) {
        let room = reservation.room(RoomFor::Page);
        let budget = &self.holder.budget;
        let state = budget.state();
        let even_share = budget.for_pages(&state) / state.shares;
        drop(state);
        let (limit, bytes) = self.effective_estimate().plan_page(room, even_share, cost);
        reservation.try_grow(0, bytes, RoomFor::Page);
        (limit, PageAllowance::new(reservation, cost.clone()))
    }

    /// What is expected of this shard; until it has had records, they are assumed to be like the stream's.
    fn effective_estimate(&self) -> ShardEstimate {
        let budget = &self.holder.budget;
        self.estimate.or_stream_size(|| {
            budget.state().streams.get(&self.stream).copied().unwrap_or_default()
        })
    }

    /// Asks for fewer records from now on, because a page of at most `limit` did not arrive in time.
    pub(crate) fn record_cut_short(&mut self, limit: u32) {
        self.estimate.record_cut_short(limit);
        self.update_stream_estimate();
    }

    /// Updates the estimates from a page. An empty one says nothing about the stream's record size.
    pub(crate) fn record_page(&mut self, page: PageSize) {
        if page.record_size().is_none() {
            self.estimate = self.estimate.after(page);
        } else {
            self.estimate = self.effective_estimate().after(page);
            self.update_stream_estimate();
        }
    }

    fn update_stream_estimate(&self) {
        let mut state = self.holder.budget.state();
        state.streams.entry(self.stream.clone()).or_default().update(self.estimate);
    }
}

impl Drop for Share {
    /// The other shards' allotments of the reserve grow.
    fn drop(&mut self) {
        let mut state = self.holder.budget.state();
        state.shares -= 1;
        self.holder.budget.serve_waiters(state);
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
        self.budget.serve_waiters(state);
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut state = self.budget.state();
        state.dequeue(self.number);
        self.budget.serve_waiters(state);
    }
}
