//! Decides how each call of the handler goes, and checks who makes it and in which order
//! (`one-owner-at-work`, `in-order`, `parents-first`).

use std::ops::Range;

use leasehold::time::Timestamp;
use leasehold::{Record, Writes};

use super::effects::Effect;
use super::{Invocation, ItemId, World};
use crate::plan::{COLD_START_MS, Control, Flaw, Form, Plan, STEP_RECORDS, Trouble};

/// After a manual edit, the owner may keep working until its next renewal.
const EDIT_GRACE_MS: u64 = 4_000;
/// With other faults or a freeze, it may keep working until its fence.
const EDIT_GRACE_WITH_FAULTS_MS: u64 = 8_500;

pub struct Call {
    pub run: usize,
    pub shard: usize,
    /// Empty in a final call.
    pub records: Vec<Record>,
    pub window: Option<WindowCall>,
}

#[derive(Clone, Copy)]
pub struct WindowCall {
    pub start: Timestamp,
    pub end: Timestamp,
    /// The list of records that the state names.
    pub list: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Succeeds,
    Fails,
    /// The reply names the first record that is not finished.
    ReportsFailure,
    Panics,
    Invalid,
    Unavailable,
    Throttled,
    Hangs,
    Kills,
    /// The connection to a function is reset, and the function finishes the batch.
    LosesReply,
}

/// What a call is to do.
pub struct Script {
    pub shard: usize,
    /// The time of the call, with any cold start, or of each of its steps.
    pub call_ms: u64,
    /// The leading records that it finishes before its ending.
    pub finished: usize,
    pub ending: Ending,
    pub writes: Option<Writes>,
    /// The list of records that its new state names.
    pub list: Option<usize>,
    /// Whether that state passes 1 MiB.
    pub is_state_too_large: bool,
    effect: Effect,
}

impl Script {
    /// The effect of finishing these records of the batch.
    pub fn effect(&self, range: Range<usize>) -> Effect {
        self.effect.of(range)
    }
}

/// How a call ends, and after how many good records.
struct Fate {
    good: usize,
    ending: Ending,
}

impl World {
    pub fn call_began(&mut self, call: Call) -> Script {
        let Call { run, shard, .. } = call;
        let window = call.window.map(|window| self.with_control(window, call.records.is_empty()));
        let items: Vec<_> = call.records.iter().map(|record| self.item_of(record)).collect();
        self.check_owner(run, shard, &items);
        self.check_order(run, &items);
        self.check_time_left(run, shard, &items);
        if let Some(window) = window {
            self.check_window(window, &items);
        }
        self.shards[shard].at_work.entry(run).or_insert((self.now, 0)).1 += 1;

        let fate = self.draw_fate(shard, &items);
        let Fate { good: finished, ending } = self.in_the_handlers_form(fate, &items);
        self.trace(|world| {
            let indexes = items.iter().map(|item| world.items[*item].index);
            let range = (indexes.clone().min(), indexes.max());
            format!(
                "run {run}: shard {shard} gets {} items {range:?}: {finished}, {ending:?}",
                items.len()
            )
        });
        let succeeds = ending == Ending::Succeeds;
        if !succeeds && matches!(&call.records[..], [record] if self.is_too_large(record)) {
            self.log("a large record fails alone".to_owned());
        }
        let oversized = if succeeds { self.oversized_writes(run, items.len()) } else { None };
        // No attempt may be counted for such a call, which `given-up-by-the-policy` then checks.
        let is_rejected =
            matches!(ending, Ending::Unavailable | Ending::Throttled) || oversized.is_some();
        let reached = if oversized.is_some() { 0 } else { finished };

        let has_writes = succeeds && self.plan.settings.has_transactions;
        let writes = has_writes.then(|| oversized.unwrap_or_else(|| self.writes_of(&items)));
        let list = window.map(|window| self.windows.extend(window.list, &items[..finished]));
        let call_ms = self.draw_call_ms();
        // The reader never learns how a call would have ended that times out first.
        let times_out = self.plan.settings.call_limit_ms().is_some_and(|limit| call_ms >= limit);
        let call_ms = call_ms + self.draw_start_delay_ms(ending, call_ms);
        for item in &items[..if is_rejected && !times_out { reached } else { items.len() }] {
            self.items[*item].tries += 1;
        }
        let is_state_too_large = !items.is_empty() && self.is_state_too_large(list);
        // A final call stores its result itself, while another call's state is lost with the reply.
        let has_effect = succeeds || ending == Ending::LosesReply && items.is_empty();
        let effect = self.effect_of(shard, items.clone(), window, has_effect);
        let script =
            Script { shard, call_ms, finished, ending, writes, list, is_state_too_large, effect };
        if self.plan.settings.form == Form::Function {
            self.invoke_function(run, &items, &script);
        }
        script
    }

