//! The reader of one shard: waits for pages, one ahead of the handler, and passes their records on.

mod entries;
mod gaps;
mod troubles;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::entries::{Sieve, Sifted};
use self::troubles::Stall;
use crate::engine::budget::{PageCost, PageSize, Reservation, Share};
use crate::engine::capacity::PageLoad;
use crate::engine::context::Context;
use crate::engine::processor::lanes::{Entry, Lanes};
use crate::engine::reader::opened::{Clocked, OpenStream};
use crate::engine::reader::start::Beginning;
use crate::engine::reader::until::Until;
use crate::engine::renewal::tenure::Tenure;
use crate::engine::renewal::watermark::Reached;
use crate::error::problem::Problem;
use crate::lease::Partial;
use crate::record::{HashRange, Record, SequenceNumber};
use crate::stream::bound::{PageBound, PageBytes};
use crate::stream::{Consumer, Onward, Opening, Pages, Retrieved, SourceError};
use crate::time::Timestamp;

/// A page that is due within this time counts as on its way: a shard serves five calls a second.
const NEXT_CALL: Duration = Duration::from_millis(200);

/// Why a reader ended.
#[derive(Debug)]
pub(crate) enum ReadEnd {
    /// The run is over, or the lease is lost.
    Stopped,
    /// All was read that was there when reading began, and the run was asked to stop there.
    CaughtUp,
    /// The shard is closed, and its last page was read.
    Closed,
    /// All was read that arrived before the end of the read. Where the shard was closed before that was
    /// sure, what follows it may have more.
    Until { goes_on: bool },
    /// The shard cannot be read.
    Failed(SourceError),
}

/// What a reader has to tell in the end.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) end: ReadEnd,
    pub(crate) behind_ms: Option<u64>,
    /// What kept it from reading anything at all, or from getting on.
    pub(crate) unread: Option<Problem>,
}

/// The reader of one shard.
pub(crate) struct Reader {
    pub(crate) context: Arc<Context>,
    pub(crate) stream: Arc<dyn Consumer>,
    pub(crate) tenure: Arc<Tenure>,
    pub(crate) shard: Arc<str>,
    /// Ends the reading of this shard.
    pub(crate) stop: CancellationToken,
    pub(crate) lanes: Lanes,
    pub(crate) opened: OpenStream,
    /// What earlier runs have done of an aggregate behind the checkpoint.
    pub(crate) partial: Option<Partial>,
    /// Which records the shard takes, if the listing told.
    pub(crate) hash_range: Option<HashRange>,
    /// Whether it was listed as closed when it was taken.
    pub(crate) is_closed: bool,
}

/// Where a reader stands.
struct ReaderState {
    sieve: Sieve,
    /// When the reading began, by the service's clock.
    began: Timestamp,
    /// What the shard may hold in memory, and what its next page is expected to take.
    share: Share,
    /// How many records the last page was asked for with, and when.
    limit: u32,
    called: Instant,
    behind_ms: Option<u64>,
    /// Whether the last page had not all that there was.
    has_more: bool,
    /// When the last page arrived, or reading began; and its size.
    last_page: (Instant, usize),
    /// Whether a page has come.
    has_read: bool,
    /// What has gone wrong since the last page, and is being tried again.
    stall: Option<Stall>,
    /// When a malformed reply was warned of, and when a trouble.
    warned: Option<Instant>,
    logged: Option<Instant>,
}

impl Reader {
    /// Reads from `beginning` on until the run stops, the lease is lost or the shard ends.
    pub(crate) async fn read(self, beginning: Beginning) -> Read {
        let mut state = self.state(&beginning);
        let mut pages = self.open(beginning);
        let stop = self.stop.clone();
        let wanted = self.tenure.wanted().clone();
        let end = tokio::select! {
            biased;
            () = wanted.cancelled() => ReadEnd::Stopped,
            () = stop.cancelled() => ReadEnd::Stopped,
            end = self.read_on(&mut *pages, &mut state) => end,
        };
        if let (ReadEnd::Failed(error), true) = (&end, state.sieve.next > 0) {
            // What was read before may take its handler as long as the run lasts.
            tracing::warn!(%error, "not read on");
        }
        let failing = self.failing(&state, pages.unanswered());
        // How far it was behind then says nothing of now.
        let behind_ms = state.behind_ms.filter(|_| failing.is_none());
        let stalled = pages.is_stalled().then(|| self.stalled(&state));
        Read { end, behind_ms, unread: stalled.or(failing) }
    }

