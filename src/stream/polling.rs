//! Reading by polling: `GetShardIterator`, and then `GetRecords` again and again.
//!
//! position: where a shard is opened; pace: when it is read again. Of a reply only those words are taken that make
//! sense (reply, closed); progress: whether the shard gets on; gaps: what is done where its position is gone.

mod closed;
mod gaps;
pub(super) mod pace;
mod position;
mod progress;
mod reply;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::{Instant, sleep_until};

use self::closed::Closed;
use self::pace::{Pace, PageFacts};
use self::position::PollPosition;
use self::progress::Headway;
use self::reply::{Continuation, Reply, Signs};
use super::bound::{Overflow, PageBound, PageBytes};
use super::gap::Gap;
use super::pages::{Consumer, Onward, Opening, Pages, Retrieved, Room, StreamFacts};
use super::tip::Tip;
use super::{KinesisApi, SourceError, SourceErrorKind, StreamName};
use crate::backoff::Backoff;
use crate::record::Record;
use crate::time::Timestamp;

/// The first and the longest wait between tries of a call that was throttled or got no answer.
const RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(3));

/// An iterator is good for 5 minutes. One that is nearly as old is not worth the memory for a page.
const OLD: Duration = Duration::from_secs(270);

/// Polls the shards of a stream in one run.
pub(super) struct Polling {
    api: Arc<dyn KinesisApi>,
    stream: Arc<StreamRun>,
}

/// What the readers of the stream's shards go by, and what they have found out together.
#[derive(Debug)]
struct StreamRun {
    name: StreamName,
    /// How long the run was going to last, if it has an end.
    lasts: Option<Duration>,
    pace: Pace,
    closed: Closed,
}

impl Polling {
    pub(super) fn new(
        api: Arc<dyn KinesisApi>,
        name: StreamName,
        pace: Pace,
        lasts: Option<Duration>,
    ) -> Self {
        Self { api, stream: Arc::new(StreamRun { name, lasts, pace, closed: Closed::default() }) }
    }
}

impl Consumer for Polling {
    fn open(&self, shard: &Arc<str>, from: Opening) -> Box<dyn Pages> {
        Box::new(Polled::new(self.api.clone(), self.stream.clone(), shard.clone(), from))
    }
}

/// A shard that is polled.
struct Polled {
    api: Arc<dyn KinesisApi>,
    stream: Arc<StreamRun>,
    shard: Arc<str>,
    known: Arc<dyn StreamFacts>,
    /// Whether a listing has shown it closed.
    is_closed: bool,
    iterator: Option<String>,
    /// Whether the iterator is one that an earlier run has left.
    is_resumed: bool,
    position: PollPosition,
    /// What lies between the position and the first record to come.
    gap: Option<Gap>,
    /// When it was found out last whether what was fetched is still there.
    looked: Instant,
    /// Up to when the replies show that the shard is read.
    tip: Tip,
    /// When a reply came without an iterator: the listing has to tell what it means.
    doubt: Option<Instant>,
    /// What such replies have said since the last new record.
    signs: Signs,
    progress: Headway,
    /// The shard is to be opened anew, as its lag does not fall: that was so much when the last page came.
    stands: Option<(u64, Timestamp)>,
    behind_ms: Option<u64>,
    /// Whether the last page had all that there was.
    at_tip: bool,
    /// When the last call was made that may have brought the iterator.
    called: Instant,
    /// The call that has no answer yet.
    asked: Option<(&'static str, Instant)>,
    /// When the next call may be made.
    due: Instant,
    /// The earliest time for another `GetRecords` within the shard's quota, whatever the last one returned.
    next_read: Instant,
    backoff: Backoff,
}

#[async_trait]
impl Pages for Polled {
    async fn next(&mut self, mut room: Room<'_>) -> Result<Retrieved, SourceError> {
        if let Some((behind_ms, now)) = self.stands.take() {
            self.open_anew(behind_ms, now);
        }
        let mut bound = None;
        loop {
            match self.step(&mut room, &mut bound).await {
                Ok(None) => {}
                Ok(Some(retrieved)) => return Ok(retrieved),
                Err(error) => self.mend(error)?,
            }
        }
    }

    fn bookmark(&self) -> Option<String> {
        self.iterator.clone()
    }

    fn unanswered(&self) -> Option<(&'static str, Instant)> {
        self.asked
    }

    fn is_stalled(&self) -> bool {
        self.progress.is_stalled()
    }
}

impl Polled {
    fn new(
        api: Arc<dyn KinesisApi>,
        stream: Arc<StreamRun>,
        shard: Arc<str>,
        from: Opening,
    ) -> Self {
        let (known, now) = (from.known, Instant::now());
        let gap = |done_at| Gap {
            after: from.after.clone(),
            done_at: Some(done_at),
            retention: known.retention(),
            is_refused: false,
        };
        Self {
            gap: from.past_retention.map(gap),
            progress: Headway::new(stream.lasts),
            api,
            stream,
            shard,
            known,
            is_closed: from.is_closed,
            is_resumed: from.bookmark.is_some(),
            iterator: from.bookmark,
            position: PollPosition::new(from.start, from.after, from.past_retention),
            looked: now,
            tip: Tip::default(),
            doubt: None,
            signs: Signs::default(),
            stands: None,
            behind_ms: None,
            at_tip: false,
            called: now,
            asked: None,
            due: now,
            next_read: now,
            backoff: Backoff::new(RETRY.0, RETRY.1),
        }
    }