    pub fn call_ended(&mut self, run: usize, shard: usize, cut_off: Option<Vec<Record>>) {
        if cut_off.is_some() && self.plan.settings.form == Form::Function {
            self.log(format!("a call of shard {shard} goes on without its caller"));
        }
        // A crash has ended its calls already.
        let Some((_, calls)) = self.shards[shard].at_work.get_mut(&run) else { return };
        *calls -= 1;
        if *calls == 0 {
            self.shards[shard].at_work.remove(&run);
        }
        if let Some(records) = cut_off {
            self.trace(|_| format!("run {run}: a call of shard {shard} is cut off"));
            self.call_cut_off(run, shard, &records);
        }
    }

    fn with_control(&self, window: WindowCall, is_final: bool) -> WindowCall {
        let list = match self.plan.control {
            Some(Control::ForgetsState) if !is_final => None,
            Some(Control::KeepsState) => self.windows.last_list(),
            _ => window.list,
        };
        WindowCall { list, ..window }
    }

    fn draw_call_ms(&mut self) -> u64 {
        let usual = self.plan.workload.call_ms;
        let millis = match self.plan.storm() {
            // A function's call ends within its timeout. One that takes nearly as long is the likeliest to overlap.
            Some(_) if self.plan.settings.form == Form::Function => {
                let limit = self.plan.settings.call_limit_ms().unwrap();
                let is_slow = !self.is_mended && self.rng.u32(..100) < 10;
                self.rng.u64(if is_slow { limit * 3 / 4..limit } else { 20..800 })
            }
            Some(_) if self.rng.u32(..100) < 4 => self.rng.u64(3_000..12_000),
            Some(_) => self.rng.u64(20..800),
            None if self.plan.workload.has_uneven_calls => return self.rng.u64(1..=usual),
            None => return self.rng.u64(usual * 49 / 50..=usual * 51 / 50),
        };
        match self.plan.settings.form {
            Form::Each | Form::Steps => millis / 3,
            Form::Batch | Form::Function => millis,
        }
    }

    /// How late a function starts whose call then takes `call_ms`. A slow call that starts late is the likeliest to overlap.
    fn draw_start_delay_ms(&mut self, ending: Ending, call_ms: u64) -> u64 {
        let Some(timeout_ms) = self.plan.settings.left_call_ms() else { return 0 };
        if self.plan.storm().is_none() || self.is_mended || ending == Ending::Hangs {
            return 0;
        }
        let percent = if call_ms >= timeout_ms * 3 / 4 { 50 } else { 2 };
        if self.rng.u32(..100) >= percent {
            return 0;
        }
        self.log("a function starts late".to_owned());
        if self.rng.bool() { COLD_START_MS } else { self.rng.u64(..COLD_START_MS) }
    }

