//! One shard's row as a run last saw it, and what the run has to do with the shard.

use std::time::Duration;

use crate::error::problem::Problem;
use crate::lease::{FAILED_AGAIN, OwnerId, ReleasePlan, Row, ShardFailure};
use crate::time::{SCHEDULED, Timestamp};

/// An announced release that is overdue by this much no longer counts as announced.
const OVERDUE: Duration = Duration::from_secs(5);

/// A row that could not be read is looked at again after as long as it has been so, within these bounds.
const UNREAD_AGAIN: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

/// A shard that was given to a claimant is not claimed back for this long.
const NOT_BACK_FOR: Duration = Duration::from_secs(300);

/// A shard whose row somebody has deleted under this run is left alone for this long, or until it has a row.
const WITHOUT_A_ROW: Duration = SCHEDULED;

/// What this run has to do with a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Involvement {
    /// Nothing.
    #[default]
    No,
    /// A take is under way.
    Taking,
    /// A claim is under way.
    Claiming,
    /// It holds the lease.
    Held,
    /// It holds the lease, and finishes a batch for this claimant.
    Giving(OwnerId),
}

/// Looks in a row that could not read a shard's row.
#[derive(Clone, Debug)]
pub(crate) struct Unread {
    /// When the first of them was answered, and the last.
    since: Timestamp,
    last: Timestamp,
    /// Why the last one could not.
    pub(crate) why: Problem,
}

impl Unread {
    /// For how long they are known to have failed: nobody has looked since the last one.
    pub(crate) fn lasts(&self) -> Duration {
        self.last.since(self.since)
    }

    fn again_at(&self) -> Timestamp {
        self.last + self.lasts().clamp(UNREAD_AGAIN.0, UNREAD_AGAIN.1)
    }
}

/// A shard's row as last seen, and what this run has to do with it.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// What the last look that could read the row showed, and when it was sent; `None`: nothing, or it is
    /// outdated.
    seen: Option<(Timestamp, Option<Row>)>,
    /// Since when it has been seen free.
    pub(super) free_since: Option<Timestamp>,
    /// The expiry first seen of a live lease that announces nothing.
    pub(super) foreign_expiry: Option<Timestamp>,
    /// The last look could not read the row: what is in it now is not known, not even that there is none.
    pub(crate) unread: Option<Unread>,
    /// Not to be taken before this: this run's last attempt failed.
    pub(crate) retry_at: Option<Timestamp>,
    /// Not to be taken again by this run: it is caught up, or has lost its row.
    pub(crate) barred: bool,
    /// When it lost the row that somebody has deleted: barred for that.
    lost_its_row: Option<Timestamp>,
    /// When this run has given it to a claimant: it does not claim it back for a while.
    pub(crate) given_at: Option<Timestamp>,
    /// When it was last known to be held, by this run or another. For the metrics alone.
    pub(crate) held_at: Option<Timestamp>,
    pub(crate) ours: Involvement,
    /// The take that is under way, or that got no answer, is from an owner whose lease had run out. If it
    /// was applied unseen, the row shows this run, and no longer that.
    pub(crate) from_expired: bool,
}

impl View {
    /// A look that was sent at `at` showed this row.
    pub(crate) fn saw(&mut self, at: Timestamp, row: Option<Row>, me: &OwnerId) {
        let is_over = |lost: Timestamp| at >= lost + WITHOUT_A_ROW || (row.is_some() && at > lost);
        if self.lost_its_row.is_some_and(is_over) {
            (self.barred, self.lost_its_row) = (false, None);
        }
        let live = row.as_ref().filter(|row| row.is_live(at) && !row.is_owned_by(me));
        match live {
            None => {
                self.free_since.get_or_insert(at);
                self.foreign_expiry = None;
            }
            Some(row) => {
                self.free_since = None;
                self.held_at = Some(at);
                // An announcement that is past its time says nothing either.
                let in_time =
                    |plan: &ReleasePlan| plan.at.is_none_or(|release| at < release + OVERDUE);
                if row.announcement().is_some_and(in_time) {
                    self.foreign_expiry = None;
                } else {
                    self.foreign_expiry = self.foreign_expiry.or(row.expiry);
                }
            }
        }
        (self.seen, self.unread) = (Some((at, row)), None);
    }

