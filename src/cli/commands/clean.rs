//! `clean`: deletes the rows and windows that no run will read again.

use clap::Args;

use crate::cli::operator::survey::Survey;
use crate::cli::operator::tumbling::remove_void_window;
use crate::cli::operator::{StreamContext, ToolError, clean, receipts};
use crate::cli::output::text::{count, dry_run, plan, report, with_progress};
use crate::cli::session::survey::survey_before_edit;
use crate::cli::session::{Needs, Session, TableNeed, TableStream};

#[derive(Debug, Args)]
pub(super) struct CleanArguments {
    /// Delete the rows
    #[arg(long)]
    apply: bool,
    /// Only print the plan, which is the default
    #[arg(long, conflicts_with = "apply")]
    dry_run: bool,
}

impl CleanArguments {
    pub(super) fn needs(&self) -> Needs<'_> {
        Needs {
            lease_table: TableNeed::Always,
            handler: None,
            valid_settings: &[],
            table_stream: TableStream::Previous,
            changes_something: true,
            conflicts_with_backfill: false,
            may_follow_pause: false,
        }
    }
}

pub(super) async fn run(session: &Session, arguments: CleanArguments) -> Result<(), ToolError> {
    let CleanArguments { apply, .. } = arguments;
    let context = session.context()?;
    let table = session.table(&session.lease_table);
    let survey = survey_before_edit(context).await?;
    let keys = with_progress("Scanning the lease table", context.all_keys()).await?;
    let leftovers = with_progress("Listing the shards again", clean::plan(context, &survey, &keys));
    let mut rows = 0;
    for leftover in leftovers.await? {
        let key = &leftover.key;
        let line = match leftover.kept {
            Some(why) => format!("keep    {key}: {why}"),
            None if apply && !table.delete_finished(key).await? => {
                format!("keep    {key}: it was just reset")
            }
            None => {
                rows += 1;
                format!("delete  {key}")
            }
        };
        if apply { report(line) } else { plan(line)? }
    }
    let states =
        with_progress("Looking for unused states", clean::unused_state_rows(context, &keys))
            .await?;
    let receipts =
        with_progress("Looking for spent receipts", receipts::spent(context, &keys)).await?;
    for key in states.into_iter().chain(receipts) {
        let line = format!("delete  {key}");
        if apply {
            clean::delete_row(context, &key).await?;
            report(line);
        } else {
            plan(line)?;
        }
        rows += 1;
    }
    let windows = clean_void_windows(context, &survey, apply).await?;
    let what = match (rows, windows) {
        (_, 0) => count(rows, "row"),
        (0, _) => count(windows, "unused window"),
        _ => format!("{} and {}", count(rows, "row"), count(windows, "unused window")),
    };
    match rows + windows {
        0 => report("Nothing to delete."),
        _ if apply => report(format!("Deleted {what}.")),
        _ => dry_run(format!("delete {what}"))?,
    }
    Ok(())
}

/// Removes the `window` attributes that no run will read, or lists them. Returns their number.
async fn clean_void_windows(
    context: &StreamContext,
    survey: &Survey,
    apply: bool,
) -> Result<usize, ToolError> {
    let mut windows = 0;
    for shard in survey.void_windows() {
        let what = format!("the unused window in the row of {shard}");
        if apply && !remove_void_window(context, shard).await? {
            report(format!("keep    {what}: the row keeps changing. Pause the stream first"));
            continue;
        }
        let line = format!("delete  {what}");
        if apply {
            report(line)
        } else {
            plan(line)?
        }
        windows += 1;
    }
    Ok(windows)
}
