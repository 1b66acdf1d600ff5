//! The part of `check` that finds settings which a reader accepts, but which do harm.

use std::time::Duration;

use super::Schedule;
use super::scope::{Check, Scope};
use crate::cli::finding::{Finding, Severity};
use crate::cli::operator::backfill::{self, DynamoTables};
use crate::cli::operator::check::timeouts::Timeouts;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, StreamContext, ToolError, check};
use crate::cli::output::hint::{Hint, timeout_command};
use crate::cli::output::text::duration;
use crate::cli::session::Session;
use crate::cli::session::variables::{HANDLER, MAXIMUM_AGE, STREAMS, TARGET_TIMEOUT};
use crate::config::HandlerSetting;
use crate::engine::left_calls::wait_after_expiry;
use crate::engine::timing::TWO_TICKS;
use crate::lease::LEASE_DURATION;
use crate::lineage::MIN_RETENTION;

/// How late the scheduler may start a run.
const TICK_DELAY: Duration = Duration::from_secs(60);

pub(super) async fn harmful(session: &Session, scope: &Scope) -> Vec<Finding> {
    let mut findings = Vec::new();
    if scope.includes(Check::Rows) {
        for context in &session.contexts {
            findings.extend(existing_items(session, context).await);
            findings.extend(incomplete_view(context).await);
        }
    }
    findings.extend(trial_handler(session));
    // This is no error, because runs succeed once that time has come.
    findings.extend(session.future_start().map(Finding::warning));
    findings
}

/// Compares a handler function's configuration with the reader's. `handler_flag` is the value of `--handler`.
pub(super) async fn handler_function(
    session: &Session,
    handler_flag: Option<&str>,
) -> Vec<Finding> {
    let HandlerSetting::Lambda(function) = &session.handler else { return Vec::new() };
    let configuration = check::target_configuration(&session.aws, function).await;
    // With transactions, a late call writes nothing itself.
    let writes_by_itself = !session.transactions().is_on();
    let mut findings = Vec::new();
    match &configuration {
        Ok(found) if found.is_on_managed_instances && writes_by_itself => {
            findings.push(Finding::warning(format!(
                "{function} runs on Lambda Managed Instances, where a call goes on after its timeout. So an old call \
                 can overwrite newer results. Make the handler stop before its deadline, or use a function without a \
                 capacity provider"
            )));
        }
        Ok(_) => {}
        Err(error) => findings.push(unread_configuration(function, error)),
    }

    let timeouts = Timeouts {
        reader: session.reader_timeout,
        handler: configuration.ok().map(|found| found.timeout),
        setting: session.target_timeout,
    };
    let deployed_handler = session.variables.get(HANDLER).map(|it| it.trim());
    let is_deployed_handler = handler_flag.is_none() || handler_flag == deployed_handler;
    let severity = match session.has_deployed_settings() && is_deployed_handler {
        true => Severity::Error,
        // The reader's timeout is a guess, or the reader calls another handler.
        false => Severity::Warning,
    };
    if let Some(problem) = timeouts.problem() {
        let command = timeout_command(problem.remedy);
        findings.push(Finding::new(severity, problem.text).with_command(command));
    }
    findings
}

fn unread_configuration(function: &str, error: &ToolError) -> Finding {
    if error.exit == Exit::NotFound {
        let text = format!(
            "the handler {function} does not exist, so {TARGET_TIMEOUT} was not compared with its timeout ({error})"
        );
        // This is the subject of the probe that invokes the function, which finds the same unless it is denied.
        return Finding::new(Severity::Missing, text).about(format!("function {function}"));
    }
    let text =
        format!("{TARGET_TIMEOUT} was not compared with the timeout of {function} ({error})");
    Finding::new(Severity::Unchecked, text).with_command(
        "; run check with your own credentials for that, because the function's role must not read it",
    )
}

/// Reads the variable itself: `session.handler` follows `--handler`, and is `Count` for a Rust handler, which has none.
fn trial_handler(session: &Session) -> Option<Finding> {
    let trial = session.variables.get(HANDLER)?.trim();
    (session.is_of_function && matches!(trial, "count" | "jsonl:-")).then(|| {
        let set = Hint::set("HandlerSetting", "lambda:NAME").parameter("TargetTimeoutMs", "MS");
        let text = format!(
            "{HANDLER} (the stack's HandlerSetting) is {trial}, which is for trials, so records are checkpointed \
             without reaching a handler: to process them, run {set}"
        );
        Finding::warning(text).about("a trial")
    })
}

