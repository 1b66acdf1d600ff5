//! The top level of the command line: the list of commands. Doc comments are the help texts.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use clap_complete::Shell;

use super::args::StreamCommand;
use super::global::GlobalArguments;
use super::put::PutArguments;
use super::run::RunArguments;
use super::streams::StreamsArguments;
use super::tail::TailArguments;
use super::timeline::TimelineArguments;

const EXIT_CODES: &str =
    "Exit codes: 0 done, 1 failed, 2 malformed input, 3 not found, 4 not permitted, 5 refused";

const RUN_EXIT: &str =
    "It exits with 0 even if it has given records up: its last line counts them.";

/// Read a Kinesis stream or a DynamoDB table's changes, and inspect and steer its readers through their lease table
#[derive(Debug, Parser)]
#[command(name = "leasehold", version, after_help = EXIT_CODES)]
pub(super) struct Arguments {
    #[command(subcommand)]
    pub(super) command: Command,
    #[command(flatten)]
    pub(super) global: GlobalArguments,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Stream(StreamCommand),
    /// Print a stream's records; needs no table and moves no checkpoint
    Tail(TailArguments),
    /// Write records to a stream, from files or standard input
    Put(PutArguments),
    /// List the Kinesis streams of the account and region
    Streams(StreamsArguments),
    /// Consume a stream with a local program as the handler
    #[command(after_help = RUN_EXIT)]
    Run(RunArguments),
    /// Draw from logs which run read which shard, as an SVG
    Timeline(TimelineArguments),
    /// Print the completion script for a shell
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print the man page
    Man {
        /// Write it, and a page for each command, into this directory instead
        directory: Option<PathBuf>,
    },
}
