//! The faults of the services that are under way.

use leasehold::lease::{LEASE_DURATION, OwnerId};
use leasehold::stream::SourceErrorKind;

use super::World;
use crate::plan::{Fault, NetworkFaults};

#[derive(Default)]
pub struct Faults {
    pub network: NetworkFaults,
    pub is_table_down: bool,
    pub source_errors: [Option<SourceErrorKind>; 2],
    /// The end of the current outage of the handler's dependency, in a storm.
    pub outage_until: u64,
    /// Whether leases may be lost, so that records repeat, and any shard may be reported.
    pub are_disruptive: bool,
    /// When the last pause ended.
    pub(super) resumed_at: Option<u64>,
    pub(super) fails_calls: bool,
    throttled_percent: u32,
    /// The periods under way in which all writes are throttled.
    throttles: u32,
    unanswered_percent: u32,
    pub(super) unread_rows: Vec<usize>,
    /// The shard that another consumer acquires whenever it is free.
    pub(super) foreign_shard: Option<usize>,
}

impl Faults {
    pub fn of_writes(&self) -> NetworkFaults {
        NetworkFaults {
            refused: self.network.refused + self.throttled_percent + 100 * self.throttles,
            lost: self.network.lost + self.unanswered_percent,
            ..self.network
        }
    }
}

impl World {
    /// Starts a fault, and ends it so many milliseconds later. A kill is left to the caller.
    pub fn inject(&mut self, fault: Fault, lasting_ms: u64) {
        self.log(format!("{fault:?} begins, for {lasting_ms} ms"));
        let stream = self.rng.usize(..=usize::from(self.plan.workload.has_second_stream));
        let percent = self.rng.u32(..90);
        let mut open = self.open_shards();
        self.rng.shuffle(&mut open);
        match fault {
            Fault::Paused => {
                self.pause(stream, true);
                self.resume_later(stream, lasting_ms);
            }
            Fault::TableDown => self.faults.is_table_down = true,
            Fault::Forbidden => self.faults.source_errors[stream] = Some(SourceErrorKind::Stream),
            Fault::SourceDown => {
                self.faults.source_errors[stream] = Some(SourceErrorKind::Unavailable)
            }
            Fault::RowDeleted => self.delete_row(),
            Fault::SetBack => self.rewind(false),
            Fault::PutBack => self.rewind(true),
            Fault::Reshard => self.reshard(),
            Fault::Failing => self.faults.fails_calls = true,
            Fault::Killed => {}
            Fault::Throttled => self.faults.throttled_percent = percent,
            Fault::Unanswered => self.faults.unanswered_percent = percent,
            Fault::Unread => self.faults.unread_rows = open[..open.len().div_ceil(2)].to_vec(),
            Fault::Foreign => {
                self.faults.foreign_shard = Some(open[0]);
                self.hold_as_stranger();
            }
        }

        self.later(lasting_ms, move |world| match fault {
            Fault::TableDown => world.faults.is_table_down = false,
            Fault::Forbidden | Fault::SourceDown => world.faults.source_errors[stream] = None,
            Fault::Failing => world.faults.fails_calls = false,
            Fault::Throttled => world.faults.throttled_percent = 0,
            Fault::Unanswered => world.faults.unanswered_percent = 0,
            Fault::Unread => world.faults.unread_rows.clear(),
            Fault::Foreign => world.faults.foreign_shard = None,
            _ => {}
        });
    }

    pub fn throttle_writes(&mut self, lasting_ms: u64) {
        self.log(format!("the table throttles all writes for {lasting_ms} ms"));
        self.faults.throttles += 1;
        self.later(lasting_ms, |world| world.faults.throttles -= 1);
    }

    /// Acquires or renews the foreign shard's lease, as a consumer that announces no release, and then looks again.
    fn hold_as_stranger(&mut self) {
        let Some(shard) = self.faults.foreign_shard else { return };
        let stranger = OwnerId::from("stranger");
        let row = &self.shards[shard].row;
        let is_free =
            !row.is_finished() && row.owner.as_ref().is_none_or(|owner| *owner == stranger);
        if is_free {
            let expiry = self.time() + LEASE_DURATION;
            self.edit_row(shard, |row| {
                row.owner = Some(stranger);
                row.expiry = Some(expiry);
                row.counter = Some(row.counter.map_or(1, |counter| counter + 1));
            });
        }
        // It is usually quicker than a run's successor.
        self.later(if is_free { 3_000 } else { 20 }, Self::hold_as_stranger);
    }
}
