//! What a page is expected to take, and how many records to request. Pure.
//!
//! A wrong estimate breaks no bound. It costs a call, and the quota for the records that were discarded.

use std::fmt;
use std::sync::Arc;

use crate::handler::ErasedHandler;
use crate::source::bound::PageBytes;

/// The most records that Kinesis puts on one page.
pub(super) const MAX_RECORDS: u32 = 10_000;

/// The most bytes of payload that Kinesis puts on one page.
const LARGEST_PAGE: usize = 10 << 20;

/// A shard serves this much in a second. A larger page adds no throughput, and blocks other consumers for longer.
const LARGE_PAGE: usize = 2 << 20;

/// From this size on the call itself is a small part of a page's cost: about a twentieth.
pub(super) const SMALL_PAGE: usize = 1 << 20;

/// The size that is assumed for records that will arrive at the tip of a stream of which none was read yet.
const ASSUMED_RECORD: usize = 2 << 10;

/// What records take in memory while they are handled.
#[derive(Clone)]
pub(crate) struct PageCost {
    pub(crate) handler: Arc<dyn ErasedHandler>,
    /// How many batches of the page are handled at once: one in each lane.
    pub(crate) lanes: usize,
    pub(crate) batch_size: usize,
}

impl PageCost {
    /// The records, and the extra memory that the handler needs, such as for a copy, for one batch in each lane.
    pub(crate) fn of(&self, page: PageBytes) -> usize {
        let batch =
            page.total.div_ceil(self.lanes).min(page.largest.saturating_mul(self.batch_size));
        page.total.saturating_add(self.handler.memory(batch).saturating_mul(self.lanes))
    }
}

impl fmt::Debug for PageCost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PageCost").field("lanes", &self.lanes).finish_non_exhaustive()
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PageSize {
    pub(crate) records: usize,
    /// What its records take in memory.
    pub(crate) bytes: usize,
    /// The size of the first record that was discarded, if any was.
    pub(crate) overflow: Option<usize>,
    /// How many records it could have had.
    pub(crate) limit: u32,
    pub(crate) behind_ms: Option<u64>,
}

impl PageSize {
    /// The size to expect of the next record, if the page shows any: its mean, or that of a larger discarded one.
    pub(super) fn record_size(self) -> Option<usize> {
        self.bytes.checked_div(self.records).max(self.overflow).map(|size| size.max(1))
    }
}

/// What the shards of a stream have learned that is likely to hold for the others.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamEstimate {
    record_size: Option<usize>,
    timeout_cap: TimeoutCap,
}

impl StreamEstimate {
    /// Includes what a shard has just learned. Large records are forgotten slowly, as every shard that expects too
    /// little wastes a page.
    pub(super) fn update(&mut self, shard: ShardEstimate) {
        self.record_size = shard.last_size.max(self.record_size.map(|record| record - record / 8));
        self.timeout_cap = shard.timeout_cap;
    }
}

/// What the next page of a shard is expected to be.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardEstimate {
    /// The record size of the shard's last page that had any.
    last_size: Option<usize>,
    /// The record size that decides the `Limit`. It falls gradually after large records.
    record_size: Option<usize>,
    /// The size of the last page, if it reached the tip: the next one is expected to be like it.
    tip_page_bytes: Option<usize>,
    /// The largest record that the stream accepts. A backlog of unknown records is assumed to consist of such.
    largest: usize,
    timeout_cap: TimeoutCap,
}

impl ShardEstimate {
    pub(super) fn new(stream: StreamEstimate, largest: Option<usize>) -> Self {
        let largest = largest.unwrap_or(LARGEST_PAGE).max(1);
        let timeout_cap = stream.timeout_cap;
        Self { last_size: None, record_size: None, tip_page_bytes: None, largest, timeout_cap }
    }

    /// Uses the stream's record size if the shard has had no record yet.
    pub(super) fn or_stream_size(self, stream: impl FnOnce() -> StreamEstimate) -> Self {
        Self { record_size: self.record_size.or_else(|| stream().record_size), ..self }
    }

    pub(super) fn after(mut self, page: PageSize) -> Self {
        // A full page may have been ended by its limit, and then says nothing about the next one's size.
        let is_at_tip = page.behind_ms == Some(0) && page.records < page.limit as usize;
        self.tip_page_bytes = is_at_tip.then_some(page.bytes);
        if let Some(size) = page.record_size() {
            self.last_size = Some(size);
            self.record_size = Some(size.max(self.record_size.unwrap_or(0) / 2));
        }
        self.timeout_cap.record_arrival(page);
        self
    }

    pub(super) fn record_cut_short(&mut self, limit: u32) {
        self.timeout_cap.record_cut_short(limit);
    }

    /// The room without which no call is made: for one more record like the last, if the shard is known to have one.
    pub(super) fn least_room(self, cost: &PageCost) -> usize {
        match self.last_size {
            Some(size) if self.tip_page_bytes.is_none() => self.bytes_to_reserve(size, cost),
            _ => 1,
        }
    }

