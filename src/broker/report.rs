//! Builds a run's result: its summary, or an error that contains the summary.

use std::sync::Arc;
use std::time::Duration;

use crate::engine::coordinator::StreamReport;
use crate::lease::OwnerId;
use crate::report::counters::Counters;
use crate::report::error::Error;
use crate::report::problem::Failure;
use crate::report::summary::{Outcome, Reason, ShardSummary, Summary};
use crate::subscription::run::Run;

/// The summary of a run over these streams.
pub(super) fn summarise(
    run: &Run,
    owner: &OwnerId,
    counters: &[Arc<Counters>],
    duration: Duration,
    reports: &[StreamReport],
) -> Summary {
    let shards: Vec<_> = reports.iter().flat_map(|report| report.shards.iter().cloned()).collect();
    let left = shards.iter().filter(|shard| shard.outcome == Outcome::Left).count() as u64;
    let all = shards.len();
    let shards = without_idle(shards);
    Summary {
        duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        left,
        stuck: reports.iter().any(|report| report.stuck),
        omitted: (all - shards.len()) as u64
            + reports.iter().map(|report| report.expired_shards).sum::<u64>(),
        shards,
        ..Summary::new(&run.name, owner.as_str(), reason(run, reports), counters)
    }
}

/// The reason of the stream that went on longest: a run lasts as long as any of its streams.
fn reason(run: &Run, reports: &[StreamReport]) -> Reason {
    match reports.iter().map(|report| report.reason).min_by_key(|reason| precedence(*reason)) {
        Some(Reason::Deadline) if run.stop.is_cancelled() => Reason::Stopped,
        Some(reason) => reason,
        None => Reason::Failed,
    }
}

/// The reason with the lowest number becomes the run's.
fn precedence(reason: Reason) -> u8 {
    match reason {
        // A stream that was stopped reports `Deadline`.
        Reason::Deadline | Reason::Stopped => 0,
        Reason::Superseded => 1,
        Reason::CaughtUp => 2,
        Reason::Idle => 3,
        Reason::Paused => 4,
        Reason::NothingToTake => 5,
        Reason::Finished => 6,
        Reason::Failed => 7,
    }
}

/// For many shards, those that did nothing are only counted.
fn without_idle(shards: Vec<ShardSummary>) -> Vec<ShardSummary> {
    if shards.len() <= 100 {
        return shards;
    }
    shards.into_iter().filter(|shard| shard.records > 0 || shard.error.is_some()).collect()
}

/// The summary, or an error if a stream or a shard failed. `streams` names the stream of each
/// report.
pub(super) fn finish(
    summary: Summary,
    streams: &[String],
    reports: &[StreamReport],
) -> Result<Summary, Error> {
    let of_streams = streams
        .iter()
        .zip(reports)
        .filter_map(|(stream, report)| Some(Failure::new(stream, None, report.error.clone()?)));
    let of_shards = summary.failed().filter_map(|shard| {
        Some(Failure::new(&shard.stream, Some(&shard.shard), shard.error.clone()?))
    });
    let failures: Vec<_> = of_streams.chain(of_shards).collect();
    if failures.is_empty() {
        return Ok(summary);
    }
    Err(Error::Failed { failures, summary: Box::new(summary) })
}