/// Warns if healthy records would be given up because a run gets to them too late.
pub(super) async fn record_age(
    session: &Session,
    scope: &Scope,
    schedule: Option<&Schedule>,
) -> Vec<Finding> {
    let Some(limit) = session.maximum_record_age() else { return Vec::new() };
    let rule = session.describe_age_limit(limit);
    let mut findings = Vec::new();
    // Another limit is another subject, because an operator who raises the limit expects it to suffice.
    let mut add = |cause: &str, text: String| {
        findings.push(Finding::warning(text).about(format!("{cause}, with a limit of {limit:?}")));
    };

    if scope.includes(Check::Lag) {
        for context in &session.contexts {
            let stream = context.stream_key();
            let lag = format!("the lag of {:?} in the rows {stream}", context.stream);
            match check::record_age::lag_that_reaches(context, limit, session.start_at()).await {
                Ok(Some(behind)) => add(
                    &lag,
                    format!(
                        "{rule}, and {stream} is already {} behind: remove that limit until runs have caught up, or \
                         raise it",
                        duration(behind)
                    ),
                ),
                // A limit that has worked on these streams so far must not hold up a repair.
                Err(error) if scope.touches(&[MAXIMUM_AGE, STREAMS]) => add(
                    &format!("{lag}, which is unknown"),
                    format!("{MAXIMUM_AGE} was not compared with the lag of {stream}: {error}"),
                ),
                Ok(None) | Err(_) => {}
            }
        }
    }

    let target_timeout = session.contexts.first().and_then(|context| context.target_timeout);
    if let Some(outage) = target_timeout.map(|timeout| LEASE_DURATION + wait_after_expiry(timeout))
        && outage >= limit
    {
        let text = format!(
            "{rule}, and one crash stops a shard for {} s (its lease, a cold start and {TARGET_TIMEOUT}): \
             raise the limit, or lower the handler's timeout and that setting",
            outage.as_secs()
        );
        add("a crash", text);
    }
    if session.poll_interval() >= limit {
        let text = format!(
            "{rule}, and an idle shard is not read more often than that: lower LEASEHOLD_POLL_MS"
        );
        add("polling", text);
    }
    if let Some(problem) = schedule_problem(session, schedule, limit) {
        add("the schedule", format!("{rule}, and {problem}"));
    }
    findings
}

/// Why records can wait for a tick until they reach the `limit`.
fn schedule_problem(
    session: &Session,
    schedule: Option<&Schedule>,
    limit: Duration,
) -> Option<String> {
    let ends_early = session.runs_end_early();
    if let Some(schedule) = schedule
        && let Some(interval) = schedule.longest_interval()
    {
        let reading =
            if ends_early { Duration::ZERO } else { session.reader_timeout.unwrap_or_default() };
        let wait = interval.saturating_add(TICK_DELAY).saturating_sub(reading);
        let time = if schedule.is_rate() { duration(wait) } else { "that long".to_owned() };
        return (wait >= limit).then(|| {
            format!(
                "with this Schedule, records can wait {time} for a run: raise or remove the limit"
            )
        });
    }

    // At best a schedule ticks every minute, and rarely less than daily.
    let advice = match limit <= TWO_TICKS {
        true => "that can take two minutes on any schedule, so raise the limit",
        false => {
            "keep the interval of the stack's Schedule, which check cannot see, well below the limit"
        }
    };
    (ends_early && limit <= MIN_RETENTION).then(|| {
        format!("runs end when they have nothing to read, so records wait for a tick: {advice}")
    })
}

/// Before the first run. A call that fails leaves the warning out, because the function's role may not scan.
async fn existing_items(session: &Session, context: &StreamContext) -> Option<Finding> {
    let is_new =
        async || Survey::read(context).await.is_ok_and(|survey| survey.opened_at.is_none());
    if !context.is_transactional {
        return None;
    }
    let table = context.stream.table()?;
    let tables = DynamoTables::new(&session.aws, &session.aws_for_streams, &context.stream);
    (is_new().await && tables.source_has_items().await == Ok(true)).then(|| {
        let text = format!(
            "the table {table} has items, which its stream does not deliver, so totals would be wrong"
        );
        Finding::warning(text).with_command(": run `leasehold backfill --apply` before the first run")
    })
}

async fn incomplete_view(context: &StreamContext) -> Option<Finding> {
    let key = context.stream_key();
    let row = match backfill::read_row(context).await {
        Ok(row) => row,
        Err(error) => {
            let text = format!("cannot see whether the view is complete: {error}");
            return Some(
                Finding::new(Severity::Unchecked, text).about(format!("the view of {key}")),
            );
        }
    };
    let since = row.incomplete_since()?;
    let remedy = match row.is_unfinished() {
        true => "see `leasehold status`",
        false => "rebuild it with `leasehold backfill`",
    };
    let text = format!("the view of {key} is INCOMPLETE since {since}, until a backfill finishes");
    Some(Finding::warning(text).with_command(format!(": {remedy}")))
}