    fn draw_fate(&mut self, shard: usize, items: &[ItemId]) -> Fate {
        let whole = |ending| Fate { good: 0, ending };
        let has_begun = self.now as i64 >= self.plan.trouble_at && !self.is_mended;
        if self.plan.storm().is_some() && !self.is_mended {
            return self.draw_fate_in_storm(items);
        }
        if self.faults.fails_calls {
            items.iter().for_each(|item| self.items[*item].has_failed = true);
            return whole(Ending::Fails);
        }

        match self.plan.clone().trouble {
            Trouble::Outage { is_throttled } if has_begun => {
                self.meet_flaw(shard, items, None, Flaw::Fails);
                return whole(match is_throttled {
                    _ if self.plan.has(Control::HidesOutage) => Ending::Fails,
                    true => Ending::Throttled,
                    false => Ending::Unavailable,
                });
            }
            Trouble::FinalCall(flaw)
                if has_begun && items.is_empty() && self.has_bad_final_calls(shard) =>
            {
                self.meet_flaw(shard, items, None, flaw);
                return whole(self.ending_of(flaw));
            }
            _ => {}
        }
        if let Some(good) = items.iter().position(|item| self.flaw_of(*item).is_some()) {
            let bad = items[good];
            let flaw = self.flaw_of(bad).unwrap();
            self.meet_flaw(shard, items, Some(bad), flaw);
            self.items[bad].has_failed = true;
            items.iter().for_each(|item| self.items[*item].was_in_failed_call = true);
            return Fate { good, ending: self.ending_of(flaw) };
        }

        let is_any_troubled = self.shards.iter().any(|state| state.pace.is_troubled);
        let is_calm = self.plan.trouble == Trouble::None;
        match self.plan.control {
            Some(Control::SharesLock) if is_any_troubled => whole(Ending::Hangs),
            Some(Control::FailsEverywhere) if is_any_troubled || is_calm => whole(Ending::Fails),
            _ => Fate { good: items.len(), ending: Ending::Succeeds },
        }
    }

    fn flaw_of(&self, item: ItemId) -> Option<Flaw> {
        let item = &self.items[item];
        let is_over = self.is_mended || item.flaw == Some(Flaw::FailsOnce) && item.has_failed;
        if is_over { None } else { item.flaw }
    }

    fn ending_of(&mut self, flaw: Flaw) -> Ending {
        match flaw {
            Flaw::FailsOnce | Flaw::Fails if self.rng.u32(..4) == 0 => Ending::Panics,
            Flaw::FailsOnce | Flaw::Fails => Ending::Fails,
            Flaw::Invalid => Ending::Invalid,
            Flaw::Hangs => Ending::Hangs,
            Flaw::Kills => Ending::Kills,
        }
    }

    fn draw_fate_in_storm(&mut self, items: &[ItemId]) -> Fate {
        let roll = self.rng.u32(..100);
        let halfway = |ending| Fate { good: items.len() / 2, ending };
        if self.plan.settings.timeout_ms.is_some() && roll >= 96 {
            self.log("a call hangs".to_owned());
            return Fate { good: 0, ending: Ending::Hangs };
        }
        if self.now < self.faults.outage_until {
            // The dependency may fail in the middle of a batch.
            return if roll < 20 {
                halfway(Ending::Unavailable)
            } else {
                Fate { good: 0, ending: Ending::Unavailable }
            };
        }
        match items.iter().position(|item| self.flaw_of(*item).is_some()) {
            Some(good) => Fate { good, ending: Ending::Invalid },
            None if roll < 6 => halfway(self.ending_of(Flaw::Fails)),
            None if roll < 9 && self.plan.settings.form == Form::Function => {
                self.log("a connection is reset".to_owned());
                Fate { good: items.len(), ending: Ending::LosesReply }
            }
            None => Fate { good: items.len(), ending: Ending::Succeeds },
        }
    }

    /// What this form of handler makes of a fate: how it reports it, and how many records it finishes first.
    fn in_the_handlers_form(&self, Fate { good, ending }: Fate, items: &[ItemId]) -> Fate {
        let settings = &self.plan.settings;
        let is_failure = matches!(ending, Ending::Fails | Ending::Panics);
        if is_failure && settings.reports_failures && !items.is_empty() {
            // A reply names an aggregate as a whole, so the handler leaves all of it.
            let sequence = |item: &ItemId| self.items[*item].sequence;
            let good = items.partition_point(|item| sequence(item) < sequence(&items[good]));
            return Fate { good, ending: Ending::ReportsFailure };
        }
        let good = match settings.form {
            _ if ending == Ending::LosesReply => good,
            _ if ending == Ending::Succeeds || self.plan.has(Control::WritesBeforeFailing) => good,
            Form::Steps => good - good % STEP_RECORDS,
            _ => 0,
        };
        let is_function_error = ending == Ending::Panics && settings.form == Form::Function;
        Fate { good, ending: if is_function_error { Ending::Fails } else { ending } }
    }

