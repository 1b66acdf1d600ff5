//! The memory of large replies, and of large writes until they are committed (§read-ahead-in-bounds).
//!
//! They count against the budget, so pages make way for them. But a reply waits only for other replies and writes: the
//! pages' memory is freed by replies, so waiting for that could deadlock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::BoxFuture;
use tokio::sync::Notify;

use super::reservation::Holder;
use super::{Budget, Reservation};
use crate::handler::{ReplyCharge, ReplyMemory};

/// A reply waits while others hold one in this many bytes of the budget. It may end beyond that, so one of any size
/// gets through. Pages may hold the whole budget at the same time, so a larger share could exceed `MemorySize`.
const SHARE: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// Held by the first in line. It is fair, so it is the queue.
    line: tokio::sync::Mutex<()>,
    held: AtomicUsize,
    released: Notify,
}

impl Budget {
    pub(super) fn reply_limit(&self) -> usize {
        self.total.div_ceil(SHARE)
    }

    /// Counts bytes against the budget even if it is full, so that pages make way for them.
    pub(crate) fn take_from_pages(self: &Arc<Self>, bytes: usize) -> Reservation {
        let mut reservation = Holder::new(self, false).reservation();
        reservation.settle(bytes);
        reservation
    }

    /// Whether a reply would have to wait.
    pub(crate) fn is_full_of_replies(&self) -> bool {
        self.replies.held.load(Ordering::SeqCst) >= self.reply_limit()
    }

    /// By what factor the budget would have to grow for the next reply to arrive; `None` if none waits.
    pub(super) fn reply_shortfall(&self) -> Option<f64> {
        let held = self.replies.held.load(Ordering::SeqCst);
        let is_awaited = self.is_full_of_replies() && self.replies.line.try_lock().is_err();
        is_awaited.then(|| held as f64 / self.reply_limit() as f64)
    }
}

impl ReplyMemory for Budget {
    fn reserve(self: Arc<Self>, bytes: usize) -> BoxFuture<'static, ReplyCharge> {
        Box::pin(async move {
            let replies = &self.replies;
            let _first_in_line = replies.line.lock().await;
            loop {
                // Before the check, so that a release right after it is not missed.
                let released = replies.released.notified();
                if !self.is_full_of_replies() {
                    return self.clone().charge(bytes);
                }
                released.await;
            }
        })
    }

    fn charge(self: Arc<Self>, bytes: usize) -> ReplyCharge {
        self.replies.held.fetch_add(bytes, Ordering::SeqCst);
        let reservation = self.take_from_pages(bytes);
        Box::new(Charge { budget: self, reservation })
    }
}

struct Charge {
    budget: Arc<Budget>,
    reservation: Reservation,
}

impl Drop for Charge {
    fn drop(&mut self) {
        let replies = &self.budget.replies;
        replies.held.fetch_sub(self.reservation.bytes(), Ordering::SeqCst);
        replies.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// §read-ahead-in-bounds
    #[seeded::test]
    async fn replies_wait_in_order_for_each_other_and_never_for_pages() {
        let budget = Budget::new(8_000);
        let share = budget.share("orders", None, false);
        let mut page = share.empty_reservation();
        page.settle(8_000);

        let first = budget.clone().reserve(1_900).now_or_never().unwrap();
        let huge = budget.clone().reserve(50_000).now_or_never().unwrap();
        assert_eq!((budget.used(), budget.shortfall()), (59_900, None));

        let mut waiting = [2_000, 1].map(|bytes| budget.clone().reserve(bytes));
        assert!(waiting.iter_mut().all(|reply| reply.now_or_never().is_none()));
        assert!(budget.shortfall() > Some(1.0));
        drop((first, huge));
        let [earlier, later] = &mut waiting;
        assert!(later.now_or_never().is_none());
        let earlier = earlier.now_or_never().unwrap();
        assert!(later.now_or_never().is_none());
        drop(earlier);
        assert!(later.now_or_never().is_some());
        assert_eq!(budget.used(), 8_000);
    }
}
