//! `completions`: prints the completion script for a shell.

use std::io::{Write, stdout};

use clap::{Args, Command};
use clap_complete::Shell;

use crate::cli::operator::ToolError;

#[derive(Debug, Args)]
pub(super) struct CompletionsArguments {
    /// The shell
    shell: Shell,
}

pub(super) fn run(mut tool: Command, arguments: CompletionsArguments) -> Result<(), ToolError> {
    // Generate into a buffer, because `clap_complete` panics if it writes to a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut tool, "leasehold", &mut script);
    Ok(stdout().write_all(&script)?)
}
