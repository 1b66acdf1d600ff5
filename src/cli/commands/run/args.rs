//! The options of `run`. Doc comments are the help texts.

use super::failures::FailureTarget;
use crate::cli::args::age::{OrAge, position};
use crate::cli::args::parse::records;
use crate::cli::program::ProgramArguments;
use crate::record::position::Position;

#[derive(Debug, clap::Args)]
#[command(mut_arg("command", |command| command.required(true)))]
pub(in crate::cli) struct RunArguments {
    /// Start the shards that have no checkpoint at this position.
    ///
    /// The position is trim_horizon, latest, a time, or an age such as 1h. The default is LEASEHOLD_START_AT.
    #[arg(long, visible_alias = "since", value_name = "POSITION", allow_hyphen_values = true, value_parser = position)]
    pub(super) start_at: Option<OrAge<Position>>,
    /// Keep leases and checkpoints in memory, even if LEASEHOLD_TABLE is set.
    ///
    /// With transactions, the writes that the program returns are printed instead of committed. Any writes that the
    /// program makes by itself are real.
    #[arg(long, conflicts_with = "table")]
    pub(super) in_memory: bool,
    /// Stop after the records that are in the stream now.
    ///
    /// LEASEHOLD_STOP_WHEN_CAUGHT_UP does the same.
    #[arg(long)]
    pub(super) no_follow: bool,
    /// Keep waiting for new records.
    ///
    /// This is the default, unless LEASEHOLD_STOP_WHEN_CAUGHT_UP is true.
    #[arg(long, short, conflicts_with = "no_follow")]
    pub(super) follow: bool,
    /// Put at most this many records in a batch.
    ///
    /// The default is LEASEHOLD_BATCH_SIZE, or else 100.
    #[arg(long, value_name = "RECORDS", value_parser = records)]
    pub(super) batch_size: Option<usize>,
    /// Use at most this part of each shard's read quota.
    ///
    /// The default is LEASEHOLD_READ_SHARE. In a trial with --function, the default is at most 0.25.
    #[arg(long, value_name = "SHARE")]
    pub(super) read_share: Option<f64>,
    /// Give a batch up after this many retries.
    ///
    /// The default is LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS. Without that setting, there is no limit.
    #[arg(long, value_name = "COUNT")]
    pub(super) retries: Option<u32>,
    /// Send the records that are given up to this place.
    ///
    /// Give a file to append to, - for standard output, an ARN, or discard. The default is LEASEHOLD_ON_FAILURE. In a
    /// trial with --function, a new file takes the place of that destination. A new file is also used if you give
    /// --retries, and no destination is set.
    #[arg(long, value_name = "FILE|ARN", value_parser = FailureTarget::parse)]
    pub(super) on_failure: Option<FailureTarget>,
    /// Log every lease that is acquired or released, and each failure in full.
    #[arg(long, short)]
    pub(super) verbose: bool,
    /// Refused, with an explanation
    #[arg(long, hide = true)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) program: ProgramArguments,
}
