//! What follows an expired lease is suspected (§counted-ahead), and not for ever.

use std::iter::repeat;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::DropGuard;

use super::work::{Tries, Work};
use super::{ProcessEnd, Processor};
use crate::engine::processor::call::place;
use crate::engine::suspects::{LONGEST, Suspect, Turn};
use crate::error::problem::{Cause, Problem};
use crate::handler::HandlerError;
use crate::lease::{Attempts, LEASE_DURATION};
use crate::time::{SCHEDULED, with_reminders};

/// A wait for others' calls is told of after each so long.
const LONG: Duration = Duration::from_secs(60);

/// For so long the records are held back at first that have killed two processes.
const QUARANTINE: Duration = Duration::from_secs(15);

/// The earlier owner of a shard may have died of a record, somewhere behind its last renewal. Batches
/// are counted, and what is done is stored, before the first, second, third, fifth, ninth … of them is
/// handled: so a few deaths lead to the batch that causes them, at the cost of a few writes.
#[derive(Debug)]
pub(crate) struct Foresight {
    handled: u64,
    next: u64,
    /// When the shard was taken.
    since: Instant,
    /// When the first of them began.
    began: Option<Instant>,
    /// In how many lanes the earlier owner may have worked.
    lanes: u32,
    /// Dropped, it lets the other lanes begin.
    _until_over: DropGuard,
    /// Where the first call is to be alone, others wait for it.
    first: Option<Suspect>,
}

impl Foresight {
    /// All goes through one lane of so many until `alone` is dropped.
    pub(crate) fn new(lanes: usize, alone: DropGuard, first: Option<Suspect>) -> Self {
        let lanes = u32::try_from(lanes).unwrap_or(u32::MAX);
        let (since, began) = (Instant::now(), None);
        Self { handled: 0, next: 0, since, began, lanes, _until_over: alone, first }
    }

    /// Nothing was handled for so long, as others had their turns.
    fn has_waited(&mut self, time: Duration) {
        self.began = self.began.map(|began| began + time);
    }

    /// Whether what comes now has come long after the earlier owner had died.
    fn is_late(&self) -> bool {
        self.since.elapsed() >= SCHEDULED
    }

    /// The first of them comes, whatever becomes of it.
    pub(super) fn begin(&mut self) {
        self.began.get_or_insert_with(Instant::now);
    }

    /// Whether the next batch is to be counted ahead.
    fn is_due(&mut self) -> bool {
        let is_due = self.handled == self.next;
        if is_due {
            self.next = (2 * self.next).max(1);
        }
        self.handled += 1;
        is_due
    }

    /// The next batch is to be counted too.
    pub(super) fn look_again(&mut self) {
        self.next = self.handled;
    }

    /// Whether the earlier owner can hardly have come further than this: what it did behind its last renewal,
    /// in less than a lease, and the calls that it died in, the longest of which took so long here. What its
    /// lanes did at once is done here one after the other.
    pub(super) fn is_over(&self, longest: Duration) -> bool {
        let time = (LEASE_DURATION + longest).saturating_mul(self.lanes).min(SCHEDULED);
        self.began.is_some_and(|began| began.elapsed() >= time)
    }
}

impl Processor {
    /// Waits until the next call may begin, and counts it ahead, if that is due.
    pub(super) async fn foresee(
        &mut self,
        work: &mut Work,
        before: Attempts,
    ) -> Result<Tries, ProcessEnd> {
        let mut tries = Tries { before, uncounted: None, turn: None };
        // No handler gets what is broken.
        if work.broken().is_some() {
            return Ok(tries);
        }
        self.foresight.take_if(|foresight| foresight.is_late());
        if self.foresight.is_some() {
            self.hold_back(work, before).await?;
            // What kills the process is among those that it handles together.
            work.cut(u32::try_from(work.together(&*self.context.handler)).ok());
        }
        let is_due = self.foresight.as_mut().is_some_and(Foresight::is_due);
        let begins = is_due.then(|| self.policy().begins(before, work.records().len()));
        // It may be given up for the next death. Without a limit one time alone is enough to find what kills.
        let may_be_last = self.policy().retries.is_some() || before.unended < 2;
        let is_alone = is_due && may_be_last && self.policy().may_have_killed(before);
        let turn = tries.turn.insert(self.turn(is_alone).await?);
        // Beside one that does not end, none is counted again.
        let is_counted = !is_alone || turn.is_alone;
        if let Some(begins) = begins.filter(|_| is_counted) {
            let end = work.end();
            work.cut(begins.size);
            self.tried(work, begins);
            if let Err(end) = self.store().await {
                self.tried(work, before);
                return Err(end);
            }
            tries.uncounted = Some((before, end));
            if begins.all() == before.all() {
                // It was bisected instead: that stands.
                tries.before = begins;
            }
        }
        // The process may have been frozen while somebody was waited for.
        if self.tenure.may_work() {
            return Ok(tries);
        }
        self.tried(work, before);
        Err(self.unwanted())
    }

