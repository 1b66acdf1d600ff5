//! Delivers a table's existing items as inserts, so that the stream's changes continue them exactly (§backfill-is-exact).
//!
//! An item's value at a position is the old image of its first change after that position. If it has no such change, it
//! is the scanned value. [`prepare`] puts those values in a [`spool`], and [`deliver`] passes them to the handler.

mod changes;
mod deliver;
mod estimate;
mod inserts;
mod job;
mod prepare;
mod row;
mod scan;
pub(crate) mod spool;
mod store;
mod table;

pub(crate) use self::estimate::Estimate;
use self::job::START_OVER;
pub(crate) use self::job::{Backfill, BackfillSettings, Step};
pub(crate) use self::prepare::filled_view;
pub(crate) use self::row::{BACKFILL_ROW, BackfillRow, Phase};
use self::spool::Spool;
pub(crate) use self::store::{abandon, read_row, require_no_backfill};
pub(crate) use self::table::{DynamoTables, TableDescription, Tables};
#[cfg(test)]
pub(super) use self::table::{ScanPage, ScanRequest};
use super::pause::Editor;
use super::paused::PauseState;
use super::{Exit, StreamContext, ToolError};
use crate::handler::AnyHandler;
use crate::time::Timestamp;

/// A finished backfill.
#[derive(Debug)]
pub(crate) struct Completed {
    pub(crate) items: u64,
    /// How many further items the filter has excluded.
    pub(crate) excluded: u64,
    pub(crate) pause: PauseState,
    /// When the first changes since the position expire, or exceed the maximum record age.
    pub(crate) deadline: Timestamp,
}

/// Whether the backfill in `row` has begun its delivery, and must be completed instead of replaced.
pub(crate) async fn must_continue(
    context: &StreamContext,
    row: &BackfillRow,
) -> Result<bool, ToolError> {
    match row.phase {
        Some(Phase::Delivering) => Ok(true),
        Some(Phase::Finished) => Editor::named(context, &job::name_of(row)).owns_pause().await,
        _ => Ok(false),
    }
}

impl Backfill<'_> {
    /// Completes the backfill in `row` if it `continues`, as [`must_continue`] has said, or else makes a new one. It may
    /// be stopped at any point, and repeated.
    pub(crate) async fn run(
        &self,
        mut row: BackfillRow,
        continues: bool,
        handler: AnyHandler,
    ) -> Result<Completed, ToolError> {
        if continues {
            self.reread(&mut row).await?;
        } else {
            self.prepare(&mut row).await?;
        }
        let directory = &self.settings.spool_directory;
        let mut excluded = 0;
        if row.phase == Some(Phase::Delivering) {
            let survey = self.require_position(&row).await?;
            self.require_time(&row)?;
            let (mut spool, seal) = Spool::open(spool::path_of(directory, &row.id), &row.id)
                .map_err(cannot_continue)?;
            excluded = seal.excluded;
            self.editor(&row).begin().await?;
            self.deliver(&mut row, &mut spool, &survey.description.arn, handler).await?;
            self.finish(&mut row).await?;
        }
        self.require_time(&row)?;
        // Before the pause ends, because a repeat would not come back for it afterwards.
        spool::remove(directory, &row.id);
        let pause = self.editor(&row).end(|state| state.editing(false)).await?;
        let deadline = row.position.unwrap_or_default() + self.settings.limit;
        Ok(Completed { items: row.items, excluded, pause, deadline })
    }

    async fn finish(&self, row: &mut BackfillRow) -> Result<(), ToolError> {
        self.require_position(row).await?;
        self.require_pause(row).await?;
        // No run gives records up during the pause, so its middle is far from any such time by any clock.
        let now = self.context.store.now();
        let covered_to = now - now.since(row.paused_at.unwrap_or(now)) / 2;
        let finished = BackfillRow {
            phase: Some(Phase::Finished),
            covered_to: Some(covered_to),
            ..row.clone()
        };
        self.advance(row, finished).await
    }
}

fn cannot_continue(error: ToolError) -> ToolError {
    let message = format!("cannot continue the backfill: {error}");
    match error.exit {
        Exit::Refused if !error.is_transient => {
            ToolError { message, ..error }.and(format!("or else {START_OVER}"))
        }
        _ => ToolError { message, ..error },
    }
}
