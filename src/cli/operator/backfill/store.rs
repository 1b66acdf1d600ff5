//! The tool's reads and writes of a stream's backfill row, which other commands respect (§backfill-once).

use super::row::{BACKFILL_ROW, BackfillRow, Phase};
use crate::cli::operator::retry::{TRIES, retry};
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::lease::{Change, LeaseKey, Update, rows};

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
    Ok(match retry(|| rows::update(&*context.store, &key, &condition, &change, &edits)).await? {
        Update::Applied(_) => true,
        // The reply to an earlier attempt may have been lost.
        Update::Refused(row) => row.is_some_and(|row| BackfillRow::read(&row).as_ref() == Ok(new)),
    })
}

/// Like [`read_row`], but fails if a backfill is unfinished.
pub(crate) async fn require_no_backfill(context: &StreamContext) -> Result<BackfillRow, ToolError> {
    let row = read_row(context).await?;
    if !row.is_unfinished() {
        return Ok(row);
    }
    let text = format!(
        "a backfill of {} is under way or was interrupted: let it finish, run `leasehold backfill --apply` again, \
         or abandon it with `leasehold resume --force`",
        context.stream_key()
    );
    Err(ToolError::new(Exit::Refused, text))
}

/// Ends an unfinished backfill, so that none of its transactions commits any more. Returns its row, if there was one.
pub(crate) async fn abandon(context: &StreamContext) -> Result<Option<BackfillRow>, ToolError> {
    for _ in 0..TRIES {
        let row = read_row(context).await?;
        if !row.is_unfinished() {
            return Ok(None);
        }
        let (condition, edit) = row.abandonment();
        let key = key(context);
        let change = Change::default();
        let edits = [edit];
        match retry(|| rows::update(&*context.store, &key, &condition, &change, &edits)).await? {
            Update::Applied(_) => return Ok(Some(row)),
            Update::Refused(_) if read_row(context).await?.phase == Some(Phase::Abandoned) => {
                return Ok(Some(row));
            }
            Update::Refused(_) => {}
        }
    }
    Err(ToolError::new(Exit::Failed, "a backfill keeps changing its row: try again"))
}
