//! An operator's edits, which ignore the lease protocol.

use leasehold::lease::{Attributes, Change, Checkpoint, Edit, LeaseKey, Row, Value};

use super::World;
use super::table::LANES;
use crate::plan::Control;

/// The edits of one shard's row.
#[derive(Default)]
pub(super) struct Edits {
    /// When the row was last released, deleted or moved.
    pub(super) last_at: Option<u64>,
    /// Whether its checkpoint was ever moved, or deleted with the row.
    pub(super) was_moved: bool,
    pub(super) was_deleted: bool,
    /// Set if the checkpoint was moved since the last acquisition: where it was before.
    unnoticed_from: Option<Option<Checkpoint>>,
    /// The checkpoint was set to the shard's end, so its later records are rightly skipped.
    pub(super) has_ended_shard: bool,
    /// The tool has raised the counter since the last write of a run.
    pub(super) has_raised_counter: bool,
}

impl World {
    pub fn pause(&mut self, stream: usize, is_paused: bool) {
        let row = self.table.entry(self.stream_key(stream)).or_default();
        match is_paused {
            true => row.insert("paused".to_owned(), Value::Number(1)),
            false => row.remove("paused"),
        };
        self.log(format!("stream {stream} is {}", if is_paused { "paused" } else { "resumed" }));
    }

    /// Changes a shard's row, and leaves the attributes that [`Row`] lacks.
    pub(super) fn edit_row(&mut self, shard: usize, edit: impl FnOnce(&mut Row)) {
        let key = self.shard_key(shard);
        let row = &mut self.shards[shard].row;
        let before: Attributes = row.attributes();
        edit(row);
        let attributes = self.table.entry(key).or_default();
        attributes.retain(|name, _| !before.contains_key(name));
        attributes.extend(row.attributes());

        let position = self.stored_position(shard);
        let state = &self.shards[shard];
        state.items.iter().take(position).for_each(|item| self.items[*item].mark_done());
        if position < state.position {
            self.expect_replay(shard, position);
        }
        self.move_position(shard, position);
    }

    /// The operator wants the shard's records applied again, from this `position` on.
    fn expect_replay(&mut self, shard: usize, position: usize) {
        for id in self.shards[shard].items.iter().skip(position) {
            let item = &mut self.items[*id];
            item.is_done = item.is_filtered;
            item.is_applied = false;
            item.effect_under = None;
        }
    }

    /// Resets a free shard to its own checkpoint. That raises the counter, and leaves the lanes' positions.
    pub fn reset_by_another_writer(&mut self) {
        let is_free = |state: &super::ShardState| {
            state.row.owner.is_none() && matches!(state.row.checkpoint, Some(Checkpoint::At(_)))
        };
        let Some(shard) = self.random_shard(is_free) else { return };
        self.log(format!("another writer resets shard {shard}"));
        self.edit_row(shard, |row| {
            row.counter = row.counter.map(|counter| counter + 1);
            row.attempts = None;
        });
        self.expect_replay(shard, self.shards[shard].position);
    }

    /// Releases a parked key as the tool does: it raises the counter, and keeps the lanes' positions if they are valid.
    pub fn release_parked_key(&mut self) {
        let Some(shard) = self.shards.iter().position(|state| state.row.parked.is_some()) else {
            return;
        };
        self.log(format!("an operator releases a parked key of shard {shard}"));
        let counter = self.shards[shard].row.counter.unwrap_or_default();
        self.shards[shard].edits.has_raised_counter = true;
        let released = self.shards[shard].row.parked.iter().flatten().next();
        self.copy.released_keys.extend(released.map(|key| Self::key_number(key)));
        self.edit_row(shard, |row| {
            row.counter = Some(counter + 1);
            row.parked.iter_mut().for_each(|keys| drop(keys.pop_first()));
            row.parked.take_if(|keys| keys.is_empty());
        });

        let key = self.shard_key(shard);
        if let Some(Value::Map(lanes)) = self.table.get_mut(&key).and_then(|row| row.get_mut(LANES))
            && let Some(Value::Number(stored)) = lanes.get_mut("counter")
            && *stored == counter as i64
        {
            *stored += 1;
        }
    }

    fn note_edit(&mut self, shard: usize, what: String) {
        self.log(format!("an operator {what} of shard {shard}"));
        let state = &mut self.shards[shard];
        state.edits.last_at = Some(self.now);
        state.leases_lost += 1;
    }

