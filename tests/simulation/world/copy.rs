//! A copy in which each record overwrites its key's value. Checks that it ends with the newest (`newest-value-wins`).

use std::collections::{BTreeMap, BTreeSet};

use super::{ItemId, World};
use crate::plan::Form;

#[derive(Default)]
pub(super) struct OverwrittenCopy {
    values: BTreeMap<usize, ItemId>,
    /// With parking, each key's newest record in the destination. A repair writes it last.
    to_repair: BTreeMap<usize, ItemId>,
    /// The parked keys that an operator has released without a repair, which gives up their order.
    pub(super) released_keys: BTreeSet<usize>,
}

impl World {
    /// An operator may repair at any time. So the check cannot wait for the end, when the key may be parked again.
    pub(super) fn write_to_copy(&mut self, id: ItemId) {
        let key = self.items[id].key;
        self.copy.values.insert(key, id);
        if let Some(&older) = self.copy.to_repair.get(&key)
            && older < id
            && self.promises_order()
            && !self.unordered_keys().contains(&key)
        {
            let text =
                format!("a repair of {} would overwrite {}", self.items[older], self.items[id]);
            self.violated("newest-value-wins", text);
        }
    }

    pub(super) fn note_for_repair(&mut self, id: ItemId) {
        if self.plan.settings.parks {
            let newest = self.copy.to_repair.entry(self.items[id].key).or_insert(id);
            *newest = id.max(*newest);
        }
    }

    /// Transactions and windows have checks of their own. A function without a declared timeout may write late.
    fn promises_order(&self) -> bool {
        let settings = &self.plan.settings;
        let is_undeclared = settings.form == Form::Function && settings.timeout_ms.is_none();
        !settings.has_transactions && settings.tumbling_window_ms == 0 && !is_undeclared
    }

    /// Repairs the parked keys, and checks the copy. All runs must have ended.
    pub(super) fn check_copy(&mut self) {
        if !self.promises_order() {
            return;
        }
        let repaired = std::mem::take(&mut self.copy.to_repair);
        if !repaired.is_empty() {
            self.log(format!("the repair writes {} keys", repaired.len()));
        }
        self.copy.values.extend(repaired);

        let unordered = self.unordered_keys();
        let kept = self.items.iter().enumerate().filter(|(_, item)| !item.is_filtered);
        let newest: BTreeMap<_, _> = kept.map(|(id, item)| (item.key, id)).collect();
        let is_stale = |(key, value): &(&usize, &ItemId)| {
            // Without parking, a record that was set aside is not repaired.
            let is_missing = self.items[newest[key]].is_set_aside && !self.plan.settings.parks;
            **value != newest[key] && !is_missing && !unordered.contains(key)
        };
        if let Some((key, value)) = self.copy.values.iter().find(is_stale) {
            let text =
                format!("{} has overwritten {}", self.items[*value], self.items[newest[key]]);
            self.violated("newest-value-wins", text);
        }
    }

    /// The keys whose order an operator has given up.
    fn unordered_keys(&self) -> BTreeSet<usize> {
        // After a forced release, only a function's next owner waits for the last one.
        let waits = self.plan.settings.left_call_ms().is_some();
        let edited = self
            .shards
            .iter()
            .filter(|state| state.edits.was_moved || state.edits.last_at.is_some() && !waits);
        let keys = edited.flat_map(|state| &state.items).map(|item| self.items[*item].key);
        keys.chain(self.copy.released_keys.iter().copied()).collect()
    }
}
