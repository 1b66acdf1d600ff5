//! Separates the records of parked keys from the others (§parked-keys).

use std::collections::BTreeSet;

use super::delivery::Work;
use super::held_lane::HeldLane;
use super::item::Items;
use crate::lease::Attempts;
use crate::record::Record;

/// Divides a batch into the records of parked keys and the others. The two groups have no order between them. The one
/// with the first record goes first: if it blocks, the next run repeats nothing of the other.
pub(super) fn separate(lane: &HeldLane, items: Items, is_recovering: bool) -> [Items; 2] {
    let keys = lane.shard.lease.watermark().parked();
    let attempts = || items.first_index().map(|index| lane.shard.lease.watermark().attempts(index));
    // Stored attempts describe consecutive records, and so does a transaction's checkpoint, so such a batch is not
    // rearranged.
    if keys.is_empty()
        || lane.is_transactional()
        || is_recovering
        || attempts().unwrap_or_default() != Attempts::default()
    {
        return [items, Items::default()];
    }
    items.partition(|record| is_parked(&keys, record))
}

/// Shortens the next call to the leading records that are all parked, or all not. Returns `true` for parked ones.
pub(crate) fn cut_at_parked(keys: &BTreeSet<String>, work: &mut Work) -> bool {
    if keys.is_empty() {
        return false;
    }
    let mut parked = work.records().iter().map(|record| is_parked(keys, record)).peekable();
    let first = parked.peek().is_some_and(|first| *first);
    let len = parked.take_while(|next| *next == first).count();
    work.cut(u32::try_from(len).ok());
    first
}

fn is_parked(keys: &BTreeSet<String>, record: &Record) -> bool {
    record.partition_key.as_ref().is_some_and(|key| keys.contains(key))
}
