//! The commands that work on the lease table, and their options. The doc comments here are the help texts.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};

use crate::config::value::position;
use crate::destination::DestinationArn;
use crate::position::Position;
use crate::record::SequenceNumber;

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