    /// Moves a checkpoint, whether or not the row has an owner, without changing the counter.
    fn set_checkpoint(&mut self, shard: usize, checkpoint: Checkpoint) {
        let state = &mut self.shards[shard];
        let stored = state.row.checkpoint.clone();
        // An owner cannot detect an edit back to its own value (docs/internals/protocol.md).
        let is_owners = state.edits.unnoticed_from == Some(Some(checkpoint.clone()));
        if stored.as_ref() == Some(&checkpoint) || is_owners {
            return;
        }
        state.edits.was_moved = true;
        state.was_reopened |= state.row.is_finished();
        state.edits.unnoticed_from.get_or_insert(stored);
        state.edits.has_ended_shard = checkpoint == Checkpoint::ShardEnd;
        self.note_edit(shard, format!("sets {checkpoint} as the checkpoint"));
        self.edit_row(shard, |row| row.checkpoint = Some(checkpoint));
    }

    fn random_shard(&mut self, is_wanted: impl Fn(&super::ShardState) -> bool) -> Option<usize> {
        let wanted: Vec<_> =
            (0..self.shards.len()).filter(|it| is_wanted(&self.shards[*it])).collect();
        self.rng.choice(wanted)
    }

    /// Moves a random shard's checkpoint anywhere.
    pub fn move_checkpoint(&mut self) {
        let Some(shard) = self.random_shard(|state| state.row.counter.is_some()) else { return };
        let record = self.rng.choice(&self.shards[shard].records);
        match record.map(|record| record.sequence.clone()) {
            _ if self.rng.u32(0..6) == 0 => self.set_checkpoint(shard, Checkpoint::ShardEnd),
            Some(sequence) => self.set_checkpoint(shard, Checkpoint::At(sequence)),
            None => {}
        }
    }

    /// Moves the checkpoint of a finished or an unfinished shard a few records back.
    pub fn rewind(&mut self, is_finished: bool) {
        let passed = |state: &super::ShardState| {
            state.item_counts.partition_point(|it| *it <= state.position)
        };
        let can_rewind =
            |state: &super::ShardState| state.row.is_finished() == is_finished && passed(state) > 1;
        let Some(shard) = self.random_shard(can_rewind) else { return };
        let state = &self.shards[shard];
        let sequence = state.records[passed(state).saturating_sub(5)].sequence.clone();
        self.set_checkpoint(shard, Checkpoint::At(sequence));
    }

    pub fn delete_row(&mut self) {
        let Some(shard) = self.random_shard(|state| !state.shard.closed && state.position > 0)
        else {
            return;
        };
        self.note_edit(shard, "deletes the row".to_owned());
        self.edit_row(shard, |row| *row = Row::default());
        self.table.remove(&self.shard_key(shard));
        let state = &mut self.shards[shard];
        state.is_named = false;
        state.edits.was_moved = true;
        state.edits.was_deleted = !self.plan.has(Control::HidesDeletion);
    }

    /// `deleted-row-pauses`: a run tries to pause a stream only if one of its rows was deleted.
    pub(super) fn check_pause(&mut self, run: usize, key: &LeaseKey) {
        let stream = usize::from(*key != self.stream_key(0));
        self.log(format!("run {run} pauses stream {stream}"));
        if !self.shards.iter().any(|state| state.stream == stream && state.edits.was_deleted) {
            self.violated("deleted-row-pauses", format!("run {run}, {key}"));
        }
        self.new_pauses.insert(stream);
    }

    /// Ends a stream's pause so many milliseconds from now.
    pub fn resume_later(&mut self, stream: usize, after_ms: u64) {
        self.later(after_ms, move |world| {
            world.pause(stream, false);
            world.faults.resumed_at = Some(world.now);
        });
    }

    /// Removes the owner of a random row, without changing the counter. Like the tool, it keeps the expiry.
    pub fn force_release(&mut self) {
        let Some(shard) = self.random_shard(|state| state.row.owner.is_some()) else { return };
        self.note_edit(shard, "forces the release".to_owned());
        self.edit_row(shard, |row| row.owner = None);
    }

    /// `manual-edit-wins`: only a run that started from a manual edit may overwrite it.
    pub(super) fn check_edit(&mut self, run: usize, shard: usize, change: &Change) {
        let edits = &mut self.shards[shard].edits;
        if matches!(change.owner, Edit::Set(_)) {
            edits.unnoticed_from = None;
        } else if edits.unnoticed_from.is_some() && change.checkpoint != Edit::Leave {
            let text = format!("run {run}, shard {shard}: {:?}", change.checkpoint);
            self.violated("manual-edit-wins", text);
        }
    }
}
