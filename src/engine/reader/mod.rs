//! The reader of one shard: fetches pages a batch ahead of the handler, and passes their records to the lanes.

mod entries;
mod failures;
pub(super) mod start;
mod until;

use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

#[cfg(any(feature = "lambda", feature = "cli"))]
pub(crate) use self::entries::unpack;
use self::entries::{Sieve, Sifted};
use self::failures::ReadFailures;
use self::start::StartPosition;
use self::until::Until;
use super::budget::{PageCost, PageSize, Reservation, Share};
use super::capacity::{Invocations, PageLoad, Permit};
use super::gap::{self, GapTerms};
use super::held_shard::HeldShard;
use super::processor::lanes::{Entry, Lanes};
use super::renewal::watermark::ReaderPosition;
use super::timing::{MEMORY_WAIT_CHECK, READ_INTERVAL};
use crate::record::{Record, SequenceNumber};
use crate::report::problem::Problem;
use crate::source::bound::{PageBound, PageBytes};
use crate::source::tracker::tip::ReadTo;
use crate::source::{
    CursorFactory, Opening, Retrieved, ShardCursor, ShardPhase, SourceError, StreamFacts, Tip,
};
use crate::time::Timestamp;
use crate::util::sync::lock;

/// Why a reader ended.
#[derive(Debug)]
pub(crate) enum ReadEnd {
    /// The run is over, or the lease is lost.
    Stopped,
    /// It has read everything that existed when it began, and the run was asked to stop there.
    CaughtUp,
    /// The shard is closed, and its last page was read.
    Closed,
    /// A bounded read is complete. If the shard closed before that was certain, it `goes_on` in the children.
    Until { goes_on: bool },
    /// The shard cannot be read.
    Failed(SourceError),
}

/// A reader's result.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) end: ReadEnd,
    pub(crate) behind_ms: Option<u64>,
    /// A lasting failure or stall that was still being retried.
    pub(crate) unread: Option<Problem>,
}

/// The reader of one shard.
pub(super) struct Reader {
    shard: Arc<HeldShard>,
    lanes: Lanes,
    sieve: Sieve,
    gap_terms: GapTerms,
    /// When reading began, by the service's clock.
    began: Timestamp,
    /// Whether earlier runs' progress through empty pages is lost, and no record has come since. Presuming the tip as
    /// early as they did would then never get further.
    repeats_silence: bool,
    /// The shard's part of the memory budget.
    share: Share,
    /// Set if each batch is an invocation of a function, and only its size limits it.
    invocations: Option<Invocations>,
    /// The record limit of the latest request.
    limit: u32,
    /// The lag that the latest page reported, and whether the shard had more.
    behind_ms: Option<u64>,
    has_more: bool,
    /// When the latest page arrived, or reading began.
    last_page_at: Instant,
    last_page_bytes: usize,
    failures: ReadFailures,
}

