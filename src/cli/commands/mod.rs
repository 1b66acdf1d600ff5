//! The list of commands, and their dispatch. Each command has its options and its `run` in the module of its name.
//!
//! The doc comments of commands and options are the help texts.

mod backfill;
mod check;
mod clean;
mod completions;
mod import;
mod inspect;
mod man;
mod parked;
mod pause;
mod positions;
mod put;
mod redrive;
mod release;
mod reset;
mod resume;
mod run;
mod skip;
mod status;
mod streams;
mod tail;
#[cfg(test)]
mod tests;
mod timeline;

use clap::{Parser, Subcommand};
use futures_util::future::join_all;

use crate::cli::args::global::GlobalArguments;
use crate::cli::operator::backfill::require_no_backfill;
use crate::cli::operator::paused::PauseState;
use crate::cli::operator::{Exit, ToolError, recreated};
use crate::cli::output::hint::Hint;
use crate::cli::output::text::progress;
use crate::cli::session::variables::{HANDLER, ON_FAILURE, TARGET_TIMEOUT};
use crate::cli::session::{Session, TableNeed};

const EXIT_CODES: &str =
    "Exit codes: 0 done, 1 failed, 2 malformed input, 3 not found, 4 not permitted, 5 refused";

const RUN_EXIT: &str =
    "It exits with 0 even if it has given records up: its last line counts them.";

/// Read a Kinesis stream or a DynamoDB table's changes, and inspect and steer its readers through their lease table
#[derive(Debug, Parser)]
#[command(name = "leasehold", version, after_help = EXIT_CODES)]
pub(super) struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    pub(super) global: GlobalArguments,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(flatten)]
    Stream(StreamCommand),
    /// Print a stream's records; needs no table and moves no checkpoint
    Tail(tail::TailArguments),
    /// Write records to a stream, from files or standard input
    Put(put::PutArguments),
    /// List the Kinesis streams of the account and region
    Streams(streams::StreamsArguments),
    /// Consume a stream with a local program as the handler
    #[command(after_help = RUN_EXIT)]
    Run(run::RunArguments),
    /// Draw from logs which run read which shard, as an SVG
    Timeline(timeline::TimelineArguments),
    /// Print the completion script for a shell
    Completions(completions::CompletionsArguments),
    /// Print the man page
    Man(man::ManArguments),
}

// The commands that work on the lease table.
#[derive(Debug, Subcommand)]
enum StreamCommand {
    /// Show the owner, lease, checkpoint and lag of each shard
    Status(status::StatusArguments),
    /// Print the records that block a shard
    Inspect(inspect::InspectArguments),
    /// Save the records that block a shard for a redrive, and move past them
    Skip(skip::SkipArguments),
    /// Make all runs finish their batches and release their shards
    Pause(pause::PauseArguments),
    /// End a pause
    Resume(resume::ResumeArguments),
    /// Move the position of shards, to replay or to skip (dry run by default)
    Reset(reset::ResetArguments),
    /// Save the positions of all shards as JSON, for `reset --restore`
    Positions(positions::PositionsArguments),
    /// Take a shard's lease from its owner
    Release(release::ReleaseArguments),
    /// List the parked partition keys, or release one
    Parked(parked::ParkedArguments),
    /// List or export given-up records, or hand them to the handler again (dry run by default)
    Redrive(redrive::RedriveArguments),
    /// Deliver a DynamoDB table's existing items, so that its changes continue them exactly (dry run by default)
    Backfill(backfill::BackfillArguments),
    /// Take over the checkpoints of a KCL application (dry run by default)
    Import(import::ImportArguments),
    /// Delete the rows of finished shards that are past retention (dry run by default)
    Clean(clean::CleanArguments),
    /// Try each call that the function makes, and name the missing permissions
    Check(check::CheckArguments),
}

/// Runs the command. `parser` builds the whole command line with its help, for the commands that print it.
pub(super) fn run(arguments: Arguments, parser: fn() -> clap::Command) -> Result<(), ToolError> {
    let Arguments { command, global } = arguments;
    match command {
        Command::Stream(command) => block_on(on_stream(&global, command)),
        Command::Tail(arguments) => block_on(tail::run(&global, arguments)),
        Command::Put(arguments) => block_on(put::run(&global, arguments)),
        Command::Streams(arguments) => block_on(streams::run(&global, arguments)),
        Command::Run(arguments) => block_on(run::run(&global, arguments)),
        Command::Timeline(arguments) => timeline::run(timeline::streams(&global)?, arguments),
        Command::Completions(arguments) => completions::run(parser(), arguments),
        Command::Man(arguments) => man::run(parser(), arguments),
    }
}