    /// The `Limit` of a page that may take `room` bytes, and how many bytes to reserve for it. With many shards, each
    /// with an `even_share` of the budget, pages are smaller so that every shard has its turn sooner.
    pub(super) fn plan_page(self, room: usize, even_share: usize, cost: &PageCost) -> (u32, usize) {
        let bytes = |records: usize| records.saturating_mul(self.record_size()).min(LARGEST_PAGE);
        let full_page_records =
            (even_share.clamp(SMALL_PAGE, LARGE_PAGE) / self.record_size()).max(cost.batch_size);

        // The largest number that fits, by bisection: a handler's memory need not grow in proportion. One record is
        // requested even if it is not expected to fit, since the bound is enforced while the reply arrives.
        let mut limit = 1;
        let mut too_many = full_page_records.min(MAX_RECORDS as usize) + 1;
        while too_many - limit > 1 {
            let middle = usize::midpoint(limit, too_many);
            if self.bytes_to_reserve(bytes(middle), cost) <= room {
                limit = middle;
            } else {
                too_many = middle;
            }
        }

        // Whole batches, since each call of a handler has a cost of its own.
        let limit = if limit > cost.batch_size { limit - limit % cost.batch_size } else { limit };
        let limit = self.timeout_cap.limit(limit as u32);
        // A shard at its tip reserves little, but keeps its limit, so that a burst takes one call.
        let expected = bytes(limit as usize).min(self.tip_page_bytes.unwrap_or(usize::MAX));
        (limit, self.bytes_to_reserve(expected, cost))
    }

    fn record_size(self) -> usize {
        let assumed = if self.tip_page_bytes.is_some() { ASSUMED_RECORD } else { self.largest };
        self.record_size.unwrap_or(assumed)
    }

    /// What to reserve for records of `bytes` in all: a third more, since a record arrives as base64 and sizes vary.
    fn bytes_to_reserve(self, bytes: usize, cost: &PageCost) -> usize {
        let padded = |bytes: usize| bytes.div_ceil(3).saturating_mul(4);
        cost.of(PageBytes { total: padded(bytes), largest: padded(self.record_size().min(bytes)) })
    }
}

/// A cap on the `Limit`, after a page has not arrived in time.
///
/// Such a page is lost whole, and would take as long the next time. So the cap halves, down to one. It grows by only an
/// eighth with each full page, so that a link that stays as slow seldom times out again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TimeoutCap(Option<u32>);

impl TimeoutCap {
    /// The number of records to request, if there is `room` for so many.
    fn limit(self, room: u32) -> u32 {
        self.0.map_or(room, |max| max.min(room))
    }

    /// Halves the cap, after a page of at most `limit` records did not arrive in time.
    fn record_cut_short(&mut self, limit: u32) {
        self.0 = Some((limit / 2).max(1));
    }

    /// Raises the cap if a page has reached it, and lifts it at the service's own limit.
    fn record_arrival(&mut self, page: PageSize) {
        let Some(max) = self.0 else { return };
        if page.limit < max || page.records < max as usize {
            return;
        }
        let more = max + (max / 8).max(1);
        self.0 = Some(more).filter(|more| *more < MAX_RECORDS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_halves_after_a_timeout_and_grows_back_slowly() {
        let mut timeout_cap = TimeoutCap::default();
        assert_eq!(timeout_cap.limit(MAX_RECORDS), MAX_RECORDS);
        let mut limits = Vec::new();
        for _ in 0..15 {
            timeout_cap.record_cut_short(timeout_cap.limit(MAX_RECORDS));
            limits.push(timeout_cap.limit(MAX_RECORDS));
        }
        assert_eq!(limits[..4], [5_000, 2_500, 1_250, 625]);
        assert_eq!(limits[13..], [1, 1]);
        assert_eq!(timeout_cap.limit(0), 0, "there is no room");

        let page = |records: u32, limit| PageSize {
            records: records as usize,
            bytes: 1,
            overflow: None,
            limit,
            behind_ms: Some(9),
        };
        timeout_cap.record_arrival(page(0, 1));
        assert_eq!(timeout_cap.limit(MAX_RECORDS), 1, "a page that is not full says nothing");
        let mut pages = 0;
        while timeout_cap != TimeoutCap::default() {
            let limit = timeout_cap.limit(MAX_RECORDS);
            timeout_cap.record_arrival(page(limit, limit));
            let grown = timeout_cap.limit(MAX_RECORDS);
            assert!(grown > limit && grown <= limit + (limit / 8).max(1), "{limit} {grown}");
            pages += 1;
        }
        assert!((50..100).contains(&pages), "{pages}");
        timeout_cap.record_arrival(page(9, 9));
        assert_eq!(timeout_cap, TimeoutCap::default());
    }
}
