//! How a processor asks the renewal task for a transaction, since that task makes all of the owner's writes to the row.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tokio::sync::{Notify, oneshot};

use super::watermark::{Completion, ItemMark, Watermark};
use crate::engine::item_turns::ItemTurn;
use crate::handler::Batch;
use crate::lease::{Cancellation, ReceiptWrite, Writes};
use crate::util::sync::lock;

/// What a transaction stores beside the checkpoint.
pub(crate) enum Committed {
    Writes(Writes),
    /// The receipt of records that are given up, and the keys to park.
    Receipt(ReceiptWrite, BTreeSet<String>),
}

/// A request to commit something together with the checkpoint after a batch.
pub(crate) struct CommitRequest {
    /// The positions of the batch's records in the shard.
    pub(crate) marks: Vec<ItemMark>,
    pub(crate) batch: Batch,
    pub(crate) what: Committed,
    /// Keeps the process's other transactions off this one's items, until the first answer or timeout.
    pub(crate) turn: Option<ItemTurn>,
    /// Receives the outcome. It is dropped if the lease ends while that is unknown.
    pub(crate) reply: oneshot::Sender<Result<(), Cancellation>>,
}

impl CommitRequest {
    /// Advances `watermark` to what the transaction stores.
    pub(super) fn apply_to(&self, watermark: &mut Watermark) {
        let items = self.marks.iter().copied().zip(&self.batch);
        match &self.what {
            Committed::Writes(_) => watermark.mark_done(items, Completion::Handled),
            Committed::Receipt(_, keys) => {
                watermark.park(keys.clone());
                watermark.mark_done(items, Completion::GivenUp);
            }
        }
    }
}

/// Passes the requests of a shard's only processor to its renewal task.
#[derive(Default)]
pub(crate) struct CommitSlot {
    request: Mutex<Option<CommitRequest>>,
    filled: Notify,
}

impl CommitSlot {
    pub(crate) fn submit(&self, request: CommitRequest) {
        *lock(&self.request) = Some(request);
        self.filled.notify_one();
    }

    /// Completes when a request has been submitted, and has its turn.
    pub(super) async fn ready(&self) {
        while lock(&self.request).is_none() {
            self.filled.notified().await;
        }
        let begun =
            lock(&self.request).as_ref().and_then(|it| it.turn.as_ref().map(ItemTurn::begun));
        if let Some(begun) = begun {
            begun.await;
        }
    }

    pub(super) fn take(&self) -> Option<CommitRequest> {
        lock(&self.request).take()
    }
}
