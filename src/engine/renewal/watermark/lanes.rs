//! Moves the lanes' positions as their records are done (§lane-positions).

use std::collections::BTreeSet;

use super::{ItemMark, Watermark};
use crate::lease::lanes::{Grouping, LanePositions, Place, StoredLanes};
use crate::lease::{Attempts, Checkpoint};
use crate::record::Record;

#[derive(Clone, Debug)]
pub(super) struct LaneProgress {
    positions: LanePositions,
    /// The items of the batches that are being handled out of order.
    scattered: BTreeSet<u64>,
}

impl Watermark {
    /// Tracks the positions of a shard with several lanes, from those that it has `inherited`.
    pub(crate) fn track_lanes(&mut self, inherited: StoredLanes) {
        let StoredLanes { positions, batch, .. } = inherited;
        self.lanes = Some(LaneProgress { positions, scattered: BTreeSet::new() });
        if let Some((size, grouping)) = batch {
            self.set_attempts(0, Attempts { size: Some(size), ..self.attempts(0) }, grouping);
        }
    }

    /// Clears the positions, also in later writes, so that the next owner handles everything after the checkpoint.
    pub(crate) fn forget_lanes(&mut self) {
        self.lanes = None;
    }

    /// Narrows the inherited attempts if this owner groups its first batch differently. It may finish records between
    /// those of the failed batch, which a later owner could then not pick out again.
    pub(crate) fn regroup_first_attempts(&mut self, grouping: Grouping) {
        self.set_attempts(0, self.attempts_for(0, grouping), grouping);
    }

    /// Moves the position of the lane of `record`, whose earlier records must be done unless its batch is scattered.
    pub(super) fn advance_lane(&mut self, mark: ItemMark, record: &Record) {
        let is_past_excluded = self.after_excluded.is_some_and(|index| mark.index >= index);
        if let Some(LaneProgress { positions, scattered }) = &mut self.lanes
            && !is_past_excluded
            && !scattered.contains(&mark.index)
        {
            positions.advance_to(record);
        }
    }

    /// Keeps `items` from moving a position until [`Self::end_scattering`].
    pub(crate) fn begin_scattering(&mut self, items: &[(ItemMark, Record)]) {
        let Some(lanes) = &mut self.lanes else { return };
        lanes.scattered.extend(items.iter().map(|(mark, _)| mark.index));
    }

    /// Moves the positions over `items`, all of which must be done.
    pub(crate) fn end_scattering(&mut self, items: &[(ItemMark, Record)]) {
        for (mark, record) in items {
            let Some(lanes) = &mut self.lanes else { return };
            lanes.scattered.remove(&mark.index);
            self.advance_lane(*mark, record);
        }
    }

    /// Whether the watermark, or the position of `lane`, has passed the record at `place`.
    pub(crate) fn has_passed(&self, lane: usize, place: &Place) -> bool {
        let (sequence, user) = place;
        self.checkpoint >= Some(Checkpoint::At(sequence.clone()))
            || self.partial.as_ref().is_some_and(|partial| partial.covers(sequence, *user))
            || self.lanes.as_ref().is_some_and(|lanes| lanes.positions.has_passed(lane, place))
    }

    /// How many items after the watermark are done, but lie after their lane's position.
    pub(crate) fn done_beyond_positions(&self) -> u64 {
        let scattered = self.lanes.iter().flat_map(|it| it.scattered.range(self.next_index..));
        scattered.filter(|index| self.is_done(**index)).count() as u64
    }

    /// The attribute to store with [`Self::owner_progress`], unless the shard has one lane or is finished.
    pub(crate) fn stored_lanes(&self) -> Option<StoredLanes> {
        let mut positions = self.lanes.as_ref()?.positions.clone();
        match &self.checkpoint {
            Some(Checkpoint::ShardEnd) => return None,
            Some(Checkpoint::At(sequence)) => positions.drop_up_to(sequence),
            None => {}
        }
        let batch = match self.attempts.get(&self.next_index) {
            Some((_, Grouping::Consecutive)) | None => None,
            Some(_) if self.is_past_excluded() => None,
            Some((attempts, grouping)) => attempts.size.zip(Some(*grouping)),
        };
        Some(StoredLanes { positions, batch, ..StoredLanes::default() })
    }
}
