//! The results of tumbling windows. Checks that each record is in its own window, and in no other
//! (`own-window`, `one-window`).

use std::collections::BTreeMap;

use leasehold::time::Timestamp;

use super::calls::WindowCall;
use super::{ItemId, World};

/// As the manual advises, a result is stored under its shard, its window's start and its first record.
type ResultKey = (usize, Timestamp, ItemId);

#[derive(Default)]
pub(super) struct Windows {
    /// Each state's records: those of an earlier list, and then its own.
    lists: Vec<(Option<usize>, Vec<ItemId>)>,
    results: BTreeMap<ResultKey, Vec<ItemId>>,
    /// The result that has each item.
    published: BTreeMap<ItemId, ResultKey>,
    /// The shard whose final calls are the plan's trouble.
    troubled_shard: Option<usize>,
}

impl Windows {
    /// Makes a new list, which has `items` after those of `list`.
    pub(super) fn extend(&mut self, list: Option<usize>, items: &[ItemId]) -> usize {
        self.lists.push((list, items.to_vec()));
        self.lists.len() - 1
    }

    pub(super) fn last_list(&self) -> Option<usize> {
        self.lists.len().checked_sub(1)
    }

    fn items_of(&self, list: Option<usize>) -> Vec<ItemId> {
        let chain: Vec<_> = std::iter::successors(list, |list| self.lists[*list].0).collect();
        chain.into_iter().rev().flat_map(|list| self.lists[list].1.iter().copied()).collect()
    }

    pub(super) fn has_published(&self, item: ItemId) -> bool {
        self.published.contains_key(&item)
    }
}

impl World {
    /// It is the first shard to make a final call once the trouble has begun, unless that is the quiet one.
    pub(super) fn has_bad_final_calls(&mut self, shard: usize) -> bool {
        let is_quiet = self.plan.workload.has_quiet_shard && shard + 1 == self.plan.workload.shards;
        !is_quiet && *self.windows.troubled_shard.get_or_insert(shard) == shard
    }

    pub(super) fn is_state_too_large(&self, list: Option<usize>) -> bool {
        let limit = self.plan.workload.early_end_records;
        limit.is_some_and(|records| self.windows.items_of(list).len() >= records)
    }

    /// Checks `own-window`. Arrival times do not step back here, so each record lies within its window.
    pub(super) fn check_window(
        &mut self,
        WindowCall { start, end, .. }: WindowCall,
        items: &[ItemId],
    ) {
        let mut items = items.iter().map(|item| &self.items[*item]);
        if let Some(item) = items.find(|item| !(start..end).contains(&item.arrived_at)) {
            let text = format!("{item} of {} is in the window from {start}", item.arrived_at);
            self.violated("own-window", text);
        }
    }

    /// Stores a final call's result, and checks `one-window`.
    pub(super) fn publish(&mut self, shard: usize, window: WindowCall, lease: usize) {
        let items = self.windows.items_of(window.list);
        let Some(&first) = items.first() else {
            return self.violated("one-window", format!("shard {shard} has an empty result"));
        };
        if self.is_state_too_large(window.list) {
            self.log(format!("a window of shard {shard} ends early"));
        }
        let key = (shard, window.start, first);
        let replaced = self.windows.results.insert(key, items.clone());
        for item in replaced.into_iter().flatten() {
            self.windows.published.remove(&item);
        }

        // The manual tells an operator who moves a checkpoint to delete the results first.
        let was_edited = self.shards[shard].edits.last_at.is_some();
        for item in items {
            // *Exceptions*: a replay that gives up a window's first record stores its result under another key.
            if let Some((_, other, other_first)) = self.windows.published.insert(item, key)
                && !was_edited
                && !(other == window.start && self.items[other_first.min(first)].is_set_aside)
            {
                let text = format!(
                    "{} is in the windows from {other} and {}",
                    self.items[item], window.start
                );
                self.violated("one-window", text);
            }
            self.take_effect(item, lease);
        }
        self.grant_time(shard, 2 * self.bounds().call());
    }
}
