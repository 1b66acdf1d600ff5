//! The advice for a handler that reports a throttle for several records.

use super::hint::set_or_variable;

/// Each size that is still too large costs an update of the stack or repeats records, so the advice does more than halve it.
const SHRINK_FACTOR: usize = 10;

/// Explains why a batch of so many `records` may never pass. `how_to_set` words the command's way to set a size.
///
/// The advice has a condition, because a handler with one request for each batch would only make more requests.
pub(in crate::cli) fn smaller_batch(
    records: usize,
    how_to_set: impl FnOnce(usize) -> String,
) -> String {
    format!(
        "a retry repeats the whole batch, so a handler that makes a request for each record needs a smaller one: \
         if yours does, {}",
        how_to_set(records.div_ceil(SHRINK_FACTOR))
    )
}

/// The advice for a blocked shard. Its row shows the old batch until a run with the new size has the shard.
///
/// It names no size, because a spent quota throttles even a small batch, and a needlessly low size slows the reader for good.
pub(in crate::cli) fn smaller_reader_batch() -> String {
    format!(
        "a retry repeats the whole batch. If the handler makes a request for each record, and its dependency never \
         accepts that many at once, run {} with a size that it does accept. Otherwise raise the dependency's limit",
        set_or_variable("BatchSize", "N", "LEASEHOLD_BATCH_SIZE")
    )
}
