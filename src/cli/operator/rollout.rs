//! Waits until a deployment of the reader is in effect, as far as the rows can show that. Nothing is written.
//!
//! The rows cannot show whether a new run has failed. One that cannot open a stream writes nothing, and a healthy one
//! inherits its predecessor's error.
//!
//! A transient error ends no wait. It is passed to `on_outage`, and the read is repeated.

use std::time::Duration;

use aws_config::SdkConfig;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::stack::Function;
use super::survey::Survey;
use super::{ErrorKind, Exit, StreamContext, ToolError, recreated};
use crate::lease::LeaseKey;
use crate::time::Timestamp;

/// How often the rows are read.
const POLL: Duration = Duration::from_secs(2);

/// One read could fall into the moment in which an old run hands its shards to an old standby.
const CLEAN_READS: usize = 2;

/// How long a stream may stay unopened. On the default schedule, a run begins every minute.
const START_TIMEOUT: Duration = Duration::from_mins(5);

/// When the code or the settings of this `function` last changed.
pub(crate) async fn last_change(
    aws: &SdkConfig,
    function: &str,
    on_outage: impl Fn(&ToolError),
) -> Result<Timestamp, ToolError> {
    loop {
        if let Some(found) = tolerate_outage(Function::read(aws, function).await, &on_outage)? {
            return found.modified_at.ok_or_else(|| {
                ToolError::new(Exit::Failed, "Lambda does not say when the reader changed")
            });
        }
        sleep(POLL).await;
    }
}

/// Waits until no run that started before `changed_at` holds a shard (§set-waits-for-old-runs).
///
/// That needs no knowledge of the change, so it also works in a repeat. It has no limit, because the old runs end at
/// their own timeout, which may be longer than the function's present one.
pub(crate) async fn wait_for_old_runs(
    contexts: &[StreamContext],
    changed_at: Timestamp,
    on_outage: impl Fn(&ToolError),
) -> Result<(), ToolError> {
    let mut clean_reads = 0;
    loop {
        let reads = try_join_all(contexts.iter().map(|context| has_old_run(context, changed_at)));
        let found = tolerate_outage(reads.await, &on_outage)?;
        let is_clean = found.is_some_and(|has_old_run| !has_old_run.contains(&true));
        clean_reads = if is_clean { clean_reads + 1 } else { 0 };
        if clean_reads == CLEAN_READS {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

async fn has_old_run(context: &StreamContext, changed_at: Timestamp) -> Result<bool, ToolError> {
    match survey_of_runs(context).await {
        Ok(survey) => Ok(survey.is_held_by_run_from_before(changed_at)),
        // Runs cannot read a stream that is missing, or whose rows belong to another. The change may be the repair.
        Err(error) if matches!(error.exit, Exit::NotFound | Exit::Refused) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Waits until each stream's start is fixed, for a reader that starts at `latest` (§check-waits-for-deployment).
///
/// # Errors
/// With [`Exit::Unhealthy`] after [`START_TIMEOUT`], because a run may never come.
pub(crate) async fn wait_for_starts(
    contexts: &[StreamContext],
    on_outage: impl Fn(&ToolError),
) -> Result<(), ToolError> {
    let deadline = Instant::now() + START_TIMEOUT;
    let mut unopened = Vec::from_iter(contexts.iter().map(StreamContext::stream_key));
    loop {
        let reads = try_join_all(contexts.iter().map(key_if_unopened));
        let found = tolerate_outage(reads.await, &on_outage)?;
        let is_known = found.is_some();
        if let Some(keys) = found {
            unopened = keys.into_iter().flatten().collect();
        }
        if unopened.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(not_started(&unopened, is_known));
        }
        sleep(POLL).await;
    }
}

/// The stream's key, if a reader that starts at `latest` would skip a record that arrives now.
pub(crate) async fn key_if_unopened(
    context: &StreamContext,
) -> Result<Option<LeaseKey>, ToolError> {
    Ok(survey_of_runs(context).await?.lacks_start().then(|| context.stream_key()))
}

/// Lists the shards each time, because an old run may have gone on to new ones.
async fn survey_of_runs(context: &StreamContext) -> Result<Survey, ToolError> {
    Survey::read(&recreated::try_context_of_runs(context).await?).await
}

/// Turns a transient error into `None`.
fn tolerate_outage<T>(
    read: Result<T, ToolError>,
    on_outage: impl Fn(&ToolError),
) -> Result<Option<T>, ToolError> {
    match read {
        // The errors of calls that only the tool makes, such as those to Lambda, have only the kind.
        Err(error) if error.is_transient || error.kind == ErrorKind::Unavailable => {
            on_outage(&error);
            Ok(None)
        }
        read => read.map(Some),
    }
}

/// The error for streams that are still `unopened`. Unless that `is_known`, the last read has failed.
fn not_started(unopened: &[LeaseKey], is_known: bool) -> ToolError {
    let streams = Vec::from_iter(unopened.iter().map(LeaseKey::as_str)).join(", ");
    let minutes = START_TIMEOUT.as_secs() / 60;
    let text = format!("after {minutes} minutes, no run is known to have opened {streams}");
    let error = ToolError::new(Exit::Unhealthy, text).note(
        "the reader starts at latest, so it SKIPS the records that arrive before a run has opened their stream",
    );
    if !is_known {
        return error.help("AWS did not answer the last read, so repeat this command");
    }
    error
        .help("if the reader's schedule is disabled (ScheduleState), enable it, and repeat this command")
        .help("if the schedule has not ticked in that time (Schedule), repeat this command")
        .help("otherwise see \"Runs fail or do not start\" in docs/operations.md")
}
