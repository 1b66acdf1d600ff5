//! The commands that edit the table: what each asks of `operator`, and what it prints.

pub(super) mod blocked;
pub(super) mod consumption;
pub(super) mod records;
pub(super) mod reposition;
mod settings;

use std::time::Duration;

use futures_util::future::try_join_all;

use super::args::ReleaseArguments;
use super::session::Session;
use super::text::{count, dry_run, plan, progress, report, say, say_table, warn, with_progress};
use crate::cli::operator::backfill::spool;
use crate::cli::operator::paused::PauseState;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::tumbling::remove_void_window;
use crate::cli::operator::{StreamContext, ToolError, backfill, clean, leases, pause, receipts};

/// A survey before an edit.
async fn survey(context: &StreamContext) -> Result<Survey, ToolError> {
    let survey = Survey::read(context).await?;
    note_if_unread(context, &survey)?;
    Ok(survey)
}

/// With a mistyped namespace an edit would succeed, on rows that nobody reads.
fn note_if_unread(context: &StreamContext, survey: &Survey) -> Result<(), ToolError> {
    if survey.opened_at.is_none() { plan(format!("note: {}", unread(context))) } else { Ok(()) }
}

fn unread(context: &StreamContext) -> String {
    let key = context.stream_key();
    let table = context.store.name();
    format!(
        "no run has read {key} with {table} yet; if one should have, check --table and --namespace"
    )
}

pub(super) async fn pause(session: &Session, wait: Option<Duration>) -> Result<(), ToolError> {
    try_join_all(session.contexts.iter().map(survey)).await?;
    for context in &session.contexts {
        pause::pause(context).await?;
        report(format!("Paused {}.", context.stream_key()));
    }
    let Some(timeout) = wait else { return Ok(()) };
    let released = try_join_all(
        session.contexts.iter().map(|context| pause::wait_for_release(context, timeout)),
    );
    with_progress("Waiting for the runs to release their shards", released).await?;
    report("No shard is held.");
    Ok(())
}

pub(super) async fn resume(session: &Session, force: bool) -> Result<(), ToolError> {
    // Before the survey, which fails for a replaced stream: only a reset or a new backfill can adopt that.
    for context in session.contexts.iter().filter(|_| force) {
        if let Some(row) = backfill::abandon(context).await? {
            let id = &row.id;
            match row.incomplete_since() {
                Some(_) => warn(format!(
                    "abandoned the backfill {id}: the view is INCOMPLETE until one finishes"
                )),
                None => {
                    progress(format!("Abandoned the backfill {id}, which had changed nothing."))
                }
            }
            spool::remove(&std::env::temp_dir(), id);
        }
    }
    let surveys = try_join_all(session.contexts.iter().map(survey)).await?;
    for (context, survey) in session.contexts.iter().zip(surveys) {
        pause::resume(context, force).await?;
        report(match survey.pause {
            PauseState::Running => format!("{} was not paused.", context.stream_key()),
            _ => format!("Resumed {}: the next run reads it.", context.stream_key()),
        });
    }
    Ok(())
}

pub(super) async fn release(
    session: &Session,
    arguments: ReleaseArguments,
) -> Result<(), ToolError> {
    let ReleaseArguments { shard, force, grace } = arguments;
    let context = session.context()?;
    let shard = shard.id();
    let force = force.then(|| grace.or(session.target_timeout).unwrap_or_default());
    let Some(seized) = leases::seize(context, &survey(context).await?, &shard, force).await? else {
        report(format!("{shard} has no owner; nothing was changed."));
        return Ok(());
    };
    let owner = seized.from.clone();
    if force.is_some() {
        progress(format!(
            "Took the lease; waiting {} s for its owner to stop.",
            seized.wait.as_secs()
        ));
    }
    with_progress(format!("Releasing {shard}"), leases::free(context, seized)).await?;
    report(format!("Released {shard} from {owner}."));
    Ok(())
}

pub(super) async fn parked(session: &Session, release: Option<String>) -> Result<(), ToolError> {
    let context = session.context()?;
    let survey = survey(context).await?;
    if let Some(key) = release {
        let shards = leases::unpark(context, &survey, &key).await?;
        report(format!("Released {key:?} in {}.", shards.join(", ")));
        return Ok(());
    }
    let parked = survey.parked();
    if parked.is_empty() {
        return say("No key is parked.");
    }
    say_table(
        ["SHARD", "KEY"],
        parked.into_iter().map(|(shard, key)| [shard, key].map(str::to_owned)),
    )
}

pub(super) async fn clean(session: &Session, apply: bool) -> Result<(), ToolError> {
    let context = session.context()?;
    let table = session.table(&session.lease_table);
    let survey = survey(context).await?;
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
            report(format!("keep    {what}: the row keeps changing; pause the stream first"));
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
