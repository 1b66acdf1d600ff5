//! Ends a service's retries of records that have left the stream (§expired-records).
//!
//! A scheduled run ends, and the next one finds the gap. A service would retry from memory for ever, while all later
//! records expire too.

use tokio::time::Instant;

use super::delivery::Work;
use super::end::ProcessEnd;
use crate::engine::held_shard::HeldShard;
use crate::engine::timing::LONGEST_RUN;
use crate::report::problem::Problem;
use crate::source::StreamFacts;
use crate::util::sync::lock;

/// Times a lane's ordinary failures since its last progress or outage.
#[derive(Debug, Default)]
pub(super) struct ExpiryClock {
    failing_since: Option<Instant>,
    outage: Outage,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Outage {
    #[default]
    None,
    /// The last failure suggests one. The clock keeps running, or an occasional throttled retry would always reset it.
    Possible,
    /// It has repeated, and holds until the lane progresses or fails for another cause, however long a retry hangs.
    Confirmed,
}

impl ExpiryClock {
    pub(super) fn note_failure(&mut self, shard: &HeldShard, is_outage: bool, is_lasting: bool) {
        if !is_outage {
            self.end_outage(shard);
            self.failing_since.get_or_insert_with(Instant::now);
        } else if self.outage == Outage::None {
            self.outage = Outage::Possible;
        } else if self.outage == Outage::Possible && is_lasting {
            self.outage = Outage::Confirmed;
            self.failing_since = None;
            lock(&shard.outages).lanes += 1;
        }
    }

    pub(super) fn note_progress(&mut self, shard: &HeldShard) {
        self.end_outage(shard);
        self.failing_since = None;
    }

    fn end_outage(&mut self, shard: &HeldShard) {
        if std::mem::take(&mut self.outage) == Outage::Confirmed {
            let mut outages = lock(&shard.outages);
            outages.lanes -= 1;
            outages.ended_at = Some(Instant::now());
        }
    }

    /// Fails the shard, so that it is read again, if the next record of `work` has expired and has failed for as long as
    /// a scheduled run can last. `problem` is its last failure.
    pub(super) fn fail_if_expired(
        &self,
        shard: &HeldShard,
        work: &Work,
        problem: &Problem,
    ) -> Result<(), ProcessEnd> {
        let is_long_ago = |at: Instant| at.elapsed() >= LONGEST_RUN;
        let is_due = self.outage == Outage::None && self.failing_since.is_some_and(is_long_ago);
        // An outage's batch may be the only copy. All lanes end with the shard, so each gets time to finish its own.
        let outages = *lock(&shard.outages);
        let are_outages_over = outages.lanes == 0 && outages.ended_at.is_none_or(is_long_ago);
        if !(shard.context.run.is_deployed_service() && is_due && are_outages_over) {
            return Ok(());
        }

        let arrived_at = work.next_record().and_then(|record| record.arrived_at);
        let age = arrived_at.map(|at| shard.stream.now(None).since(at));
        if age.zip(shard.stream.retention()).is_none_or(|(age, retention)| age <= retention) {
            return Ok(());
        }
        let text = format!(
            "the failing records are past the stream's retention, so the shard will be read again, and \
             LEASEHOLD_ON_GAP decides whether it continues: {problem}"
        );
        Err(ProcessEnd::Failed(problem.with_text(text)))
    }
}
