//! What a shard's lanes have finished, or fail on, after its checkpoint (§lane-positions, §lane-failures). Pure.

use super::backlog::user_records;
use super::survey::Survey;
use crate::lease::attribute::{Positioned, RowPosition};
use crate::lease::lane_failure::LaneFailure;
use crate::lease::lanes::{LanePositions, Place, StoredLanes};
use crate::lease::{Checkpoint, Edit, Partial, Row, protocol};
use crate::lineage::Rows;
use crate::record::{Record, SequenceNumber};

/// The records after a shard's position that its next owner will not handle again. There is at least one.
pub(crate) struct FinishedAhead<'a> {
    positions: &'a LanePositions,
    partial: Option<Partial>,
    /// The last of them.
    furthest: &'a Place,
}

impl FinishedAhead<'_> {
    /// The sequence number of the last of them.
    pub(crate) fn furthest(&self) -> &SequenceNumber {
        &self.furthest.0
    }

    /// Whether any lies after `checkpoint`, and after the user records that `partial` counts.
    pub(super) fn any_after(&self, checkpoint: &SequenceNumber, partial: Option<&Partial>) -> bool {
        let (sequence, user) = self.furthest;
        sequence > checkpoint && !partial.is_some_and(|partial| partial.covers(sequence, *user))
    }

    /// Whether they include `part`, which is the stream's record `whole` or one of its user records. The tool may unpack
    /// an aggregate that the reader did not, and the other way round.
    pub(super) fn include(&self, whole: &Record, part: &Record) -> bool {
        let Self { positions, partial, .. } = self;
        match (positions.are_of_user_records(), part.sub_sequence) {
            (false, _) => positions.covers(whole),
            (true, Some(_)) => positions.covers(part),
            (true, None) => {
                user_records(whole.clone(), partial.as_ref()).all(|user| positions.covers(&user))
            }
        }
    }
}

impl Survey {
    /// What the shard's last write stored for its lanes.
    fn stored_lanes(&self, shard: &str) -> Option<&StoredLanes> {
        let counter = self.row(shard)?.counter;
        self.extras.get(shard)?.lanes.as_ref().filter(|lanes| Some(lanes.counter) == counter)
    }

    /// `None` unless the next owner would skip finished records.
    pub(crate) fn finished_ahead(&self, shard: &str) -> Option<FinishedAhead<'_>> {
        let Some(Checkpoint::At(checkpoint)) = &self.row(shard)?.checkpoint else { return None };
        let positions = &self.stored_lanes(shard)?.positions;
        let finished = FinishedAhead {
            positions,
            partial: self.partial(shard),
            furthest: positions.furthest()?,
        };
        finished.any_after(checkpoint, finished.partial.as_ref()).then_some(finished)
    }

    /// The shards that have such records.
    pub(crate) fn shards_with_lanes_ahead(&self) -> Vec<&str> {
        let shards = self.shards.keys().map(String::as_str);
        shards.filter(|shard| self.finished_ahead(shard).is_some()).collect()
    }

    /// Whether the lane of `record`'s key has finished a record after `sequence` that a run may still skip.
    pub(super) fn is_lane_beyond(
        &self,
        shard: &str,
        record: &Record,
        sequence: &SequenceNumber,
    ) -> bool {
        let lanes = self.extras.get(shard).and_then(|extras| extras.lanes.as_ref());
        let Some((lanes, row)) = lanes.zip(self.row(shard)) else { return false };
        let last =
            Record { sequence: sequence.clone(), sub_sequence: Some(u64::MAX), ..record.clone() };
        lanes.may_be_believed(row) && lanes.positions.covers(&last)
    }

    /// Whether lanes have handled records although the shard's very first one is unfinished. The next owner repeats them.
    pub(crate) fn has_lanes_ahead_of_start(&self, shard: &str) -> bool {
        self.row(shard).is_some_and(|row| row.checkpoint.is_none())
            && self.stored_lanes(shard).is_some_and(|lanes| !lanes.positions.is_empty())
    }

    /// The size of the batch that the row's attempts belong to, if they name only its first record.
    pub(super) fn lane_batch(&self, shard: &str) -> Option<u32> {
        self.stored_lanes(shard)?.batch.map(|(size, _)| size)
    }

    /// The failure of a lane that is ahead, also between an acquisition and the renewal that passes the failure on.
    pub(crate) fn lane_failure(&self, shard: &str) -> Option<&LaneFailure> {
        let row = self.row(shard).filter(|_| !self.is_finished(shard))?;
        let failure = self.extras.get(shard)?.lane_failure.as_ref()?;
        let is_just_acquired = row.owner.is_some() && failure.is_valid_after(1, row);
        (failure.is_valid_after(0, row) || is_just_acquired).then_some(failure)
    }
}

/// The edit that keeps the `lanes` of `row` valid across a write that raises its counter and leaves its position. That
/// write must be conditional on this very row.
pub(super) fn keep_positions(
    row: &Row,
    lanes: Option<&StoredLanes>,
) -> Edit<Positioned<StoredLanes>> {
    // Void positions must stay void: the write that voided them may have asked for those records again.
    match lanes.filter(|lanes| lanes.is_valid_after(0, row)) {
        Some(lanes) => {
            let kept = StoredLanes { counter: protocol::next(row.counter), ..lanes.clone() };
            RowPosition::of(row).bind(Some(kept))
        }
        None => Edit::Leave,
    }
}