impl Reader {
    /// Reads from `start` until `stop` is cancelled, the lease is lost or the shard ends.
    pub(super) async fn read(
        shard: Arc<HeldShard>,
        cursors: &dyn CursorFactory,
        start: StartPosition,
        lanes: Lanes,
        stop: CancellationToken,
    ) -> Read {
        let context = &shard.context;
        let stream = &shard.stream;
        let from = Opening {
            bookmark: start.iterator,
            start: start.start,
            first: None,
            after: start.after,
            past_retention: start.past_retention,
            is_closed: shard.is_closed,
            partial: start.progress.partial.as_ref().map(|partial| partial.sequence.clone()),
            facts: stream.clone(),
            buffer: Box::new(context.budget.buffer()),
        };
        let sieve = Sieve {
            not_before: start.not_before,
            until: context.read.until.map(Until::new),
            opens_aggregates: context.deaggregate,
            partial: start.progress.partial,
            hash_range: shard.hash_range,
            next: 0,
        };
        let largest = stream.largest_record();
        let has_lanes = context.read.lanes.get() > 1;
        let mut reader = Self {
            shard: shard.clone(),
            lanes,
            sieve,
            gap_terms: start.gap_terms,
            began: stream.now(None),
            repeats_silence: start.has_lost_iterator,
            share: context.budget.share(context.stream.name(), largest, has_lanes),
            invocations: invocations(&shard),
            limit: 0,
            behind_ms: None,
            has_more: false,
            last_page_at: Instant::now(),
            last_page_bytes: 0,
            failures: ReadFailures::new(shard.clone()),
        };
        let mut pages = cursors.open(&shard.id, from);
        let end = tokio::select! {
            biased;
            () = shard.lease.cancelled() => ReadEnd::Stopped,
            () = stop.cancelled() => ReadEnd::Stopped,
            end = reader.read_pages(&mut *pages) => end,
        };
        if let ReadEnd::Failed(error) = &end
            && reader.sieve.next > 0
        {
            // The worker reports it only once the earlier records are handled, which may take the whole run.
            tracing::warn!(event = "read_stopped", %error, "stopped reading shard after an error");
        }
        let failing = reader.failures.lasting(pages.unanswered());
        let behind_ms = reader.behind_ms.filter(|_| failing.is_none());
        let stalled = pages.is_stalled().then(|| reader.failures.stall(reader.behind_ms));
        Read { end, behind_ms, unread: stalled.or(failing) }
    }

    /// Cancel-safe: records that were fetched but not passed on are fetched again by the next owner.
    async fn read_pages(&mut self, pages: &mut dyn ShardCursor) -> ReadEnd {
        loop {
            pages.confirm_up_to(self.awaited_time());
            let passed = match self.next_page(pages).await {
                Ok((page, reservation)) => self.pass_on(page, reservation, pages),
                Err(error) => {
                    self.lanes.coming(false);
                    if error.is_cut_short() {
                        self.share.cut_short(self.limit);
                    }
                    self.failures.record(error).map(|()| None)
                }
            };
            match passed {
                Ok(None) => {}
                Ok(Some(end)) => return end,
                Err(error) => return ReadEnd::Failed(error),
            }
        }
    }

    /// The next time up to which the reader must know that it has every record.
    fn awaited_time(&self) -> Option<Timestamp> {
        let window = self.shard.window.as_ref().and_then(|window| window.progress().idle_at());
        let until = self.sieve.until.map(|until| until.over_at());
        let confirmed_to = lock(&self.shard.activity).confirmed_to;
        // A scheduled run may presume the tip, because the next one continues there. A local run may be the only one.
        let run = &self.shard.context.run;
        let must_confirm = self.repeats_silence || (run.is_local && run.stop_when_caught_up);
        let times = [window, until, must_confirm.then_some(self.began)];
        times.into_iter().flatten().filter(|time| Some(*time) > confirmed_to).min()
    }

    /// Waits for a page, and for the memory that it takes.
    async fn next_page(
        &mut self,
        pages: &mut dyn ShardCursor,
    ) -> Result<(Retrieved, Reservation), SourceError> {
        self.failures.start_call();
        // The end of a shard may be reported without a page, and so without room.
        let mut allowance = None;
        let mut permit = None;
        let room = async {
            let (reservation, admitted) = self.wait_for_room().await;
            let cost = self.page_cost();
            let (limit, page) = self.share.page(reservation, &cost);
            self.lanes.coming(self.has_more);
            self.failures.start_call();
            self.limit = limit.min(self.lanes.page_limit());
            permit = admitted;
            PageBound { limit: self.limit, memory: allowance.insert(Arc::new(page)).clone() }
        };
        let page = pages.next(pin!(room)).await?;
        let reservation = allowance.and_then(|allowance| allowance.take());
        let mut reservation = reservation.unwrap_or_else(|| self.share.nothing());
        reservation.attach(self.shard.context.capacity.page_arrived(permit, self.load(&page)));
        self.last_page_at = Instant::now();
        self.last_page_bytes = page.size.total;
        Ok((page, reservation))
    }

