//! Records of keys that are parked, among others (§parked-keys).

use std::collections::BTreeSet;

use super::work::Work;
use super::{ProcessEnd, Processor};
use crate::engine::processor::item::Items;
use crate::lease::Attempts;
use crate::record::Record;

impl Processor {
    /// Handles one batch until all of it is done or given up.
    pub(super) async fn work_off(&mut self, items: Items) -> Result<(), ProcessEnd> {
        let keys = self.tenure.parked();
        let tried = || items.first().map(|index| self.tenure.attempts(index)).unwrap_or_default();
        // Tries are told of records that follow each other.
        if keys.is_empty() || self.foresight.is_some() || tried() != Attempts::default() {
            return self.work_off_lot(items, false).await;
        }
        // What is parked has no order to keep with what is not. That goes first which comes first: where one of
        // them cannot be got rid of, the next run begins with it, and repeats nothing of the other.
        let [first, second] = items.apart(|record| is_parked(&keys, record));
        let is_apart = second.len() > 0;
        self.work_off_lot(first, is_apart).await?;
        match is_apart {
            true => self.work_off_lot(second, true).await,
            false => Ok(()),
        }
    }

    /// Cuts the batch to the records at its beginning whose key is parked, and says how many these are;
    /// or to those before the first of such.
    pub(super) fn lead_by_parked(&self, work: &mut Work) -> usize {
        let keys = self.tenure.parked();
        if keys.is_empty() {
            return 0;
        }
        let is_parked = |record: &Record| is_parked(&keys, record);
        let records = work.records();
        let count = records.iter().take_while(|record| is_parked(record)).count();
        let end = match count {
            0 => records.iter().position(is_parked).unwrap_or(records.len()),
            count => count,
        };
        work.cut(u32::try_from(end).ok());
        count
    }
}

fn is_parked(keys: &BTreeSet<String>, record: &Record) -> bool {
    record.partition_key.as_ref().is_some_and(|key| keys.contains(key))
}
