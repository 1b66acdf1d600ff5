//! What becomes of each record. Checks that nothing is lost (`nothing-lost`), that only bad records are set aside
//! (`only-bad-set-aside`), and that nothing takes effect twice (`effect-once`).

use std::ops::Range;

use leasehold::Record;
use leasehold::destination::{FailedBatch, GivenUp};

use super::calls::WindowCall;
use super::table::LANE_FAILURE;
use super::{Item, ItemId, SKEW, World};
use crate::plan::{Control, Flaw, OnFailure, Trouble};

/// What a call does outside the reader.
#[derive(Clone)]
pub enum Effect {
    None,
    Records {
        items: Vec<ItemId>,
        lease: usize,
    },
    /// The records become part of a window's state, which has no effect yet.
    State(Vec<ItemId>),
    Result {
        shard: usize,
        window: WindowCall,
        lease: usize,
    },
}

impl Effect {
    pub(super) fn of(&self, range: Range<usize>) -> Self {
        match self {
            Self::Records { items, lease } => {
                let items = items.iter().take(range.end).skip(range.start).copied().collect();
                Self::Records { items, lease: *lease }
            }
            other => other.clone(),
        }
    }
}

impl World {
    /// The effect that a call with these `items` has if it finishes them.
    pub(super) fn effect_of(
        &self,
        shard: usize,
        mut items: Vec<ItemId>,
        window: Option<WindowCall>,
        succeeds: bool,
    ) -> Effect {
        let lease = self.shards[shard].lease;
        if self.plan.has(Control::SkipsRecords) {
            items.pop();
        }
        match window {
            None if self.plan.settings.has_transactions => Effect::None,
            None => Effect::Records { items, lease },
            Some(_) if !succeeds => Effect::None,
            Some(window) if items.is_empty() => Effect::Result { shard, window, lease },
            Some(_) => Effect::State(items),
        }
    }

    pub fn apply(&mut self, effect: Effect) {
        match effect {
            Effect::None => {}
            Effect::Records { items, lease } => {
                for item in items {
                    self.write_to_copy(item);
                    self.take_effect(item, lease);
                }
            }
            Effect::State(items) => items.into_iter().for_each(|item| self.items[item].mark_done()),
            Effect::Result { shard, window, lease } => self.publish(shard, window, lease),
        }
    }

    /// Checks `effect-once`.
    pub(super) fn take_effect(&mut self, item: ItemId, lease: usize) {
        self.items[item].mark_done();
        let Some(earlier) = self.items[item].effect_under.replace(lease) else { return };
        // The older lease counts. A function's effect can come after that of the next owner's call.
        if !self.faults.are_disruptive && !self.leases[lease.min(earlier)].excuse_repeat(item) {
            let text = format!("{}, under the leases {earlier} and {lease}", self.items[item]);
            self.violated("effect-once", text);
        }
    }

    /// Whether `record` is too large for the destination. One with a parked key would wait for ever, so the end of a
    /// storm with parking brings a bucket. Otherwise the mended handler must take the record.
    pub fn is_too_large(&self, record: &Record) -> bool {
        let Some(one_in) = self.plan.storm().and_then(|storm| storm.too_large) else {
            return false;
        };
        let has_bucket = self.is_mended && self.plan.settings.parks;
        !has_bucket && self.item_of(record).is_multiple_of(one_in)
    }

    /// A write to the destination. Returns whether it succeeds.
    pub fn set_aside(&mut self, run: usize, batch: &FailedBatch) -> bool {
        let shard = Self::shard_number(&batch.shard);
        let ids: Vec<_> = batch.records.iter().map(|record| self.item_of(record)).collect();
        let first = &self.items[ids[0]];
        let text = format!("run {run} sets {} aside, from {first}: {:?}", ids.len(), batch.reason);
        self.log(text.clone());
        if batch.records.iter().any(|record| self.is_too_large(record)) {
            self.violated("nothing-lost", format!("{text}, although one is too large"));
        }
        if !self.follows_policy(batch, &ids) {
            self.violated("given-up-by-the-policy", format!("{text}, {} attempts", batch.attempts));
        }
        if !self.are_bad(batch.reason, &ids) {
            self.violated("only-bad-set-aside", text);
        }
        if self.plan.settings.parks {
            self.parked_keys.extend(ids.iter().map(|id| self.items[*id].key));
        }
        if self.plan.storm().is_some() && self.rng.u32(..100) < 30 {
            return false;
        }

        for id in ids {
            self.items[id].is_set_aside = true;
            self.note_for_repair(id);
            self.take_effect(id, self.shards[shard].lease);
        }
        self.grant_time(shard, self.bounds().setting_aside());
        true
    }

