//! Checks that a healthy shard keeps up (`keeps-up`), and that a troubled one moves on or says why not
//! (`moves-on`, `says-why`).
//!
//! Each shard has a clock, which stands still while the manual lets the shard wait: during a pause, after a crash, or
//! for a bad record's attempts. By that clock, the checkpoint must keep within a fixed delay of a *reference reader*,
//! which takes each record as it arrives and spends a fixed time on it.

use super::{ItemId, World};
use crate::bounds::{CHECK, INVALID_IN_A_ROW};
use crate::plan::{Flaw, Trouble};

#[derive(Default)]
pub(super) struct Pace {
    clock: u64,
    /// For how much longer the clock stands still.
    credit: u64,
    /// When each entry arrived, and once it is passed, when that was. The entries are the items, and the shard's end.
    times: Vec<u64>,
    /// When the reference reader finished the last item that the row has passed.
    reference: u64,
    /// The items before this one are in a window's result, or need none.
    published: usize,
    /// The crashes during which the shard's next record has waited.
    pub(super) crashes: u64,
    /// Whether the checkpoint has missed its time bound, which may let records reach their maximum age.
    pub(super) was_late: bool,

    pub(super) is_troubled: bool,
    /// Set while the settings do not let the shard pass its trouble.
    stuck: Option<Stuck>,
    /// Whether the last call that failed was a final one.
    fails_on_final_call: bool,
    /// The crashes that its calls have caused: in all, and since it was last named.
    caused_crashes: u64,
    unexplained_crashes: u64,
}

struct Stuck {
    /// `None` for an outage or a final call.
    on: Option<ItemId>,
    flaw: Flaw,
    lasted: u64,
    /// The time since the shard last moved or was named.
    unexplained: u64,
}

impl Pace {
    pub(super) fn add_entry(&mut self) {
        self.times.push(self.clock);
    }

    fn explain(&mut self) {
        self.unexplained_crashes = 0;
        self.stuck.iter_mut().for_each(|stuck| stuck.unexplained = 0);
    }
}

impl World {
    /// Stops the clocks of all shards until that time.
    pub fn excuse_until(&mut self, time: u64) {
        self.excused_until = self.excused_until.max(time);
    }

    pub fn is_excused(&self) -> bool {
        self.now < self.excused_until
    }

    pub(super) fn grant_time(&mut self, shard: usize, millis: u64) {
        self.shards[shard].pace.credit += millis;
    }

    pub(super) fn move_position(&mut self, shard: usize, position: usize) {
        let record_ms = self.bounds().record();
        let state = &mut self.shards[shard];
        let pace = &mut state.pace;
        for time in pace.times.iter_mut().take(position).skip(state.position) {
            pace.reference = (pace.reference.max(*time) + record_ms).min(pace.clock);
            *time = pace.clock;
        }
        if position != state.position {
            pace.crashes = 0;
            pace.stuck.take_if(|stuck| stuck.on.is_some_and(|on| self.items[on].index < position));
            pace.stuck.iter_mut().for_each(|stuck| stuck.unexplained = 0);
        }
        state.position = position;
    }

    /// Whether so many invalid records precede a batch, with no success between them, that its own are ordinary failures.
    fn is_doubted(&self, batch: &[ItemId]) -> bool {
        let Some(&item) = batch.first() else { return false };
        let previous = |item: &ItemId| self.items[*item].previous_in_shard;
        let earlier = std::iter::successors(previous(&item), previous).map(|it| &self.items[it]);
        let failures = earlier.take_while(|it| {
            it.flaw.is_some() || it.is_set_aside || self.parked_keys.contains(&it.key)
        });
        let mut invalid = failures.filter(|it| it.flaw.is_some());
        invalid.nth(INVALID_IN_A_ROW - 1).is_some()
    }

    /// Notes that a call fails because of an `item` of its `batch`, or else of an outage or as a final call.
    pub(super) fn meet_flaw(
        &mut self,
        shard: usize,
        batch: &[ItemId],
        item: Option<ItemId>,
        flaw: Flaw,
    ) {
        self.shards[shard].pace.is_troubled = true;
        self.shards[shard].pace.fails_on_final_call = batch.is_empty();
        let is_doubted = self.is_doubted(batch);
        item.into_iter().for_each(|item| self.items[item].was_doubted |= is_doubted);
        let passing = item.and_then(|_| self.bounds().passing(flaw, is_doubted));
        match (passing, item) {
            (Some(_), Some(item)) if self.items[item].has_failed => {}
            (Some(time), _) => self.grant_time(shard, time),
            (None, _) => {
                let stuck = &mut self.shards[shard].pace.stuck;
                stuck.get_or_insert(Stuck { on: item, flaw, lasted: 0, unexplained: 0 });
            }
        }
    }

