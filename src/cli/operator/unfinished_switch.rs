//! Keeps runs from reading a table's previous stream again, after an interrupted switch to its new one.
//!
//! A switch deletes the previous stream's rows before it stores the new ARN. In between, that stream looks unread.

use super::recreated::is_switching_from;
use super::survey::Survey;
use super::{Exit, StreamContext, ToolError, backfill};
use crate::engine::coordinator::opening::redrive_step;

/// Fails if such a switch may have deleted checkpoints. Every command that would end the pause must call this first.
pub(crate) async fn require_no_unfinished_switch(
    context: &StreamContext,
    survey: &Survey,
) -> Result<(), ToolError> {
    if !context.is_previous || !survey.has_unfinished_edit() {
        return Ok(());
    }

    // A backfill marks its view as incomplete before it moves. Only the rows show a reset whose pause has no `switch` id,
    // because that pause was stored without one, or a backfill has taken it over.
    let remedies = if is_switching_from(context, survey).await? {
        // `--unpark` needs its own pause, and cannot take over that of the reset.
        let can_unpark = false;
        let after_stop = format!(
            "if it has stopped, {}. The redrive must come first, because the reset FORGETS any parked keys. After \
             the redrive, run that reset again",
            redrive_step(can_unpark)
        );
        ["if that reset is still running, let it finish".to_owned(), after_stop]
    } else if survey.may_have_lost_rows()
        || backfill::read_row(context).await?.incomplete_since().is_some()
    {
        ["let that command finish", "or rebuild the view with `leasehold backfill --apply`"]
            .map(str::to_owned)
    } else {
        return Ok(());
    };

    let key = context.stream_key();
    let text = format!("a reset or a backfill of {key} is under way or was interrupted");
    let error = ToolError::new(Exit::Refused, text).note(
        "that command may have deleted the checkpoints of the table's previous stream, so the stream stays paused",
    );
    Err(remedies.into_iter().fold(error, ToolError::help))
}