    /// Waits until a lane needs a page, for memory for it, and for this shard's turn at the CPU.
    async fn wait_for_room(&mut self) -> (Reservation, Option<Permit>) {
        // An earlier failure is not retried meanwhile, so this time does not count towards its duration.
        let streak = self.failures.tracker.clear();
        let began = Instant::now();
        self.lanes.wanted().await;
        let mut reservation = self.wait_for_memory().await;
        let expected = (self.failures.has_read && !self.has_more).then_some(self.last_page_bytes);
        let capacity = self.shard.context.capacity.clone();
        let mut turn = pin!(capacity.admit_page(expected));
        let permit = match turn.as_mut().now_or_never() {
            Some(permit) => permit,
            None => {
                // The shards ahead may need this memory, or the permit of a batch that waits for this page.
                drop(reservation);
                self.lanes.coming(false);
                let permit = turn.await;
                reservation = self.wait_for_memory().await;
                permit
            }
        };
        self.failures.tracker.resume(streak, began.elapsed());
        (reservation, permit)
    }

    /// Waits for memory for one record. The wait counts as a failure while other shards hold all of it.
    async fn wait_for_memory(&mut self) -> Reservation {
        let cost = self.page_cost();
        let mut room = pin!(self.share.room(&cost, || self.lanes.no_room()));
        loop {
            tokio::select! {
                biased;
                reservation = &mut room => {
                    self.failures.tracker.clear();
                    return reservation;
                }
                () = sleep(MEMORY_WAIT_CHECK) => self.failures.record_memory_wait(self.share.holds_nothing()),
            }
        }
    }

    fn page_cost(&self) -> PageCost {
        let context = &self.shard.context;
        PageCost {
            handler: context.handler.clone(),
            lanes: self.lanes.used(),
            batch_size: context.read.batch_size,
        }
    }

    /// What a page shows of the shard's traffic.
    fn load(&self, page: &Retrieved) -> PageLoad {
        let interval = self.last_page_at.elapsed();
        let arrival = |record: Option<&Record>| record?.arrived_at;
        let ends = arrival(page.records.first()).zip(arrival(page.records.last()));
        // A page that reaches the tip has all that was written since the previous one.
        let span = ends.filter(|_| page.more.is_some()).map(|(first, last)| last.since(first));
        PageLoad {
            bytes: page.size.total,
            records: page.records.len(),
            invocations: self.invocations,
            written_in: span.unwrap_or(interval),
            interval,
            poll: self.shard.context.read.pages.poll,
        }
    }

