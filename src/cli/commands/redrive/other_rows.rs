//! Keeps a redrive from taking another reader's batches out of a shared queue or bucket (§redrive-own-records).
//!
//! `--table`, `--namespace` and `--stream` choose whose batches are redriven, but leave the handler as it is. That is
//! right only if this reader has replaced the one that gave them up.

use super::apply::Applier;
use crate::cli::operator::redrive::RedriveSource;
use crate::cli::operator::{Exit, ToolError};

/// The warning if an option selects batches that are not this reader's own, and the redrive would delete them.
///
/// # Errors
/// If another function is reading their rows, and so has not been replaced.
pub(super) fn warning(applier: &Applier<'_>) -> Result<Option<String>, ToolError> {
    let Applier { session, survey, from, target, .. } = *applier;
    let context = session.context()?;
    // A file keeps its batches, so their own reader can still get them.
    if matches!(from, RedriveSource::File(_)) {
        return Ok(None);
    }

    let rows = format!("{} with {}", context.stream_key(), context.store.name());
    let loss = format!(
        "would give that reader's batches to {} and delete them, so its own handler would NEVER get them",
        target.name()
    );
    let remedy = "name that reader in --function, and leave out --table and --namespace";
    if session.are_rows_of_other_function(context, survey) {
        let text = format!("ANOTHER function reads {rows}, and this redrive {loss}");
        return Err(ToolError::new(Exit::Refused, text).help(format!("to redrive them, {remedy}")));
    }
    if session.has_rows_of_function(context) {
        return Ok(None);
    }
    Ok(Some(format!(
        "go on only if this reader once read {rows}, or has replaced the one that did. If ANOTHER reader still does, \
         this redrive {loss}. In that case, {remedy}"
    )))
}
