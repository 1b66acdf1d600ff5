//! The command line. The doc comments here are the help texts.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Parser, Subcommand};
use clap_complete::Shell;

use super::timeline::{TimelineArguments, usage};
use crate::config::value::position;
use crate::destination::DestinationArn;
use crate::operator::ToolError;
use crate::position::Position;
use crate::record::SequenceNumber;
use crate::stream::StreamName;

const EXIT_CODES: &str =
    "Exit codes: 0 done, 1 failed, 2 malformed input, 3 not found, 4 not permitted, 5 refused";

/// Inspect and steer the readers of a Kinesis stream through their lease table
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
    /// Take the LEASEHOLD_ variables from this deployed function
    #[arg(long, global = true)]
    pub(super) function: Option<String>,
    /// The AWS profile
    #[arg(long, global = true)]
    pub(super) profile: Option<String>,
    /// The AWS region
    #[arg(long, global = true)]
    pub(super) region: Option<String>,
    /// Send all calls to this URL instead of AWS
    #[arg(long, global = true, value_name = "URL")]
    pub(super) endpoint_url: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Stream(StreamCommand),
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

// The commands that call AWS.
#[derive(Debug, Subcommand)]
pub(super) enum StreamCommand {
    /// Show the owner, lease, checkpoint and lag of each shard
    Status(StatusArguments),
    /// Make all runs finish their batches and release their shards
    Pause {
        /// Return when no shard is held
        #[arg(long)]
        wait: bool,
        /// How long to wait
        #[arg(long, requires = "wait", default_value = "120", value_name = "SECONDS", value_parser = seconds)]
        timeout: Duration,
    },
    /// End a pause
    Resume {
        /// Even if a reset or an import was interrupted
        #[arg(long)]
        force: bool,
    },
    /// Move the position of shards, to replay or to skip (dry run by default)
    Reset(ResetArguments),
    /// Take a shard's lease from its owner
    Release(ReleaseArguments),
    /// List the parked partition keys, or release one
    Parked {
        /// Let records with this key reach the handler again
        #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
        release: Option<String>,
    },
    /// Hand given-up records to the handler again, in order (dry run by default)
    Redrive(RedriveArguments),
    /// Take over the checkpoints of a KCL application (dry run by default)
    Import(ImportArguments),
    /// Delete the rows of finished shards that are past retention (dry run by default)
    Clean {
        /// Delete the rows
        #[arg(long)]
        apply: bool,
    },
    /// Try each call that the function makes, and name the missing permissions
    Check {
        /// The handler (default: LEASEHOLD_HANDLER)
        #[arg(long)]
        handler: Option<String>,
        /// The destination of given-up batches (default: LEASEHOLD_ON_FAILURE)
        #[arg(long, value_name = "ARN")]
        on_failure: Option<DestinationArn>,
    },
}

#[derive(Debug, Args)]
pub(super) struct StatusArguments {
    /// Keep redrawing
    #[arg(long, short)]
    pub(super) watch: bool,
    /// The time between redraws
    #[arg(long, requires = "watch", default_value = "1", value_name = "SECONDS", value_parser = seconds)]
    pub(super) interval: Duration,
    /// Show finished shards too
    #[arg(long, short)]
    pub(super) all: bool,
    /// Print one line of JSON for each stream
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("position").required(true)))]
pub(super) struct ResetArguments {
    /// trim_horizon, latest, or a time such as 2026-01-31T12:00:00Z
    #[arg(long, group = "position", value_name = "POSITION", value_parser = position)]
    pub(super) to: Option<Position>,
    /// Start with this record
    #[arg(long, group = "position", value_name = "SEQUENCE", requires = "shard")]
    pub(super) at: Option<SequenceNumber>,
    /// Start after this record
    #[arg(long, group = "position", value_name = "SEQUENCE", requires = "shard")]
    pub(super) after: Option<SequenceNumber>,
    /// A shard's id or number; may be repeated (default: all shards)
    #[arg(long, value_parser = shard)]
    pub(super) shard: Vec<String>,
    /// Write the new positions
    #[arg(long)]
    pub(super) apply: bool,
}

#[derive(Debug, Args)]
pub(super) struct ReleaseArguments {
    /// The shard's id or number
    #[arg(long, value_parser = shard)]
    pub(super) shard: String,
    /// Even if the lease has not expired
    #[arg(long)]
    pub(super) force: bool,
    /// How long a call of the handler may outlast its lease (default: LEASEHOLD_TARGET_TIMEOUT_MS)
    #[arg(long, requires = "force", value_name = "SECONDS", value_parser = seconds)]
    pub(super) grace: Option<Duration>,
}

#[derive(Debug, Args)]
pub(super) struct RedriveArguments {
    /// The SQS queue or S3 bucket (default: LEASEHOLD_ON_FAILURE)
    #[arg(long, value_name = "ARN")]
    pub(super) from: Option<DestinationArn>,
    /// lambda:NAME or jsonl:PATH, a regular file (default: LEASEHOLD_HANDLER)
    #[arg(long)]
    pub(super) handler: Option<String>,
    /// A shard's id or number; may be repeated (default: all shards)
    #[arg(long, value_parser = shard)]
    pub(super) shard: Vec<String>,
    /// Leave the batch with this id where it is; may be repeated
    #[arg(long, value_name = "ID")]
    pub(super) skip: Vec<String>,
    /// Handle the batches, and delete each when it is done
    #[arg(long)]
    pub(super) apply: bool,
}

#[derive(Debug, Args)]
pub(super) struct ImportArguments {
    /// The KCL's lease table, which is named after the application by default
    #[arg(long, value_name = "TABLE")]
    pub(super) from: String,
    /// Where shards without a checkpoint start: trim_horizon, latest, or a time
    #[arg(long, value_name = "POSITION", value_parser = position)]
    pub(super) start_at: Option<Position>,
    /// Replace positions that shards already have
    #[arg(long)]
    pub(super) overwrite: bool,
    /// Write the new positions
    #[arg(long)]
    pub(super) apply: bool,
}

fn shard(text: &str) -> Result<String, &'static str> {
    let number: Result<u64, _> = text.strip_prefix("shardId-").unwrap_or(text).parse();
    number
        .map(|number| format!("shardId-{number:012}"))
        .map_err(|_| "give a shard's id or its number")
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (1..=86_400).contains(seconds));
    seconds.map(Duration::from_secs).ok_or("give 1 to 86400 seconds")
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
    global.stream.iter().flat_map(|list| list.split(',')).map(name).collect()
}
