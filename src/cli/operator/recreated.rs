//! Recovery after a stream was deleted and recreated under the same name.
//!
//! Runs refuse the new stream while its row names the old one (§same-stream). That row is therefore written last, so an
//! interrupted recovery can be repeated. Until then, only the pause keeps runs from reading a table's old stream again.

use futures_util::{StreamExt, TryStreamExt, stream};

use super::moves::Move;
use super::pause::Editor;
use super::pause_state::{Pause, PauseState};
use super::retry::retry;
use super::survey::{Recreation, Survey};
use super::table::RawTable;
use super::{Exit, SHARDS_AT_ONCE, StreamContext, ToolError, moves, pause, receipts};
use crate::source::StreamName;

/// The stream that the rows belong to, if it is still retained, and the table has a newer one or none.
pub(crate) async fn predecessor(context: &StreamContext) -> Result<Option<StreamName>, ToolError> {
    if context.stream.table().is_none() {
        return Ok(None);
    }
    retained_predecessor(context, context.own_row().await?.row.arn).await
}

/// A table's [`predecessor`], or `None` after an error, because each command reports the errors of the calls that it needs.
///
/// # Errors
/// If the lease table is unavailable. Every command needs that table, and would wait for as long again.
pub(crate) async fn known_predecessor(
    context: &StreamContext,
) -> Result<Option<StreamName>, ToolError> {
    match context.own_row().await {
        Ok(own) => Ok(retained_predecessor(context, own.row.arn).await.ok().flatten()),
        Err(error) if error.is_transient => Err(error),
        Err(_) => Ok(None),
    }
}

async fn retained_predecessor(
    context: &StreamContext,
    stored_arn: Option<String>,
) -> Result<Option<StreamName>, ToolError> {
    let Some(stored) = stored_arn else { return Ok(None) };
    let describe = || async {
        match context.source.describe(&context.stream).await {
            Err(error) if error.lacks_stream => Ok(None),
            described => described.map(Some),
        }
    };
    let previous = match retry(describe).await? {
        Some(found) => context.stream.predecessor(&stored, &found.arn),
        // The table's stream was disabled, and none has been enabled since.
        None => context.stream.pinned(&stored),
    };
    let Some(previous) = previous else { return Ok(None) };
    match retry(|| context.source.describe(&previous)).await {
        // A disabled stream disappears after a day.
        Err(error) if error.exit == Exit::NotFound => Ok(None),
        described => described.map(|_| Some(previous)),
    }
}

/// The [`predecessor`], unless it has been read to its end.
pub(crate) async fn undrained_predecessor(
    context: &StreamContext,
) -> Result<Option<StreamName>, ToolError> {
    let Some(stream) = predecessor(context).await? else { return Ok(None) };
    let previous = StreamContext { stream, ..context.clone() };
    let survey = Survey::read(&previous).await?;
    // An interrupted reset has found it drained, and may have deleted the rows that show this. Its repeat must finish
    // the switch, and not replay the previous stream.
    let was_drained = survey.is_drained() || is_switching_from(context, &survey).await?;
    Ok((!was_drained).then_some(previous.stream))
}

/// Whether a reset has begun to switch from the `survey`'s stream to a newer one.
pub(super) async fn is_switching_from(
    context: &StreamContext,
    survey: &Survey,
) -> Result<bool, ToolError> {
    // A switch begins only once every shard is finished. With an unfinished row, the pause's id is left over from the
    // switch to this stream, which failed only to end its pause.
    if survey.has_unfinished_row() {
        return Ok(false);
    }
    // The pause is read again, because a reset may have begun during the survey.
    Ok(Pause::of(&context.own_row().await?).is_of_switch())
}

/// The context of the stream that runs read now, which may be a table's previous one.
pub(super) async fn try_context_of_runs(
    context: &StreamContext,
) -> Result<StreamContext, ToolError> {
    Ok(match predecessor(context).await? {
        Some(stream) => StreamContext { stream, is_previous: true, ..context.clone() },
        None => context.clone(),
    })
}

/// Like [`try_context_of_runs`], but returns the given `context` after an error.
pub(crate) async fn context_of_runs(context: &StreamContext) -> StreamContext {
    try_context_of_runs(context).await.unwrap_or_else(|_| context.clone())
}

/// Why runs fail on this stream now, or once they have read it to its end. Calls that fail are left to other checks.
pub(crate) fn why_runs_fail(
    context: &StreamContext,
    survey: Result<Survey, ToolError>,
) -> Option<ToolError> {
    match survey {
        Ok(survey) => {
            survey.disabled_warning(context).map(|text| ToolError::new(Exit::Refused, text))
        }
        Err(error) => (error.exit == Exit::Refused).then_some(error),
    }
}

/// Replaces all rows of the deleted stream by these positions.
///
/// Rows of shards that the new stream lacks are deleted too, because a later split would reuse their ids. A table's
/// shard ids are never reused, so its receipts and rewind logs stay, and its stored batches can still be redriven.
pub(crate) async fn switch_to_new_stream(
    context: &StreamContext,
    survey: &Survey,
    table: &RawTable,
    moves: &[Move],
    recreation: &Recreation,
) -> Result<PauseState, ToolError> {
    // Before the pause, so that a missing permission changes nothing.
    let keys = obsolete_keys(context).await?;
    let editor = Editor::for_switch(context);
    let replace = async {
        editor.begin().await?;
        // Runs that opened the old stream may still be alive, and must notice the pause. No shard is waited for, because
        // the survey has none of the old rows. Deleting a row fails instead if it is still held.
        pause::quiesce(context, survey, &[], std::time::Duration::ZERO).await?;
        // Another command may have resumed the stream, or begun its own edit, during that wait.
        editor.require_pause().await?;
        replace_rows(context, survey, table, &keys, moves, recreation).await?;
        editor.end(|state| state.editing(false)).await
    };
    replace.await.map_err(|error| error.help("run this command again to finish the recovery"))
}

/// The keys of the rows that must not outlive the old stream.
pub(crate) async fn obsolete_keys(context: &StreamContext) -> Result<Vec<String>, ToolError> {
    let mut keys = context.all_keys().await?;
    if context.stream.table().is_some() {
        let prefix = context.shard_key("");
        keys.retain(|key| {
            !key.strip_prefix(prefix.as_str()).is_some_and(receipts::is_for_redrives)
        });
    }
    Ok(keys)
}

/// The writes of [`switch_to_new_stream`], for a stream that is paused already.
pub(super) async fn replace_rows(
    context: &StreamContext,
    survey: &Survey,
    table: &RawTable,
    keys: &[String],
    moves: &[Move],
    recreation: &Recreation,
) -> Result<(), ToolError> {
    // The deletions come first, because the moves are conditional on their rows being absent.
    let deletions = stream::iter(keys).map(|key| table.delete_free(key, context.store.now()));
    deletions.buffered(SHARDS_AT_ONCE).try_collect::<()>().await?;
    moves::write_all(context, survey, moves).await?;
    // Last, because runs accept the new stream from this write on.
    table.replace_stream(&survey.key, recreation, &survey.description.arn).await?;
    Ok(())
}
