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
    /// How many batches of the page are handled at once.
    pub(crate) lanes: usize,
    pub(crate) batch_size: usize,
}

impl PageCost {
    /// The records, and what the handler needs for one batch in each lane.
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

/// What a page was like.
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
    /// The size to expect of the next record, if the page says anything about it.
    pub(super) fn record(self) -> Option<usize> {
        self.bytes.checked_div(self.records).max(self.overflow).map(|size| size.max(1))
    }
}

/// What the shards of a stream have learned that is likely to hold for the others.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamEstimate {
    record: Option<usize>,
    in_time: InTime,
}

impl StreamEstimate {
    /// Includes what a shard has just learned. Large records are forgotten slowly, as every shard that expects too
    /// little wastes a page.
    pub(super) fn update(&mut self, shard: Expected) {
        self.record = shard.seen.max(self.record.map(|record| record - record / 8));
        self.in_time = shard.in_time;
    }
}

/// What the next page of a shard is expected to be.
#[derive(Clone, Copy, Debug)]
pub(super) struct Expected {
    /// The record size of the shard's last page that had any.
    seen: Option<usize>,
    /// The record size that decides the `Limit`. It falls gradually after large records.
    record: Option<usize>,
    /// The size of the last page, if it reached the tip: the next one is expected to be like it.
    at_tip: Option<usize>,
    /// The largest record that the stream accepts. A backlog of unknown records is assumed to consist of such.
    largest: usize,
    in_time: InTime,
}

impl Expected {
    /// Of a shard that has not been read yet.
    pub(super) fn first(stream: StreamEstimate, largest: Option<usize>) -> Self {
        let largest = largest.unwrap_or(LARGEST_PAGE).max(1);
        Self { seen: None, record: None, at_tip: None, largest, in_time: stream.in_time }
    }

    /// Uses the stream's record size if the shard has had no record yet.
    pub(super) fn or_like(self, stream: impl FnOnce() -> StreamEstimate) -> Self {
        Self { record: self.record.or_else(|| stream().record), ..self }
    }

    /// The estimate after this page.
    pub(super) fn after(mut self, page: PageSize) -> Self {
        let is_at_tip = page.behind_ms == Some(0) && page.records < page.limit as usize;
        self.at_tip = is_at_tip.then_some(page.bytes);
        if let Some(size) = page.record() {
            self.seen = Some(size);
            self.record = Some(size.max(self.record.unwrap_or(0) / 2));
        }
        self.in_time.came(page);
        self
    }

    /// A page of at most `limit` records did not arrive in time.
    pub(super) fn cut_short(&mut self, limit: u32) {
        self.in_time.cut_short(limit);
    }

    /// The room without which no call is made: for one more record like the last, if the shard is known to have one.
    pub(super) fn need(self, cost: &PageCost) -> usize {
        let record = self.seen.filter(|_| self.at_tip.is_none());
        record.map_or(1, |record| self.reservation(record, cost))
    }

    /// The `Limit` of a page that may take `room` bytes, and how many bytes to reserve for it. With many shards, each
    /// with an `even_share` of the budget, pages are smaller so that every shard has its turn sooner.
    pub(super) fn page(self, room: usize, even_share: usize, cost: &PageCost) -> (u32, usize) {
        let bytes = |records: usize| records.saturating_mul(self.record()).min(LARGEST_PAGE);
        let full = (even_share.clamp(SMALL_PAGE, LARGE_PAGE) / self.record()).max(cost.batch_size);
        // The largest number that fits, by bisection: a handler's memory need not grow in proportion.
        let mut limit = 1;
        let mut too_many = full.min(MAX_RECORDS as usize) + 1;
        while too_many - limit > 1 {
            let middle = usize::midpoint(limit, too_many);
            match self.reservation(bytes(middle), cost) <= room {
                true => limit = middle,
                false => too_many = middle,
            }
        }
        // Whole batches, since each call of a handler has a cost of its own.
        let limit = if limit > cost.batch_size { limit - limit % cost.batch_size } else { limit };
        let limit = self.in_time.limit(limit as u32);
        let expected = bytes(limit as usize).min(self.at_tip.unwrap_or(usize::MAX));
        (limit, self.reservation(expected, cost))
    }

    fn record(self) -> usize {
        self.record.unwrap_or(if self.at_tip.is_some() { ASSUMED_RECORD } else { self.largest })
    }

    /// What to reserve for records of `bytes` in all: a third more, since a record arrives as base64 and sizes vary.
    fn reservation(self, bytes: usize, cost: &PageCost) -> usize {
        let padded = |bytes: usize| bytes.div_ceil(3).saturating_mul(4);
        cost.of(PageBytes { total: padded(bytes), largest: padded(self.record().min(bytes)) })
    }
}

/// The most records that come in time, where a page did not.
///
/// A page that takes longer than its call may is lost whole, and takes as long the next time. So half as
/// many are asked for, down to one; and with each full page that comes a few more, so that a link that
/// stays as slow is seldom asked for too much again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct InTime(Option<u32>);

impl InTime {
    /// How many records to ask for, where there is room for so many.
    fn limit(self, room: u32) -> u32 {
        self.0.map_or(room, |max| max.min(room))
    }

    /// A page of at most so many records did not come in time.
    fn cut_short(&mut self, limit: u32) {
        self.0 = Some((limit / 2).max(1));
    }

    /// A page arrived in time.
    fn came(&mut self, page: PageSize) {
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
    fn what_does_not_come_in_time_is_asked_for_in_halves_and_grows_back_slowly() {
        let mut in_time = InTime::default();
        assert_eq!(in_time.limit(MAX_RECORDS), MAX_RECORDS);
        let mut limits = Vec::new();
        for _ in 0..15 {
            in_time.cut_short(in_time.limit(MAX_RECORDS));
            limits.push(in_time.limit(MAX_RECORDS));
        }
        assert_eq!(limits[..4], [5_000, 2_500, 1_250, 625]);
        assert_eq!(limits[13..], [1, 1]);
        assert_eq!(in_time.limit(0), 0, "there is no room");

        let page = |records: u32, limit| PageSize {
            records: records as usize,
            bytes: 1,
            overflow: None,
            limit,
            behind_ms: Some(9),
        };
        in_time.came(page(0, 1));
        assert_eq!(in_time.limit(MAX_RECORDS), 1, "a page that is not full says nothing");
        let mut pages = 0;
        while in_time != InTime::default() {
            let limit = in_time.limit(MAX_RECORDS);
            in_time.came(page(limit, limit));
            let grown = in_time.limit(MAX_RECORDS);
            assert!(grown > limit && grown <= limit + (limit / 8).max(1), "{limit} {grown}");
            pages += 1;
        }
        assert!((50..100).contains(&pages), "{pages}");
        in_time.came(page(9, 9));
        assert_eq!(in_time, InTime::default());
    }
}