    /// Checks `one-owner-at-work` and `after-the-checkpoint`.
    fn check_owner(&mut self, run: usize, shard: usize, items: &[ItemId]) {
        let state = &self.shards[shard];
        let has_other_faults = match self.plan.storm() {
            Some(storm) => storm.network.lost + storm.network.refused + storm.network.slow > 0,
            None => self.faults.are_disruptive,
        };
        // A frozen run finds out at its first renewal after the thaw.
        let may_miss_edit = |run: usize| {
            state.edits.last_at.is_some_and(|at| {
                let is_slow = has_other_faults || self.runs[run].was_frozen_since(at);
                self.now < at + if is_slow { EDIT_GRACE_WITH_FAULTS_MS } else { EDIT_GRACE_MS }
            })
        };
        if may_miss_edit(run) {
            return;
        }

        let mut problems = Vec::new();
        let owner = self.runs[run].invocation.owner(run);
        if let Some(holder) = state.row.owner.as_ref().filter(|holder| **holder != owner) {
            problems.push(("one-owner-at-work", format!("{holder} holds it")));
        }
        for (other, (since, _)) in &state.at_work {
            if *other != run
                && !self.runs[*other].was_frozen_since(*since)
                && !may_miss_edit(*other)
            {
                problems.push(("one-owner-at-work", format!("run {other} is working")));
            }
        }
        let lanes = self.runs[run].invocation.build.lanes;
        if state.at_work.get(&run).is_some_and(|(_, calls)| *calls >= lanes) {
            problems.push(("one-owner-at-work", "it has more calls than lanes".to_owned()));
        }
        if let Some(first) = items.first().map(|first| &self.items[*first])
            && state.row.is_owned_by(&owner)
            && first.index < state.position
        {
            problems.push(("after-the-checkpoint", format!("{first} is done and stored")));
        }
        for (invariant, text) in problems {
            self.violated(invariant, format!("run {run}, shard {shard}: {text}"));
        }
    }

    /// Checks `call-fits-the-run`. A Rust handler's lane knows how long its steps take once it has made two.
    fn check_time_left(&mut self, run: usize, shard: usize, items: &[ItemId]) {
        let Plan { settings, workload, .. } = &*self.plan;
        let is_predictable = settings.form != Form::Function
            && settings.lanes == 1
            && !workload.has_uneven_calls
            && self.plan.trouble == Trouble::None;
        // A window's final call is made whenever it is due.
        if !is_predictable || items.is_empty() {
            return;
        }

        let lease = &mut self.leases[self.shards[shard].lease];
        lease.calls += 1;
        let Invocation { at, lasting_ms, .. } = self.runs[run].invocation;
        if lease.calls > 2 && self.now + workload.call_ms > at + lasting_ms {
            self.violated("call-fits-the-run", format!("run {run}, shard {shard}"));
        }
    }

    /// Checks `in-order`, by key across all shards, and `parents-first`. With one lane, a shard is in order as a whole,
    /// except that the records of parked keys may be passed over.
    fn check_order(&mut self, run: usize, items: &[ItemId]) {
        let settings = &self.plan.settings;
        let is_ordered = settings.lanes == 1 && !settings.parks;
        let mut problems = Vec::new();
        for (offset, id) in items.iter().enumerate() {
            let item = &self.items[*id];
            if item.is_filtered {
                problems.push(("filtered-is-done", format!("{item} was delivered")));
            }
            let previous_in_shard = if is_ordered { item.previous_in_shard } else { None };
            for previous in [item.previous_of_key, previous_in_shard].into_iter().flatten() {
                let is_in_batch = items[..offset].binary_search(&previous).is_ok();
                let previous = &self.items[previous];
                let is_replayed =
                    previous.shard != item.shard && self.shards[previous.shard].was_reopened;
                if !previous.was_done && !is_in_batch && !is_replayed {
                    problems.push(("in-order", format!("{item} overtook {previous}")));
                }
            }
        }
        if let Some(first) = items.first().map(|first| &self.items[*first]) {
            let is_done = |parent: &usize| {
                let state = &self.shards[*parent];
                state.was_reopened || state.row.is_finished()
            };
            if !self.shards[first.shard].parents.iter().all(is_done) {
                problems.push(("parents-first", format!("a parent of {first} is not done")));
            }
        }
        for (invariant, text) in problems {
            self.violated(invariant, format!("run {run}: {text}"));
        }
    }
}
