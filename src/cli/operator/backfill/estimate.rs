//! What a backfill will take, by the table's description. Pure.

use std::time::Duration;

use super::table::TableDescription;

/// The bytes that one unit of a consistent read covers.
pub(super) const UNIT_BYTES: u64 = 4_096;

/// The default rate for an on-demand table, and the default part of a provisioned one's capacity.
const ON_DEMAND_UNITS: f64 = 1_000.0;
const PROVISIONED_PART: f64 = 0.25;

/// The assumed time of one call of the handler with its commit.
const BATCH_TIME: Duration = Duration::from_millis(100);

/// The most that a call's records take in the spool, and the most that a transaction is assumed to cover.
pub(super) const BATCH_BYTES: u64 = 4 * 1024 * 1024;
const TRANSACTION_ITEMS: usize = 99;

/// The pause, and the confirmation that the stream has no further changes.
const FIXED_TIME: Duration = Duration::from_secs(20);

/// An item takes up to about three times its size as JSON in the spool, and this much for its key and the index.
const SPOOL_FACTOR: u64 = 3;
const SPOOL_ITEM_BYTES: u64 = 200;
const SPOOL_RESERVE: u64 = 64 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Estimate {
    pub(crate) read_units: u64,
    pub(crate) units_per_second: f64,
    pub(crate) scan: Duration,
    pub(crate) delivery: Duration,
    /// From the position to the end of the pause.
    pub(crate) total: Duration,
    pub(crate) disk_bytes: u64,
}

impl Estimate {
    pub(crate) fn of(
        table: &TableDescription,
        units_per_second: Option<f64>,
        batch_size: usize,
        margin: Duration,
    ) -> Self {
        let default =
            table.read_capacity.map_or(ON_DEMAND_UNITS, |all| all as f64 * PROVISIONED_PART);
        let units_per_second = units_per_second.unwrap_or(default);
        let read_units = table.bytes.div_ceil(UNIT_BYTES);
        let scan = Duration::try_from_secs_f64(read_units as f64 / units_per_second)
            .unwrap_or(Duration::MAX);
        let by_count = table.items.div_ceil(batch_size.clamp(1, TRANSACTION_ITEMS) as u64);
        let batches = by_count.max(table.bytes.div_ceil(BATCH_BYTES));
        let delivery = BATCH_TIME.saturating_mul(u32::try_from(batches).unwrap_or(u32::MAX));
        Self {
            read_units,
            units_per_second,
            scan,
            delivery,
            total: scan.saturating_add(delivery).saturating_add(2 * margin + FIXED_TIME),
            disk_bytes: table.bytes * SPOOL_FACTOR + table.items * SPOOL_ITEM_BYTES + SPOOL_RESERVE,
        }
    }

    /// Whether it leaves half of the `limit` for a slow handler, an interruption, and the runs' catching up.
    pub(crate) fn fits(&self, limit: Duration) -> bool {
        self.total <= limit / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn of(items: u64, read_capacity: Option<u64>, units: Option<f64>) -> Estimate {
        let table =
            TableDescription { items, bytes: items * 1_024, read_capacity, ..Default::default() };
        Estimate::of(&table, units, 100, Duration::from_secs(60))
    }

    #[test]
    fn the_rate_is_a_quarter_of_the_capacity_unless_it_is_given() {
        let rates = [(Some(100), None), (None, None), (Some(100), Some(80.0))];
        let seconds = rates.map(|(capacity, units)| of(1_000_000, capacity, units).scan.as_secs());
        assert_eq!(seconds, [10_000, 250, 3_125]);
    }

    #[test]
    fn a_plan_must_fit_into_half_of_the_limit() {
        assert!(of(30_000_000, None, None).fits(DAY));
        assert!(!of(40_000_000, None, None).fits(DAY));
        assert!(!of(1_000_000, Some(5), None).fits(DAY));
        assert!(!of(0, None, None).fits(Duration::from_secs(200)));
    }
}
