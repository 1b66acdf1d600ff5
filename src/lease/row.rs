//! Queries on decoded rows, and the progress that an owner stores.

use std::collections::BTreeSet;

use super::RETRY_AFTER_FAILURE;
use super::attributes::{EXPIRY, Progress, Row, StreamRow};
use super::claim::{Claim, LONGEST_CLAIM, ReleasePlan};
use super::ids::{Checkpoint, OwnerId};
use super::progress::{Resume, ShardFailure};
use super::value::{Attributes, MalformedAttribute};
use crate::record::position::BoundedRead;
use crate::time::Timestamp;

impl StreamRow {
    /// Whether the stream is paused: no run acquires a lease, and owners finish and return.
    pub fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Decodes a stream's own row. A missing row reads as empty.
    ///
    /// # Errors
    /// If an attribute is malformed.
    pub(crate) fn read(row: Option<&Attributes>) -> Result<Self, MalformedAttribute> {
        Ok(row.map(Self::decode).transpose()?.map(|(row, _)| row).unwrap_or_default())
    }
}

impl TryFrom<&Attributes> for Row {
    type Error = MalformedAttribute;

    fn try_from(row: &Attributes) -> Result<Self, MalformedAttribute> {
        Self::read(row).map(|(row, _)| row)
    }
}

impl Row {
    /// Decodes a shard's row. Also returns the first malformed attribute that was ignored.
    ///
    /// # Errors
    /// If an attribute that the lease depends on is malformed.
    pub(super) fn read(
        row: &Attributes,
    ) -> Result<(Self, Option<MalformedAttribute>), MalformedAttribute> {
        let (row, ignored) = Self::decode(row)?;
        if row.owner.is_some() && row.expiry.is_none() {
            return Err(MalformedAttribute::new(EXPIRY, "not there, though the row has an owner"));
        }
        Ok((row, ignored))
    }

    /// Whether `owner` holds the shard.
    pub fn is_owned_by(&self, owner: &OwnerId) -> bool {
        self.owner.as_ref() == Some(owner)
    }

    /// Whether the lease has an owner and has not expired at `now`.
    pub fn is_live(&self, now: Timestamp) -> bool {
        self.owner.is_some() && self.expiry.is_none_or(|expiry| expiry >= now)
    }

    /// Whether the shard is closed and all of its records are done.
    pub fn is_finished(&self) -> bool {
        self.checkpoint == Some(Checkpoint::ShardEnd)
    }

    /// The time up to which the row shows all records as done. It is the latest of the checkpointed record's arrival,
    /// the next record's arrival, and the time up to which a read found nothing after the checkpoint.
    pub fn done_to(&self) -> Option<Timestamp> {
        let resume = self.progress().resume.unwrap_or_default();
        self.passed_at().max(resume.empty_at).max(resume.waits_since)
    }

    /// When the record at the checkpoint arrived, if known for the current checkpoint.
    ///
    /// A manual edit, or a writer that knows only the four basic attributes, can move the checkpoint and leave a stale
    /// time. That is detected when `resume` or `attempts` belongs to another checkpoint.
    pub fn passed_at(&self) -> Option<Timestamp> {
        let is_of_another = |bound_to: Option<&Option<Checkpoint>>| {
            bound_to.is_some_and(|checkpoint| *checkpoint != self.checkpoint)
        };
        let has_moved = is_of_another(self.resume.as_ref().map(|resume| &resume.checkpoint))
            || is_of_another(self.attempts.as_ref().map(|attempts| &attempts.checkpoint));
        self.checkpoint_at.filter(|_| self.checkpoint.is_some() && !has_moved)
    }

    /// Whether leasehold has started the shard. Another service or a manual edit writes only a
    /// checkpoint.
    pub(crate) fn is_begun_by_us(&self) -> bool {
        self.checkpoint_at.or(self.since).is_some() || self.resume.is_some()
    }

    /// Whether an operator has reset the shard to a time, and no run has started it there yet.
    pub(crate) fn is_newly_reset(&self) -> bool {
        self.start_at.is_some() && self.checkpoint.is_none() && self.since.is_none()
    }

