//! `set --wait`: waits until the runs with the old settings have released their shards (§set-waits-for-old-runs).

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::hidden::Hidden;
use crate::cli::operator::stack::Function;
use crate::cli::operator::{ToolError, rollout};
use crate::cli::output::hint::Hint;
use crate::cli::output::text::{ProgressDisplay, note, note_outage};
use crate::cli::session::Account;
use crate::record::position::Position;
use crate::time::Timestamp;

/// How long the look for unopened streams may delay the command.
const LOOK_LIMIT: Duration = Duration::from_secs(10);

/// Waits until every run that holds a shard has started after the `function`'s last change. If the schedule `is_disabled`,
/// every run counts as an old one, because disabling the schedule does not change the function.
pub(super) async fn for_old_runs(
    account: &Account,
    function: &str,
    is_disabled: bool,
    hidden: &Hidden,
) -> Result<(), ToolError> {
    let _display = ProgressDisplay::start("Waiting for the old runs to release their shards");
    let on_outage = |error: &ToolError| note_outage(&hidden.mask_error(error.clone()));
    let changed_at = if is_disabled {
        Timestamp::from_millis(i64::MAX)
    } else {
        rollout::last_change(&account.aws, function, on_outage).await?
    };
    // The old runs hold the rows that the variables from before the update name.
    let session = account.session(account.variables.clone(), None)?;
    rollout::wait_for_old_runs(&session.contexts, changed_at, on_outage).await
}

/// Suggests `check --wait` if the `function` would skip a record that arrives now. `set` does not wait for that itself,
/// because the run that opens the stream may never come.
pub(super) async fn note_unopened_streams(account: &Account, function: &str, hidden: &Hidden) {
    // The change has succeeded, so a failed read must not fail the command.
    let Ok(Ok(streams)) = timeout(LOOK_LIMIT, unopened_streams(account, function)).await else {
        return;
    };
    if !streams.is_empty() {
        note(format!(
            "no run has opened {} yet. The reader starts at latest, so it skips the records that arrive until then. \
             Before you start a producer, run {}",
            hidden.mask(&streams.join(", ")),
            Hint::new("check").word("--wait")
        ));
    }
}

/// Goes by the variables from after the update, which may have added a stream.
async fn unopened_streams(account: &Account, function: &str) -> Result<Vec<String>, ToolError> {
    let function = Function::read(&account.aws, function).await?;
    let session = account.session(function.variables, function.timeout)?;
    if session.start_at() != Position::Latest {
        return Ok(Vec::new());
    }
    // A stream that cannot be read must not hide the others.
    let found = join_all(session.contexts.iter().map(rollout::key_if_unopened)).await;
    Ok(found.into_iter().flatten().flatten().map(|key| key.to_string()).collect())
}