    /// A call of this shard has killed its process.
    pub fn killed_by_call(&mut self, run: usize, shard: usize) {
        self.run_crashed(run);
        self.shards[shard].pace.caused_crashes += 1;
        let Pace { caused_crashes, ref stuck, .. } = self.shards[shard].pace;
        if stuck.is_none()
            && self.bounds().crashes_to_pass().is_some_and(|most| caused_crashes == most + 1)
        {
            self.violated("moves-on", format!("shard {shard} has caused {caused_crashes} crashes"));
        }

        let most = self.bounds().crashes_to_isolate();
        let pace = &mut self.shards[shard].pace;
        pace.unexplained_crashes += 1;
        if pace.unexplained_crashes == most + 1 {
            self.violated("says-why", format!("shard {shard} is not named after {most} crashes"));
        }
    }

    /// Each crash stops the clocks for a while, so crashes are counted too.
    pub(super) fn count_crash(&mut self) {
        let most = self.bounds().crashes_to_wait();
        for shard in 0..self.shards.len() {
            if !self.is_readable(shard)
                || self.shards[shard].position == self.shards[shard].items.len()
            {
                continue;
            }
            let pace = &mut self.shards[shard].pace;
            pace.crashes += 1;
            if pace.crashes == most + 1 && !pace.is_troubled {
                self.violated("keeps-up", format!("shard {shard} has not moved in {most} crashes"));
            }
        }
    }

    /// A failed run has named this shard.
    pub(super) fn shard_failed(&mut self, shard: usize, error: String) {
        self.shards[shard].pace.explain();
        self.check_blame(shard, || format!("a run failed with: {error}"));
    }

    /// Checks `never-blamed` for a shard that is reported in the way that `report` describes.
    pub(super) fn check_blame(&mut self, shard: usize, report: impl FnOnce() -> String) {
        let pace = &mut self.shards[shard].pace;
        // *Exceptions*: repeated crashes on the same records slow their shard down.
        pace.is_troubled |= self.plan.trouble == Trouble::RandomKills && pace.crashes >= 2;
        pace.is_troubled |= self.faults.are_disruptive;
        if !pace.is_troubled {
            self.violated("never-blamed", format!("shard {shard} is healthy, but {}", report()));
        }
    }

    /// Whether the trouble has lasted long enough for its bounds to have been checked.
    pub fn has_checked_trouble(&self) -> bool {
        let bounds = self.bounds();
        let has_lasted = |stuck: &Stuck| stuck.lasted > bounds.naming(stuck.flaw) + bounds.delay();
        let is_passed =
            |item: ItemId| self.items[item].index < self.shards[self.items[item].shard].position;
        // In short runs the crashes follow each other so closely that the clocks hardly move. Their count is the check.
        let crashes = self.runs.iter().filter(|run| run.has_crashed).count() as u64;
        crashes > 2 * bounds.crashes_to_wait().max(bounds.crashes_to_pass().unwrap_or(0))
            || self.shards.iter().filter_map(|state| state.pace.stuck.as_ref()).any(has_lasted)
            || match self.plan.trouble {
                Trouble::Record(_) | Trouble::Invalid(_) => {
                    self.producer.first_bad.is_some_and(is_passed)
                }
                Trouble::FinalCall(_) | Trouble::Outage { .. } => false,
                _ => true,
            }
    }

    pub fn mend(&mut self) {
        self.log("the trouble is mended".to_owned());
        self.is_mended = true;
        for shard in 0..self.shards.len() {
            if let Some(stuck) = self.shards[shard].pace.stuck.take() {
                self.grant_time(shard, self.bounds().after_mending(stuck.flaw));
            }
        }
    }

    fn is_readable(&self, shard: usize) -> bool {
        let is_finished = |parent: &usize| self.shards[*parent].row.is_finished();
        self.shards[shard].parents.iter().all(is_finished)
    }

