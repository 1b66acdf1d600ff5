//! The keeper of one lease: it alone writes to the shard's row while the lease is held.
//!
//! It runs on a task of its own, so that no handler, however slow, starves a renewal. Its writes are
//! serialised; one that is given up (because the lease is to be handed back, or took too long) may
//! still land, which the counter in every condition makes harmless.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::tenure::Tenure;
use crate::backoff::Backoff;
use crate::counters::Counters;
use crate::engine::capacity::{Capacity, Permit};
use crate::error::problem::{Cause, Problem};
use crate::lease::{CLAIM_DURATION, Checkpoint, Claim, Edit, Standing};
use crate::lease::{FENCE_AFTER, Hold, Lease, LeaseStore, RENEWAL_INTERVAL};
use crate::lease::{Row, StoreError, StoreErrorKind};
use crate::time::{Moment, SharedClock};

/// The longest that one write may take before it is tried again.
const WRITE_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The first and the longest wait between tries of one write. Short: where a table refuses seven writes
/// of ten, some forty tries before the fence make a lost lease a matter of one in a million.
const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(150));

/// How often the fence is looked at between renewals.
const FENCE_LOOK: Duration = Duration::from_millis(500);

/// Renewals start together at multiples of this, which divides their interval. Only a lease's first one is early.
const RENEWAL_TICK: Duration = Duration::from_secs(1);

/// A claim that ends sooner than this is not worth an answer.
const ABOUT_TO_END: Duration = Duration::from_millis(200);

/// The keys that are parked in a row without that attribute.
static NONE: BTreeSet<String> = BTreeSet::new();

/// How a lease ended.
#[derive(Debug)]
pub(crate) struct LeaseEnd {
    pub(crate) fate: Fate,
    /// The checkpoint as the row last showed it to us.
    pub(crate) checkpoint: Option<String>,
    /// The row as last seen, where a refusal showed it.
    pub(crate) row: Option<Row>,
    /// What went wrong.
    pub(crate) error: Option<Problem>,
}

/// What became of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It was given back.
    Released,
    /// It passed to somebody else, or could not be renewed in time.
    Lost,
    /// Somebody has edited its row by hand: nothing of what was done is stored, and the shard is to be
    /// taken anew where the hand has put it.
    Edited,
    /// Its row was deleted.
    Gone,
    /// It is left to run out.
    Left,
}

/// What the worker tells its keeper in the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Store the last checkpoint and give the shard back.
    HandBack,
    /// Let the lease run out: something may still be at work on the shard.
    Abandon,
}

/// A claim that an owner's renewal has shown it.
#[derive(Debug)]
pub(crate) struct ClaimSeen {
    pub(crate) shard: Arc<str>,
    pub(crate) claim: Claim,
}

/// The keeper of one lease.
pub(crate) struct Keeper {
    pub(crate) store: Arc<dyn LeaseStore>,
    pub(crate) clock: SharedClock,
    pub(crate) tenure: Arc<Tenure>,
    pub(crate) lease: Lease,
    /// When to give up on a release: the run is over.
    pub(crate) end: CancellationToken,
    pub(crate) shard: Arc<str>,
    /// Cancelled when the shard is about to be given back.
    pub(crate) giving: CancellationToken,
    /// Told when a claim on the shard is to be removed.
    pub(crate) keep: Arc<Notify>,
    /// Who decides about claims.
    pub(crate) claims: mpsc::UnboundedSender<ClaimSeen>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) capacity: Capacity,
    /// The claim that the last renewal showed.
    pub(crate) claim: Option<Claim>,
}

/// Whatever ends a keeper, a panic too, ends the work on its shard: nobody else stops it at the fence.
struct WorkEnds(Arc<Tenure>);

impl Drop for WorkEnds {
    fn drop(&mut self) {
        self.0.lose();
    }
}

/// What became of a renewal.
enum Renewal {
    Applied,
    Ended(Box<LeaseEnd>),
    /// A hand has edited the row, which is this now.
    Edited(Box<Row>),
    Ordered(Order),
}