    fn state(&self, beginning: &Beginning) -> ReaderState {
        let (stream, read) = (&self.context.stream, &self.context.read);
        let sieve = Sieve {
            not_before: beginning.not_before,
            until: read.until.map(Until::new),
            opens_aggregates: self.context.deaggregate,
            partial: self.partial.clone(),
            hash_range: self.hash_range,
            next: 0,
        };
        ReaderState {
            sieve,
            began: self.opened.now(self.context.store.now()),
            share: self.context.budget.share(stream.name(), self.opened.largest_record()),
            limit: 0,
            called: Instant::now(),
            behind_ms: None,
            has_more: false,
            last_page: (Instant::now(), 0),
            has_read: false,
            stall: None,
            warned: None,
            logged: None,
        }
    }

    fn open(&self, beginning: Beginning) -> Box<dyn Pages> {
        let from = Opening {
            bookmark: beginning.iterator,
            start: beginning.start,
            after: beginning.after,
            past_retention: beginning.past_retention,
            is_closed: self.is_closed,
            known: Arc::new(Clocked::new(self.opened.clone(), self.context.store.clone())),
        };
        self.stream.open(&self.shard, from)
    }

    /// May be dropped at any await: what was fetched and not yet passed on is fetched again later.
    async fn read_on(&self, pages: &mut dyn Pages, state: &mut ReaderState) -> ReadEnd {
        loop {
            let passed = match self.next(pages, state).await {
                Ok((page, room)) => self.pass_on(page, room, pages, state),
                Err(error) => self.bear(state, error).map(|()| None),
            };
            match passed {
                Ok(None) => {}
                Ok(Some(end)) => return end,
                Err(error) => return ReadEnd::Failed(error),
            }
        }
    }

    /// Waits for a page, and for the room that it takes.
    async fn next(
        &self,
        pages: &mut dyn Pages,
        state: &mut ReaderState,
    ) -> Result<(Retrieved, Reservation), SourceError> {
        state.called = Instant::now();
        // The end of a shard may be reported without a page, and so without room.
        let (mut allowance, mut permit) = (None, None);
        let room = async {
            let (reservation, admitted) = self.room(state).await;
            let (limit, page) = state.share.page(reservation, &self.page_cost());
            self.lanes.coming(state.has_more);
            (state.called, state.limit) = (Instant::now(), limit.min(self.lanes.most()));
            permit = admitted;
            PageBound { limit: state.limit, memory: allowance.insert(Arc::new(page)).clone() }
        };
        let page = pages.next(pin!(room)).await?;
        let reservation = allowance.and_then(|allowance| allowance.take());
        let mut reservation = reservation.unwrap_or_else(|| state.share.nothing());
        reservation.attach(self.context.capacity.page_arrived(permit, self.load(state, &page)));
        state.last_page = (Instant::now(), page.size.total);
        Ok((page, reservation))
    }

    fn page_cost(&self) -> PageCost {
        let (handler, batch_size) = (self.context.handler.clone(), self.context.read.batch_size);
        PageCost { handler, lanes: self.lanes.used(), batch_size }
    }

    /// What a page shows of the shard's traffic.
    fn load(&self, state: &ReaderState, page: &Retrieved) -> PageLoad {
        let interval = state.last_page.0.elapsed();
        let arrival = |record: Option<&Record>| record?.arrived_at;
        let ends = arrival(page.records.first()).zip(arrival(page.records.last()));
        // A page that reaches the tip has all that was written since the previous one.
        let span = ends.filter(|_| page.more.is_some()).map(|(first, last)| last.since(first));
        let (bytes, poll) = (page.size.total, self.context.read.pages.poll);
        PageLoad { bytes, written_in: span.unwrap_or(interval), interval, poll }
    }

