//! The lasting failures that a shard's lanes have reported, and which of them its row shows (§lane-failures). Pure.

use std::collections::BTreeMap;

use super::watermark::Watermark;
use crate::lease::blocked::{Blocked, BlockedBy};
use crate::lease::lane_failure::LaneFailure;
use crate::record::Record;

#[derive(Debug, Default)]
pub(super) struct ReportedFailures {
    /// Batches that keep failing and are still retried, by the index of their first item.
    by_index: BTreeMap<u64, Blocked>,
    /// Each lane's latest failure, narrowed to its first record.
    by_lane: BTreeMap<u32, LaneEntry>,
}

#[derive(Debug)]
struct LaneEntry {
    failure: LaneFailure,
    /// The index of its first item. `None` if it is an earlier owner's, because each lease has its own indexes.
    index: Option<u64>,
}

impl LaneEntry {
    fn begins_with(&self, record: &Record) -> bool {
        let LaneFailure { blocked, sub_sequence, .. } = &self.failure;
        blocked.first == record.sequence && *sub_sequence == record.sub_sequence
    }
}

impl ReportedFailures {
    pub(super) fn set_blocked(&mut self, index: u64, blocked: Blocked) {
        self.by_index.insert(index, blocked);
    }

    pub(super) fn set_lane_failure(&mut self, failure: LaneFailure, index: Option<u64>) {
        self.by_lane.insert(failure.lane, LaneEntry { failure, index });
    }

    /// The failure of the batch that begins at item `index`. That of an earlier owner's lane has no index, and is found
    /// only by the item's `record`.
    pub(super) fn find(&self, index: u64, record: Option<&Record>) -> Option<&Blocked> {
        self.by_index.get(&index).or_else(|| {
            let record = record?;
            let entry = self.by_lane.values().find(|entry| entry.begins_with(record))?;
            Some(&entry.failure.blocked)
        })
    }

    /// Forgets the batches that the watermark has passed, and the lanes' failures whose first records are done.
    pub(super) fn drop_done(&mut self, watermark: &Watermark) {
        self.by_index = self.by_index.split_off(&watermark.next_index());
        self.drop_finished_lane_failures(watermark);
    }

    pub(super) fn drop_finished_lane_failures(&mut self, watermark: &Watermark) {
        self.by_lane.retain(|&lane, LaneEntry { failure, index }| match index {
            Some(index) => !watermark.is_done(*index),
            None => !watermark.has_passed(lane as usize, &failure.place()),
        });
    }

    /// Forgets the lanes' failures whose first records are among `records`.
    pub(super) fn drop_among<'a>(&mut self, records: impl Iterator<Item = &'a Record> + Clone) {
        self.by_lane.retain(|_, entry| !records.clone().any(|record| entry.begins_with(record)));
    }

    pub(super) fn drop_final_call(&mut self) {
        self.by_index.retain(|_, blocked| blocked.cause != BlockedBy::FinalCall);
    }

    /// The row's `blocked` and `lane_failure`: the failure of the item `next_index`, or else the earliest of a lane.
    pub(super) fn to_store(&self, next_index: u64) -> (Option<Blocked>, Option<LaneFailure>) {
        // In an outage every lane fails alike, and a second copy of the error would only make each write larger.
        if let Some(blocked) = self.by_index.get(&next_index) {
            return (Some(blocked.clone()), None);
        }
        let of_lanes = self.by_lane.values().map(|entry| &entry.failure);
        (None, of_lanes.min_by_key(|failure| failure.place()).cloned())
    }

    /// Whether this owner has found any lane's failure itself.
    pub(super) fn has_own_lane_failure(&self) -> bool {
        self.by_lane.values().any(|entry| entry.index.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::renewal::watermark::{Completion, ItemMark};
    use crate::handler::testing::plain;
    use crate::time::Timestamp;

    fn blocked(sequence: u64) -> Blocked {
        Blocked {
            since: Timestamp::default(),
            cause: BlockedBy::Records,
            error: "no stock".to_owned(),
            root_error: "no stock".to_owned(),
            first: plain(sequence).sequence,
            last: plain(sequence).sequence,
            records: 1,
            batch_records: None,
        }
    }

    fn of_lane(lane: u32, sequence: u64) -> LaneFailure {
        LaneFailure { blocked: blocked(sequence), sub_sequence: None, lane, counter: 0 }
    }

    /// A watermark on which these items are done. Each has its index as its sequence number.
    fn done(indexes: &[u64]) -> Watermark {
        let mut watermark = Watermark::default();
        for &index in indexes {
            let mark = ItemMark { index, last: true };
            watermark.mark_done([(mark, &plain(index))].into_iter(), Completion::Handled);
        }
        watermark
    }

    #[test]
    fn lookup_tries_the_index_and_then_the_record() {
        let mut failures = ReportedFailures::default();
        failures.set_lane_failure(of_lane(1, 7), None);
        assert_eq!(failures.find(3, Some(&plain(7))), Some(&blocked(7)));
        let user_record = Record { sub_sequence: Some(1), ..plain(7) };
        for other in [None, Some(&plain(8)), Some(&user_record)] {
            assert_eq!(failures.find(3, other), None);
        }

        let whole_batch = Blocked { records: 5, ..blocked(7) };
        failures.set_blocked(3, whole_batch.clone());
        assert_eq!(failures.find(3, Some(&plain(7))), Some(&whole_batch));
    }

    /// §lane-failures
    #[test]
    fn row_shows_the_next_item_or_else_the_earliest_lane() {
        let mut failures = ReportedFailures::default();
        for (lane, index) in [(0, 10), (1, 9)] {
            failures.set_lane_failure(of_lane(lane, index), Some(index));
            failures.set_blocked(index, blocked(index));
        }
        assert_eq!(failures.to_store(8), (None, Some(of_lane(1, 9))));
        assert_eq!(failures.to_store(9), (Some(blocked(9)), None));
    }

    #[test]
    fn failure_ends_when_its_first_record_is_done() {
        let mut failures = ReportedFailures::default();
        failures.set_blocked(1, blocked(1));
        failures.set_lane_failure(of_lane(0, 1), Some(1));
        failures.set_lane_failure(of_lane(1, 2), None);
        failures.drop_done(&done(&[]));
        assert!(failures.has_own_lane_failure());

        failures.drop_done(&done(&[1]));
        assert!(!failures.has_own_lane_failure());
        assert_eq!(failures.to_store(0), (None, Some(of_lane(1, 2))));

        failures.drop_done(&done(&[0, 1, 2]));
        assert_eq!(failures.find(1, None), None);
        assert_eq!(failures.to_store(3), (None, None));
    }

    #[test]
    fn skipped_record_ends_only_its_own_failure() {
        let mut failures = ReportedFailures::default();
        failures.set_lane_failure(of_lane(0, 1), None);
        failures.set_lane_failure(of_lane(1, 2), None);
        failures.drop_among([plain(1), plain(3)].iter());
        assert_eq!(failures.to_store(0), (None, Some(of_lane(1, 2))));
    }

    #[test]
    fn final_call_ends_only_its_own_failure() {
        let mut failures = ReportedFailures::default();
        failures.set_blocked(1, Blocked { cause: BlockedBy::FinalCall, ..blocked(0) });
        failures.set_blocked(2, blocked(2));
        failures.drop_final_call();
        assert_eq!(failures.find(1, None), None);
        assert_eq!(failures.find(2, None), Some(&blocked(2)));
    }
}
