//! Finds the last N records. A shard is read only forwards, and nothing tells how much it holds.
//!
//! So two reads share the quota. One takes everything, which is quickest for a small or idle stream. The other tries
//! ever longer periods until one has enough records, and that period is then read if the first read is still far from it.

use std::cell::RefCell;
use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::TailArguments;
use super::newest::{Last, Newest};
use super::printer::Printer;
use super::reader::StreamReader;
use crate::cli::operator::ToolError;
use crate::record::position::Position;
use crate::source::Tip;
use crate::time::Timestamp;

/// The first period is short, because a busy shard is read more slowly than it is written.
const FIRST_PERIOD: Duration = Duration::from_secs(2);

/// How many times longer each period is than the one before.
const GROWTH: u32 = 8;

/// The part of the read share that the search for a period takes.
const SEARCH_PART: f64 = 0.2;

/// The read of everything is abandoned only if it has read so many times more records before the period than in it.
/// With [`SEARCH_PART`], that keeps the whole time under 1.5 times that of reading everything.
const WASTED_RATIO: u64 = 4;

/// The starts of the periods that end at `end`, as far as they are after `oldest`.
fn period_starts(end: Timestamp, oldest: Timestamp) -> Vec<Timestamp> {
    let periods = std::iter::successors(Some(FIRST_PERIOD), |period| period.checked_mul(GROWTH));
    periods.map(|period| end - period).take_while(|start| *start > oldest).collect()
}

/// The search for the last `wanted` records that `options` select.
pub(super) struct Search<'a> {
    pub(super) reader: &'a StreamReader<'a>,
    pub(super) options: &'a TailArguments,
    pub(super) wanted: usize,
}

impl Search<'_> {
    /// Returns the records, and the time from which all records were read. None arrived before `oldest`.
    pub(super) async fn run(&self, oldest: Timestamp) -> Result<(Last, Timestamp), ToolError> {
        let now = self.reader.now;
        let starts = period_starts(self.options.until.map_or(now, |until| until.min(now)), oldest);
        let all = RefCell::new(Newest::new(self.wanted, &starts));
        let everything = self.part(Position::TrimHorizon, 1.0 - SEARCH_PART);
        let shortcut = async {
            let Some(start) = self.find_period(&starts).await? else { return pending().await };
            self.wait_until_far_from(start, &all).await;
            Ok::<_, ToolError>(start)
        };
        let start = tokio::select! {
            biased;
            read = self.read(&everything, &all, Tip::Confirmed) => read.map(|()| None)?,
            start = shortcut => Some(start?),
        };
        let Some(start) = start else {
            return Ok((all.into_inner().into_last(), Timestamp::default()));
        };
        let newest = RefCell::new(Newest::new(self.wanted, &[]));
        self.read(&self.part(Position::AtTimestamp(start), 1.0), &newest, Tip::Confirmed).await?;
        Ok((newest.into_inner().into_last(), start))
    }

    /// The options for a read `since` a position that takes this `part` of the read share.
    fn part(&self, since: Position, part: f64) -> TailArguments {
        let read_share = Some(self.options.share(self.reader.profile()) * part);
        TailArguments { since, no_follow: true, limit: None, read_share, ..self.options.clone() }
    }

    async fn read(
        &self,
        options: &TailArguments,
        newest: &RefCell<Newest>,
        final_tip: Tip,
    ) -> Result<(), ToolError> {
        let printer = Printer::new(self.reader.stream, options, io::sink()).counting(newest);
        self.reader.read_to(final_tip, options, printer).await
    }

    /// The start of a period that has enough records. A record that is missed only makes it longer than needed, so the
    /// tip is not confirmed.
    async fn find_period(&self, starts: &[Timestamp]) -> Result<Option<Timestamp>, ToolError> {
        for &start in starts {
            let period = self.part(Position::AtTimestamp(start), SEARCH_PART);
            let period = TailArguments { limit: Some(self.wanted as u64), ..period };
            let newest = RefCell::new(Newest::new(self.wanted, &[]));
            self.read(&period, &newest, Tip::Presumed).await?;
            if newest.borrow().is_complete() {
                return Ok(Some(start));
            }
        }
        Ok(None)
    }

    /// Waits until a read from `start` would be quicker than to go on with the one that fills `all`.
    async fn wait_until_far_from(&self, start: Timestamp, all: &RefCell<Newest>) {
        let profile = self.reader.profile();
        let two_calls = 2 * profile.quota.call_interval.div_f64(self.options.share(profile));
        let mut earlier = all.borrow().read_around(start).0;
        loop {
            sleep(two_calls).await;
            let (before, within) = all.borrow().read_around(start);
            if within == 0 || (before > earlier && before > within * WASTED_RATIO) {
                return;
            }
            earlier = before;
        }
    }
}
