//! The renewal task's part of a transaction: sends it between renewals, and advances the watermark (§exactly-once).
//!
//! A transaction stores a batch's writes with the checkpoint after it, on the condition that the row's counter is
//! unchanged. It is *settled* once its outcome is known. A renewal settles it too: that raises the counter, so no copy
//! can land later, and the row shows whether one did.

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use super::commit_slot::{CommitRequest, Committed};
use super::{ReleaseOrder, Renewer};
use crate::engine::timing::{WRITE_BACKOFF, WRITE_TIMEOUT};
use crate::lease::protocol::{self, Commit, CommitState};
use crate::lease::{CancelReason, Cancellation, RENEWAL_INTERVAL, StoreErrorKind, Writes};
use crate::util::backoff::Backoff;

/// A transaction whose outcome is unknown.
pub(crate) struct PendingCommit {
    request: CommitRequest,
    commit: Commit,
    backoff: Backoff,
    /// `None` if it is due at once.
    resend_at: Option<Instant>,
}

/// What the renewal task does after a request: wait for its next event, renew at once, or end the lease.
pub(super) enum AfterCommit {
    Wait,
    Renew,
    /// The worker has ordered the release, or has dropped its sender.
    EndLease(Result<(), oneshot::error::RecvError>),
}

impl Renewer {
    /// Completes when there is a transaction to send: the pending one, or else a new one whose turn has come.
    pub(super) async fn commit_due(&self) {
        match &self.pending {
            Some(PendingCommit { resend_at: Some(at), .. }) => sleep_until(*at).await,
            Some(_) => {}
            None => self.shard.lease.commits.ready().await,
        }
    }

    /// Makes the request once it has a time slice, unless the lease ends or must be renewed first. A lane on this thread
    /// has worked in slices already, which spreads its commits too.
    pub(super) async fn send_commit_in_slice(
        &mut self,
        renew_at: Instant,
        order: &mut ReleaseOrder,
    ) -> AfterCommit {
        let context = &self.shard.context;
        if !context.has_one_thread {
            tokio::select! {
                biased;
                _ = context.capacity.admit_work() => {}
                order = &mut *order => return AfterCommit::EndLease(order),
                () = sleep_until(renew_at) => return AfterCommit::Wait,
            }
        }
        self.send_commit(order).await
    }

    /// Makes one request for the pending or the next transaction. If that settles it, replies to the processor, which
    /// is the task that called the handler. Otherwise it stays in `self.pending`, for a resend or a renewal.
    async fn send_commit(&mut self, order: &mut ReleaseOrder) -> AfterCommit {
        let Some(mut pending) = self.pending.take().or_else(|| self.begin_commit()) else {
            return AfterCommit::Wait;
        };

        let store = &*self.shard.context.store;
        let held = &self.shard.lease;
        // The request may delay the next renewal by one timeout. That renewal can then still time out twice before the
        // fence.
        let limit = (RENEWAL_INTERVAL + WRITE_TIMEOUT).saturating_sub(held.renewed_at().elapsed());
        let limit = limit.min(held.until_fence());
        // Only the first request has a turn. A resend must not keep others waiting for an answer that may never come.
        let turn = pending.request.turn.take();
        if limit.is_zero() {
            self.pending = Some(pending);
            return AfterCommit::Renew;
        }

        // If a renewal has settled the transaction, this returns the outcome and sends nothing.
        let request = protocol::commit(store, &mut self.stored_lease, &mut pending.commit);
        let answer = tokio::select! {
            biased;
            answer = timeout(limit, request) => answer,
            // The release raises the counter, and so settles the transaction.
            order = order => return AfterCommit::EndLease(order),
        };
        drop(turn);

        let outcome = match answer {
            Ok(Ok(CommitState::Committed)) => {
                // Here and not in the processor, or the next renewal could store the earlier position.
                pending.request.apply_to(&mut held.watermark());
                Ok(())
            }
            Ok(Ok(CommitState::Cancelled(cancellation))) => Err(cancellation),
            Ok(Err(error)) if error.kind() != StoreErrorKind::Panicked => {
                tracing::debug!(%error, "resending a transaction whose outcome is unknown");
                pending.resend_at = Some(Instant::now() + pending.backoff.next());
                self.pending = Some(pending);
                return AfterCommit::Wait;
            }
            // The request was rejected, the store panicked, or the time is up. The renewal settles the transaction, and
            // the next call here reports the outcome.
            Ok(Ok(CommitState::NeedsRenewal) | Err(_)) | Err(_) => {
                self.pending = Some(PendingCommit { resend_at: None, ..pending });
                return AfterCommit::Renew;
            }
        };
        // Without a receiver the processor was cancelled, and the row has the result.
        let _ = pending.request.reply.send(outcome);
        AfterCommit::Wait
    }

    /// Builds the transaction for the processor's request; none may be pending. Returns `None` if the processor no
    /// longer waits for it. If it could apply records twice, cancels the request instead.
    fn begin_commit(&self) -> Option<PendingCommit> {
        let request = self.shard.lease.commits.take();
        let request = request.filter(|request| !request.reply.is_closed())?;

        // A copy, because the watermark itself may advance only once the transaction is committed.
        let mut after = self.shard.lease.watermark().clone();
        request.apply_to(&mut after);
        // A batch that is given up has no writes, only a receipt that records this.
        let (writes, receipt) = match &request.what {
            Committed::Writes(writes) => (writes.clone(), None),
            Committed::Receipt(receipt, _) => (Writes::new(), Some(receipt.clone())),
        };
        match Commit::new(&self.stored_lease, &request.batch, &after.owner_progress(), writes) {
            Ok(commit) => {
                let commit = commit.with_receipt(receipt);
                let backoff = Backoff::between(WRITE_BACKOFF);
                Some(PendingCommit { request, commit, backoff, resend_at: None })
            }
            Err(error) => {
                // `Unusable` blocks the shard without counting an attempt against the records.
                let cancellation = Cancellation::new(CancelReason::Unusable, error.to_string());
                let _ = request.reply.send(Err(cancellation));
                None
            }
        }
    }
}
