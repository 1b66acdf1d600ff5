//! The operator's tool `leasehold` (feature `cli`): its arguments and its output.
//!
//! `docs/tool.md` in the source tree describes the commands.

mod args;
mod backfill;
mod change;
mod check;
mod commands;
mod deployed;
mod dispatch;
mod escape;
mod global;
mod help;
mod hint;
mod operator;
mod parse;
mod payload;
mod program;
mod put;
mod redrive;
mod run;
mod session;
mod status;
mod streams;
mod tail;
mod target;
mod terminal;
mod text;
mod timeline;
mod top;
mod usage;
mod variables;
mod watch;

use std::io::{Write, stdout};
use std::process::ExitCode;

use clap::error::ErrorKind;

use self::top::{Arguments, Command};
use crate::cli::operator::{Exit, ToolError};

/// Runs the tool with the arguments of this process, and returns its exit code.
pub fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let result = match help::parse(&words) {
        Ok(arguments) => run(arguments),
        Err(help)
            if !help.use_stderr()
                || help.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand =>
        {
            help.exit()
        }
        Err(error) => {
            let words: Vec<_> =
                words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
            Err(usage::explain(&error, &words))
        }
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    if !error.message.is_empty() {
        text::progress(format!("leasehold: {}", hint::with_typed_options(&error.message)));
    }
    ExitCode::from(error.exit as u8)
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

fn run(arguments: Arguments) -> Result<(), ToolError> {
    hint::remember(&arguments.global);
    match arguments.command {
        Command::Stream(command) => block_on(dispatch::on_stream(&arguments.global, command)),
        Command::Tail(options) => block_on(tail::run(&arguments.global, options)),
        Command::Put(options) => block_on(put::run(&arguments.global, options)),
        Command::Streams(options) => block_on(streams::run(&arguments.global, options)),
        Command::Run(options) => block_on(run::run(&arguments.global, options)),
        Command::Timeline(options) => timeline::run(timeline::streams(&arguments.global)?, options),
        Command::Completions { shell } => {
            // Generate into a buffer, because `clap_complete` panics if it writes to a closed pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut help::command(), "leasehold", &mut script);
            Ok(stdout().write_all(&script)?)
        }
        Command::Man { directory: None } => {
            Ok(clap_mangen::Man::new(help::command()).render(&mut stdout())?)
        }
        Command::Man { directory: Some(directory) } => {
            std::fs::create_dir_all(&directory)?;
            Ok(clap_mangen::generate_to(help::command(), directory)?)
        }
    }
}
