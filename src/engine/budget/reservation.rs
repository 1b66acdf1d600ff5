//! Bytes of the budget that one shard holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

use super::{Budget, RoomFor, RoomRequest, State};
use crate::engine::capacity::Permit;

/// What all reservations of one shard have in common.
#[derive(Debug)]
pub(super) struct Holder {
    pub(super) budget: Arc<Budget>,
    /// The sum of the reservations. It changes only under the budget's lock.
    held: AtomicUsize,
    /// Notified when that sum falls.
    pub(super) released: Notify,
    has_lanes: bool,
}

impl Holder {
    pub(super) fn new(budget: &Arc<Budget>, has_lanes: bool) -> Arc<Self> {
        Arc::new(Self {
            budget: budget.clone(),
            held: 0.into(),
            released: Notify::new(),
            has_lanes,
        })
    }

    pub(super) fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// A request for a page that has so many bytes `reserved` already.
    fn request(&self, reserved: usize, room_for: RoomFor) -> RoomRequest {
        RoomRequest { reserved, held: self.held() - reserved, room_for, has_lanes: self.has_lanes }
    }

    pub(super) fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation { holder: self.clone(), bytes: 0, permit: None }
    }
}

/// Reserved bytes, which are released when this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    holder: Arc<Holder>,
    bytes: usize,
    permit: Option<Arc<Permit>>,
}

impl Reservation {
    /// The most bytes that this could grow to now, for one record or for several.
    pub(super) fn room(&self, room_for: RoomFor) -> usize {
        self.room_in(&self.holder.budget.state(), room_for)
    }

    /// Grows towards `max` bytes without waiting. Returns `false`, and stays as it is, if not even `min` fit.
    pub(super) fn try_grow(&mut self, min: usize, max: usize, room_for: RoomFor) -> bool {
        let holder = self.holder.clone();
        let mut state = holder.budget.state();
        let room = self.room_in(&state, room_for);
        if room < min {
            return false;
        }
        self.resize(&mut state, room.min(max).max(self.bytes));
        true
    }

    /// Grows for one more record, which takes the page from `before` bytes (`None` for its first record) to `after`.
    /// Returns the size up to which the page may grow without another call, or `None` if the record does not fit.
    pub(super) fn try_add(&mut self, before: Option<usize>, after: usize) -> Option<usize> {
        let holder = self.holder.clone();
        let budget = &holder.budget;
        let mut state = holder.budget.state();

        // Any record but the first must begin within the shard's allotment, so at most one ends beyond it.
        let request = holder.request(self.bytes, RoomFor::Page);
        let allotment = budget.room(&state, request);
        if before.is_some_and(|before| before >= allotment) {
            return None;
        }

        // It may end anywhere in free memory that no waiter needs: discarding it would mean receiving it twice.
        let free = if state.waiters.is_empty() { budget.free(&state, request) } else { 0 };
        let room_for = if before.is_none() { RoomFor::OneRecord } else { RoomFor::Page };
        let room = self.room_in(&state, room_for);
        if after > room.max(free) {
            return None;
        }

        // A little more than is needed, so that the budget's lock is not taken for each record.
        let generous = after.saturating_add(after / 8).min(room);
        self.resize(&mut state, generous.max(after).max(self.bytes));
        Some(self.bytes.min(allotment))
    }

    fn room_in(&self, state: &State, room_for: RoomFor) -> usize {
        let request = self.holder.request(self.bytes, room_for);
        self.holder.budget.room(state, request).max(self.bytes)
    }

    pub(super) fn resize(&mut self, state: &mut State, bytes: usize) {
        state.used = state.used - self.bytes + bytes;
        self.holder.held.store(self.holder.held() - self.bytes + bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }

    /// Sets the size to what the records take, unchecked, since they are in memory already. If that frees memory, wakes
    /// the shards that wait for it. Returns how many more bytes the shard may hold.
    pub(crate) fn settle(&mut self, bytes: usize) -> usize {
        let holder = self.holder.clone();
        let before = self.bytes;
        let mut state = holder.budget.state();
        self.resize(&mut state, bytes);
        let left = holder.budget.room_without_waiters(&state, holder.request(0, RoomFor::Page));
        if bytes < before {
            holder.budget.serve_waiters(state);
            holder.released.notify_waiters();
        }
        left
    }

    /// Keeps a page's CPU `permit` until this reservation and all that are split from it are dropped.
    pub(crate) fn attach(&mut self, permit: Option<Permit>) {
        self.permit = permit.map(Arc::new);
    }

    /// Splits off up to `bytes`, for a lane that holds that much of the page.
    pub(crate) fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { holder: self.holder.clone(), bytes, permit: self.permit.clone() }
    }

    /// Another reservation of the same shard, of no bytes yet.
    pub(crate) fn empty(&self) -> Self {
        self.holder.reservation()
    }

    #[cfg(test)]
    pub(crate) fn nothing() -> Self {
        Holder::new(&Budget::new(1), false).reservation()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.settle(0);
        }
    }
}
