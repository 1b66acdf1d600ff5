//! Scans the table into the spool, in parallel segments and within a rate of read units.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::try_join_all;
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, sleep_until};

use super::estimate::{UNIT_BYTES, item_bytes};
use super::spool::{Item, SharedSpool, keys_text};
use super::table::{ScanPage, ScanRequest, Tables};
use crate::cli::operator::ToolError;
use crate::util::backoff::{Backoff, Waits};
use crate::util::sync::lock;

/// One segment for so many read units a second, up to a limit that bounds the memory.
const UNITS_PER_SEGMENT: f64 = 25.0;
const MAX_SEGMENTS: f64 = 8.0;

/// The items of a segment's first page, when their size is unknown.
const FIRST_LIMIT: u16 = 10;

/// A page is billed in whole units, so smaller ones would waste much of the rate.
const MIN_PAGE_UNITS: f64 = 4.0;

/// A throttled or unanswered request is repeated with these waits, and for this long.
const BACKOFF: Waits = Waits { first: Duration::from_secs(1), max: Duration::from_secs(30) };
const MAX_OUTAGE: Duration = Duration::from_secs(600);

/// How many segments a new scan has at this rate.
pub(super) fn segments(units_per_second: f64) -> u16 {
    (units_per_second / UNITS_PER_SEGMENT).clamp(1.0, MAX_SEGMENTS) as u16
}

pub(super) struct Scan<'a> {
    pub(super) tables: &'a dyn Tables,
    pub(super) spool: &'a SharedSpool,
    pub(super) key_names: &'a [String],
    pub(super) units_per_second: f64,
    /// Called after each page.
    pub(super) on_page: &'a dyn Fn(),
}

impl Scan<'_> {
    /// Reads the pages that the spool lacks.
    pub(super) async fn run(&self) -> Result<(), ToolError> {
        let unfinished = lock(self.spool).unfinished_segments(FIRST_LIMIT)?;
        let due = Cell::new(Instant::now());
        try_join_all(unfinished.into_iter().map(|first| self.read_segment(first, &due))).await?;
        Ok(())
    }

    /// `due` is when the units that all segments have used so far are paid off.
    async fn read_segment(
        &self,
        mut request: ScanRequest,
        due: &Cell<Instant>,
    ) -> Result<(), ToolError> {
        // A page takes about a second's share of the rate, so that no burst exceeds the table's capacity.
        let page_units = (self.units_per_second / f64::from(request.segments)).max(MIN_PAGE_UNITS);
        loop {
            sleep_until(due.get()).await;
            let sent = Instant::now();
            let ScanPage { items, next, units } = self.page(&request).await?;
            let bytes: u64 = items.iter().map(item_bytes).sum();
            // An emulator may report no consumed capacity, which must not lift the rate.
            let units = units.filter(|units| *units > 0.0);
            let units = units.unwrap_or(bytes.div_ceil(UNIT_BYTES).max(1) as f64);
            due.set(due.get().max(sent) + Duration::from_secs_f64(units / self.units_per_second));
            let items: Vec<_> = items.into_iter().map(|item| self.item(item)).collect();
            let is_finished = lock(self.spool).add_page(request.segment, &items, next.as_ref())?;
            (self.on_page)();
            if is_finished {
                return Ok(());
            }
            if bytes > 0 {
                let fitting = page_units * UNIT_BYTES as f64 * items.len() as f64 / bytes as f64;
                request.limit = (fitting as u16).max(1);
            }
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
