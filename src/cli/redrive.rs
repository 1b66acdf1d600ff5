//! `redrive`: which handlers it accepts, how it is stopped, and what it prints.

use std::io;
use std::path::Path;

use tokio_util::sync::CancellationToken;

use super::args::RedriveArguments;
use super::session::Session;
use super::text::{count, progress, say, say_table};
use super::top::GlobalArguments;
use crate::config::HandlerSetting;
use crate::handler::JsonlOutput;
use crate::operator::redrive::{Redrive, StoredBatch, Worklist};
use crate::operator::{Exit, ToolError};
use crate::signals::Signals;

pub(super) async fn run(
    session: &Session,
    global: &GlobalArguments,
    arguments: RedriveArguments,
) -> Result<(), ToolError> {
    let RedriveArguments { from, shard, skip, apply, handler } = arguments;
    let operator = session.operator()?;
    let Some(from) = from.as_ref().or(session.destination.as_ref()) else {
        return Err(ToolError::new(
            Exit::Usage,
            "no queue or bucket is given: use --from, --function or LEASEHOLD_ON_FAILURE",
        ));
    };
    let is_inherited = global.function.is_some() && handler.is_none();
    if apply && is_inherited && matches!(session.handler, HandlerSetting::Jsonl(_)) {
        let text = "the function's jsonl: output is not on this machine: say with --handler where the records go";
        return Err(ToolError::new(Exit::Usage, text));
    }
    let file = if apply { output_file(&session.handler)? } else { None };
    let mut redrive =
        operator.redrive(&operator.survey().await?, (&session.aws, from), shard, skip)?;
    stop_on_signal(redrive.list.stop.clone()).map_err(|error| {
        ToolError::new(Exit::Failed, format!("cannot listen for signals: {error}"))
    })?;
    let result = match redrive.collect().await {
        Ok(()) if apply => handle(&mut redrive, session, file).await,
        Ok(()) => list(&redrive.list, from.is_fifo()),
        failed => failed,
    };
    match (result, redrive.close().await) {
        (Err(error), Err(hidden)) if !error.message.is_empty() => Err(error.and(hidden)),
        (result, closed) => closed.and(result),
    }
}

/// The file that a handler writes to, if any. A handler that may not keep the records is refused: a pipe accepts
/// them before its reader has done anything with them.
fn output_file(handler: &HandlerSetting) -> Result<Option<&Path>, ToolError> {
    // The handler creates a file that is missing, or says why it cannot.
    let is_regular = |path: &Path| path.metadata().map_or(true, |found| found.is_file());
    match handler {
        HandlerSetting::Lambda(_) => Ok(None),
        HandlerSetting::Jsonl(JsonlOutput::File(path)) if is_regular(path) => Ok(Some(path)),
        HandlerSetting::Jsonl(_) | HandlerSetting::Count => Err(ToolError::new(
            Exit::Usage,
            "a redrive deletes each batch, so it needs a handler that keeps the records: use --handler \
             lambda:NAME, or jsonl:PATH with a regular file (not standard output, a pipe or a device)",
        )),
    }
}

/// A call that is dropped goes on in the target, and the messages of a dropped receive stay hidden.
fn stop_on_signal(stop: CancellationToken) -> io::Result<()> {
    #[cfg(unix)]
    stop_on_hangup(stop.clone())?;
    let mut signals = Signals::listen()?;
    tokio::spawn(async move {
        let name = signals.next().await.name;
        progress(format!("{name}: stopping after the batch at hand; repeat it to quit at once."));
        stop.cancel();
        signals.next().await.exit()
    });
    Ok(())
}

/// SIGHUP never ends the process at once: a terminal that closes may send it twice.
#[cfg(unix)]
fn stop_on_hangup(stop: CancellationToken) -> io::Result<()> {
    use tokio::signal::unix::{SignalKind, signal};

    // Listening would undo `nohup`. Only Linux shows the ignored signals to safe code; SIGHUP is the lowest bit.
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = |line: &str| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok();
    if status.lines().find_map(mask).is_some_and(|ignored| ignored & 1 == 1) {
        return Ok(());
    }
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        hangup.recv().await;
        stop.cancel();
    });
    Ok(())
}

async fn handle(
    redrive: &mut Redrive<'_>,
    session: &Session,
    file: Option<&Path>,
) -> Result<(), ToolError> {
    let handler = session.handler.build(session.target_timeout, &session.aws);
    let (mut batches, mut records) = (0, 0);
    while let Some(batch) = redrive.step(&handler, file).await? {
        (batches, records) = (batches + 1, records + batch.records);
        progress(format!(
            "{}  {} from {}",
            batch.shard,
            count(batch.records, "record"),
            batch.sequence
        ));
    }
    progress(format!("Handled and deleted {}.", totals(batches, records, &redrive.list)));
    Ok(())
}

fn list(list: &Worklist, is_fifo: bool) -> Result<(), ToolError> {
    let row = |batch: &StoredBatch| {
        [batch.shard.clone(), batch.records.to_string(), batch.reason.clone(), batch.id.clone()]
    };
    say_table(["SHARD", "RECORDS", "REASON", "ID"], list.batches.iter().map(row))?;
    if is_fifo {
        say("note: a FIFO queue shows only the first batches of each shard; --apply handles all")?;
    }
    let records = list.batches.iter().map(|batch| batch.records).sum();
    say(format!(
        "Dry run: add --apply to handle and delete {}.",
        totals(list.batches.len(), records, list)
    ))
}

fn totals(batches: usize, records: usize, list: &Worklist) -> String {
    let all = format!("{} with {}", count(batches, "batch"), count(records, "record"));
    match list.left {
        0 => all,
        left => format!(
            "{all}; left alone: {left} (not selected, too new, or not of this stream and namespace)"
        ),
    }
}