    /// Whether the shard has yet to inherit its parents' parked keys.
    pub(crate) fn inherits_parked(&self) -> bool {
        // A started shard has already stored its parked keys, and an operator may have released
        // them since.
        let is_begun = self.checkpoint.is_some() || self.since.is_some() || self.parked.is_some();
        // During a replay its parents may have parked more keys.
        !is_begun || self.is_newly_reset()
    }

    /// Whether the shard's part of this bounded read is done.
    pub(crate) fn is_read_to_bound(&self, bounds: BoundedRead) -> bool {
        self.read_so_far(bounds).is_some()
    }

    /// Whether the shard's part of this bounded read is done, and its children may hold more of it.
    pub(crate) fn is_read_and_goes_on(&self, bounds: BoundedRead) -> bool {
        self.read_so_far(bounds).is_some_and(|resume| resume.goes_on)
    }

    /// The stored result of an earlier bounded read that covers this one. Without a checkpoint,
    /// both must have the same start, because an earlier start may find more records.
    fn read_so_far(&self, bounds: BoundedRead) -> Option<Resume> {
        let resume = self.progress().resume?;
        let is_same = self.checkpoint.is_some() || resume.read_from == bounds.start_at.time();
        (is_same && resume.read_until? >= bounds.until).then_some(resume)
    }

    /// The claim on the shard, unless it has expired at `now`. A claim that expires implausibly far ahead is ignored:
    /// it comes from a skewed clock, and would block all other claims.
    pub fn live_claim(&self, now: Timestamp) -> Option<&Claim> {
        self.claim.as_ref().filter(|claim| (now..=now + LONGEST_CLAIM).contains(&claim.until))
    }

    /// The current owner's release plan. An earlier owner's plan is ignored.
    pub fn announcement(&self) -> Option<&ReleasePlan> {
        self.release.as_ref().filter(|plan| self.is_owned_by(&plan.owner))
    }

    /// The last owner's failure, if the shard has not been retried since. `None` if the checkpoint has moved, or if the
    /// shard has an owner, even one that does not know this attribute.
    pub fn failed_with(&self) -> Option<&ShardFailure> {
        let failure = self.failure.as_ref().filter(|failure| failure.checkpoint == self.checkpoint);
        failure.filter(|_| self.owner.is_none()).map(|failure| &failure.value)
    }

    /// The time until which the shard is skipped after a recent failure. A time implausibly far ahead comes from a
    /// skewed clock, and is ignored.
    pub fn rests_until(&self, now: Timestamp) -> Option<Timestamp> {
        let again_at = self.failed_with()?.again_at;
        (now < again_at && again_at <= now + 2 * RETRY_AFTER_FAILURE).then_some(again_at)
    }
}

/// An owner's progress on a shard, which it stores with its renewals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnerProgress {
    /// The checkpoint. `None` leaves the stored value unchanged.
    pub checkpoint: Option<Checkpoint>,
    /// When the record at the checkpoint arrived, if known.
    pub checkpoint_at: Option<Timestamp>,
    /// The time at which the shard was opened, if this owner opened it by time. `None` leaves the stored value
    /// unchanged.
    pub since: Option<Timestamp>,
    /// Progress beyond the checkpoint. `None` leaves the stored values unchanged.
    pub progress: Option<Progress>,
    /// The parked partition keys. `None` leaves the stored keys unchanged.
    pub parked: Option<BTreeSet<String>>,
    /// The shard's failure, if any. The next acquisition removes it.
    pub failure: Option<ShardFailure>,
}

