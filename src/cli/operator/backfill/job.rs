//! What a backfill is given, and the checks that all of its steps share.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::estimate::Estimate;
use super::row::BackfillRow;
use super::store;
use super::table::Tables;
use crate::cli::operator::pause::Editor;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::table::RawTable;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::filter::Filter;
use crate::lineage::Rows;
use crate::subscription::transactions::TransactionSettings;
use crate::time::{SharedClock, Timestamp};

/// The part of the limit after which the stream is not resumed. Runs need the rest to read the oldest changes.
const USABLE_PART: f64 = 0.9;

/// The advice when a backfill cannot be completed. A whole command would drop typed options, such as `--read-units`.
pub(super) const START_OVER: &str = "empty the view and repeat this command with --restart";

#[derive(Clone)]
pub(crate) struct BackfillSettings {
    pub(crate) key_names: Vec<String>,
    pub(crate) view_type: String,
    pub(crate) filter: Option<Filter>,
    /// The flaws in `filter` that do not refuse the stream.
    pub(crate) filter_warnings: Vec<String>,
    /// The setting that `filter` was parsed from.
    pub(crate) filter_text: Option<String>,
    pub(crate) batch_size: usize,
    pub(crate) transactions: TransactionSettings,
    /// The transaction tables, apart from the source.
    pub(crate) views: Vec<String>,
    /// Whether they may have items before the delivery.
    pub(crate) accepts_filled_views: bool,
    /// Whether a table that it wrote to may be empty while another has items, as when a worker empties an outbox.
    pub(crate) accepts_emptied_tables: bool,
    /// Whether an unfinished backfill is replaced, instead of continued.
    pub(crate) restarts: bool,
    /// How long before the scan the position is, and how long after it the stream is read.
    pub(crate) margin: Duration,
    /// The age at which changes expire, or runs give them up.
    pub(crate) limit: Duration,
    pub(crate) estimate: Estimate,
    pub(crate) spool_directory: PathBuf,
    /// The bytes that must stay free there.
    pub(crate) disk_reserve: u64,
}

impl BackfillSettings {
    pub(super) fn transaction_tables(&self) -> BTreeSet<String> {
        self.transactions.tables.iter().flatten().cloned().collect()
    }
}

/// An event that the operator may need to know of.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Notice<'a> {
    /// A call that a run has left behind may take this much longer.
    LeftCall(Duration),
    /// The shards are about to move to this position.
    Moving(Timestamp),
    /// The handler's or a table's error, before a retry. `keys` are those of an item that has failed alone.
    /// `throttled_records` is the size of a batch of several for which the handler has reported a throttle.
    Retry { error: &'a str, keys: Option<&'a str>, throttled_records: Option<usize> },
    /// A table that it wrote to is empty, and the settings accept that.
    EmptyTable(&'a str),
    /// It has replaced the unfinished backfill `id`, and could not delete that one's spool.
    LeftoverSpool { id: &'a str },
}

/// What a backfill is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Pausing,
    Scanning { items: u64 },
    ReadingChanges,
    Delivering { delivered: u64, items: u64 },
}

pub(crate) struct Backfill<'a> {
    pub(crate) context: &'a StreamContext,
    pub(crate) tables: &'a dyn Tables,
    /// For switching to the new stream of a table.
    pub(crate) lease_table: &'a RawTable,
    pub(crate) settings: &'a BackfillSettings,
    pub(crate) clock: SharedClock,
    /// Ends the backfill between two calls of the handler.
    pub(crate) stop: CancellationToken,
    /// Called after each advance, with the time that is left before the limit.
    pub(crate) on_progress: &'a dyn Fn(Step, Duration),
    pub(crate) on_notice: &'a dyn Fn(Notice<'_>),
}

/// The shard id of a backfill's events, and the name that it pauses the stream by.
pub(super) fn name_of(row: &BackfillRow) -> String {
    format!("backfill-{}", row.id)
}

