//! The top level of the command line: global options and the list of commands. Doc comments are the help texts.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

use super::args::StreamCommand;
use super::put::PutArguments;
use super::run::RunArguments;
use super::streams::StreamsArguments;
use super::tail::TailArguments;
use super::timeline::{TimelineArguments, usage};
use crate::cli::operator::ToolError;
use crate::source::StreamName;
use crate::time::{Clock, InvalidTime, SystemClock, Timestamp, parse_relative};

const EXIT_CODES: &str =
    "Exit codes: 0 done, 1 failed, 2 malformed input, 3 not found, 4 not permitted, 5 refused";

/// Read a Kinesis stream, and inspect and steer its readers through their lease table
#[derive(Debug, Parser)]
#[command(name = "leasehold", version, after_help = EXIT_CODES)]
pub(super) struct Arguments {
    #[command(subcommand)]
    pub(super) command: Command,
    #[command(flatten)]
    pub(super) global: GlobalArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Stream, table and account")]
pub(super) struct GlobalArguments {
    /// The stream's name or ARN (default: LEASEHOLD_STREAMS)
    #[arg(long, global = true)]
    pub(super) stream: Option<String>,
    /// The lease table's name or ARN (default: LEASEHOLD_TABLE)
    #[arg(long, global = true)]
    pub(super) table: Option<String>,
    /// The namespace of the rows (default: LEASEHOLD_NAMESPACE)
    #[arg(long, global = true)]
    pub(super) namespace: Option<String>,
    /// Take the LEASEHOLD_ variables from this deployed function, or from the function of this stack
    #[arg(long, global = true)]
    pub(super) function: Option<String>,
    /// The AWS profile
    #[arg(long, global = true)]
    pub(super) profile: Option<String>,
    /// The AWS region
    #[arg(long, global = true, value_parser = region)]
    pub(super) region: Option<String>,
    /// Send all calls to this URL instead of AWS
    #[arg(long, global = true, value_name = "URL", value_parser = url)]
    pub(super) endpoint_url: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Stream(StreamCommand),
    /// Print a stream's records; needs no table and moves no checkpoint
    Tail(TailArguments),
    /// Write records to a stream, from files or standard input
    Put(PutArguments),
    /// List the streams of the account and region
    Streams(StreamsArguments),
    /// Consume a stream with a local program as the handler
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

fn region(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    is_valid.then(|| text.to_owned()).ok_or("give a region such as eu-west-1")
}

fn url(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_valid = text.parse::<http::Uri>().is_ok_and(|url| url.scheme().is_some());
    is_valid.then(|| text.to_owned()).ok_or("give a URL that begins with http:// or https://")
}

/// Parses a time, which may be relative to now.
pub(super) fn time(text: &str) -> Result<Timestamp, InvalidTime> {
    parse_relative(text, SystemClock.wall())
}

/// The names in `--stream`. Options that would seem to select runs, and cannot, are refused.
pub(super) fn timeline_streams(global: &GlobalArguments) -> Result<Vec<String>, ToolError> {
    if global.namespace.is_some() || global.table.is_some() || global.function.is_some() {
        return Err(usage(
            "timeline cannot select by --namespace, --table or --function: give it the logs of one function",
        ));
    }
    let name = |text: &str| match StreamName::parse(text.trim()) {
        Ok(stream) => Ok(stream.name().to_owned()),
        Err(error) => Err(usage(format!("--stream: {error}"))),
    };
    global
        .stream
        .iter()
        .flat_map(|list| list.split(','))
        .filter(|text| !text.trim().is_empty())
        .map(name)
        .collect()
}
