//! What becomes of each record. Checks that nothing is lost (promise 1), that only bad records are set aside
//! (promise 2), and that nothing takes effect twice (promise 5).

use std::ops::Range;
use std::time::Duration;

use leasehold::destination::{FailedBatch, GivenUp};
use leasehold::lease::Row;

use super::calls::{Ending, WindowCall};
use super::{Item, ItemId, World};
use crate::plan::{Control, Flaw, Form, OnFailure, STEP_RECORDS, Spread, Trouble};

/// How far a run's estimate of the table's clock may be off.
const SKEW: Duration = Duration::from_secs(1);

/// One acquisition of a shard.
#[derive(Default)]
pub(super) struct Lease {
    /// Whether the manual lets the next owner repeat what took effect under it.
    may_repeat: bool,
    /// Since the lanes were last level: whether a call has failed or had records of half the maximum age, and whether one
    /// has found an invalid record.
    is_unsteady: bool,
    has_invalid_records: bool,
    /// Whether a whole key's records have begun to be invalid, which makes its lane several times slower.
    has_slowed_lane: bool,
    /// When it first had two calls at once, or else was acquired.
    lanes_began_at: u64,
    has_lanes: bool,
    /// The index after the batches that the lanes started before any of their calls had ended.
    first_batches_to: usize,
}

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
                items.into_iter().for_each(|item| self.take_effect(item, lease))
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
        if !self.leases[lease.min(earlier)].may_repeat && !self.faults.are_disruptive {
            let text = format!("{}, under the leases {earlier} and {lease}", self.items[item]);
            self.violated("effect-once", text);
        }
    }

    pub(super) fn allow_repeats(&mut self, shard: usize) {
        self.leases[self.shards[shard].lease].may_repeat = true;
    }

    pub(super) fn lease_acquired(&mut self, run: usize, shard: usize, before: &Row) {
        if before.owner.is_some() {
            self.shards[shard].leases_lost += 1;
            self.shards[shard].pace.was_taken_over = true;
        }
        if self.faults.are_disruptive {
            self.allow_repeats(shard);
        }
        self.shards[shard].lease = self.leases.len();
        self.log(format!("run {run} acquires shard {shard}, as lease {}", self.leases.len()));
        self.leases.push(Lease { lanes_began_at: self.now, ..Lease::default() });
        self.runs[run].first_acquired_at.get_or_insert(self.now);
        self.count_acquisition(shard);
    }

    /// Lanes and parked keys repeat records in the cases that *Limits* lists.
    pub(super) fn lease_released(&mut self, run: usize, shard: usize, before: &Row) {
        let (settings, workload) = (&self.plan.settings, &self.plan.workload);
        let announced = before.release.as_ref().and_then(|release| release.at);
        let is_early = announced.is_none_or(|at| self.time() + SKEW < at);
        let lease = &self.leases[self.shards[shard].lease];
        let state = &self.shards[shard];
        let ahead = state.items.iter().skip(state.position).map(|item| &self.items[*item]);
        let last_repeat = ahead.clone().rposition(|item| item.effect_under.is_some());
        let repeats = ahead.clone().filter(|item| item.effect_under.is_some()).count();
        let steps = settings.batch_size.div_ceil(STEP_RECORDS) as u64;
        let has_long_calls = steps * workload.call_ms > settings.run_ms / 10;
        // A call of several steps is slower than usual if its batch is larger.
        let last_batches = settings.lanes * settings.batch_size;
        let may_end_unevenly = is_early
            || lease.is_unsteady
            || lease.has_slowed_lane
            || self.runs[run].has_longer_calls
            || self.now - lease.lanes_began_at < self.bounds().late_start()
            || lease.has_invalid_records && repeats <= self.bounds().repeats_after_halving()
            || workload.has_uneven_calls
            || workload.call_ms >= 6_000 && state.position < lease.first_batches_to
            || settings.form == Form::Each
                && settings.margin_ms < 5_000
                && repeats <= settings.lanes
            || settings.form == Form::Steps && (has_long_calls || repeats <= last_batches);
        // The records of parked keys are passed before or after the rest of their batch.
        let mut repeated = ahead.take(last_repeat.map_or(0, |last| last + 1));
        let is_rearranged =
            repeats < last_batches && repeated.any(|item| self.parked_keys.contains(&item.key));
        if settings.lanes > 1 && may_end_unevenly || is_rearranged {
            self.allow_repeats(shard);
        }
        self.log(format!("run {run} releases shard {shard}, with {repeats} to repeat"));
    }

    pub(super) fn note_unsteadiness(&mut self, shard: usize, items: &[ItemId], ending: Ending) {
        let settings = &self.plan.settings;
        let age =
            items.first().map(|first| self.time().since(self.items[*first].arrived_at) + SKEW);
        let is_old = age
            .zip(settings.max_age_ms)
            .is_some_and(|(age, most)| 2 * age.as_millis() >= most.into());
        let has_failed = match ending {
            Ending::Succeeds => false,
            Ending::Invalid => settings.on_failure != OnFailure::Queue || self.is_doubted(items),
            _ => true,
        };
        let is_of_one_key = matches!(
            self.plan.trouble,
            Trouble::Invalid(Spread::OneKey | Spread::OneKeyAndScattered)
        );
        let has_first_bad = self.producer.first_bad.is_some_and(|bad| items.contains(&bad));
        let state = &mut self.shards[shard];
        let lease = &mut self.leases[state.lease];
        if state.position >= state.delivered_to {
            lease.is_unsteady = false;
            lease.has_invalid_records = false;
            lease.has_slowed_lane = false;
        }
        if !lease.has_lanes && state.at_work.values().any(|(_, calls)| *calls > 1) {
            lease.has_lanes = true;
            lease.lanes_began_at = self.now;
        }
        lease.has_slowed_lane |= is_of_one_key && has_first_bad;
        let end = items.last().map_or(0, |last| self.items[*last].index + 1);
        state.delivered_to = state.delivered_to.max(end);
        if self.now < lease.lanes_began_at + self.plan.workload.call_ms / 2 {
            lease.first_batches_to = state.delivered_to;
        }
        lease.is_unsteady |= is_old || has_failed;
        lease.has_invalid_records |= ending == Ending::Invalid;
    }

    /// A function goes on with a call that was cut off. The reader prevents that at a deadline, if it knows the timeout.
    pub(super) fn call_cut_off(&mut self, run: usize, shard: usize) {
        let settings = &self.plan.settings;
        if settings.form == Form::Function
            && (settings.timeout_ms.is_none() || self.runs[run].was_signalled)
        {
            self.allow_repeats(shard);
        }
    }

    /// A write to the destination. Returns whether it succeeds.
    pub fn set_aside(&mut self, run: usize, batch: &FailedBatch) -> bool {
        let shard = Self::shard_number(&batch.shard);
        let ids: Vec<_> = batch.records.iter().map(|record| self.item_of(record)).collect();
        let first = &self.items[ids[0]];
        let text = format!("run {run} sets {} aside, from {first}: {:?}", ids.len(), batch.reason);
        self.log(text.clone());
        if !self.follows_policy(batch, &ids) {
            self.violated("given-up-by-the-policy", format!("{text}, {} attempts", batch.attempts));
        }
        if !self.are_bad(batch.reason, &ids) {
            self.violated("only-bad-set-aside", text);
        }
        if self.plan.storm().is_some() && self.rng.u32(..100) < 30 {
            return false;
        }

        let parks = self.plan.settings.parks && batch.reason != GivenUp::RecordAgeExceeded;
        for id in ids {
            self.items[id].is_set_aside = true;
            self.take_effect(id, self.shards[shard].lease);
            if parks {
                self.parked_keys.insert(self.items[id].key);
            }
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
            GivenUp::KeyParked => items.iter().all(|item| self.parked_keys.contains(&item.key)),
            _ => false,
        }
    }

    /// Whether records that have used their attempts are to blame for that.
    fn are_bad(&self, reason: GivenUp, ids: &[ItemId]) -> bool {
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
        // *Limits*: repeated crashes on the same records count as attempts.
        let was_unlucky = self.plan.trouble == Trouble::RandomKills
            && self.shards[self.items[ids[0]].shard].pace.crashes >= 2;
        is_isolated && has_bad_record || is_rest_of_batch || was_unlucky
    }

    /// Checks `nothing-lost` and `released-in-the-end`, once all runs have ended.
    pub fn check_end(&mut self) {
        if let Some(item) = self.items.iter().find(|item| !item.is_done) {
            self.violated("nothing-lost", format!("{item} was not handled"));
        }
        // A finished row may keep a crashed owner, since no run needs to acquire it.
        let is_held =
            |state: &super::ShardState| state.row.owner.is_some() && !state.row.is_finished();
        if let Some(shard) = self.shards.iter().position(is_held) {
            self.violated("released-in-the-end", format!("shard {shard} is held"));
        }
    }
}
