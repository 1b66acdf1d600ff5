//! `check --wait`: after the checks have passed, waits until the function's last change is in effect.

use crate::cli::operator::{Exit, ToolError, rollout};
use crate::cli::output::text::{note_outage, progress, say, with_progress};
use crate::cli::session::Session;
use crate::record::position::Position;

const READING: &str = "Reading the lease table";

/// Returns the ARN of the function to wait for. Fails unless the session has that function's rows: no run of it holds
/// any others, so the wait would end too early.
pub(super) fn function(session: &Session) -> Result<&str, ToolError> {
    let Some(function) = &session.reader_arn else {
        let text = "--wait needs the reader's function, to see when it was last changed";
        return Err(ToolError::new(Exit::Usage, text)
            .help("give the name of the function or its stack in --function"));
    };
    match session.contexts.iter().find(|context| !session.has_rows_of_function(context)) {
        None => Ok(function),
        Some(context) => {
            let text = format!(
                "--wait would not see the function's runs, because they do not use the rows {} of {}",
                context.stream_key(),
                session.lease_table
            );
            Err(ToolError::new(Exit::Usage, text)
                .help("leave out --stream, --table and --namespace"))
        }
    }
}

/// Each wait begins with a line, because a pipeline's log does not show the spinner.
pub(super) async fn run(session: &Session, function: &str) -> Result<(), ToolError> {
    let changed_at = rollout::last_change(&session.aws, function, note_outage).await?;
    progress(format!(
        "Waiting until no run from before the function's last change ({changed_at}) holds a shard."
    ));
    let old_runs = rollout::wait_for_old_runs(&session.contexts, changed_at, note_outage);
    with_progress(READING, old_runs).await?;
    say("No run with the old settings holds a shard.")?;

    if session.start_at() == Position::Latest {
        progress(
            "Waiting until a run has opened each stream, because the reader starts at latest.",
        );
        with_progress(READING, rollout::wait_for_starts(&session.contexts, note_outage)).await?;
    }
    say("Each stream's start is fixed.")
}
