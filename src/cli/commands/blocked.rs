//! `inspect` and `skip`: show the records that block a shard, and set them aside.

use std::path::PathBuf;
use std::time::Duration;

use super::records::{record_id, record_json, record_lines};
use crate::cli::args::{InspectArguments, SkipArguments};
use crate::cli::hint::Hint;
use crate::cli::operator::blockage::{Blockage, NextRecords, blocking_records, next_records};
use crate::cli::operator::files::{NewFile, is_dash};
use crate::cli::operator::skip::SkipStore;
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, ToolError, skip};
use crate::cli::session::Session;
use crate::cli::text::{
    confirm, count, plan, progress, report, say, say_json, short_shard, warn, with_progress,
};
use crate::config::HandlerSetting;
use crate::destination::{DestinationArn, OnFailure, Service, from_settings};
use crate::lease::blocked::{Blocked, BlockedBy};
use crate::lease::consumption::Consumption;
use crate::record::Record;

const FILTER: &str = "LEASEHOLD_FILTER";
const BISECT: &str = "LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR";

pub(in crate::cli) async fn inspect(
    session: &Session,
    arguments: InspectArguments,
) -> Result<(), ToolError> {
    let InspectArguments { shard, records, json } = arguments;
    let context = session.context()?;
    let shard = shard.id();
    let survey = Survey::read(context).await?;
    let blockage = survey.blockage(&shard)?;
    let heading = match (&blockage, records) {
        (None, Some(_)) => vec![format!("{shard} is not blocked. Its next records are:")],
        _ => describe(&shard, blockage.as_ref()),
    };
    if json {
        heading.iter().for_each(progress);
    } else {
        heading.iter().try_for_each(say)?;
    }
    let entry = session.consumption(context).await?;

    let deaggregate = session.deaggregates(entry.as_ref());
    let read = async {
        match (records, &blockage) {
            (None, Some(blockage)) => {
                blocking_records(context, &survey, &shard, blockage, None, deaggregate).await
            }
            (Some(limit), _) => {
                next_records(context, &survey, &shard, limit, None, deaggregate).await
            }
            (None, None) => Ok(Default::default()),
        }
    };
    let next = with_progress(format!("Reading {shard}"), read).await?;
    next.records.iter().try_for_each(|record| match json {
        true => say_json(&record_json(&shard, record)),
        false => record_lines(record).iter().try_for_each(say),
    })?;
    // It comes last, because a long batch scrolls the heading away.
    if let Some(suspects) = blockage.as_ref().and_then(Blockage::suspects) {
        let advice = how_to_find_the_cause(session);
        progress(format!(
            "note: any of the {suspects} blocking records may be the cause; {advice}"
        ));
    }
    Ok(())
}

/// A reader that bisects is blocked on several records until it is down to one, which takes long if its calls time out.
fn how_to_find_the_cause(session: &Session) -> String {
    match session.setting(BISECT).failure.bisect {
        true => "the reader bisects them, so wait until one is left".to_owned(),
        false => format!("to find it, deploy with BisectBatchOnFunctionError=true ({BISECT})"),
    }
}

fn describe(shard: &str, blockage: Option<&Blockage>) -> Vec<String> {
    match blockage {
        None => vec![format!("{shard} is not blocked; --records N shows its next records.")],
        Some(Blockage::Attempted { attempts, .. }) => vec![format!(
            "{shard} has {}; its row has no details, so see the function's log for the error.",
            count(*attempts as usize, "failed attempt")
        )],
        Some(Blockage::Reported(Blocked { since, cause, error, records, .. })) => {
            let cause = match cause {
                BlockedBy::Records => {
                    format!("the handler fails on {}", count(*records as usize, "record"))
                }
                BlockedBy::Throttled => "the target is throttled".to_owned(),
                BlockedBy::Unreachable => "the target or its dependency is unavailable".to_owned(),
                BlockedBy::Destination => "the on-failure destination cannot be written".to_owned(),
                BlockedBy::Table => "a table does not accept the transaction".to_owned(),
                BlockedBy::FinalCall => "the final call of a window fails".to_owned(),
            };
            vec![format!("{shard} is blocked since {since}: {cause}."), format!("Error: {error}")]
        }
    }
}

