//! A copy in which each record overwrites its key's value. Checks that it ends with the newest (`newest-value-wins`).

use std::collections::{BTreeMap, BTreeSet};

use super::{ItemId, World};
use crate::plan::Form;

#[derive(Default)]
pub(super) struct OverwrittenCopy {
    values: BTreeMap<usize, ItemId>,
    /// The parked keys that an operator has released without a repair, which gives up their order.
    pub(super) released_keys: BTreeSet<usize>,
}

impl OverwrittenCopy {
    pub(super) fn overwrite(&mut self, key: usize, item: ItemId) {
        self.values.insert(key, item);
    }
}

impl World {
    /// Repairs the parked keys, and checks the copy. All runs must have ended.
    pub(super) fn check_copy(&mut self) {
        let settings = &self.plan.settings;
        // Transactions and windows have checks of their own. A function without a declared timeout may write late.
        let is_undeclared = settings.form == Form::Function && settings.timeout_ms.is_none();
        if settings.has_transactions || settings.tumbling_window_ms > 0 || is_undeclared {
            return;
        }
        if settings.parks {
            self.repair_parked_keys();
        }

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

    /// Handles the destination's records in their order, as `redrive --unpark` does.
    fn repair_parked_keys(&mut self) {
        let mut count = 0;
        for (id, item) in self.items.iter().enumerate().filter(|(_, item)| item.is_set_aside) {
            self.copy.overwrite(item.key, id);
            count += 1;
        }
        if count > 0 {
            self.log(format!("the repair writes {count} records"));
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