/// §taken-when-free: an acquire succeeds if the row has no owner, if the owner is this one, or if the lease
/// has expired. A row with an owner and no expiry never expires.
pub(crate) fn can_take(row: Option<&Row>, owner: &OwnerId, now: Timestamp) -> bool {
    row.is_none_or(|row| row.is_owned_by(owner) || !row.is_live(now))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::lease::{Acquire, AtCheckpoint, Attempts, LeaseKey, LeaseStore, MemoryLeaseStore};
    use crate::time::TestClock;

    /// §bound-to-the-checkpoint
    #[test]
    fn progress_of_another_checkpoint_is_ignored() {
        let attempts = |checkpoint: Option<&str>| {
            let checkpoint = checkpoint.map(|text| text.parse().unwrap());
            Some(AtCheckpoint { checkpoint, value: Attempts { tries: 2, ..Attempts::default() } })
        };
        let mut row = Row { attempts: attempts(None), ..Row::default() };
        assert_eq!(row.progress().attempts.map(|attempts| attempts.tries), Some(2));
        row.checkpoint = Some("7".parse().unwrap());
        assert_eq!(row.progress(), Progress::default(), "another writer stored a checkpoint");
        row.attempts = attempts(Some("7"));
        assert_eq!(row.progress().attempts.map(|attempts| attempts.tries), Some(2));
    }

    #[test]
    fn a_row_with_an_owner_and_no_expiry_is_never_free() {
        let me = OwnerId::from("me");
        let other = OwnerId::from("other");
        let now = Timestamp::from_secs(100);
        let mut row = Row { owner: Some(other), ..Row::default() };
        assert!(!can_take(Some(&row), &me, now));
        row.expiry = Some(Timestamp::from_secs(99));
        assert!(can_take(Some(&row), &me, now));
    }

    const NOW: Timestamp = Timestamp::from_secs(1_000);

    fn failed(again_at: Timestamp) -> Row {
        let value = ShardFailure { why: "no good".to_owned(), again_at };
        let failure = Some(AtCheckpoint { checkpoint: None, value });
        Row { failure, ..Row::default() }
    }

    #[test]
    fn failed_shard_is_skipped_until_its_retry() {
        let again_at = NOW + RETRY_AFTER_FAILURE;
        let row = failed(again_at);
        assert_eq!(row.rests_until(NOW), Some(again_at));
        assert_eq!(row.rests_until(again_at), None, "it is due");
        assert!(row.failed_with().is_some(), "and has failed all the same");
    }

    /// Caused by an owner that does not know `failure`, by an operator, or by a skewed clock.
    #[test]
    fn failure_is_ignored_if_owned_moved_or_implausible() {
        let row = failed(NOW + RETRY_AFTER_FAILURE);
        let held = Row { owner: Some("foreign".into()), ..row.clone() };
        let moved = Row { checkpoint: Some("7".parse().unwrap()), ..row };
        for row in [held, moved] {
            assert_eq!((row.rests_until(NOW), row.failed_with()), (None, None), "{row:?}");
        }
        assert_eq!(failed(NOW + 3 * RETRY_AFTER_FAILURE).rests_until(NOW), None);
    }

    /// If several runs saw the shard free, only one attempts it, however quickly it fails.
    #[tokio::test]
    async fn acquisition_is_not_retried_after_another_run_fails() {
        let store = MemoryLeaseStore::with_clock(TestClock::starting_at(NOW));
        let key = LeaseKey::shard(None, "orders", "0");
        let first = store.acquire(&key, &"first".into(), None, None).await.unwrap();
        let Acquire::Taken(mut taken) = first else { panic!("{first:?}") };
        let failure =
            ShardFailure { why: "no good".to_owned(), again_at: NOW + RETRY_AFTER_FAILURE };
        let owner_progress =
            OwnerProgress { failure: Some(failure.clone()), ..OwnerProgress::default() };
        store.release(&mut taken.lease, &owner_progress).await.unwrap();

        let second = store.acquire(&key, &"second".into(), None, None).await.unwrap();
        let Acquire::Held(Some(row)) = second else { panic!("{second:?}") };
        assert_eq!(row.failed_with(), Some(&failure));
        let seen = store.acquire(&key, &"second".into(), Some(&row), None).await.unwrap();
        assert_matches!(seen, Acquire::Taken(_), "a run that saw the failure may retry");
    }
}
