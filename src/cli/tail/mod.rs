//! `leasehold tail`: prints a stream's records without a lease table (docs/reading.md).
//!
//! It uses a run's cursor and lineage, without the leases and the read-ahead of a broker.

mod args;
mod follow;
mod last;
mod printer;
mod shard;
mod start;
#[cfg(test)]
mod tests;
mod waiting;

use std::io::{self, BufWriter, IsTerminal, Write, stdout};
use std::sync::Arc;

pub(super) use self::args::TailArguments;
use self::last::{FIRST_PERIOD, Newest, period_starts};
use self::printer::Printer;
use self::start::SkippedPrefixes;
use super::global::GlobalArguments;
use super::session::Account;
use super::text::{count, progress, warn, with_progress};
use crate::cli::operator::{Exit, ToolError};
use crate::environment;
use crate::filter::Filter;
use crate::record::position::Position;
use crate::source::view::Viewer;
use crate::source::{KinesisApi, SourceProfile, StreamDescription, StreamName};
use crate::time::{Clock, SystemClock, Timestamp};

pub(super) async fn run(global: &GlobalArguments, options: TailArguments) -> Result<(), ToolError> {
    let options = TailArguments { is_terminal: stdout().is_terminal(), ..options };
    let account = Account::open(global).await?;
    let stream = account.only_stream(options.name.as_ref().or(global.stream.as_ref()))?;
    let kinesis = environment::source(&account.aws_for_streams().await?);
    tail(Arc::new(kinesis), &stream, &options, &SystemClock, BufWriter::new(stdout())).await
}

async fn tail(
    kinesis: Arc<dyn KinesisApi>,
    stream: &StreamName,
    options: &TailArguments,
    clock: &dyn Clock,
    output: impl Write,
) -> Result<(), ToolError> {
    let options = &for_stream(options, stream, kinesis.profile(stream))?;
    options.filter.iter().flat_map(Filter::warnings).for_each(warn);
    let mut skipped = SkippedPrefixes::default();
    for shard in &options.shard {
        let Some(first) = options.first_place(shard) else { continue };
        if options.shard.len() > 1 {
            let text = "a sequence number belongs to one shard: give --shard exactly once";
            return Err(ToolError::new(Exit::Usage, text));
        }
        skipped.skip_before(shard.clone(), first);
    }
    let waits = waiting::WaitNotes::default();
    let on_retry = |error: &_, lasted| waits.retrying(error, lasted);
    let description = waiting::AT_START.retry(|| kinesis.describe(stream), on_retry).await?;
    let now = description.server_time.unwrap_or_else(|| clock.wall());
    options.start_note().iter().for_each(|note| progress(format!("note: {note}")));

    let reader = StreamReader { kinesis, stream, now };
    let mut options = options.clone();
    if let Some(wanted) = options.last {
        let message = format!("Looking for the last {}", count(wanted, "record"));
        let search = reader.find_last(wanted, &options, &description);
        (options.since, skipped) = with_progress(message, search).await?;
    } else if options.at.is_some() || options.after.is_some() {
        // The shard's descendants are read in full.
        options.since = Position::TrimHorizon;
    }
    reader.read(&options, Printer::new(stream, &options, output).skipping(skipped)).await
}

/// The options as they apply to this kind of stream.
fn for_stream(
    options: &TailArguments,
    stream: &StreamName,
    profile: SourceProfile,
) -> Result<TailArguments, ToolError> {
    let filter = options.filter.as_ref().map(|filter| filter.for_stream(stream)).transpose();
    let filter = filter.map_err(|why| ToolError::new(Exit::Usage, format!("--filter: {why}")))?;
    let since = match options.since {
        Position::AtTimestamp(time) => Position::AtTimestamp(profile.arrival_at(time)),
        since => since,
    };
    Ok(TailArguments { filter, since, ..options.clone() })
}

struct StreamReader<'a> {
    kinesis: Arc<dyn KinesisApi>,
    stream: &'a StreamName,
    /// The service's time when the command began.
    now: Timestamp,
}

impl StreamReader<'_> {
    async fn read(
        &self,
        options: &TailArguments,
        printer: Printer<'_, impl Write>,
    ) -> Result<(), ToolError> {
        let Self { kinesis, stream, now } = self;
        let range = shard::ArrivalRange::new(options, *now).ok_or_else(|| {
            ToolError::new(Exit::Usage, "--until must be later than --since, which defaults to now")
        })?;
        let limits = waiting::while_reading(options);
        let waits = Default::default();
        let viewer = Viewer::new(kinesis.clone(), stream, options.read_share, *now, limits);
        let source =
            shard::ShardSource { kinesis: &**kinesis, viewer, stream, options, range, waits };
        follow::follow(source, printer).await
    }

    /// Where a read must start, and what it must drop, to begin with the last `wanted` selected records.
    async fn find_last(
        &self,
        wanted: usize,
        options: &TailArguments,
        description: &StreamDescription,
    ) -> Result<(Position, SkippedPrefixes), ToolError> {
        let end = options.until.map_or(self.now, |until| until.min(self.now));
        let horizon = description.retention.map(|retention| self.now - retention);
        let oldest = horizon.max(description.created_at).unwrap_or_default();
        let mut newest = Newest::new(wanted);
        let starts = period_starts(end, oldest).map(Position::AtTimestamp);
        for since in starts.chain([Position::TrimHorizon]) {
            let search = TailArguments { since, no_follow: true, limit: None, ..options.clone() };
            newest = Newest::new(wanted);
            let printer = Printer::new(self.stream, &search, io::sink()).counting(&mut newest);
            self.read(&search, printer).await?;
            if newest.is_complete() {
                break;
            }
        }
        let (start, skipped) = newest.into_start();
        Ok((Position::AtTimestamp(start.unwrap_or(end - FIRST_PERIOD)), skipped))
    }
}
