//! The memory that records take, which is released with its last holder (§read-ahead-in-bounds).
//!
//! A plain record is an allocation of its own: it is freed when its batch is. The user records of an
//! aggregate are slices of it, so one of them holds all of it.

use std::sync::Arc;

use super::Reservation;
use crate::handler::ErasedHandler;

/// What a lane's portion of a page takes. The portion itself holds it until the lane has taken all its records, as does
/// each batch with records of it.
#[derive(Debug)]
pub(crate) struct PortionMemory {
    own: Reservation,
    /// Of the page's aggregates, which each lane looks through.
    _shared: Option<Arc<Reservation>>,
}

impl PortionMemory {
    pub(crate) fn new(own: Reservation, shared: Option<Arc<Reservation>>) -> Self {
        Self { own, _shared: shared }
    }
}

#[derive(Debug, Default)]
pub(crate) struct BatchMemory {
    portions: Vec<Arc<PortionMemory>>,
    portions_bytes: usize,
    /// With a filter: the reservation for the matching records, whose portions are not held, and their bytes.
    single_records: Option<(Reservation, usize)>,
}

impl BatchMemory {
    /// Keeps all of `portion` reserved, because the batch has records of it.
    pub(crate) fn hold(&mut self, portion: &Arc<PortionMemory>) {
        if !self.portions.last().is_some_and(|last| Arc::ptr_eq(last, portion)) {
            self.portions_bytes += portion.own.bytes();
            self.portions.push(portion.clone());
        }
    }

    /// Counts one record of `portion` without holding the rest. [`Self::settle`] then reserves its `bytes`.
    pub(crate) fn hold_record(&mut self, portion: &PortionMemory, bytes: usize) {
        self.single_records.get_or_insert_with(|| (portion.own.empty(), 0)).1 += bytes;
    }

    pub(crate) fn bytes(&self) -> usize {
        self.portions_bytes
            + self.single_records.as_ref().map_or(0, |(reserved, _)| reserved.bytes())
    }

    /// Reserves the bytes of the single records, and what `handler` needs for them.
    pub(crate) fn settle(&mut self, handler: &dyn ErasedHandler) {
        if let Some((reservation, bytes)) = &mut self.single_records {
            let bytes = *bytes + handler.memory(*bytes);
            if bytes != reservation.bytes() {
                reservation.settle(bytes);
            }
        }
    }

    /// Releases the memory of a batch that is done.
    pub(crate) fn give_back(&mut self) {
        self.portions.clear();
        self.portions_bytes = 0;
        self.single_records = None;
    }
}
