//! Scans the table into the spool, in parallel segments and within a rate of read units.

use std::cell::Cell;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, sleep_until};

use super::estimate::UNIT_BYTES;
use super::spool::{Item, Spool, keys_text};
use super::table::{ScanPage, ScanRequest, Tables};
use crate::cli::operator::ToolError;
use crate::util::backoff::{Backoff, Waits};
use crate::util::sync::lock;

/// One segment for so many read units a second, up to a limit that bounds the memory.
const UNITS_PER_SEGMENT: f64 = 25.0;
const MAX_SEGMENTS: f64 = 8.0;

/// The items of a segment's first page, when their size is unknown.
const FIRST_LIMIT: u16 = 10;

/// A throttled or unanswered request is repeated with these waits, and for this long.
const BACKOFF: Waits = Waits { first: Duration::from_secs(1), max: Duration::from_secs(30) };
const MAX_OUTAGE: Duration = Duration::from_secs(600);

pub(super) struct Scan<'a> {
    pub(super) tables: &'a dyn Tables,
    pub(super) spool: &'a Mutex<Spool>,
    pub(super) key_names: &'a [String],
    pub(super) units_per_second: f64,
    /// Called with each page's number of items.
    pub(super) on_items: &'a dyn Fn(u64),
}

impl Scan<'_> {
    pub(super) async fn run(&self) -> Result<(), ToolError> {
        let segments = (self.units_per_second / UNITS_PER_SEGMENT).clamp(1.0, MAX_SEGMENTS) as u16;
        let first = |segment| ScanRequest { segment, segments, after: None, limit: FIRST_LIMIT };
        let due = Cell::new(Instant::now());
        try_join_all((0..segments).map(|segment| self.read_segment(first(segment), &due))).await?;
        Ok(())
    }

    /// `due` is when the units that all segments have used so far are paid off.
    async fn read_segment(
        &self,
        mut request: ScanRequest,
        due: &Cell<Instant>,
    ) -> Result<(), ToolError> {
        loop {
            sleep_until(due.get()).await;
            let sent = Instant::now();
            let ScanPage { items, next, units } = self.page(&request).await?;
            let items: Vec<_> = items.into_iter().map(|item| self.item(item)).collect();
            let bytes: usize = items.iter().map(|item| item.image.len()).sum();
            let units = units.unwrap_or_default().max(0.0);
            let units =
                if units > 0.0 { units } else { (bytes as u64).div_ceil(UNIT_BYTES).max(1) as f64 };
            due.set(due.get().max(sent) + Duration::from_secs_f64(units / self.units_per_second));
            lock(self.spool).add_scanned(&items)?;
            (self.on_items)(items.len() as u64);
            if next.is_none() {
                return Ok(());
            }
            // A page takes about a second's share of the rate, so that no burst exceeds the table's capacity.
            let share = self.units_per_second / f64::from(request.segments);
            request.limit = ((items.len() as f64 * share / units) as u16).max(1);
            request.after = next;
        }
    }

    async fn page(&self, request: &ScanRequest) -> Result<ScanPage, ToolError> {
        let began = Instant::now();
        let mut backoff = Backoff::between(BACKOFF);
        loop {
            match self.tables.scan(request).await {
                Err(error) if error.is_transient && began.elapsed() < MAX_OUTAGE => {
                    sleep(backoff.next()).await
                }
                page => return page,
            }
        }
    }

    fn item(&self, attributes: Map<String, Value>) -> Item {
        let keys = keys_text(attributes.iter().filter(|(name, _)| self.key_names.contains(name)));
        Item { keys, image: Value::Object(attributes).to_string() }
    }
}
