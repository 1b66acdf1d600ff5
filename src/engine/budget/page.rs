//! The reservation for a page that is arriving.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use super::{PageCost, Reservation};
use crate::source::bound::{PageBytes, PageMemory};
use crate::util::sync::lock;

/// A reservation that grows with the records that are decoded.
#[derive(Debug)]
pub(crate) struct PageAllowance {
    cost: PageCost,
    /// The size of `reservation` within the shard's allotment, so that most records need no lock.
    reserved: AtomicUsize,
    /// `None` once it is taken.
    reservation: Mutex<Option<Reservation>>,
}

impl PageAllowance {
    pub(super) fn new(reservation: Reservation, cost: PageCost) -> Self {
        Self { cost, reserved: reservation.bytes().into(), reservation: Some(reservation).into() }
    }

    /// Takes the reservation, when the page is complete.
    pub(crate) fn take(&self) -> Option<Reservation> {
        self.reservation().take()
    }

    fn reservation(&self) -> MutexGuard<'_, Option<Reservation>> {
        lock(&self.reservation)
    }
}

impl PageMemory for PageAllowance {
    fn try_fit(&self, page: PageBytes, record: usize) -> bool {
        let cost = self.cost.of(page.with(record));
        if cost <= self.reserved.load(Ordering::Relaxed) {
            return true;
        }
        let before = if page.total > 0 { Some(self.cost.of(page)) } else { None };
        let reserved = self.reservation().as_mut().and_then(|it| it.try_add(before, cost));
        let Some(reserved) = reserved else { return false };
        self.reserved.fetch_max(reserved, Ordering::Relaxed);
        true
    }
}
