//! `backfill`: plans the delivery of a table's existing items, asks if it needs care, and carries it out.

mod args;
mod display;
mod plan;

use std::sync::Arc;

pub(super) use self::args::BackfillArguments;
use self::display::Display;
use self::plan::Plan;
use super::global::GlobalArguments;
use super::hint::Hint;
use super::session::Session;
use super::target::Target;
use super::text::{confirm, count, dry_run, plan, report, warn};
use crate::cli::operator::backfill::{
    Backfill, Completed, DynamoTables, filled_view, must_continue,
};
use crate::cli::operator::backfill::{BackfillRow, Phase};
use crate::cli::operator::paused::PauseState;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, ToolError, backfill};
use crate::config::HandlerSetting;
use crate::time::SystemClock;

pub(super) async fn run(
    session: &Session,
    global: &GlobalArguments,
    arguments: BackfillArguments,
) -> Result<(), ToolError> {
    let context = session.context()?;
    let key = context.stream_key();
    if context.stream.table().is_none() {
        let text = format!(
            "backfill is for a DynamoDB table, and {key} is a Kinesis stream: replay it with reset"
        );
        return Err(ToolError::new(Exit::Usage, text));
    }
    let target = target(session, global, &arguments)?;
    let survey = Survey::read_allowing_recreation(context).await?;
    let tables = DynamoTables::new(&session.aws, &session.aws_for_streams, &context.stream);
    let planned = Plan::make(session, &survey, &tables, &arguments).await?;
    let row = backfill::read_row(context).await?;
    plan(format!("Backfill of {key} to {}", target.name()))?;
    let mut warnings = Vec::new();
    let continues = must_continue(context, &row).await?;
    if continues {
        plan(format!(
            "It continues: {} of {} are delivered.",
            row.delivered,
            count(row.items as usize, "item")
        ))?;
    } else {
        planned.lines().iter().try_for_each(plan)?;
        planned.require_room()?;
        planned.filled_views.iter().for_each(|view| warn(filled_view(view)));
        warnings = planned.warnings(&survey, &row);
    }
    warnings.iter().for_each(warn);
    if !arguments.apply {
        return dry_run(format!("pause {key}, deliver the table's items, and resume"));
    }
    if !(warnings.is_empty() || arguments.yes) {
        confirm("Backfill anyway?")?;
    }
    let completed = apply(session, &tables, &planned, &target, row, continues).await;
    let finished = target.finish().await;
    let Completed { items, excluded, pause, deadline } = match completed {
        Ok(completed) => completed,
        Err(error) => return Err(with_state(session, error).await),
    };
    let excluded =
        planned.settings.filter.as_ref().map(|_| format!("; the filter excluded {excluded}"));
    let next = match pause {
        PauseState::Running => "Runs now deliver the changes since.".to_owned(),
        _ => format!("The stream is paused until {}.", Hint::new("resume")),
    };
    report(format!(
        "Delivered {}{}. {next}",
        count(items as usize, "item"),
        excluded.unwrap_or_default()
    ));
    report(format!("Runs must have caught up by {deadline}, or the view will miss changes."));
    finished
}

fn target(
    session: &Session,
    global: &GlobalArguments,
    arguments: &BackfillArguments,
) -> Result<Target, ToolError> {
    if arguments.program.is_given() {
        return Target::of_program(session, global, &arguments.program, false);
    }
    if matches!(session.handler, HandlerSetting::Lambda(_)) {
        return Ok(Target::Setting(session.handler.clone(), None));
    }
    let text = "backfill needs the reader's handler: use --function or set LEASEHOLD_HANDLER=lambda:NAME, or add \
                -- PROGRAM (--runtime -- cargo run for a Rust handler inside the reader)";
    Err(ToolError::new(Exit::Usage, text))
}

async fn apply(
    session: &Session,
    tables: &DynamoTables,
    planned: &Plan,
    target: &Target,
    row: BackfillRow,
    continues: bool,
) -> Result<Completed, ToolError> {
    let stop = target.stop();
    target.stop_on_signal(stop.clone())?;
    // Before the pause, so that a program that cannot start changes nothing.
    target.start().await?;
    let display = Display::new(planned.table.items, planned.estimate.delivery);
    let backfill = Backfill {
        context: session.context()?,
        tables,
        lease_table: &session.table(&session.lease_table),
        settings: &planned.settings,
        clock: Arc::new(SystemClock),
        stop,
        on_progress: &|step, time_left| display.show(step, time_left),
    };
    backfill.run(row, continues, target.handler(session)).await
}

/// Adds what a failed backfill has left behind, unless the error already says what to do.
async fn with_state(session: &Session, error: ToolError) -> ToolError {
    let row = async { backfill::read_row(session.context()?).await }.await;
    match row {
        _ if error.message.contains("`leasehold ") => error,
        Ok(row) if row.phase == Some(Phase::Delivering) => error.and(format!(
            "the stream stays paused, and the same command continues after {} of {} items",
            row.delivered, row.items
        )),
        Ok(row) if !row.is_unfinished() => error,
        _ => error.and("the stream stays paused until the same command is repeated, or `leasehold resume --force`"),
    }
}