    /// Sends a page's records to the lanes. Returns why reading ends, if it does.
    fn pass_on(
        &mut self,
        page: Retrieved,
        mut reservation: Reservation,
        pages: &dyn ShardCursor,
    ) -> Result<Option<ReadEnd>, SourceError> {
        self.observe(&page);
        let is_at_tip = page.phase == ShardPhase::Open && page.tip >= Tip::Presumed;
        let is_quiet = is_at_tip && page.read_to.is_none() && page.behind_ms == Some(0);
        let confirmed_to = page.confirmed_to;
        let Retrieved { records, size, after, gap, behind_ms, read_to, at, phase, more, .. } = page;
        if let Some(gap) = gap {
            let HeldShard { context, id, stream, lease, .. } = &*self.shard;
            gap::report_in_shard(context, &**stream, id, &gap, self.gap_terms)?;
            lease.watermark().skip_gap(self.sieve.next);
        }
        let newest = records.last().map(|record| record.arrived_at.unwrap_or(at));
        let entries = self.entries(records, after);
        self.note_activity(newest, is_at_tip, confirmed_to);
        if let Some(until) = &mut self.sieve.until {
            let confirmed = confirmed_to.map(|time| ReadTo { time, is_all: true });
            read_to.into_iter().chain(confirmed).for_each(|read_to| until.advance_to(read_to));
        }
        let is_over = self.sieve.until.is_some_and(|until| until.is_over());
        let more = more.filter(|_| !is_over);
        self.has_more = more.is_some();
        let total = entries.iter().map(Entry::size).sum();
        let left = reservation.settle(self.page_cost().of(PageBytes { total, ..size }));
        let room = if self.has_more { left } else { usize::MAX };
        let is_on_its_way = more.is_some_and(|at| at <= Instant::now() + READ_INTERVAL);
        self.lanes.send(entries, behind_ms, is_on_its_way, room, reservation);
        let has_excluded = self.sieve.leaves_out();
        match phase {
            _ if is_over => return Ok(Some(ReadEnd::Until { goes_on: false })),
            // A later run still has to read the excluded records.
            ShardPhase::Ended if has_excluded => return Ok(Some(ReadEnd::Until { goes_on: true })),
            ShardPhase::Ended => return Ok(Some(ReadEnd::Closed)),
            ShardPhase::Unclear => return Ok(None),
            ShardPhase::Open | ShardPhase::Closed => {}
        }
        // A later run can use the bookmark only if all earlier records were passed on.
        if !has_excluded {
            self.shard.lease.watermark().note_position(ReaderPosition {
                index: self.sieve.next,
                bookmark: pages.bookmark(),
                at,
                read_to: read_to.map(|read_to| read_to.time),
                is_quiet,
            });
        }
        // A closed shard is read to its end.
        let has_caught_up = is_at_tip
            || (phase == ShardPhase::Open && read_to.is_some_and(|to| to.covers(self.began)));
        Ok((has_caught_up && self.shard.context.run.stop_when_caught_up)
            .then_some(ReadEnd::CaughtUp))
    }

    fn note_activity(
        &mut self,
        newest: Option<Timestamp>,
        is_at_tip: bool,
        confirmed_to: Option<Timestamp>,
    ) {
        self.repeats_silence &= newest.is_none();
        let mut activity = lock(&self.shard.activity);
        activity.confirmed_to = confirmed_to;
        activity.last_arrival = activity.last_arrival.max(newest.unwrap_or_default());
        activity.tip = is_at_tip.then_some(self.sieve.next);
    }

    /// Updates the size estimate and the failure tracker from a page.
    fn observe(&mut self, page: &Retrieved) {
        let records = page.records.len();
        let behind_ms = page.behind_ms;
        let bytes = page.size.total;
        let overflow = page.overflow.map(|rest| rest.first_record);
        tracing::debug!(records, bytes, overflow, behind_ms, "read a page");
        // An empty malformed reply says nothing about the next page's size.
        if records > 0 || page.phase != ShardPhase::Unclear {
            self.failures.has_read = true;
            self.behind_ms = behind_ms;
            self.share.saw(PageSize { records, bytes, overflow, limit: self.limit, behind_ms });
        }
        self.failures.observe(page);
    }

    /// Turns the records after `after` into entries for the lanes.
    fn entries(&mut self, records: Vec<Record>, after: Option<SequenceNumber>) -> Vec<Entry> {
        let index = self.sieve.next;
        let Sifted { entries, begins_at, left_out, outside } =
            self.sieve.sift(records, after.as_ref());
        if let Some(at) = begins_at {
            self.shard.lease.watermark().note_page_start(index, at);
        }
        if let Some(index) = left_out {
            self.shard.lease.watermark().stop_before(index);
        }
        self.shard.context.counters.outside_hash_range.add(outside);
        entries
    }
}

fn invocations(shard: &HeldShard) -> Option<Invocations> {
    let read = &shard.context.read;
    (shard.has_remote_handler() && read.filter.is_none() && !read.transactions.is_on())
        .then_some(Invocations { batch_size: read.batch_size, lanes: read.lanes.get() })
}
