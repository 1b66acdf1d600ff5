//! The tool's reads and writes of a stream's backfill row, which other commands respect (§backfill-once).

use super::row::{BACKFILL_ROW, BackfillRow, Phase};
use crate::cli::operator::retry::{MAX_ATTEMPTS, retry};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::lease::{Annotation, Change, LeaseKey, Update, rows};

pub(super) fn key(context: &StreamContext) -> LeaseKey {
    context.shard_key(BACKFILL_ROW)
}

/// Makes no call for a Kinesis stream, which has no backfills.
pub(crate) async fn read_row(context: &StreamContext) -> Result<BackfillRow, ToolError> {
    if context.stream.table().is_none() {
        return Ok(BackfillRow::default());
    }
    let key = key(context);
    let row = retry(|| rows::read_one(&*context.store, &key)).await?;
    BackfillRow::read(&row.unwrap_or_default()).map_err(|malformed| {
        let text = format!("the row {key} of {} is malformed: {malformed}", context.store.name());
        ToolError::new(Exit::Refused, text)
    })
}

/// Writes `new` if the row is still as it was `seen`. Returns whether the row is `new` now.
pub(super) async fn replace(
    context: &StreamContext,
    seen: &BackfillRow,
    new: &BackfillRow,
) -> Result<bool, ToolError> {
    let key = key(context);
    let condition = seen.is_unchanged();
    let change = Change::default();
    let edits = new.annotations();
    let is_new = |stored| BackfillRow { heartbeat: new.heartbeat, ..stored } == *new;
    Ok(match retry(|| rows::update(&*context.store, &key, &condition, &change, &edits)).await? {
        Update::Applied(_) => true,
        // The reply to an earlier attempt may have been lost.
        Update::Refused(row) => row.is_some_and(|row| BackfillRow::read(&row).is_ok_and(is_new)),
    })
}

/// Makes one attempt to store a sign of life, if the backfill in `row` is still in that phase. No result depends on it.
pub(super) async fn annotate(context: &StreamContext, row: &BackfillRow, edits: &[Annotation]) {
    let change = Change::default();
    let _ = rows::update(&*context.store, &key(context), &row.is_in_phase(), &change, edits).await;
}

/// Like [`read_row`], but fails if a backfill is unfinished.
pub(crate) async fn require_no_backfill(context: &StreamContext) -> Result<BackfillRow, ToolError> {
    let row = read_row(context).await?;
    if !row.is_unfinished() {
        return Ok(row);
    }
    let text = format!(
        "a backfill of {} is under way or was interrupted. If it is running, let it finish. Otherwise continue it \
         by repeating its command without --restart, or abandon it with `leasehold resume --force`",
        context.stream_key()
    );
    Err(ToolError::new(Exit::Refused, text))
}

/// Ends an unfinished backfill, so that none of its transactions commits any more. Returns its row, if there was one.
pub(crate) async fn abandon(context: &StreamContext) -> Result<Option<BackfillRow>, ToolError> {
    for _ in 0..MAX_ATTEMPTS {
        let row = read_row(context).await?;
        if !row.is_unfinished() {
            return Ok(None);
        }
        let key = key(context);
        let condition = row.is_in_phase();
        let change = Change::default();
        let edits = [BackfillRow::abandonment()];
        retry(|| rows::update(&*context.store, &key, &condition, &change, &edits)).await?;
        // It may have advanced since it was read, and a reply may have been lost.
        let stored = read_row(context).await?;
        if stored.phase == Some(Phase::Abandoned) {
            return Ok(Some(stored));
        }
    }
    Err(ToolError::new(Exit::Failed, "a backfill keeps changing its row: try again"))
}