fn block_on(command: impl Future<Output = Result<(), ToolError>>) -> Result<(), ToolError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| {
        ToolError::new(Exit::Failed, format!("cannot start the async runtime: {error}"))
    })?;
    let result = runtime.block_on(command);
    // Dropping the runtime would wait for a write to a pipe that nobody reads.
    runtime.shutdown_background();
    result
}

async fn on_stream(global: &GlobalArguments, command: StreamCommand) -> Result<(), ToolError> {
    let handler = handler(&command);
    let table_need = table_need(&command);
    let mut session = Session::open(global, handler, &used_settings(&command), table_need).await?;
    if changes_something(&command) {
        session.stack.announce();
    }
    let may_follow_pause = may_follow_pause(&command);
    let result = match choose_streams(&mut session, &command).await {
        Ok(()) => dispatch(&session, global, command).await,
        Err(error) => Err(error),
    };
    match result {
        Err(error) if may_follow_pause => Err(mention_pause(&session, error).await),
        result => result,
    }
}

async fn dispatch(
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
        StreamCommand::Status(arguments) => status::run(session, &arguments).await,
        StreamCommand::Inspect(arguments) => inspect::run(session, arguments).await,
        StreamCommand::Skip(arguments) => skip::run(session, arguments).await,
        StreamCommand::Pause(arguments) => pause::run(session, arguments).await,
        StreamCommand::Resume(arguments) => resume::run(session, arguments).await,
        StreamCommand::Reset(arguments) => reset::run(session, arguments).await,
        StreamCommand::Positions(arguments) => positions::run(session, arguments).await,
        StreamCommand::Release(arguments) => release::run(session, arguments).await,
        StreamCommand::Parked(arguments) => parked::run(session, arguments).await,
        StreamCommand::Redrive(arguments) => redrive::run(session, global, arguments).await,
        StreamCommand::Backfill(arguments) => backfill::run(session, global, arguments).await,
        StreamCommand::Import(arguments) => import::run(session, arguments).await,
        StreamCommand::Clean(arguments) => clean::run(session, arguments).await,
        StreamCommand::Check(arguments) => check::run(session, arguments).await,
    }
}

/// Whether a command is run as `pause && COMMAND && resume`, in which its failure leaves the stream paused.
fn may_follow_pause(command: &StreamCommand) -> bool {
    match command {
        StreamCommand::Reset(_)
        | StreamCommand::Parked(parked::ParkedArguments { release: Some(_) }) => true,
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
            | StreamCommand::Positions(_)
            | StreamCommand::Parked(parked::ParkedArguments { release: None })
            | StreamCommand::Check(_)
    )
}

/// Whether a command would move a backfill's position, end its pause, or write to the view that it fills.
fn conflicts_with_backfill(command: &StreamCommand) -> bool {
    match command {
        StreamCommand::Reset(_) | StreamCommand::Import(_) => true,
        StreamCommand::Resume(resume::ResumeArguments { force }) => !force,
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
        let previous = match table_stream(command) {
            TableStream::Refused => {
                let text = format!(
                    "import is only for Kinesis streams: position {} with reset",
                    context.stream
                );
                return Err(ToolError::new(Exit::Usage, text));
            }
            TableStream::Latest => None,
            TableStream::PreviousUntilDrained => recreated::undrained_predecessor(context).await?,
            // The command reports the errors of the calls that it needs.
            TableStream::Previous => recreated::predecessor(context).await.ok().flatten(),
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

fn handler(command: &StreamCommand) -> &Option<String> {
    match command {
        StreamCommand::Redrive(arguments) => &arguments.handler,
        StreamCommand::Check(arguments) => &arguments.handler,
        _ => &None,
    }
}

fn table_need(command: &StreamCommand) -> TableNeed {
    match command {
        StreamCommand::Redrive(arguments) => arguments.table_need(),
        _ => TableNeed::Always,
    }
}

#[derive(Debug)]
enum TableStream {
    Refused,
    Latest,
    PreviousUntilDrained,
    Previous,
}

fn table_stream(command: &StreamCommand) -> TableStream {
    match command {
        StreamCommand::Import(_) => TableStream::Refused,
        StreamCommand::Backfill(_) | StreamCommand::Check(_) | StreamCommand::Resume(_) => {
            TableStream::Latest
        }
        StreamCommand::Reset(_) => TableStream::PreviousUntilDrained,
        _ => TableStream::Previous,
    }
}
