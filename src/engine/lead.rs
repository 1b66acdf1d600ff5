//! Bounds the lanes' lead by a fixed rule, if the lease store keeps no positions (§lane-positions).
//!
//! The next owner then repeats whatever was handled after the checkpoint. With a hot key, that would be most of a run's
//! work.

use std::sync::atomic::Ordering;

use super::held_shard::HeldShard;

/// The greatest lead, in batches for each lane. With fewer, keys that come in bursts would make the lanes take turns.
const BATCHES: u64 = 4;

impl HeldShard {
    /// Whether the item with this index is too far ahead for a batch to start with it. The oldest item never is. Only
    /// memory bounds the lead of a run without a deadline, which may not hand over for weeks.
    pub(super) fn is_too_far_ahead(&self, index: u64) -> bool {
        let read = &self.context.read;
        let most = BATCHES * read.lanes.get() as u64 * read.batch_size as u64;
        read.lanes.get() > 1
            && self.context.run.ends.is_some()
            && !self.lease.keeps_lanes()
            && index > self.lease.watermark().next_index() + most
    }

    /// Warns once for each broker. The store must have answered a renewal.
    pub(super) fn warn_if_positions_are_dropped(&self) {
        let context = &self.context;
        if !self.lease.keeps_lanes() && !context.warned_of_store.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                event = "lane_positions_dropped",
                store = context.store.name(),
                "the lease store drops lane positions, so each hand-over repeats records; implement update_annotated"
            );
        }
    }
}
