//! The memory that records take, given back by who holds them last (§read-ahead-in-bounds).
//!
//! A plain record is an allocation of its own: it is gone when nobody holds it. The user records of an
//! aggregate are slices of it, so one of them holds all of it.

use std::sync::Arc;

use super::Reservation;
use crate::handler::ErasedHandler;

/// What a lane's part of a page takes. The part itself holds it until all of it was looked at, and so does
/// each batch with records of it.
#[derive(Debug)]
pub(crate) struct PartMemory {
    own: Reservation,
    /// Of the page's aggregates, which each lane looks through.
    _shared: Option<Arc<Reservation>>,
}

impl PartMemory {
    pub(crate) fn new(own: Reservation, shared: Option<Arc<Reservation>>) -> Self {
        Self { own, _shared: shared }
    }
}

/// What a batch takes.
#[derive(Debug, Default)]
pub(crate) struct BatchMemory {
    parts: Vec<Arc<PartMemory>>,
    /// How many bytes these are.
    in_use: usize,
    /// What was chosen from parts that are not held.
    chosen: Option<(Reservation, usize)>,
}

impl BatchMemory {
    /// The batch has records of this part, and holds all of it.
    pub(crate) fn hold(&mut self, part: &Arc<PartMemory>) {
        if !self.parts.last().is_some_and(|last| Arc::ptr_eq(last, part)) {
            self.in_use += part.own.bytes();
            self.parts.push(part.clone());
        }
    }

    /// The batch has a record of this part that takes so many bytes, and holds nothing else of it.
    pub(crate) fn choose(&mut self, part: &PartMemory, bytes: usize) {
        self.chosen.get_or_insert_with(|| (part.own.empty(), 0)).1 += bytes;
    }

    /// How many bytes it holds.
    pub(crate) fn bytes(&self) -> usize {
        self.in_use + self.chosen.as_ref().map_or(0, |(chosen, _)| chosen.bytes())
    }

    /// Accounts for what was chosen, and for what `handler` takes beside it.
    pub(crate) fn settle(&mut self, handler: &dyn ErasedHandler) {
        if let Some((reservation, bytes)) = &mut self.chosen {
            let bytes = *bytes + handler.memory(*bytes);
            if bytes != reservation.bytes() {
                reservation.settle(bytes);
            }
        }
    }

    /// The batch is done with.
    pub(crate) fn give_back(&mut self) {
        self.parts.clear();
        self.in_use = 0;
        self.chosen = None;
    }
}