    /// A look could not read the row, as was answered now. What was seen before is as true as it was: a shard
    /// that is being taken begins by it.
    pub(crate) fn is_unread(&mut self, why: Problem, now: Timestamp) {
        let since = self.unread.as_ref().map_or(now, |unread| unread.since);
        self.unread = Some(Unread { since, last: now, why });
    }

    /// What the last look showed, and when it was sent, if it could read the row.
    pub(super) fn last_look(&self) -> Option<&(Timestamp, Option<Row>)> {
        self.seen.as_ref().filter(|_| self.unread.is_none())
    }

    /// When a row is to be looked at of which nothing is known, where that is not at once.
    pub(super) fn look_at(&self) -> Option<Timestamp> {
        self.unread.as_ref().map(Unread::again_at).or(self.retry_at)
    }

    /// Somebody has deleted the row while this run held it.
    pub(crate) fn has_lost_its_row(&mut self, now: Timestamp) {
        (self.barred, self.lost_its_row) = (true, Some(now));
    }

    /// What is left of it where the stream is read anew: something may still be at work on the shard.
    pub(crate) fn anew(self) -> Self {
        let is_held = matches!(self.ours, Involvement::Held | Involvement::Giving(_));
        let ours = if is_held { Involvement::Held } else { Involvement::No };
        Self { ours, from_expired: self.from_expired, ..Self::default() }
    }

    /// Whether this run would take the shard if its owner gave it, and has not given it away lately itself.
    pub(super) fn may_be_asked_for(&self, now: Timestamp) -> bool {
        let was_given = self.given_at.is_some_and(|at| now < at + NOT_BACK_FOR);
        !was_given && !self.barred && self.again_at(now).is_none()
    }

    /// Whether the last look has shown the row.
    pub(crate) fn is_known(&self) -> bool {
        self.last_look().is_some()
    }

    /// When the shard is tried again, where that is not now: the last try has failed, be it this run's or,
    /// as the row tells, another's.
    pub(super) fn again_at(&self, now: Timestamp) -> Option<Timestamp> {
        let rests_until = self.row().and_then(|row| row.rests_until(now));
        self.retry_at.max(rests_until).filter(|at| *at > now)
    }

    /// What somebody has failed with on the shard, if nobody has tried it since. An older look does not tell:
    /// the shard was due by then, and a run that holds all it may looks at nothing.
    pub(crate) fn failed_with(&self, now: Timestamp) -> Option<&ShardFailure> {
        let (at, row) = self.seen.as_ref()?;
        row.as_ref()?.failed_with().filter(|_| now <= *at + FAILED_AGAIN)
    }

    /// Whether it is worth a read: not right after one that failed.
    pub(crate) fn may_be_read(&self, now: Timestamp) -> bool {
        self.unread.as_ref().is_none_or(|unread| unread.again_at() <= now)
    }

    /// What was seen is outdated.
    pub(crate) fn forget(&mut self) {
        (self.seen, self.free_since, self.unread) = (None, None, None);
    }

    /// Whether somebody is at work on the shard, as far as is known: this run too.
    pub(crate) fn is_read(&self) -> bool {
        // As of that look: one that was made before the expiry is no proof that it was not renewed.
        let is_live =
            |(at, row): &(Timestamp, Option<Row>)| row.as_ref().is_some_and(|row| row.is_live(*at));
        !matches!(self.ours, Involvement::No | Involvement::Claiming)
            || self.seen.as_ref().is_some_and(is_live)
    }

    /// A take of the row as last seen is sent.
    pub(crate) fn takes(&mut self, me: &OwnerId) {
        self.ours = Involvement::Taking;
        let owner = self.row().and_then(|row| row.owner.as_ref());
        self.from_expired = owner.is_some_and(|owner| owner != me || self.from_expired);
    }

    /// The row as last seen.
    pub(crate) fn row(&self) -> Option<&Row> {
        self.seen.as_ref().and_then(|(_, row)| row.as_ref())
    }
}
