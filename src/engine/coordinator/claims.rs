//! Sends this run's claims, and collects those of other runs (§claims-never-force, §scan-before-answer).
//!
//! The owner's renewal task finds a claim in the row and reports it to its coordinator, which grants it by releasing
//! the lease, or denies it.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument;

use super::acquire::catch_store_panic;
use super::plan::Denials;
use super::shard::Ownership;
use super::table::ShardTable;
use crate::engine::context::Context;
use crate::engine::renewal::ClaimSeen;
use crate::engine::timing::OWNER_ALIVE;
use crate::lease::protocol::claim;
use crate::lease::{CLAIM_DURATION, Claim, OwnerId, Row};
use crate::report::problem::Problem;
use crate::time::Timestamp;

pub(super) enum ClaimEvent {
    /// The write of a claim, sent `at` that time, has returned whether it is in place, and the row.
    Written {
        shard: Arc<str>,
        holder: OwnerId,
        at: Timestamp,
        result: Box<Result<(bool, Option<Row>), Problem>>,
    },
    /// Another run claims one of this run's shards.
    Received(ClaimSeen),
}

pub(super) struct Claims {
    writes: JoinSet<ClaimEvent>,
    /// This run's pending claims, and the owners that denied earlier ones, which it does not ask again for a while.
    pub(super) denials: Denials,
    sender: UnboundedSender<ClaimSeen>,
    receiver: UnboundedReceiver<ClaimSeen>,
    unanswered: Vec<ClaimSeen>,
    /// When each other owner or claimant was last seen. Recent ones count when the shards are divided among runs.
    owners: BTreeMap<OwnerId, Instant>,
    /// When a claim was last made, received or completed. The rows are scanned more often for a while after that.
    pub(super) active_at: Instant,
}

impl Claims {
    pub(super) fn new() -> Self {
        let (sender, receiver) = unbounded_channel();
        Self {
            writes: JoinSet::new(),
            denials: Denials::default(),
            sender,
            receiver,
            unanswered: Vec::new(),
            owners: BTreeMap::new(),
            active_at: Instant::now(),
        }
    }

    pub(super) fn sender(&self) -> UnboundedSender<ClaimSeen> {
        self.sender.clone()
    }

    pub(super) fn note_activity(&mut self) {
        self.active_at = Instant::now();
    }

    /// Notes that these owners are alive, and forgets those not seen for a while.
    pub(super) fn note_owners<'a>(&mut self, owners: impl IntoIterator<Item = &'a OwnerId>) {
        self.owners.retain(|_, seen| seen.elapsed() < OWNER_ALIVE);
        self.owners.extend(owners.into_iter().map(|owner| (owner.clone(), Instant::now())));
    }

    pub(super) fn live_owners(&self) -> impl Iterator<Item = &OwnerId> {
        self.owners.iter().filter(|(_, seen)| seen.elapsed() < OWNER_ALIVE).map(|(owner, _)| owner)
    }

    pub(super) fn has_unanswered(&self) -> bool {
        !self.unanswered.is_empty()
    }

    pub(super) fn take_unanswered(&mut self) -> Vec<ClaimSeen> {
        std::mem::take(&mut self.unanswered)
    }

    /// Notes which of this run's claims the rows show as granted or denied.
    pub(super) fn read_answers(&mut self, context: &Context, shards: &ShardTable) {
        self.denials.resolve_claims(&context.owner, context.store.now(), |shard| shards.get(shard));
    }

    /// Starts a task that writes a claim on a shard, if `holder` still owns it and no other claim is live. The task
    /// ends in a [`ClaimEvent::Written`]. Until then, `Claiming` makes plans count the shard as this run's.
    pub(super) fn send(
        &mut self,
        context: &Arc<Context>,
        shards: &mut ShardTable,
        shard: Arc<str>,
        holder: OwnerId,
    ) {
        self.note_activity();
        shards.state_mut(&shard).ownership = Ownership::Claiming;

        let context = context.clone();
        let writing = async move {
            // Under a CPU quota, writes queue here. The claim's time is taken afterwards, so that it lasts in full.
            let _permit = context.capacity.admit_lease_write().await;
            let at = context.store.now();
            let key = context.shard_key(&shard);
            let ours = Claim { by: context.owner.clone(), until: at + CLAIM_DURATION };
            let result = catch_store_panic(claim(&*context.store, &key, &holder, &ours)).await;
            ClaimEvent::Written { shard, holder, at, result: Box::new(result) }
        };
        self.writes.spawn(writing.in_current_span());
    }

    /// Waits for a claim's write to return, or for another run's claim. Cancel-safe.
    pub(super) async fn next(&mut self) -> ClaimEvent {
        tokio::select! {
            biased;
            Some(Ok(written)) = self.writes.join_next() => written,
            // Never closed: this holds a sender.
            Some(seen) = self.receiver.recv() => ClaimEvent::Received(seen),
        }
    }

    /// Applies an event. A received claim is only queued, because the answer needs a scan of all rows first.
    pub(super) fn apply(&mut self, event: ClaimEvent, context: &Context, shards: &mut ShardTable) {
        match event {
            ClaimEvent::Received(seen) => {
                self.note_owners([&seen.claim.by]);
                self.note_activity();
                self.unanswered.push(seen);
            }
            ClaimEvent::Written { shard, holder, at, result } => {
                // `None` means that this run has no lease or write on the shard. Only the row shows its claim now.
                shards.state_mut(&shard).ownership = Ownership::None;
                match *result {
                    Ok((is_in_place, row)) => {
                        shards.observe(&shard, at, row, context);
                        // A write that was rejected, because the owner changed or another run was first, is no denial.
                        if is_in_place {
                            self.denials.record_claim(shard, holder);
                        }
                    }
                    // A claim is advisory. The next scan shows whether it was applied.
                    Err(error) => {
                        tracing::debug!(%shard, %error, "failed to claim shard");
                        shards.state_mut(&shard).forget_row();
                    }
                }
            }
        }
    }

    pub(super) async fn shut_down(&mut self) {
        self.writes.shutdown().await;
    }

    pub(super) fn len(&self) -> usize {
        self.owners.len() + self.unanswered.len() + self.denials.len()
    }
}