    /// What has killed more than one process is held back for a while, longer each time: the other shards get on.
    async fn hold_back(&mut self, work: &Work, before: Attempts) -> Result<(), ProcessEnd> {
        let is_first = self.foresight.as_ref().is_some_and(|foresight| foresight.handled == 0);
        let Some(again) = before.unended.checked_sub(2).filter(|_| is_first) else { return Ok(()) };
        if self.context.run.seed.is_multiple_of(4) {
            // Some run has time enough for it, and for what it waits for.
            return Ok(());
        }
        let takes = self.context.handler.time().unwrap_or_default();
        let left = |cancel_at: Instant| {
            cancel_at.saturating_duration_since(Instant::now()).saturating_sub(takes)
        };
        let longest = self.context.run.cancel_at.map_or(LONGEST, |at| LONGEST.min(left(at) / 2));
        let wait = QUARANTINE.saturating_mul(1 << again.min(10)).min(longest);
        let text = format!(
            "{} processes in a row have ended, or lost the lease, with {} of {} at work: the handler gets them after {} s, \
             as the other shards are to get on; see what it dies of, or set LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS and \
             LEASEHOLD_ON_FAILURE",
            before.unended,
            place(work.records()),
            self.shard,
            wait.as_secs()
        );
        tracing::error!(problem = text);
        self.has_come();
        let error = HandlerError::new(text.clone());
        self.wait(wait, &Problem::new(Cause::Handler(error), text)).await
    }

    /// Waits until a call may begin. One that `is_alone` has no other beside it, unless there is one that does not end.
    async fn turn(&mut self, is_alone: bool) -> Result<Turn, ProcessEnd> {
        let (asked, suspects) = (Instant::now(), self.context.suspects.clone());
        let remind = |_| tracing::warn!("still waiting for calls that the process may die of");
        let alone = match is_alone {
            true => {
                self.unless_over(with_reminders(suspects.alone(), repeat(LONG), remind)).await?
            }
            false => None,
        };
        if alone.is_none() {
            // Nobody waits for itself.
            self.has_come();
        }
        let turn = match alone {
            None => {
                let patience =
                    self.context.run.total.map_or(LONGEST, |total| LONGEST.min(total / 4));
                let turn = with_reminders(suspects.turn(patience), repeat(LONG), remind);
                self.unless_over(turn).await?
            }
            Some(alone) => alone.turn(),
        };
        self.foresight.iter_mut().for_each(|foresight| foresight.has_waited(asked.elapsed()));
        Ok(turn)
    }

    /// What has to be done if a call lasts for too long that is the only one: it is counted no more, as others begin.
    pub(super) fn unsaid(&self, work: &Work, tries: &Tries) -> impl Future<Output = ()> + use<> {
        let is_alone = tries.turn.as_ref().is_some_and(|turn| turn.is_alone);
        let uncounted = tries.uncounted.filter(|_| is_alone);
        let before = uncounted.map(|(before, _)| self.in_lanes(before, work.is_apart));
        let (tenure, said) = (self.tenure.clone(), work.index().zip(before));
        async move {
            let Some((index, before)) = said else { return };
            // Not by another task: it stays counted if the call blocks its thread.
            sleep(LONGEST).await;
            tenure.tried(index, Attempts { unended: 0, ..before });
            tenure.stored().await;
        }
    }

    /// What was to come first has come, or does not.
    pub(super) fn has_come(&mut self) {
        self.foresight.iter_mut().for_each(|foresight| foresight.first = None);
    }

    /// The call has ended, and what it has come to is noted. Where its records would be given up if the process died
    /// of the next one, where that is likely, or where the call `was_in_vain`, that is stored first.
    pub(super) async fn settle(&mut self, turn: Option<Turn>, was_in_vain: bool) {
        if was_in_vain || (turn.is_some() && self.context.suspects.are_shut_out()) {
            // If the work on the shard is over, it is stored with its release.
            let _ = self.store().await;
        }
        self.has_come();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;
    use tokio_util::sync::CancellationToken;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn suspicion_ends_when_the_work_of_all_lanes_is_done_in_one() {
        let secs = Duration::from_secs;
        for (lanes, call, expected) in [(1, 0, 10), (10, 2, 120), (10, 600, 900)] {
            let mut foresight = Foresight::new(lanes, CancellationToken::new().drop_guard(), None);
            advance(secs(1_000)).await;
            assert!(!foresight.is_over(secs(call)), "nothing was handled yet");
            foresight.begin();
            advance(secs(expected - 1)).await;
            assert!(!foresight.is_over(secs(call)));
            advance(secs(1)).await;
            assert!(foresight.is_over(secs(call)), "{lanes} lanes, calls of {call} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_comes_long_after_the_take_is_not_suspected() {
        let foresight = Foresight::new(1, CancellationToken::new().drop_guard(), None);
        advance(SCHEDULED).await;
        assert!(foresight.is_late());
    }
}
