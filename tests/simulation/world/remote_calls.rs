//! Runs the calls of a handler function, which go on whatever becomes of their callers. Checks that no two of them have
//! one key at once (`calls-never-overlap`).

use std::collections::BTreeSet;

use super::{Ending, ItemId, Script, World};

pub(super) struct RemoteCall {
    run: usize,
    shard: usize,
    /// Empty in a final call, whose result covers all keys of its shard.
    keys: BTreeSet<usize>,
    ends_at: u64,
}

impl RemoteCall {
    fn conflicts_with(&self, other: &Self) -> bool {
        let has_final_call = self.keys.is_empty() || other.keys.is_empty();
        has_final_call && self.shard == other.shard || !self.keys.is_disjoint(&other.keys)
    }
}

impl World {
    pub(super) fn invoke_function(&mut self, run: usize, items: &[ItemId], script: &Script) {
        let effect = script.effect(0..script.finished);
        self.later(script.call_ms, move |world| world.apply(effect));

        // With transactions, a call writes nothing itself. Without a declared timeout, nothing is promised.
        let Some(timeout_ms) = self.plan.settings.left_call_ms() else { return };
        let lasts_ms = if script.ending == Ending::Hangs { timeout_ms } else { script.call_ms };
        let keys = items.iter().map(|item| self.items[*item].key).collect();
        let call = RemoteCall { run, shard: script.shard, keys, ends_at: self.now + lasts_ms };

        self.remote_calls.retain(|other| other.ends_at > self.now);
        let overlaps =
            |other: &&RemoteCall| call.conflicts_with(other) && !self.may_overlap(&call, other);
        if let Some(other) = self.remote_calls.iter().find(overlaps) {
            let text = format!(
                "run {run}, shard {}: a call of run {} on shard {} lasts {} ms more",
                call.shard,
                other.run,
                other.shard,
                other.ends_at - self.now
            );
            self.violated("calls-never-overlap", text);
        }
        self.remote_calls.push(call);
    }

    /// *Exceptions*: a deleted row takes its expiry with it, and a reopened shard is read beside its descendants.
    fn may_overlap(&self, one: &RemoteCall, other: &RemoteCall) -> bool {
        let older = &self.shards[one.shard.min(other.shard)];
        older.edits.was_deleted || one.shard != other.shard && older.was_reopened
    }
}
