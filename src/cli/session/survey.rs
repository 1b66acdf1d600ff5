//! Tells the operator if no run has read the rows that a command works on.

use crate::cli::operator::survey::Survey;
use crate::cli::operator::{StreamContext, ToolError};
use crate::cli::output::text::plan;

/// Surveys the stream, with the note of [`note_if_unread`].
pub(in crate::cli) async fn survey_before_edit(
    context: &StreamContext,
) -> Result<Survey, ToolError> {
    let survey = Survey::read(context).await?;
    note_if_unread(context, &survey)?;
    Ok(survey)
}

/// With a mistyped namespace an edit would succeed, on rows that nobody reads.
pub(in crate::cli) fn note_if_unread(
    context: &StreamContext,
    survey: &Survey,
) -> Result<(), ToolError> {
    if survey.opened_at.is_none() {
        plan(format!("note: {}", unread_note(context)))
    } else {
        Ok(())
    }
}

pub(in crate::cli) fn unread_note(context: &StreamContext) -> String {
    let key = context.stream_key();
    let table = context.store.name();
    format!(
        "no run has read {key} with {table} yet; if one should have, check --table and --namespace"
    )
}