    /// Passes a page on. Says how the reading ends, if it does.
    fn pass_on(
        &self,
        page: Retrieved,
        mut reservation: Reservation,
        pages: &dyn Pages,
        state: &mut ReaderState,
    ) -> Result<Option<ReadEnd>, SourceError> {
        self.look_at(state, &page);
        let Retrieved { records, size, after, gap, behind_ms, read_to, at, onward, more, .. } =
            page;
        if let Some(gap) = gap {
            self.behind_a_gap(state, &gap, records.first())?;
        }
        let entries = self.entries(state, records, after);
        if let (Some(until), Some(read_to)) = (&mut state.sieve.until, read_to) {
            until.is_read_to(read_to);
        }
        let is_over = state.sieve.until.is_some_and(|until| until.is_over());
        let more = more.filter(|_| !is_over);
        state.has_more = more.is_some();
        let total = entries.iter().map(Entry::size).sum();
        let left = reservation.settle(self.page_cost().of(PageBytes { total, ..size }));
        let room = if state.has_more { left } else { usize::MAX };
        let more_coming = more.is_some_and(|at| at <= Instant::now() + NEXT_CALL);
        self.lanes.send(entries, behind_ms, more_coming, room, reservation);
        if is_over {
            return Ok(Some(ReadEnd::Until { goes_on: false }));
        }
        let leaves_out = state.sieve.leaves_out();
        match onward {
            // What was left out of it is still to be read by a later run.
            Onward::Ended if leaves_out => return Ok(Some(ReadEnd::Until { goes_on: true })),
            Onward::Ended => return Ok(Some(ReadEnd::Closed)),
            Onward::Unclear => return Ok(None),
            Onward::Open | Onward::Closed => {}
        }
        // A bookmark is of use to a later run where all that lies before it was passed on.
        if !leaves_out {
            let (index, bookmark) = (state.sieve.next, pages.bookmark());
            let read_to = read_to.map(|read_to| read_to.time);
            self.tenure.reached(Reached { index, bookmark, at, read_to });
        }
        let has_caught_up = read_to.is_some_and(|read_to| read_to.has_all_of(state.began));
        // A closed shard is read to its end.
        let is_done = has_caught_up && onward == Onward::Open;
        Ok((is_done && self.context.run.stop_when_caught_up).then_some(ReadEnd::CaughtUp))
    }

    /// What a page shows, whatever its records are.
    fn look_at(&self, state: &mut ReaderState, page: &Retrieved) {
        let (records, behind_ms) = (page.records.len(), page.behind_ms);
        let (bytes, overflow) = (page.size.total, page.overflow.map(|rest| rest.first_record));
        tracing::debug!(records, bytes, overflow, behind_ms, "read a page");
        let is_clear = page.onward != Onward::Unclear;
        // What makes no sense says nothing of the next page's size either.
        if records > 0 || is_clear {
            (state.has_read, state.behind_ms) = (true, behind_ms);
            state.share.saw(PageSize { records, bytes, overflow, limit: state.limit, behind_ms });
        }
        let newest = page.records.last().map(|record| &record.sequence);
        if newest > page.after.as_ref() {
            state.stall = None;
        }
        if let Some(what) = page.odd {
            self.malformed(state, what);
        }
        // Until the shard goes on nobody knows whether it does.
        if is_clear {
            state.stall = None;
        }
    }

    /// What is to be handled of a page. The mark stays before the first record that is left out for its arrival
    /// time.
    fn entries(
        &self,
        state: &mut ReaderState,
        records: Vec<Record>,
        after: Option<SequenceNumber>,
    ) -> Vec<Entry> {
        let index = state.sieve.next;
        let sifted = state.sieve.sift(records, after.as_ref());
        let Sifted { entries, begins_at, left_out, outside } = sifted;
        if let Some(at) = begins_at {
            self.tenure.begins_with(index, at);
        }
        if let Some(index) = left_out {
            self.tenure.leave_out(index);
        }
        self.context.counters.outside_hash_range.add(outside);
        entries
    }
}
