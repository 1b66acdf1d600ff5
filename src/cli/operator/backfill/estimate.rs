//! What a backfill will take, by the table's description. Pure.

use std::time::Duration;

use serde_json::{Map, Value};

use super::table::TableDescription;

/// The bytes that one unit of a consistent read covers.
pub(super) const UNIT_BYTES: u64 = 4_096;

/// The default rate for an on-demand table, and the default share of a table's capacity or maximum.
const ON_DEMAND_UNITS: f64 = 1_000.0;
const CAPACITY_SHARE: f64 = 0.25;

/// The assumed time of one call of the handler with its commit.
const BATCH_TIME: Duration = Duration::from_millis(100);

/// The most that a call's records take in the spool.
pub(super) const BATCH_BYTES: u64 = 4 * 1024 * 1024;

/// A transaction has up to 100 actions. The backfill's row takes one, and each item is assumed to take one.
const TRANSACTION_ITEMS: usize = 99;

/// The pause, and the confirmation that the stream has no further changes.
const FIXED_TIME: Duration = Duration::from_secs(20);

/// An item takes up to about three times its size as JSON in the spool, and this much for its key and the index.
const SPOOL_FACTOR: u64 = 3;
const SPOOL_ITEM_BYTES: u64 = 200;

/// The bytes that a spool leaves free on its disk.
pub(crate) const DISK_RESERVE: u64 = 64 * 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Estimate {
    pub(crate) read_units: u64,
    pub(crate) units_per_second: f64,
    pub(crate) scan: Duration,
    pub(crate) delivery: Duration,
    /// From the position to the end of the pause.
    pub(crate) total: Duration,
    pub(crate) disk_bytes: u64,
    /// By the description.
    pub(crate) items: u64,
    items_per_call: u64,
}

impl Estimate {
    /// `units_per_second` is the operator's rate, if one is given. `margin` is that of the backfill's settings.
    pub(crate) fn of(
        table: &TableDescription,
        units_per_second: Option<f64>,
        batch_size: usize,
        margin: Duration,
    ) -> Self {
        // The application needs the rest of the table's capacity.
        let share_of = |units: u64| units as f64 * CAPACITY_SHARE;
        let default_rate = match (table.read_capacity, table.max_read_units) {
            (Some(provisioned), _) => share_of(provisioned),
            (None, Some(maximum)) => share_of(maximum).min(ON_DEMAND_UNITS),
            (None, None) => ON_DEMAND_UNITS,
        };
        let units_per_second = units_per_second.unwrap_or(default_rate);
        let read_units = table.bytes.div_ceil(UNIT_BYTES);
        let scan = Duration::try_from_secs_f64(read_units as f64 / units_per_second)
            .unwrap_or(Duration::MAX);
        let items_per_call = batch_size.clamp(1, TRANSACTION_ITEMS) as u64;
        let batches = table.items.div_ceil(items_per_call).max(table.bytes.div_ceil(BATCH_BYTES));
        let delivery = delivery_time(batches);

        // The margin counts twice: the position lies that long before the scan, and the stream is read for that long
        // after it. Changes age during both.
        let overhead = 2 * margin + FIXED_TIME;
        Self {
            read_units,
            units_per_second,
            scan,
            delivery,
            total: scan.saturating_add(delivery).saturating_add(overhead),
            disk_bytes: table.bytes * SPOOL_FACTOR + table.items * SPOOL_ITEM_BYTES + DISK_RESERVE,
            items: table.items,
            items_per_call,
        }
    }

    /// The time of the delivery, if the table has at least so many `items`.
    pub(crate) fn delivery_of(&self, items: u64) -> Duration {
        self.delivery.max(delivery_time(items.div_ceil(self.items_per_call)))
    }

    /// The time that is left once so many `items` are scanned.
    pub(super) fn after_scanning(&self, items: u64) -> Duration {
        let done = (items as f64 / self.items.max(1) as f64).min(1.0);
        let saved = Duration::try_from_secs_f64(self.scan.as_secs_f64() * done).unwrap_or_default();
        let without_delivery = self.total.saturating_sub(saved).saturating_sub(self.delivery);
        without_delivery.saturating_add(self.delivery_of(items))
    }

    /// Whether it leaves half of the `limit` for a slow handler, an interruption, and the runs' catching up.
    pub(crate) fn fits(&self, limit: Duration) -> bool {
        self.total <= limit / 2
    }
}

fn delivery_time(batches: u64) -> Duration {
    BATCH_TIME.saturating_mul(u32::try_from(batches).unwrap_or(u32::MAX))
}

/// About the size by which DynamoDB bills an item. Its JSON may be several times as long.
pub(super) fn item_bytes(attributes: &Map<String, Value>) -> u64 {
    attributes.iter().map(|(name, typed)| name.len() as u64 + value_bytes(typed)).sum()
}

fn value_bytes(typed: &Value) -> u64 {
    /// A list or a map takes this much, and one more byte for each member.
    const CONTAINER: u64 = 3;
    let Some((kind, value)) = typed.as_object().and_then(|it| it.iter().next()) else { return 0 };
    let scalar = |value: &Value| match (kind.as_str(), value.as_str().map(|it| it.len() as u64)) {
        // DynamoDB stores two digits in a byte, and binary values without their base64.
        ("N" | "NS", Some(digits)) => digits.div_ceil(2) + 1,
        ("B" | "BS", Some(base64)) => base64 * 3 / 4,
        (_, length) => length.unwrap_or(1),
    };
    match value {
        Value::Object(members) => CONTAINER + members.len() as u64 + item_bytes(members),
        Value::Array(list) if kind == "L" => {
            CONTAINER + list.iter().map(|member| 1 + value_bytes(member)).sum::<u64>()
        }
        Value::Array(set) => set.iter().map(scalar).sum(),
        _ => scalar(value),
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
    fn an_on_demand_maximum_only_lowers_the_rate() {
        let rate = |maximum| {
            let table = TableDescription { max_read_units: Some(maximum), ..Default::default() };
            Estimate::of(&table, None, 100, Duration::ZERO).units_per_second
        };
        assert_eq!([rate(100), rate(40_000)], [25.0, 1_000.0]);
    }

    #[test]
    fn scanned_items_shorten_the_scan_and_unexpected_ones_lengthen_the_delivery() {
        let described = of(1_000_000, Some(100), None);
        assert_eq!(described.after_scanning(500_000), described.total - described.scan / 2);
        let unknown = of(0, None, None);
        assert_eq!(unknown.after_scanning(990_000), unknown.total + Duration::from_secs(1_000));
    }

    #[test]
    fn an_item_is_measured_without_its_json() {
        let item = serde_json::json!({
            "id": { "S": "abc" }, "n": { "NS": ["1234", "5"] }, "b": { "B": "AQID" },
            "m": { "M": { "l": { "L": [{ "BOOL": true }] } } },
        });
        assert_eq!(item_bytes(item.as_object().unwrap()), 5 + 6 + 4 + 11);
    }

    #[test]
    fn a_plan_must_fit_into_half_of_the_limit() {
        assert!(of(30_000_000, None, None).fits(DAY));
        assert!(!of(40_000_000, None, None).fits(DAY));
        assert!(!of(1_000_000, Some(5), None).fits(DAY));
        assert!(!of(0, None, None).fits(Duration::from_secs(200)));
    }
}
