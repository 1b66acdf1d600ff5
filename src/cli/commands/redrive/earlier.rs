//! Makes `status` stop counting a destination that the reader had before (§earlier-destination-counts).
//!
//! `status` counts all of a queue's messages. If it went on counting a queue that is shared, the other readers' batches
//! would fail this reader's health check for ever.

use super::apply::Applier;
use super::report::Report;
use crate::cli::operator::redrive::{Redrive, RedriveSource};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::text::{progress, warn};
use crate::cli::session::Session;
use crate::destination::DestinationArn;

/// Forgets an earlier destination, if a `redrive` that ended without an error has left none of this reader's batches in
/// it. A failure only warns, because the records have been delivered.
pub(super) async fn forget_if_emptied(
    applier: &Applier<'_>,
    redrive: &mut Redrive<'_>,
    report: &Report,
) {
    let Applier { session, survey, arguments, from, .. } = *applier;
    let RedriveSource::Destination(arn) = from else { return };
    let may_have_left_batches = !arguments.selects_all() || report.has_kept_records();
    if !survey.has_earlier_destination(arn) || may_have_left_batches {
        return;
    }

    let forget = async {
        if redrive.has_reached_all().await? {
            survey.forget_destination(session.context()?, arn).await?;
            progress(format!("note: {}", no_longer_counted(arn)));
        }
        Ok::<_, ToolError>(())
    };
    if let Err(error) = forget.await {
        warn(format!("status may go on counting {arn} until you repeat this command: {error}"));
    }
}

/// Forgets an earlier destination, if the redrive's `error` is that it no longer exists. A probe that is denied there
/// cannot see that by itself. Returns the error, with a note of what was done.
pub(super) async fn forget_if_gone(
    session: &Session,
    survey: &Survey,
    arn: &DestinationArn,
    error: ToolError,
) -> ToolError {
    // The same exit code can be about the handler, a shard or a record, so the destination is asked again.
    if error.exit != Exit::NotFound || !survey.has_lost_destination(&session.aws, arn).await {
        return error;
    }
    let forget = async { survey.forget_destination(session.context()?, arn).await };
    match forget.await {
        Ok(()) => error.note(no_longer_counted(arn)),
        Err(later) => error.followed_by(later),
    }
}

fn no_longer_counted(arn: &DestinationArn) -> String {
    format!("status no longer counts the earlier destination {arn}")
}
