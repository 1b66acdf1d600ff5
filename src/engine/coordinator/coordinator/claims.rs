//! How a coordinator asks for the shards of others, and answers those who ask for its own
//! (§look-before-answer).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::Instrument;

use super::super::plan::{self, Involvement};
use super::super::take::catch_store_panic;
use super::Coordinator;
use crate::engine::renewal::keeper::ClaimSeen;
use crate::error::problem::Problem;
use crate::lease::protocol::claim;
use crate::lease::{CLAIM_DURATION, Claim, OwnerId, Row};
use crate::time::Timestamp;

/// An owner that was seen within this time is taken to be alive when a claim is answered.
const SEEN_LATELY: Duration = Duration::from_secs(12);

/// What a claim came to.
pub(super) struct ClaimResult {
    shard: Arc<str>,
    holder: OwnerId,
    at: Timestamp,
    result: Result<(bool, Option<Row>), Problem>,
}

impl Coordinator {
    pub(super) fn claim(&mut self, shard: Arc<str>, holder: OwnerId) {
        self.knowledge.view(&shard).ours = Involvement::Claiming;
        let context = self.context.clone();
        let asking = async move {
            let at = context.store.now();
            let key = context.shard_key(&shard);
            let wish = Claim { by: context.owner.clone(), until: at + CLAIM_DURATION };
            let result = catch_store_panic(claim(&*context.store, &key, &holder, &wish)).await;
            ClaimResult { shard, holder, at, result }
        };
        self.claims.spawn(asking.in_current_span());
    }

    /// A claim has come back. Whether it stands is for the next look to show: it is advice.
    pub(super) fn claimed(&mut self, ClaimResult { shard, holder, at, result }: ClaimResult) {
        match result {
            Ok((is_made, row)) => {
                self.knowledge.saw(&shard, at, row, &self.context.owner);
                if is_made {
                    self.denials.asks(shard.clone(), holder);
                }
            }
            Err(error) => {
                tracing::debug!(%shard, %error, "no claim");
                self.knowledge.view(&shard).forget();
            }
        }
        self.knowledge.view(&shard).ours = Involvement::No;
    }

    /// These owners are alive.
    pub(super) fn sees(&mut self, owners: &BTreeSet<OwnerId>, now: Instant) {
        self.known.retain(|_, seen| now - *seen < SEEN_LATELY);
        self.known.extend(owners.iter().map(|owner| (owner.clone(), now)));
    }

    /// Somebody claims a shard that this run holds.
    pub(super) fn is_asked(&mut self, seen: ClaimSeen) {
        let now = Instant::now();
        self.known.insert(seen.claim.by.clone(), now);
        self.moved = now;
        self.asked.push(seen);
    }

    /// The shards that were claimed are given, or kept at once, by what a look at all rows shows now: a
    /// run that holds all it may has not looked since it was full.
    pub(super) fn answer(&mut self) {
        let now = Instant::now();
        self.known.retain(|_, seen| now - *seen < SEEN_LATELY);
        let candidates = self.knowledge.candidates();
        let mut spare = plan::grants(&self.situation(&candidates), self.known.keys());
        for ClaimSeen { shard, claim } in std::mem::take(&mut self.asked) {
            let Some(control) = self.controls.get(&shard) else { continue };
            let given = spare > 0;
            tracing::info!(%shard, by = %claim.by, given, "claimed");
            if given {
                spare -= 1;
                control.give();
                self.knowledge.view(&shard).ours = Involvement::Giving(claim.by);
            } else {
                control.keep();
            }
        }
    }
}