    /// Does what is next, when it is due. Room for the page is requested once.
    async fn step(
        &mut self,
        room: &mut Room<'_>,
        bound: &mut Option<PageBound>,
    ) -> Result<Option<Retrieved>, SourceError> {
        sleep_until(self.due.max(self.next_read)).await;
        if let Some(since) = self.doubt {
            return self.judge(since).await;
        }
        self.ready().await?;
        let bound = match bound {
            Some(bound) => bound,
            None => bound.insert(room.as_mut().await),
        };
        // That may have taken long.
        self.ready().await?;
        self.fetch(bound).await
    }

    /// Sees that the iterator is good for a call.
    async fn ready(&mut self) -> Result<(), SourceError> {
        self.expect_a_gap();
        if self.called.elapsed() >= OLD {
            self.iterator = None;
        }
        if self.iterator.is_none() {
            self.open().await?;
        }
        Ok(())
    }

    async fn open(&mut self) -> Result<(), SourceError> {
        let start = match &self.gap {
            Some(gap) if !gap.is_refused => self.position.before_last(),
            _ => self.position.start(),
        };
        self.called = Instant::now();
        self.asked = Some(("GetShardIterator", self.called));
        let iterator = self.api.iterator(&self.stream.name, &self.shard, &start).await;
        self.asked = None;
        (self.iterator, self.tip) = (Some(iterator?), Tip::default());
        self.signs.leads_on();
        Ok(())
    }

    async fn fetch(&mut self, bound: &PageBound) -> Result<Option<Retrieved>, SourceError> {
        self.called = Instant::now();
        self.next_read = self.called + self.stream.pace.least_interval();
        self.asked = Some(("GetRecords", self.called));
        let iterator = self.iterator.as_deref().unwrap_or_default();
        let read = self.api.records_within(&self.stream.name, iterator, bound).await;
        self.asked = None;
        let read = read?;
        let at = self.known.now(read.page.server_time);
        let reply = Reply::new(read, iterator);
        self.is_resumed = false;
        if let Some(first_at) = reply.records.first().and_then(|record| record.arrived_at) {
            self.known.has_kept(first_at, at);
        }
        if self.has_looked_back(&reply.records) {
            self.due = self.called + self.stream.pace.call_interval();
            return Ok(None);
        }
        Ok(Some(self.take(reply, bound.limit, at)))
    }

    /// Takes of a reply what can be believed.
    fn take(&mut self, reply: Reply, limit: u32, at: Timestamp) -> Retrieved {
        let (behind_ms, odd) = (reply.behind_ms(), reply.odd());
        let Reply { records, onward, overflow, .. } = reply;
        let newest = records.last().map(|record| record.sequence.clone());
        let newest_at = records.last().and_then(|record| record.arrived_at);
        let (facts, size) = self.weigh(&records, limit, behind_ms, overflow);
        let goes_on = matches!(onward, Continuation::Iterator(_));
        // The last page of a closed shard ends it: what follows is in its children.
        let reported_ms = behind_ms.filter(|_| goes_on && records.is_empty());
        let read_to = match records.is_empty() {
            true => self.tip.found_nothing(reported_ms.map(Duration::from_millis), at),
            false => self.tip.found(newest_at),
        };
        self.drop_a_gap_that_is_none(at);
        // Nothing comes behind the end either, whatever its lag.
        let is_past = !records.is_empty() || onward == Continuation::Ended;
        let gap = self.gap.take_if(|gap| is_past || read_to.is_some_and(|to| gap.is_passed(to)));
        if !records.is_empty() || goes_on || onward == Continuation::Ended {
            self.behind_ms = behind_ms;
        }
        let stands = self.progress.saw(newest.as_ref(), behind_ms, Instant::now());
        self.stands = behind_ms.filter(|_| stands).map(|behind_ms| (behind_ms, at));
        let has_new = self.position.is_new(newest.as_ref());
        if has_new {
            self.backoff.reset();
            self.signs = Signs::default();
        }
        if let (true, Some(read_to)) = (records.is_empty(), read_to) {
            self.signs.goes_on(read_to.time);
        }
        self.due = self.stream.pace.due(self.called, facts);
        let more = ((goes_on && facts.has_more()) || facts.is_truncated).then_some(self.due);
        let onward = self.go_on(onward, records.is_empty(), has_new, reported_ms);
        let after = self.position.pass(newest, newest_at, read_to, at);
        Retrieved { records, size, overflow, after, gap, behind_ms, read_to, at, onward, more, odd }
    }