impl Keeper {
    /// Keeps the lease until `orders` says otherwise (or is dropped), or it is lost.
    pub(crate) async fn keep(mut self, mut orders: oneshot::Receiver<Order>) -> LeaseEnd {
        let _and_no_longer = WorkEnds(self.tenure.clone());
        let order = loop {
            // A suspended machine may have stopped the clock of the timers: the fence is looked at often.
            let ticks = self.capacity.ticks();
            let due = ticks.before(self.tenure.renewed_at() + RENEWAL_INTERVAL, RENEWAL_TICK);
            let look = ticks.before(Instant::now() + FENCE_LOOK, FENCE_LOOK);
            tokio::select! {
                biased;
                order = &mut orders => break order.unwrap_or(Order::Abandon),
                () = self.keep.notified() => self.lease.answer(Edit::Remove),
                () = self.tenure.write_asked() => self.carry_forward(),
                () = sleep_until(look.min(due)) => {
                    if look < due && !self.tenure.until_fence().is_zero() {
                        continue;
                    }
                    self.carry_forward();
                }
            }
            match self.renew(&mut orders).await {
                Renewal::Applied => {}
                Renewal::Ordered(order) => break order,
                Renewal::Ended(ending) => return *ending,
                Renewal::Edited(row) => return self.yields(row, orders).await,
            }
        };
        match order {
            Order::HandBack => self.hand_back().await,
            Order::Abandon => self.ending(Fate::Left, None, None),
        }
    }

    /// All work on the shard ends, and nothing of it is stored. This run, or another, takes the shard
    /// anew where the hand has put it; where this run takes no more, or the hand has ended the shard, the
    /// row is given back as it is once all work has ended.
    async fn yields(mut self, row: Box<Row>, orders: oneshot::Receiver<Order>) -> LeaseEnd {
        self.tenure.lose();
        let taken_anew = !row.is_finished() && !self.giving.is_cancelled();
        if taken_anew || orders.await != Ok(Order::HandBack) {
            return self.edited(row);
        }
        self.give_back_as_it_is(row).await
    }

    /// Renews once, trying again as long as the lease lasts.
    async fn renew(&mut self, orders: &mut oneshot::Receiver<Order>) -> Renewal {
        let mut backoff = Backoff::new(RETRY.0, RETRY.1);
        // A renewal is interrupted by an order only.
        let never = CancellationToken::new();
        let admitted = tokio::select! {
            biased;
            admitted = self.admitted(&never) => admitted,
            order = &mut *orders => return Renewal::Ordered(order.unwrap_or(Order::Abandon)),
        };
        let mut last_error = admitted.as_ref().err().cloned();
        // A try whose reply is lost may have been applied: each one writes the same, and the lease
        // counts from the first.
        let sent = Moment::now(&*self.clock);
        let (standing, asked) = self.tenure.standing();
        loop {
            let left = self.tenure.until_fence();
            if left.is_zero() {
                return Renewal::Ended(Box::new(self.fence(last_error)));
            }
            let write = self.store.renew(&mut self.lease, &standing);
            let result = tokio::select! {
                biased;
                order = &mut *orders => return Renewal::Ordered(order.unwrap_or(Order::Abandon)),
                result = timeout(left.min(WRITE_TIMEOUT), write) => result,
            };
            match result {
                Ok(Ok(Hold::Kept(row))) => {
                    self.tenure.renewed(sent);
                    self.tenure.wrote(asked);
                    if let Some(written) = &standing.parked {
                        self.tenure.row_parks(written, row.parked.as_ref().unwrap_or(&NONE));
                    }
                    self.counters.lags.saw(&self.shard, Some(&row), self.store.now());
                    tracing::debug!(
                        checkpoint = row.checkpoint.as_ref().map(|at| at.as_str()),
                        "renewed"
                    );
                    self.look_for_a_claim(&row);
                    return Renewal::Applied;
                }
                Ok(Ok(Hold::Lost(Some(row)))) if row.is_owned_by(self.lease.owner()) => {
                    return Renewal::Edited(row);
                }
                Ok(Ok(Hold::Lost(row))) => return Renewal::Ended(Box::new(self.lost(row))),
                // A row that makes no sense is not written to, and what a store's code was in the middle of
                // when it panicked nobody knows: it is not asked again for this shard.
                Ok(Err(error))
                    if matches!(error.kind(), StoreErrorKind::Row | StoreErrorKind::Panicked) =>
                {
                    self.tenure.lose();
                    let ending = self.ending(Fate::Left, None, Some(error.into()));
                    return Renewal::Ended(Box::new(ending));
                }
                Ok(Err(error)) => last_error = Some(error),
                Err(_) => last_error = Some(no_answer(&self.lease)),
            }
            tokio::select! {
                biased;
                order = &mut *orders => return Renewal::Ordered(order.unwrap_or(Order::Abandon)),
                () = sleep(backoff.next().min(self.tenure.until_fence())) => {}
            }
        }
    }