    /// After a take-over, an attempt is recorded before it is made. So each owner that did not release the shard may have
    /// counted one attempt that never happened.
    fn follows_policy(&self, batch: &FailedBatch, ids: &[ItemId]) -> bool {
        let settings = &self.plan.settings;
        let items: Vec<&Item> = ids.iter().map(|id| &self.items[*id]).collect();
        let least_tries = items.iter().map(|item| item.tries).min().unwrap();
        let leases_lost = self.shards[items[0].shard].leases_lost;
        match batch.reason {
            GivenUp::RecordInvalid => {
                matches!(items[..], [item] if item.flaw == Some(Flaw::Invalid) && item.tries > 0)
            }
            GivenUp::RetryAttemptsExhausted => settings.retries.is_some_and(|retries| {
                batch.attempts > retries && least_tries + leases_lost > retries
            }),
            GivenUp::RecordAgeExceeded => settings.max_age_ms.is_some_and(|most| {
                let age = |item: &Item| self.time().since(item.arrived_at) + SKEW;
                items.iter().all(|item| age(item).as_millis() > most.into())
            }),
            GivenUp::KeyParked => items.iter().all(|item| self.is_rightly_parked(item)),
            _ => false,
        }
    }

    /// A key is parked before its failed record goes to the destination, and a lease may end in between.
    fn is_rightly_parked(&self, item: &Item) -> bool {
        let lease = self.shards[item.shard].lease;
        self.parked_keys.contains(&item.key)
            || self.parked_under.get(&item.key).is_some_and(|earlier| *earlier != lease)
    }

    /// Whether the records are to blame for using their attempts, or a documented wait for their age.
    fn are_bad(&self, reason: GivenUp, ids: &[ItemId]) -> bool {
        if reason == GivenUp::RecordAgeExceeded {
            let shard = &self.shards[self.items[ids[0]].shard];
            return self.bounds().may_reach_max_age() || shard.pace.was_late;
        }
        if reason != GivenUp::RetryAttemptsExhausted || self.faults.are_disruptive {
            return true;
        }
        let settings = &self.plan.settings;
        let is_believed = matches!(self.plan.trouble, Trouble::Invalid(_))
            && settings.on_failure == OnFailure::Queue
            && !ids.iter().any(|id| self.items[*id].was_doubted);
        let is_isolated = ids.len() == 1 || !(settings.isolates_bad_records() || is_believed);
        let has_bad_record = ids.iter().any(|id| self.items[*id].has_failed);
        // A batch that is given up as a whole can go in pieces: because of the age limit, or with lanes in the next run.
        let is_rest_of_batch = (settings.max_age_ms.is_some() || settings.lanes > 1)
            && !settings.isolates_bad_records()
            && ids.iter().all(|id| self.items[*id].was_in_failed_call);
        // *Exceptions*: repeated crashes on the same records count as attempts.
        let was_unlucky = self.plan.trouble == Trouble::RandomKills
            && self.shards[self.items[ids[0]].shard].pace.crashes >= 2;
        is_isolated && has_bad_record || is_rest_of_batch || was_unlucky
    }

    /// Checks `nothing-lost`, `newest-value-wins`, `released-in-the-end` and `unblocks`, once all runs have ended.
    pub fn check_end(&mut self) {
        if let Some(item) = self.items.iter().find(|item| !item.is_done) {
            self.violated("nothing-lost", format!("{item} was not handled"));
        }
        self.check_copy();
        // A finished row may keep a crashed owner, since no run needs to acquire it.
        let is_held =
            |state: &super::ShardState| state.row.owner.is_some() && !state.row.is_finished();
        if let Some(shard) = self.shards.iter().position(is_held) {
            self.violated("released-in-the-end", format!("shard {shard} is held"));
        }
        let is_blocked = |shard: &usize| {
            let row = self.table.get(&self.shard_key(*shard));
            row.is_some_and(|row| row.contains_key("blocked") || row.contains_key(LANE_FAILURE))
        };
        // A storm's last run need not wait for an open window.
        if self.plan.storm().is_none()
            && let Some(shard) = (0..self.shards.len()).find(is_blocked)
        {
            self.violated("unblocks", format!("shard {shard} is still blocked"));
        }
    }
}