pub(super) fn refusal(text: impl Into<String>) -> ToolError {
    ToolError::new(Exit::Refused, text)
}

/// A refusal after which repeating the command would not help.
pub(super) fn final_refusal(text: impl Into<String>) -> ToolError {
    ToolError { is_final: true, ..refusal(text) }
}

fn start_over(why: &str) -> ToolError {
    final_refusal(format!("{why}: {START_OVER}"))
}

pub(super) fn cannot_continue(why: &str) -> ToolError {
    start_over(&format!("cannot continue the backfill, because {why}"))
}

pub(super) fn superseded() -> ToolError {
    final_refusal(
        "another command has finished or abandoned this backfill, or started a new one: see `leasehold status`",
    )
}

pub(super) fn running() -> ToolError {
    final_refusal(
        "this backfill is still running in another process: follow it with `leasehold status --watch`",
    )
}

impl Backfill<'_> {
    pub(super) fn editor(&self, row: &BackfillRow) -> Editor<'_> {
        Editor::named(self.context, &name_of(row))
    }

    /// Writes `new` in place of `row`, which it then becomes.
    pub(super) async fn advance(
        &self,
        row: &mut BackfillRow,
        new: BackfillRow,
    ) -> Result<(), ToolError> {
        let new = BackfillRow { heartbeat: Some(self.context.store.now()), ..new };
        if !store::replace(self.context, row, &new).await? {
            return Err(superseded());
        }
        *row = new;
        Ok(())
    }

    /// Takes over the stored count, which another process or a request without a reply may have advanced.
    pub(super) async fn reread(&self, row: &mut BackfillRow) -> Result<(), ToolError> {
        let stored = store::read_row(self.context).await?;
        if !stored.is_same_phase(row) {
            return Err(superseded());
        }
        *row = stored;
        Ok(())
    }

    pub(super) fn time_left(&self, row: &BackfillRow) -> Duration {
        let usable = self.settings.limit.mul_f64(USABLE_PART);
        let now = self.context.store.now();
        row.position.map_or(usable, |position| (position + usable).since(now))
    }

    pub(super) fn report(&self, row: &BackfillRow, step: Step) {
        (self.on_progress)(step, self.time_left(row));
    }

    /// Fails if runs could no longer deliver every change since the position.
    pub(super) fn require_time(&self, row: &BackfillRow) -> Result<(), ToolError> {
        match row.position {
            Some(position) if self.time_left(row).is_zero() => Err(start_over(&format!(
                "the changes since {position} are about to expire, or to exceed the maximum record age, so the view \
                 could not become exact"
            ))),
            _ => Ok(()),
        }
    }

    /// Fails unless the backfill still has its pause, and time to finish.
    pub(super) async fn require_pause(&self, row: &BackfillRow) -> Result<(), ToolError> {
        if !self.editor(row).owns_pause().await? {
            return Err(superseded());
        }
        self.require_time(row)
    }

    /// Fails unless every shard is still at the position, in a stream that is still enabled. A manual edit may have
    /// moved one, or let runs read it.
    pub(super) async fn require_position(&self, row: &BackfillRow) -> Result<Survey, ToolError> {
        let survey = Survey::read_allowing_recreation(self.context).await?;
        if survey.recreated.is_some() || survey.is_disabled {
            return Err(start_over("the table's stream was disabled during the backfill"));
        }
        match survey.shards.keys().find(|shard| !is_at(&survey, shard, row.position)) {
            Some(shard) => {
                Err(start_over(&format!("{shard} was moved or read during the backfill")))
            }
            None => Ok(survey),
        }
    }
}

/// A shard that is younger than the move has no row, and follows its parent.
fn is_at(survey: &Survey, shard: &str, position: Option<Timestamp>) -> bool {
    survey.row(shard).is_none_or(|row| row.is_newly_reset() && row.start_at == position)
}