    /// Waits for a write's turn, but not beyond the fence or `end`. Its timeout starts afterwards.
    async fn admitted(&self, end: &CancellationToken) -> Result<Option<Permit>, StoreError> {
        tokio::select! {
            biased;
            permit = self.capacity.admit_lease_write() => return Ok(permit),
            () = sleep(self.tenure.until_fence()) => {}
            () = end.cancelled() => {}
        }
        let text = format!(
            "a write to {} was still queued behind those of other shards; raise MemorySize or MarginMs, or \
             lower LEASEHOLD_MAX_SHARDS",
            self.lease.key()
        );
        Err(StoreError::new(StoreErrorKind::Unavailable, text))
    }

    /// A claim is shown to an owner by the reply to its renewal.
    fn look_for_a_claim(&mut self, row: &Row) {
        let soon = self.store.now() + ABOUT_TO_END;
        let claim = row.live_claim(soon).filter(|claim| claim.by != *self.lease.owner());
        let is_new = claim.map(|claim| &claim.by) != self.claim.as_ref().map(|claim| &claim.by);
        self.claim = claim.cloned();
        if let Some(claim) = claim.filter(|_| is_new) {
            let seen = ClaimSeen { shard: self.shard.clone(), claim: claim.clone() };
            // Without anyone to decide, the run is over, and the shard is given back anyway.
            let _ = self.claims.send(seen);
        }
    }

    /// While a batch is finished for a claimant, its claim must not run out.
    fn carry_forward(&mut self) {
        if let Some(claim) = self.claim.as_ref().filter(|_| self.giving.is_cancelled()) {
            let until = self.store.now() + CLAIM_DURATION;
            self.lease.answer(Edit::Set(Claim { by: claim.by.clone(), until }));
        }
    }

    /// Writes the last checkpoint and gives the shard back, in one write. Whoever asks for it has
    /// ended all work on the shard.
    async fn hand_back(&mut self) -> LeaseEnd {
        let mut backoff = Backoff::new(RETRY.0, RETRY.1);
        let (mut last_error, mut is_unanswered) = (None, false);
        let end = self.end.clone();
        let _permit = match self.admitted(&end).await {
            Ok(permit) => permit,
            Err(error) if end.is_cancelled() => return self.unreleased(error),
            Err(error) => return self.fence(Some(error)),
        };
        let (standing, _) = self.tenure.standing();
        loop {
            let left = self.tenure.until_fence();
            if self.tenure.is_lost() || left.is_zero() {
                return self.fence(last_error);
            }
            let write = self.store.release(&mut self.lease, &standing);
            let result = tokio::select! {
                biased;
                result = timeout(left.min(WRITE_TIMEOUT), write) => Some(result),
                () = end.cancelled() => None,
            };
            let error = match result {
                Some(Ok(Ok(Hold::Kept(row)))) => {
                    self.counters.lags.saw(&self.shard, Some(&row), self.store.now());
                    return self.ending(Fate::Released, Some(*row), None);
                }
                Some(Ok(Ok(Hold::Lost(Some(row))))) if row.is_owned_by(self.lease.owner()) => {
                    return self.give_back_as_it_is(row).await;
                }
                // Its reply was lost, and the successor is there already.
                Some(Ok(Ok(Hold::Lost(row)))) if is_unanswered && self.may_have_released(&row) => {
                    return self.ending(Fate::Released, row.map(|row| *row), None);
                }
                Some(Ok(Ok(Hold::Lost(row)))) => return self.lost(row),
                Some(Ok(Err(error))) if !error.is_transient() => {
                    return self.ending(Fate::Left, None, Some(error.into()));
                }
                Some(Ok(Err(error))) => {
                    is_unanswered |= error.kind() != StoreErrorKind::Throttled;
                    error
                }
                Some(Err(_)) | None => {
                    is_unanswered = true;
                    no_answer(&self.lease)
                }
            };
            if end.is_cancelled() {
                return self.unreleased(error);
            }
            last_error = Some(error);
            tokio::select! {
                () = sleep(backoff.next()) => {}
                () = end.cancelled() => {}
            }
        }
    }

    /// The run ended before the release was applied.
    fn unreleased(&self, error: StoreError) -> LeaseEnd {
        let key = self.lease.key();
        let text = format!("the lease {key} could not be given back and runs out: {error}");
        self.ending(Fate::Left, None, Some(Problem::new(Cause::Store(error), text)))
    }

