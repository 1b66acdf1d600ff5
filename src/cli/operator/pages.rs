//! Reads a shard for a command that needs an answer, and so must end.

use std::ops::ControlFlow;
use std::time::Duration;

use super::{Exit, StreamContext, ToolError};
use crate::record::Record;
use crate::source::view::{RetryLimits, ViewStart, Viewer};
use crate::source::{ShardPhase, SourceError, SourceErrorKind, Tip};

/// The part of a shard's read quota that a command uses. Most is left to the shard's consumers.
const READ_SHARE: f64 = 0.4;

/// A read gives up after so many pages. Kinesis may answer hours without records with hundreds of empty ones.
const MAX_PAGES: usize = 2_000;

const RETRY_LIMITS: RetryLimits =
    RetryLimits { unavailable: Duration::from_secs(10), throttled: Duration::from_secs(30) };

/// How a read ended.
#[derive(Debug)]
pub(super) enum Visited {
    /// The visitor has had enough, after this many pages.
    Stopped(usize),
    /// The shard has no further records, or only those that arrived during this read.
    AtTip,
    /// The shard is closed, and has no further records.
    Ended,
    /// The service has rejected the position.
    Rejected(SourceError),
}

/// Opens the stream's shards with a command's share of their quota.
pub(super) fn viewer(context: &StreamContext) -> Viewer {
    let share = context.profile().quota.default_share(READ_SHARE);
    Viewer::new(context.source.clone(), &context.stream, share, context.store.now(), RETRY_LIMITS)
}

/// Passes a shard's records to `visitor`, in order and each once. `expected` is about how many it needs.
pub(super) async fn visit(
    context: &StreamContext,
    shard: &str,
    start: ViewStart,
    expected: u32,
    mut visitor: impl FnMut(Record) -> ControlFlow<()>,
) -> Result<Visited, ToolError> {
    use SourceErrorKind::{InvalidPosition, Trimmed};
    let viewer = viewer(context);
    let mut view = viewer.open(shard, start).expecting(expected);
    let mut began_at = None;
    for pages in 1..=MAX_PAGES {
        let page = match view.next(|_, _| {}).await {
            Err(error) if matches!(error.kind(), InvalidPosition | Trimmed) => {
                return Ok(Visited::Rejected(error));
            }
            page => page?,
        };
        if page.records.into_iter().try_for_each(&mut visitor).is_break() {
            return Ok(Visited::Stopped(pages));
        }
        if page.phase == ShardPhase::Ended {
            return Ok(Visited::Ended);
        }
        // A busy shard never shows its tip, so reading past the time of the first page counts too.
        let began_at = *began_at.get_or_insert(page.at);
        if page.tip == Tip::Confirmed || page.read_to.is_some_and(|to| to.covers(began_at)) {
            return Ok(Visited::AtTip);
        }
    }
    let text = format!(
        "{MAX_PAGES} reads of {shard} of stream {} did not reach the records that are needed: try again",
        context.stream
    );
    Err(ToolError::new(Exit::Failed, text))
}