    /// What the page is like, from which follows when the next one is asked for; and what it takes in memory.
    fn weigh(
        &mut self,
        all: &[Record],
        limit: u32,
        behind_ms: Option<u64>,
        overflow: Option<Overflow>,
    ) -> (PageFacts, PageBytes) {
        // One walk over all of them: it is made for every page.
        let add = |(payload, memory): (usize, PageBytes), record: &Record| {
            (payload + record.data.len(), memory.with(record.size()))
        };
        let discarded = overflow.map_or(0, |overflow| overflow.bytes);
        let (bytes, memory) = all.iter().fold((discarded, PageBytes::default()), add);
        let newest = all.last().map(|record| &record.sequence);
        let (records, follows_tip) = (all.len(), self.at_tip);
        let repeats = records > 0 && !self.progress.is_new(newest);
        let is_truncated = overflow.is_some();
        let facts =
            PageFacts { records, bytes, limit, behind_ms, follows_tip, repeats, is_truncated };
        self.at_tip = facts.is_at_tip();
        (facts, memory)
    }

    /// Decides what is called next, and when, if not as soon as the pace allows.
    fn go_on(
        &mut self,
        next: Continuation,
        is_empty: bool,
        has_new: bool,
        reported_ms: Option<u64>,
    ) -> Onward {
        let used = self.iterator.take();
        match next {
            Continuation::Iterator(next) => {
                self.iterator = Some(next);
                self.signs.leads_on();
                self.backoff.reset();
                if !self.is_closed {
                    return Onward::Open;
                }
                if reported_ms == Some(0) {
                    // A closed shard is read to its end, and that is near.
                    self.due = self.called + self.stream.pace.call_interval();
                }
                Onward::Closed
            }
            Continuation::Ended => Onward::Ended,
            Continuation::Truncated => {
                // Without an iterator the shard is opened after the last record.
                self.iterator = used.filter(|_| is_empty);
                if self.is_closed { Onward::Closed } else { Onward::Open }
            }
            Continuation::Unknown => {
                self.iterator = used.filter(|_| !has_new && self.signs.may_lead_on());
                self.due = Instant::now();
                self.doubt = Some(self.due);
                Onward::Unclear
            }
            Continuation::Circle => {
                self.due = Instant::now() + self.backoff.next();
                Onward::Unclear
            }
        }
    }

    /// A reply came without an iterator. That is the end of a shard only if the shard is closed, and one
    /// such reply alone is none (see [`Signs`]).
    async fn judge(&mut self, since: Instant) -> Result<Option<Retrieved>, SourceError> {
        let listing = (&*self.api, &self.stream.name);
        let is_closed = self.stream.closed.has(&self.shard, since, listing).await?;
        self.doubt = None;
        self.is_closed |= is_closed;
        if is_closed && self.iterator.is_none() && self.signs.add() {
            return Ok(Some(self.nothing(Onward::Ended, None)));
        }
        // Of a closed shard an end is the likely answer, and its children wait.
        let wait = match is_closed && self.iterator.is_some() {
            true => self.stream.pace.call_interval(),
            false => self.backoff.next(),
        };
        self.due = Instant::now() + wait;
        let odd = "it has no next iterator, and the shard is open";
        Ok((!is_closed).then(|| self.nothing(Onward::Unclear, Some(odd))))
    }

    /// No page, but what was found out without one.
    fn nothing(&mut self, onward: Onward, odd: Option<&'static str>) -> Retrieved {
        Retrieved {
            records: Vec::new(),
            size: PageBytes::default(),
            overflow: None,
            after: None,
            gap: self.gap.take_if(|_| onward == Onward::Ended),
            behind_ms: self.behind_ms,
            read_to: None,
            at: self.known.now(None),
            onward,
            more: None,
            odd,
        }
    }

    /// Decides how to go on after an error, and when; it is returned if it is to be told.
    fn mend(&mut self, error: SourceError) -> Result<(), SourceError> {
        let wait = match error.kind() {
            SourceErrorKind::Throttled => {
                self.stream.pace.refused();
                self.backoff.next().max(self.stream.pace.call_interval())
            }
            SourceErrorKind::Unavailable => self.backoff.next(),
            // Expired before anything was read with it, twice in a row, would be the service's fault:
            // the backoff keeps that from becoming a storm.
            SourceErrorKind::ExpiredIterator => {
                self.iterator = None;
                if std::mem::take(&mut self.is_resumed) {
                    return Ok(());
                }
                self.backoff.next()
            }
            // Good or not, an iterator that another run has left is not needed.
            SourceErrorKind::Shard if self.is_resumed => {
                tracing::info!(%error, "not resumed");
                (self.iterator, self.is_resumed) = (None, false);
                return Ok(());
            }
            SourceErrorKind::InvalidPosition | SourceErrorKind::Trimmed => {
                return self.refused(error);
            }
            SourceErrorKind::Shard | SourceErrorKind::Stream => return Err(error),
        };
        self.due = Instant::now() + wait;
        Err(error)
    }
}

#[cfg(test)]
mod tests;