    fn may_have_released(&self, row: &Option<Box<Row>>) -> bool {
        row.as_ref().is_none_or(|row| self.lease.may_have_released(row))
    }

    /// Gives a row back that a hand has edited: its owner goes, and nothing else changes. It runs out if
    /// that fails, or if the hand is still at it.
    async fn give_back_as_it_is(&mut self, mut row: Box<Row>) -> LeaseEnd {
        let mut backoff = Backoff::new(RETRY.0, RETRY.1);
        let (end, nothing) = (self.end.clone(), Standing::default());
        self.lease.yields_to(&row);
        while !self.tenure.until_fence().is_zero() && !end.is_cancelled() {
            let left = self.tenure.until_fence().min(WRITE_TIMEOUT);
            let release = timeout(left, self.store.release(&mut self.lease, &nothing));
            let result = tokio::select! {
                biased;
                result = release => result,
                () = end.cancelled() => break,
            };
            match result {
                Ok(Ok(Hold::Kept(found))) => {
                    row = found;
                    break;
                }
                Ok(Ok(Hold::Lost(Some(found)))) => {
                    row = found;
                    if !row.is_owned_by(self.lease.owner()) {
                        break;
                    }
                    self.lease.yields_to(&row);
                }
                Ok(Ok(Hold::Lost(None))) => break,
                Ok(Err(error)) if !error.is_transient() => break,
                Ok(Err(_)) | Err(_) => {}
            }
            sleep(backoff.next()).await;
        }
        self.edited(row)
    }

    /// A hand has edited the row under this owner.
    fn edited(&self, row: Box<Row>) -> LeaseEnd {
        self.tenure.lose();
        let text = |checkpoint: Option<&Checkpoint>| match checkpoint {
            Some(checkpoint) => checkpoint.to_string(),
            None => "none".to_owned(),
        };
        let (key, stored) = (self.lease.key(), self.tenure.standing().0.checkpoint);
        let (stored, found) = (text(stored.as_ref()), text(row.checkpoint.as_ref()));
        tracing::warn!(
            done = stored,
            checkpoint = found,
            "the row was edited by hand while this run held it: what was done is not stored, and \
             reading goes on from the row's checkpoint"
        );
        let error = lost(format!(
            "the row {key} was edited by hand while this run held it: its checkpoint is {found} now, \
             and the shard is read on from there"
        ));
        LeaseEnd {
            fate: Fate::Edited,
            checkpoint: Some(found),
            row: Some(*row),
            error: Some(error),
        }
    }

    fn lost(&self, row: Option<Box<Row>>) -> LeaseEnd {
        self.tenure.lose();
        let key = self.lease.key();
        let Some(row) = row else {
            let error = lost(format!(
                "the row {key} was deleted from the lease table while this run held it: the run does \
                 not write it anew, and the next one begins the shard as if nobody had read it"
            ));
            return self.ending(Fate::Gone, None, Some(error));
        };
        let by = match &row.owner {
            Some(owner) => format!("{owner} holds it now"),
            None => "somebody released it".to_owned(),
        };
        let error = lost(format!("the lease {key} was lost: {by}"));
        self.ending(Fate::Lost, Some(*row), Some(error))
    }

    /// The lease could not be renewed in time: this owner stops by itself, before anybody else may
    /// take the shard.
    fn fence(&self, last_error: Option<StoreError>) -> LeaseEnd {
        self.tenure.lose();
        let reason = last_error.as_ref().map(ToString::to_string);
        let hint =
            self.capacity.overload_hint().map(|hint| format!("; {hint}")).unwrap_or_default();
        let text = format!(
            "the lease {} was given up: no renewal was applied for {} ms ({}){hint}",
            self.lease.key(),
            FENCE_AFTER.as_millis(),
            reason.as_deref().unwrap_or("the process was not running")
        );
        self.ending(Fate::Lost, None, Some(Problem::new(Cause::LeaseLost(last_error), text)))
    }

    fn ending(&self, fate: Fate, row: Option<Row>, error: Option<Problem>) -> LeaseEnd {
        let checkpoint = self.lease.checkpoint().map(ToString::to_string);
        LeaseEnd { fate, checkpoint, row, error }
    }
}

fn lost(text: String) -> Problem {
    Problem::new(Cause::LeaseLost(None), text)
}

fn no_answer(lease: &Lease) -> StoreError {
    let text = format!("the lease table did not answer a write to {} in time", lease.key());
    StoreError::new(StoreErrorKind::Unavailable, text)
}
