//! How many leases the process may hold, over all streams. Lambda grants CPU in proportion to memory, and renewals need
//! CPU, so the limit follows the function's memory. Outside Lambda there is no quota, and no limit.

use std::sync::atomic::Ordering;

use super::{Capacity, LEASES_PER_MB, advice};

/// Streams that open late may together exceed the limit by one in this many, so that none is left unread.
const LATE_STREAM_DIVISOR: usize = 4;

/// One stream's part in the count of leases. It is withdrawn when this is dropped.
#[derive(Debug)]
pub(crate) struct LeaseCount {
    capacity: Capacity,
    count: usize,
    has_warned: bool,
}

impl LeaseCount {
    pub(crate) fn new(capacity: &Capacity) -> Self {
        if let Some(quota) = &capacity.0 {
            quota.streams.fetch_add(1, Ordering::Relaxed);
        }
        Self { capacity: capacity.clone(), count: 0, has_warned: false }
    }

    /// Sets the number of leases that the stream holds or is acquiring.
    pub(crate) fn set(&mut self, count: usize) {
        if let Some(quota) = &self.capacity.0 {
            quota.leases.fetch_add(count, Ordering::Relaxed);
            quota.leases.fetch_sub(self.count, Ordering::Relaxed);
        }
        self.count = count;
    }

    /// The most leases that this stream may have, given what the others have.
    pub(crate) fn limit(&self) -> Option<usize> {
        let quota = self.capacity.0.as_ref()?;
        let total = quota.memory_mb as usize * LEASES_PER_MB;
        let guaranteed =
            total.div_ceil(LATE_STREAM_DIVISOR * quota.streams.load(Ordering::Relaxed));
        Some(total.saturating_sub(self.of_other_streams()).max(guaranteed))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.limit().is_some_and(|limit| self.count >= limit)
    }

    fn of_other_streams(&self) -> usize {
        let all = self.capacity.0.as_ref().map(|quota| quota.leases.load(Ordering::Relaxed));
        all.unwrap_or(0).saturating_sub(self.count)
    }

    /// Warns once if the limit is reached and the stream would otherwise have `wanted` leases. The advised memory has
    /// the CPU both to renew and to poll the shards of all streams.
    pub(crate) fn warn_if_limited(&mut self, wanted: usize) {
        let Some(quota) = &self.capacity.0 else { return };
        if self.has_warned || !self.is_full() || wanted <= self.count {
            return;
        }
        self.has_warned = true;
        let memory_mb = quota.memory_mb;
        let held = self.count;
        let left = wanted - self.count;
        let needed_mb = advice::memory_for_shards(self.of_other_streams() + wanted);
        tracing::warn!(
            event = "shard_limit",
            memory_mb,
            needed_mb,
            held,
            left,
            "this run holds as many leases as it can renew with {memory_mb} MB, and leaves {left} shards to other \
             runs. To read more in one run, raise MemorySize to {needed_mb} MB. To spread them on purpose, set \
             LEASEHOLD_MAX_SHARDS"
        );
    }
}

impl Drop for LeaseCount {
    fn drop(&mut self) {
        self.set(0);
        if let Some(quota) = &self.capacity.0 {
            quota.streams.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
