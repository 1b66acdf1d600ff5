//! Follows each lease, to decide whether *Limits* lets the next owner repeat what took effect under it (promise 5).

use std::mem::replace;

use leasehold::lease::Row;

use super::calls::Ending;
use super::{ItemId, SKEW, World};
use crate::plan::{Form, OnFailure, STEP_RECORDS, Spread, Trouble};

/// One acquisition of a shard.
#[derive(Default)]
pub(super) struct Lease {
    pub(super) may_repeat: bool,
    run: Option<usize>,
    acquired_at: u64,
    /// When it first had two calls at once.
    lanes_began_at: Option<u64>,
    /// The index after the batches that the lanes started before any of their calls had ended.
    first_batches_to: usize,
    has_met_invalid_record: bool,
    setbacks: Setbacks,
}

impl Lease {
    fn start_of_lanes(&self) -> u64 {
        self.lanes_began_at.unwrap_or(self.acquired_at)
    }
}

/// What has held up a lane since the lanes were last level.
#[derive(Default)]
struct Setbacks {
    has_failure: bool,
    /// Records of half the maximum age.
    has_old_records: bool,
    has_invalid_records: bool,
    /// A whole key's records have begun to be invalid, or the lease has first met them. Their lane is several times slower
    /// than any measurement has shown.
    has_invalid_key: bool,
}

impl World {
    pub(super) fn allow_repeats(&mut self, shard: usize) {
        self.leases[self.shards[shard].lease].may_repeat = true;
    }

    pub(super) fn lease_acquired(&mut self, run: usize, shard: usize, before: &Row) {
        self.shards[shard].leases_lost += u32::from(before.owner.is_some());
        if self.faults.are_disruptive {
            self.allow_repeats(shard);
        }
        if self.runs[run].first_acquired_at.is_none() {
            self.runs[run].first_acquired_at = Some(self.now);
            self.runs[run].resumed_at = self.faults.resumed_at;
            self.runs[run].predecessor = self.leases[self.shards[shard].lease].run;
        }
        self.shards[shard].lease = self.leases.len();
        self.log(format!("run {run} acquires shard {shard}, as lease {}", self.leases.len()));
        self.leases.push(Lease { run: Some(run), acquired_at: self.now, ..Lease::default() });
        self.count_acquisition(shard);
    }

    pub(super) fn lease_released(&mut self, run: usize, shard: usize, before: &Row) {
        let settings = &self.plan.settings;
        let state = &self.shards[shard];
        let ahead = state.items.iter().skip(state.position).map(|item| &self.items[*item]);
        let last_repeat = ahead.clone().rposition(|item| item.effect_under.is_some());
        let repeats = ahead.clone().filter(|item| item.effect_under.is_some()).count();

        let announced = before.release.as_ref().and_then(|release| release.at);
        let is_early = announced.is_none_or(|at| self.time() + SKEW < at);
        let may_leave_lead = is_early
            || self.has_slowed_down(run, shard, repeats)
            || self.has_started_badly(shard)
            || self.may_cut_last_calls(repeats);
        // The records of parked keys are passed before or after the rest of their batch.
        let mut repeated = ahead.take(last_repeat.map_or(0, |last| last + 1));
        let is_rearranged = repeats < settings.lanes * settings.batch_size
            && repeated.any(|item| self.parked_keys.contains(&item.key));
        if settings.lanes > 1 && may_leave_lead || is_rearranged {
            self.allow_repeats(shard);
        }
        self.log(format!("run {run} releases shard {shard}, with {repeats} to repeat"));
    }

    /// Whether something that no forecast knows of explains so many `repeats`.
    fn has_slowed_down(&self, run: usize, shard: usize, repeats: usize) -> bool {
        let Setbacks { has_failure, has_old_records, has_invalid_records, has_invalid_key } =
            self.leases[self.shards[shard].lease].setbacks;
        has_failure
            || has_old_records
            || has_invalid_key
            || has_invalid_records && repeats <= self.bounds().repeats_after_halving()
            || self.runs[run].has_longer_calls
            || self.plan.workload.has_uneven_calls
    }

    /// Whether the lanes started too late, or too far apart.
    fn has_started_badly(&self, shard: usize) -> bool {
        let state = &self.shards[shard];
        let lease = &self.leases[state.lease];
        self.now - lease.start_of_lanes() < self.bounds().late_start()
            || self.plan.workload.call_ms >= 6_000 && state.position < lease.first_batches_to
    }

    /// Whether last calls that ended between two steps explain so many `repeats`.
    fn may_cut_last_calls(&self, repeats: usize) -> bool {
        let settings = &self.plan.settings;
        match settings.form {
            Form::Each => settings.margin_ms < 5_000 && repeats <= settings.lanes,
            // A call of several steps is slower than usual if its batch is larger.
            Form::Steps => {
                let steps = settings.batch_size.div_ceil(STEP_RECORDS) as u64;
                steps * self.plan.workload.call_ms > settings.run_ms / 10
                    || repeats <= settings.lanes * settings.batch_size
            }
            Form::Batch | Form::Function => false,
        }
    }

    /// Notes how far a new call with these `items` takes the lanes.
    pub(super) fn note_lanes(&mut self, shard: usize, items: &[ItemId]) {
        let state = &mut self.shards[shard];
        let lease = &mut self.leases[state.lease];
        if state.position >= state.delivered_to {
            lease.setbacks = Setbacks::default();
        }
        if state.at_work.values().any(|(_, calls)| *calls > 1) {
            lease.lanes_began_at.get_or_insert(self.now);
        }
        let end = items.last().map_or(0, |last| self.items[*last].index + 1);
        state.delivered_to = state.delivered_to.max(end);
        if self.now < lease.start_of_lanes() + self.plan.workload.call_ms / 2 {
            lease.first_batches_to = state.delivered_to;
        }
    }

    /// Notes what that call, which has this `ending`, does to its lane.
    pub(super) fn note_setbacks(&mut self, shard: usize, items: &[ItemId], ending: Ending) {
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

        let Lease { has_met_invalid_record, setbacks, .. } =
            &mut self.leases[self.shards[shard].lease];
        let is_first_invalid = ending == Ending::Invalid && !replace(has_met_invalid_record, true);
        setbacks.has_failure |= has_failed;
        setbacks.has_old_records |= is_old;
        setbacks.has_invalid_records |= ending == Ending::Invalid;
        setbacks.has_invalid_key |= is_of_one_key && (has_first_bad || is_first_invalid);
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
}