    /// The entry that the shard's row has yet to pass, if there is one.
    fn next_entry(&self, shard: usize) -> Option<u64> {
        let state = &self.shards[shard];
        if state.row.is_finished() { None } else { state.pace.times.get(state.position).copied() }
    }

    /// Whether every record is passed, and in a window's result if it needs one.
    pub fn has_drained(&self) -> bool {
        let has_drained = |(shard, state): (usize, &super::ShardState)| {
            self.next_entry(shard).is_none() && state.pace.published >= state.position
        };
        self.shards.iter().enumerate().all(has_drained)
    }

    /// Advances the shards' clocks by [`CHECK`], and checks each shard.
    pub fn check_pace(&mut self) {
        for shard in 0..self.shards.len() {
            self.pass_published(shard);
            let child_start = self.bounds().child_start() + self.bounds().wait_for_room();
            let is_readable = self.is_readable(shard);
            let is_excused = self.is_excused();
            let has_next_entry = self.next_entry(shard).is_some();
            let state = &mut self.shards[shard];
            let pace = &mut state.pace;
            // In an outage, the age limit may have set aside all that the shard had.
            let is_idle = !has_next_entry && pace.stuck.is_some() && !pace.fails_on_final_call;
            if state.is_named || is_idle {
                pace.explain();
            }

            if !is_readable {
                pace.credit = child_start;
            } else if is_excused {
            } else if let Some(stuck) = &mut pace.stuck {
                stuck.lasted += CHECK;
                stuck.unexplained += CHECK;
                self.check_explanation(shard);
            } else {
                let spent = pace.credit.min(CHECK);
                pace.credit -= spent;
                pace.clock += CHECK - spent;
                self.check_lateness(shard);
            }
        }
    }

    fn pass_published(&mut self, shard: usize) {
        let state = &mut self.shards[shard];
        // An edit discards the open window.
        let needs_results =
            self.plan.settings.tumbling_window_ms > 0 && state.edits.last_at.is_none();
        let is_settled = |id: &&ItemId| {
            let item = &self.items[**id];
            !needs_results
                || item.is_filtered
                || item.is_set_aside
                || self.windows.has_published(**id)
        };
        let passed = state.items.iter().take(state.position).skip(state.pace.published);
        state.pace.published += passed.take_while(is_settled).count();
    }

    fn check_explanation(&mut self, shard: usize) {
        let Some(Stuck { flaw, unexplained, .. }) = self.shards[shard].pace.stuck else { return };
        if unexplained > self.bounds().naming(flaw) {
            let secs = unexplained / 1_000;
            self.violated(
                "says-why",
                format!("shard {shard} has stood still for {secs} s, and is not named"),
            );
            self.shards[shard].pace.explain();
        }
    }

    /// When the row last passed a record of the oldest window that has no result yet.
    fn window_passed_at(&self, shard: usize) -> Option<u64> {
        let state = &self.shards[shard];
        let passed = state.items.get(state.pace.published..state.position)?;
        let window_of = |item: &ItemId| {
            self.items[*item].arrived_at.as_millis() / self.plan.settings.tumbling_window_ms as i64
        };
        let window = window_of(passed.first()?);
        let in_window = passed.partition_point(|item| window_of(item) == window);
        Some(state.pace.times[state.pace.published + in_window - 1])
    }

    fn check_lateness(&mut self, shard: usize) {
        let state = &self.shards[shard];
        let Pace { clock, reference, published, is_troubled, .. } = state.pace;
        let lateness = self.next_entry(shard).map_or(0, |arrived| clock - arrived.max(reference));
        let unpublished = self.window_passed_at(shard).map_or(0, |at| clock - at);

        if lateness > self.bounds().delay() {
            let check = if is_troubled { "moves-on" } else { "keeps-up" };
            let text = format!("item {} of shard {shard} is {lateness} ms late", state.position);
            self.violated(check, text);
            self.shards[shard].pace.reference = clock;
            self.shards[shard].pace.was_late = true;
        } else if unpublished > self.bounds().window_result() {
            // Results are stored in order, so the item is lost if a later one has a result, and otherwise only late.
            let mut later = state.items[published..].iter();
            let is_lost = later.any(|item| self.windows.has_published(*item));
            let check = if is_lost { "one-window" } else { "keeps-up" };
            self.violated(check, format!("item {published} of shard {shard} is in no result"));
        }
    }
}
