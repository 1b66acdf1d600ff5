//! Runs a command that works on the lease table.

use futures_util::future::join_all;

use super::args::StreamCommand;
use super::commands::{blocked, reposition};
use super::global::GlobalArguments;
use super::hint::Hint;
use super::session::{Session, TableNeed};
use super::text::progress;
use super::variables::{HANDLER, ON_FAILURE, TARGET_TIMEOUT};
use super::{backfill, check, commands, redrive, watch};
use crate::cli::operator::backfill::require_no_backfill;
use crate::cli::operator::paused::PauseState;
use crate::cli::operator::{Exit, ToolError, recreated};

pub(super) async fn on_stream(
    global: &GlobalArguments,
    command: StreamCommand,
) -> Result<(), ToolError> {
    let handler = match &command {
        StreamCommand::Redrive(arguments) => &arguments.handler,
        StreamCommand::Check(arguments) => &arguments.handler,
        _ => &None,
    };
    let table_need = match &command {
        StreamCommand::Redrive(arguments) => arguments.table_need(),
        _ => TableNeed::Always,
    };
    let mut session = Session::open(global, handler, &used_settings(&command), table_need).await?;
    if changes_something(&command) {
        session.stack.announce();
    }
    let may_follow_pause = may_follow_pause(&command);
    let result = match choose_streams(&mut session, &command).await {
        Ok(()) => run(&session, global, command).await,
        Err(error) => Err(error),
    };
    match result {
        Err(error) if may_follow_pause => Err(mention_pause(&session, error).await),
        result => result,
    }
}

async fn run(
    session: &Session,
    global: &GlobalArguments,
    command: StreamCommand,
) -> Result<(), ToolError> {
    if conflicts_with_backfill(&command) {
        for context in &session.contexts {
            require_no_backfill(context).await?;
        }
    }
    match command {
        StreamCommand::Status(arguments) => watch::status(session, &arguments).await,
        StreamCommand::Inspect(arguments) => blocked::inspect(session, arguments).await,
        StreamCommand::Skip(arguments) => blocked::skip(session, arguments).await,
        StreamCommand::Pause { wait, timeout } => {
            commands::pause(session, wait.then_some(timeout)).await
        }
        StreamCommand::Resume { force } => commands::resume(session, force).await,
        StreamCommand::Reset(arguments) => reposition::reset(session, arguments).await,
        StreamCommand::Positions { output } => reposition::positions(session, output).await,
        StreamCommand::Release(arguments) => commands::release(session, arguments).await,
        StreamCommand::Parked { release } => commands::parked(session, release).await,
        StreamCommand::Redrive(arguments) => redrive::run(session, global, arguments).await,
        StreamCommand::Backfill(arguments) => backfill::run(session, global, arguments).await,
        StreamCommand::Import(arguments) => reposition::import(session, arguments).await,
        StreamCommand::Clean { apply, .. } => commands::clean(session, apply).await,
        StreamCommand::Check(arguments) => check::run(session, arguments).await,
    }
}

/// Whether a command is run as `pause && COMMAND && resume`, in which its failure leaves the stream paused.
fn may_follow_pause(command: &StreamCommand) -> bool {
    match command {
        StreamCommand::Reset(_) | StreamCommand::Parked { release: Some(_) } => true,
        StreamCommand::Redrive(arguments) => arguments.apply,
        _ => false,
    }
}

/// Extends an error if an operator has paused the stream. The errors of an interrupted edit describe their own pause.
async fn mention_pause(session: &Session, error: ToolError) -> ToolError {
    // A table that does not answer would delay the error for as long again.
    if error.message.is_empty() || error.is_transient {
        return error;
    }
    // `pause` takes all of a function's streams, and the next command is then refused for having several.
    let states = join_all(session.contexts.iter().map(PauseState::read)).await;
    let subject = match states.iter().filter(|it| matches!(it, Ok(PauseState::Paused))).count() {
        0 => return error,
        1 => "the stream stays".to_owned(),
        paused => format!("{paused} streams stay"),
    };
    error.and(format!("{subject} PAUSED until {}", Hint::new("resume")))
}

/// Whether a command makes a change, or plans one.
fn changes_something(command: &StreamCommand) -> bool {
    !matches!(
        command,
        StreamCommand::Status(_)
            | StreamCommand::Inspect(_)
            | StreamCommand::Positions { .. }
            | StreamCommand::Parked { release: None }
            | StreamCommand::Check(_)
    )
}

/// Whether a command would move a backfill's position, end its pause, or write to the view that it fills.
fn conflicts_with_backfill(command: &StreamCommand) -> bool {
    match command {
        StreamCommand::Reset(_) | StreamCommand::Import(_) => true,
        StreamCommand::Resume { force } => !force,
        StreamCommand::Redrive(arguments) => arguments.apply,
        _ => false,
    }
}

/// The settings of the handler and the destination that decide what a command does.
fn used_settings(command: &StreamCommand) -> Vec<&'static str> {
    match command {
        StreamCommand::Skip(arguments) if arguments.output.is_some() => vec![HANDLER],
        StreamCommand::Skip(_) => vec![HANDLER, ON_FAILURE],
        StreamCommand::Backfill(_) => vec![HANDLER, TARGET_TIMEOUT],
        StreamCommand::Release(arguments) if arguments.force && arguments.grace.is_none() => {
            vec![HANDLER, TARGET_TIMEOUT]
        }
        StreamCommand::Check(arguments) if arguments.on_failure.is_some() => {
            vec![HANDLER, TARGET_TIMEOUT]
        }
        StreamCommand::Redrive(arguments) if arguments.from.is_some() => {
            vec![HANDLER, TARGET_TIMEOUT]
        }
        StreamCommand::Check(_) | StreamCommand::Redrive(_) => {
            vec![HANDLER, TARGET_TIMEOUT, ON_FAILURE]
        }
        _ => Vec::new(),
    }
}

/// Keeps a command on a table's previous stream for as long as runs read that one.
async fn choose_streams(session: &mut Session, command: &StreamCommand) -> Result<(), ToolError> {
    for context in session.contexts.iter_mut().filter(|context| context.stream.table().is_some()) {
        let previous = match command {
            StreamCommand::Import(_) => {
                let text = format!(
                    "import is only for Kinesis streams: position {} with reset",
                    context.stream
                );
                return Err(ToolError::new(Exit::Usage, text));
            }
            StreamCommand::Backfill(_) | StreamCommand::Check(_) | StreamCommand::Resume { .. } => {
                None
            }
            StreamCommand::Reset(_) => recreated::undrained_predecessor(context).await?,
            // The command reports the errors of the calls that it needs.
            _ => recreated::predecessor(context).await.ok().flatten(),
        };
        if let Some(previous) = previous {
            progress(format!(
                "note: this command works on the table's previous stream {previous:?}; once runs have read that \
                 to its end, reset moves to a new one"
            ));
            context.stream = previous;
            context.is_previous = true;
        }
    }
    Ok(())
}
