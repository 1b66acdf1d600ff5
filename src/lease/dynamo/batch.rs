//! The result of a bulk read. A row that was left unread is unknown, not absent.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use aws_sdk_dynamodb::operation::batch_get_item::BatchGetItemOutput;

use super::codec::{Item, KEY};
use crate::lease::StoreError;

/// Rows that were read, and keys that were not.
#[derive(Debug, Default)]
pub(super) struct BulkRead {
    found: HashMap<String, Item>,
    pub(super) unread: Vec<String>,
    /// The reason for the unread keys, if the service gave one.
    pub(super) error: Option<StoreError>,
    /// The errors of keys whose own call failed.
    failed: BTreeMap<String, StoreError>,
}

/// The result for one row.
#[derive(Debug)]
pub(super) enum RowRead<'a> {
    Row(&'a Item),
    NoRow,
    /// The row was not read. Contains the reason, if the service gave one.
    Nothing(Option<&'a StoreError>),
}

impl BulkRead {
    /// Starts with all of `keys` unread.
    pub(super) fn of(keys: Vec<String>) -> Self {
        Self { unread: keys, ..Self::default() }
    }

    /// Merges the reply to a call for all unread keys.
    pub(super) fn take_in(&mut self, answer: BatchGetItemOutput) {
        // A reply that names no table is no evidence that any row is absent.
        let tables = answer.responses.unwrap_or_default();
        let mut makes_sense = !tables.is_empty();
        for item in tables.into_values().flatten() {
            match item.get(KEY).and_then(|key| key.as_s().ok()).cloned() {
                Some(key) => drop(self.found.insert(key, item)),
                None => makes_sense = false,
            }
        }
        let mut left = BTreeSet::new();
        let keys = answer.unprocessed_keys.unwrap_or_default().into_values();
        for key in keys.flat_map(|left| left.keys) {
            match key.get(KEY).and_then(|key| key.as_s().ok()) {
                Some(key) => drop(left.insert(key.clone())),
                None => makes_sense = false,
            }
        }
        let found = &self.found;
        self.unread.retain(|key| match makes_sense {
            true => left.contains(key),
            false => left.contains(key) || !found.contains_key(key),
        });
        self.error = None;
    }

    /// Merges the results of several calls. A transient failure leaves its keys unread, provided
    /// that another call succeeded.
    ///
    /// # Errors
    /// If all calls failed, or one failed permanently.
    pub(super) fn joined(
        batches: Vec<Result<Self, StoreError>>,
        keys: Vec<Vec<String>>,
    ) -> Result<Self, StoreError> {
        let some = batches.iter().any(Result::is_ok);
        let mut all = Self::default();
        for (batch, keys) in batches.into_iter().zip(keys) {
            match batch {
                Ok(batch) => {
                    all.found.extend(batch.found);
                    if let Some(error) = batch.error {
                        let failed = batch.unread.iter().map(|key| (key.clone(), error.clone()));
                        all.failed.extend(failed);
                    }
                    all.unread.extend(batch.unread);
                }
                Err(error) if some && error.is_transient() => {
                    all.failed.extend(keys.iter().map(|key| (key.clone(), error.clone())));
                    all.unread.extend(keys);
                }
                Err(error) => return Err(error),
            }
        }
        all.unread.sort_unstable();
        Ok(all)
    }

    /// The result for the row at `key`.
    pub(super) fn shows(&self, key: &str) -> RowRead<'_> {
        let is_unread = self.unread.binary_search_by(|unread| unread.as_str().cmp(key)).is_ok();
        match self.found.get(key) {
            _ if is_unread => RowRead::Nothing(self.failed.get(key)),
            Some(item) => RowRead::Row(item),
            None => RowRead::NoRow,
        }
    }
}
