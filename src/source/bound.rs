//! The bound on one page: how many records to request, and how many bytes of the reply to keep
//! (§read-ahead-in-bounds).
//!
//! `GetRecords` limits a page by records only, so a reply can be far larger than expected. The records that fit are
//! kept, and the rest is read again later.
//!
//! The types are `pub` because a hidden method of [`KinesisApi`](super::KinesisApi) uses them. They are not exported.

use std::fmt::Debug;
use std::sync::Arc;

use super::Page;
use crate::record::Record;

/// The memory used by the records of a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PageBytes {
    pub(crate) total: usize,
    /// The size of the largest record.
    pub(crate) largest: usize,
}

impl PageBytes {
    /// The same page with one more record of this size.
    pub(crate) fn with(self, record: usize) -> Self {
        Self { total: self.total.saturating_add(record), largest: self.largest.max(record) }
    }
}

/// The memory for a page that is arriving.
pub trait PageMemory: Debug + Send + Sync {
    /// Makes room for a `page` and one more `record` of these sizes, or returns `false`. It never waits: an unread
    /// response would stall the other streams of its connection.
    fn try_fit(&self, page: PageBytes, record: usize) -> bool;
}

/// The memory for data that arrives before a page is requested. It is released when this is dropped.
pub(crate) trait BufferMemory: Send + Sync {
    /// Sets the size, or returns `false`. It never waits.
    fn try_resize(&mut self, bytes: usize) -> bool;
}

/// Memory without a limit.
#[derive(Debug)]
pub(crate) struct Unlimited;

impl BufferMemory for Unlimited {
    fn try_resize(&mut self, _: usize) -> bool {
        true
    }
}

impl PageMemory for Unlimited {
    fn try_fit(&self, _: PageBytes, _: usize) -> bool {
        true
    }
}

/// How large the next page may be.
#[derive(Clone, Debug)]
pub struct PageBound {
    /// The `Limit` of the call.
    pub(crate) limit: u32,
    pub(crate) memory: Arc<dyn PageMemory>,
}

impl PageBound {
    /// At most `limit` records, of any size.
    pub(crate) fn records(limit: u32) -> Self {
        Self { limit, memory: Arc::new(Unlimited) }
    }
}

/// The part of a reply that did not fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overflow {
    /// The memory that its first record needs.
    pub(crate) first_record: usize,
    /// Its payload bytes, which count against the shard's read quota.
    pub(crate) bytes: usize,
}

/// A page, or the first records of one.
#[derive(Debug)]
pub struct BoundedPage {
    pub(crate) page: Page,
    /// The size of the records in memory.
    pub(crate) size: PageBytes,
    /// The payload bytes of the whole reply, which count against the shard's read quota.
    pub(crate) payload: usize,
    pub(crate) overflow: Option<Overflow>,
}

/// Collects the records of a reply until one does not fit.
#[derive(Debug)]
pub(super) struct PageBuilder {
    memory: Arc<dyn PageMemory>,
    records: Vec<Record>,
    size: PageBytes,
    payload: usize,
    overflow: Option<Overflow>,
}

impl PageBuilder {
    pub(super) fn new(bound: &PageBound) -> Self {
        let memory = bound.memory.clone();
        Self { memory, records: Vec::new(), size: PageBytes::default(), payload: 0, overflow: None }
    }

    /// Keeps the record if it fits, and if all before it did.
    pub(super) fn push(&mut self, record: Record) {
        if self.overflow.is_none() && self.try_fit(record.size()) {
            self.size = self.size.with(record.size());
            self.payload += record.data.len();
            self.records.push(record);
        } else {
            self.discard(Overflow { first_record: record.size(), bytes: record.data.len() });
        }
    }

    /// Makes room for one more record of this size, if there is any.
    pub(super) fn try_fit(&self, record: usize) -> bool {
        self.memory.try_fit(self.size, record)
    }

    /// Notes a part of the reply that was not kept.
    pub(super) fn discard(&mut self, part: Overflow) {
        self.overflow.get_or_insert(Overflow { bytes: 0, ..part }).bytes += part.bytes;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn has_overflowed(&self) -> bool {
        self.overflow.is_some()
    }

    /// Completes the page with `rest`: the reply without the records that were pushed.
    ///
    /// The iterator, the lag and the child shards describe the end of the reply. If records were discarded they are
    /// dropped too, as following them would skip those records.
    pub(super) fn finish(mut self, mut rest: Page) -> BoundedPage {
        std::mem::take(&mut rest.records).into_iter().for_each(|record| self.push(record));
        let Self { mut records, size, payload, overflow, .. } = self;
        records.shrink_to_fit();
        let page = match overflow {
            None => Page { records, ..rest },
            Some(_) => Page { records, server_time: rest.server_time, ..Page::default() },
        };
        let payload = payload + overflow.map_or(0, |discarded| discarded.bytes);
        BoundedPage { page, size, payload, overflow }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::handler::testing::plain;

    #[derive(Debug)]
    struct Fixed(usize);

    impl PageMemory for Fixed {
        fn try_fit(&self, page: PageBytes, record: usize) -> bool {
            page.with(record).total <= self.0
        }
    }

    /// A bound with a byte limit but no record limit.
    pub(crate) fn within(bytes: usize) -> PageBound {
        PageBound { limit: 10_000, memory: Arc::new(Fixed(bytes)) }
    }

    #[test]
    fn nothing_is_kept_after_the_first_record_that_does_not_fit() {
        let record = |size| Record { data: vec![0; size].into(), ..plain(1) };
        let reply = Page {
            records: vec![record(10), record(5_000), record(10)],
            next: Some("after the third".to_owned()),
            behind_ms: Some(0),
            has_children: true,
            server_time: None,
        };
        let BoundedPage { page, overflow, .. } = PageBuilder::new(&within(1_000)).finish(reply);
        assert_eq!(page.records, [record(10)]);
        assert_eq!((page.next, page.behind_ms, page.has_children), (None, None, false));
        assert_eq!(overflow, Some(Overflow { first_record: record(5_000).size(), bytes: 5_010 }));
    }
}