pub(in crate::cli) async fn skip(
    session: &Session,
    arguments: SkipArguments,
) -> Result<(), ToolError> {
    let SkipArguments { shard, records, output, bucket_owner, timeout, dry_run, yes } = arguments;
    if output.as_deref().is_some_and(is_dash) {
        let text = "--output needs a file: standard output may lose the only copy of the records";
        return Err(ToolError::new(Exit::Usage, text));
    }
    let context = session.context()?;
    let shard = shard.id();
    let survey = Survey::read(context).await?;
    let Some(blockage) = survey.blockage(&shard)? else {
        let text =
            format!("{shard} is not blocked, so nothing was skipped: see `leasehold status`");
        return Err(ToolError::new(Exit::Refused, text));
    };
    blockage.require_bad_records(&shard)?;
    let entry = session.consumption(context).await?;
    require_filter(session, entry.as_ref())?;
    let deaggregate = session.deaggregates(entry.as_ref());
    let read = blocking_records(context, &survey, &shard, &blockage, records, deaggregate);
    let mut next = with_progress(format!("Reading {shard}"), read).await?;
    // A redrive must not deliver records that the function's filter excludes.
    if let Some(filter) = session.setting(FILTER).filter {
        let first = next.records.first().cloned();
        next.records.retain(|record| filter.keeps(record) || Some(record) == first.as_ref());
    }
    describe(&shard, Some(&blockage)).iter().try_for_each(plan)?;

    let (store, place) = skip_store(session, &shard, output, bucket_owner.clone())?;
    let skipped = count(next.records.len(), "record");
    warn(format!("this SKIPS {skipped}, after saving to {place}: {}", range(&next.records)));
    if let Some(suspects) = blockage.suspects().filter(|all| records.is_some_and(|it| it < *all)) {
        warn(format!(
            "--records takes the first of {suspects} blocking records, and a later one may be the cause; {}",
            how_to_find_the_cause(session)
        ));
    }
    let is_unpacked = next.records.iter().any(|record| record.sub_sequence.is_some());
    if is_unpacked && session.assumes_aggregate_mode(entry.as_ref()) {
        warn(
            "assuming that the handler gets aggregates unpacked; if it gets them whole, the shard stays blocked \
             unless you set LEASEHOLD_DEAGGREGATE=false",
        );
    }
    if dry_run {
        return plan(format!("Dry run: without --dry-run, this skips {skipped} of {shard}."));
    }
    let advice = replay_advice(&survey, &next, session.known_window_length(entry.as_ref()));
    let can_edit = advice.is_none() && matches!(store, SkipStore::File(_));
    let advice = advice.unwrap_or_else(|| redrive_advice(session, &place, bucket_owner));
    if !yes {
        confirm(&format!("Skip {skipped} of {shard}?"))?;
    }
    let skipping = skip::skip(context, &survey, &blockage, &next, store, timeout);
    with_progress(format!("Waiting for the owner to release {shard}"), skipping).await?;
    report(format!("Skipped {skipped} of {shard}."));
    report(advice);
    if can_edit {
        report("If a record is wrong, add --edit to correct or drop it.");
    }
    Ok(())
}

/// Fails if the reader has a filter that the tool does not know. A redrive would deliver the records that it excludes.
fn require_filter(session: &Session, entry: Option<&Consumption>) -> Result<(), ToolError> {
    if !entry.is_some_and(|entry| entry.has_filter) || session.variables.contains_key(FILTER) {
        return Ok(());
    }
    let problem = "the stream is read with a filter, and without it a redrive would also deliver the records that it \
                   excludes";
    if session.is_of_function {
        warn(format!(
            "{problem}; the function has no {FILTER}, so if its code sets one, set {FILTER} here instead of using --function"
        ));
        return Ok(());
    }
    let text = format!("{problem}: use --function, or set {FILTER} (empty, if there is none now)");
    Err(ToolError::new(Exit::Refused, text))
}

/// Where skipped records are saved, and the name of that place.
fn skip_store(
    session: &Session,
    shard: &str,
    output: Option<PathBuf>,
    bucket_owner: Option<String>,
) -> Result<(SkipStore, String), ToolError> {
    let context = session.context()?;
    let stream = context.stream.name();
    let now = context.store.now().as_millis();
    let default = || PathBuf::from(format!("skipped-{stream}-{}-{now}.jsonl", short_shard(shard)));
    Ok(match (&session.destination, output) {
        (Some(arn), None) => {
            let owner = session.bucket_owner(bucket_owner);
            let destination = from_settings(
                &OnFailure::Destination(arn.clone()),
                owner.as_deref(),
                &session.aws,
            )?;
            (SkipStore::Destination(destination), arn.to_string())
        }
        (_, output) => {
            let path = output.unwrap_or_else(default);
            (SkipStore::File(NewFile::create(&path)?), path.display().to_string())
        }
    })
}

/// How to redrive the records that were saved to `place`.
fn redrive_advice(session: &Session, place: &str, bucket_owner: Option<String>) -> String {
    // A topic keeps nothing, so its records are redriven from a subscribed queue.
    let is_topic = place.parse::<DestinationArn>().is_ok_and(|arn| arn.service() == Service::Sns);
    let mut hint = Hint::new("redrive").option("--from", if is_topic { "QUEUE" } else { place });
    if let Some(owner) = bucket_owner {
        hint = hint.option("--bucket-owner", owner);
    }
    let handler = match session.handler {
        HandlerSetting::Lambda(_) => "",
        _ => " with --handler lambda:NAME, or with -- PROGRAM",
    };
    format!("After the fix, run {}{handler}.", hint.word("--apply"))
}

/// How to count the skipped records in their tumbling window, if there is one. A redrive cannot do that.
fn replay_advice(survey: &Survey, next: &NextRecords, window: Duration) -> Option<String> {
    if window.is_zero() && survey.window(&next.shard).is_none() {
        return None;
    }
    let arrived = next.records.first().and_then(|record| record.arrived_at);
    let start = survey.next_window(&next.shard, arrived, window);
    let start = start.map_or_else(|| "WINDOW_START".to_owned(), |start| start.to_string());
    let reset = Hint::new("reset").option("--to", &start).word("--rewind-only").word("--apply");
    Some(format!(
        "The window keeps its state, and its result will lack what was skipped. To count that after the fix, run {}, \
         delete the stored results from {start} on, and run {reset} and {}.",
        Hint::new("pause").word("--wait"),
        Hint::new("resume")
    ))
}

fn range(records: &[Record]) -> String {
    match records {
        [first, .., last] => format!("{} to {}", record_id(first), record_id(last)),
        _ => records.iter().map(record_id).collect(),
    }
}
