//! The part of the memory budget that the receive buffer of a shard's enhanced fan-out subscription takes.
//!
//! A buffer is held for as long as its shard is read, so it does not count as a page: it reduces the budget that the
//! pages share.

use std::sync::Arc;

use super::{Budget, RESERVE};
use crate::source::bound::BufferMemory;

/// The eighths of the budget up to which buffers are admitted, and up to which they may grow. With one limit, new
/// buffers would leave no room for a large record.
const ADMITTED_EIGHTHS: usize = 3;
const GROWN_EIGHTHS: usize = 4;

/// Bytes for a buffer, which are released when this is dropped.
#[derive(Debug)]
pub(crate) struct BufferReservation {
    budget: Arc<Budget>,
    bytes: usize,
}

impl Budget {
    pub(crate) fn buffer(self: &Arc<Self>) -> BufferReservation {
        BufferReservation { budget: self.clone(), bytes: 0 }
    }
}

impl BufferMemory for BufferReservation {
    /// Sets the size, or returns `false`. It grows only into memory that pages have not `used`, outside the reserve.
    fn try_resize(&mut self, bytes: usize) -> bool {
        if bytes == self.bytes {
            return true;
        }
        let total = self.budget.total;
        let mut state = self.budget.state();
        let buffers = state.buffers - self.bytes + bytes;
        let for_pages = total.saturating_sub(buffers);
        let eighths = if self.bytes == 0 { ADMITTED_EIGHTHS } else { GROWN_EIGHTHS };
        let fits = buffers <= total / 8 * eighths && state.used <= for_pages - for_pages / RESERVE;
        if bytes > self.bytes && !fits {
            return false;
        }

        state.buffers = buffers;
        self.bytes = bytes;
        // A smaller buffer leaves more for pages, so shards that queue for memory may be served now.
        self.budget.serve_waiters(state);
        true
    }
}

impl Drop for BufferReservation {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::budget::RoomFor;

    /// §read-ahead-in-bounds
    #[test]
    fn buffers_and_pages_share_one_bound() {
        let budget = Budget::new(16_000);
        let share = budget.share("orders", None, false);
        let mut one = budget.buffer();
        let mut other = budget.buffer();
        let mut page = share.empty_reservation();
        assert!(one.try_resize(6_000) && !other.try_resize(1), "three eighths are admitted");
        assert!(one.try_resize(8_000) && !one.try_resize(8_001), "and may grow to half");
        assert_eq!(page.room(RoomFor::Page), 7_000 / 8, "pages share the other half");
        assert_eq!(page.room(RoomFor::OneRecord), usize::MAX, "a single record still gets through");
        drop(one);
        page.settle(13_125);
        assert!(other.try_resize(1_000) && !other.try_resize(1_100), "the reserve stays free");
    }
}
