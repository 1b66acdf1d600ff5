//! Detects and reports records that expired before they were read (§gap-is-counted).
//!
//! Kinesis answers an expired position in one of two ways: it rejects it, or it silently starts at the oldest record.
//! So a position that is older than the [`Horizon`] is only *suspected*. The source opens the shard just
//! before the last record that was read. If that record is still there, nothing after it was lost.

mod horizon;
pub(super) mod position;

use std::fmt::Display;

pub(super) use self::horizon::Horizon;
use super::context::Context;
use crate::lease::{Checkpoint, Retention, StreamRow};
use crate::record::position::{OnGap, Position};
use crate::report::problem::{Cause, Problem};
use crate::source::tracker::gap::Gap;
use crate::source::{SourceError, SourceErrorKind};
use crate::time::Timestamp;

fn report(context: &Context, shard: Option<&str>, gap: &dyn Display) {
    context.counters.gaps.add(1);
    tracing::warn!(
        event = "retention_gap", shard, %gap,
        "records may be lost: they expired before they were read; continuing with the oldest that remain"
    );
}

/// Reports a gap in a shard of a stream that was first opened at `opened_at`.
///
/// # Errors
/// If the subscription is set to fail on a gap.
pub(super) fn report_in_shard(
    context: &Context,
    shard: &str,
    gap: &Gap,
    opened_at: Timestamp,
) -> Result<(), SourceError> {
    // The shard's row may simply have been deleted. Failing on that would fail every run.
    if gap.after.is_none() && gap.done_at == Some(opened_at) {
        let gap = format!("no row shows that the shard was ever read (was it deleted?), and {gap}");
        report(context, Some(shard), &gap);
    } else if context.read.on_gap == OnGap::Fail {
        context.counters.gaps.add(1);
        let text = format!(
            "stopped reading {shard} of {}, because records may be lost: {gap}; set \
             LEASEHOLD_ON_GAP=continue (or OnGap::Continue) to continue after the gap",
            context.stream
        );
        return Err(SourceError::new(SourceErrorKind::Shard, text));
    } else {
        report(context, Some(shard), gap);
    }
    Ok(())
}

/// Reports a parent shard that expired before it was finished (§parents-first).
pub(super) fn report_expired_shard(context: &Context, shard: &str, after: Option<&Checkpoint>) {
    let after = after.map_or("none", Checkpoint::as_str);
    let gap = format!("the shard expired before it was finished (its checkpoint: {after})");
    report(context, Some(shard), &gap);
}

/// Reports a start time that has already expired when the stream is first opened. `found` describes the stream.
///
/// # Errors
/// If a bounded read would get nothing, or is set to fail on a gap.
pub(super) fn check_start(
    context: &Context,
    found: &StreamRow,
    now: Timestamp,
) -> Result<(), Problem> {
    let stream = &context.stream;
    let read = &context.read;
    let Position::AtTimestamp(start) = read.start_at else { return Ok(()) };
    let Some(Retention { lasts, .. }) = found.retention else { return Ok(()) };
    let since = start.max(found.created_at.unwrap_or(start));
    let horizon = now - lasts;
    if since >= horizon {
        return Ok(());
    }
    let gap = format!(
        "the stream {stream} keeps records for {} h, and is to be read from {since}: records before \
         {horizon} have expired",
        lasts.as_secs() / 3_600,
    );
    if read.until.is_some_and(|until| until <= horizon || read.on_gap == OnGap::Fail) {
        let text =
            format!("{gap}; give a later time (LEASEHOLD_START_AT, or Subscription::start_at)");
        return Err(Problem::new(Cause::Window, text));
    }
    report(context, None, &gap);
    Ok(())
}
