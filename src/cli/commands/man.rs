//! `man`: prints the man page, or writes one for each command.

use std::io::stdout;
use std::path::PathBuf;

use clap::{Args, Command};

use crate::cli::operator::ToolError;

#[derive(Debug, Args)]
pub(super) struct ManArguments {
    /// Write it, and a page for each command, into this directory instead
    directory: Option<PathBuf>,
}

pub(super) fn run(tool: Command, arguments: ManArguments) -> Result<(), ToolError> {
    let Some(directory) = arguments.directory else {
        return Ok(clap_mangen::Man::new(tool).render(&mut stdout())?);
    };
    std::fs::create_dir_all(&directory)?;
    Ok(clap_mangen::generate_to(tool, directory)?)
}
