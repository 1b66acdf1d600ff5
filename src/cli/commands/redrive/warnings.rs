//! The texts of a redrive's warnings, each with its condition. [`consent`](super::consent) decides when they are shown,
//! and whether a question or a refusal follows.

use super::apply::Applier;
use super::handler::Recipient;
use crate::cli::operator::ToolError;
use crate::cli::operator::receipts::has_receipts;
use crate::cli::operator::redrive::{HandlingSettings, RedriveSource, Unconfirmed, Worklist};
use crate::cli::output::text::count;
use crate::cli::overwrites;
use crate::cli::session::Session;
use crate::cli::session::variables::HANDLER;
use crate::cli::target::Target;
use crate::config::HandlerSetting;

/// Says what `--unconfirmed` does.
pub(super) fn doubts(applier: &Applier<'_>) -> Option<&'static str> {
    if applier.target.file().is_some() {
        return None;
    }
    match applier.arguments.unconfirmed.into() {
        Unconfirmed::Keep => None,
        Unconfirmed::Delete => Some(
            "this DELETES the records in doubt without applying them. If nothing has handled them, their writes are \
             lost. A dry run lists them",
        ),
        Unconfirmed::Apply => Some(
            "this APPLIES the records in doubt. If the handler has had them, they count twice. A dry run lists them",
        ),
    }
}

/// The warning if `jsonl:` takes batches whose writes are still to be committed.
pub(super) fn uncommitted(applier: &Applier<'_>) -> Result<Option<String>, ToolError> {
    let Applier { session, survey, from, target, .. } = *applier;
    let (Some(file), RedriveSource::Destination(_)) = (target.file(), from) else {
        return Ok(None);
    };
    Ok(has_receipts(session.context()?, survey).then(|| {
        format!(
            "this DELETES the batches from {from} and commits none of their writes, because jsonl: only copies them \
             to {file:?}. In contrast, --export copies them and deletes nothing"
        )
    }))
}

/// The warning if `--replay` repeats writes that transactions have applied exactly once.
pub(super) fn replay(applier: &Applier<'_>) -> Result<Option<String>, ToolError> {
    let warning = "the replay applies its records' writes AGAIN, so they count twice unless the handler only upserts \
                   or deletes";
    let is_transactional = has_receipts(applier.session.context()?, applier.survey);
    Ok((applier.arguments.replay && is_transactional).then(|| warning.to_owned()))
}

/// The warning if a queue or bucket loses its batches to a function or program that is not the reader's handler.
pub(super) fn other_handler(applier: &Applier<'_>) -> Option<String> {
    let own = applier.session.function_of_reader()?;
    let is_own = match applier.target {
        Target::Setting(HandlerSetting::Lambda(function), _) => {
            applier.unqualified_arn(function) == applier.unqualified_arn(&own)
        }
        _ => false,
    };
    (!is_own && needs_own_handler(applier)).then(|| deletion(applier, &own))
}

/// Like [`other_handler`], if no setting names the reader's handler, so that only the collected batches do.
pub(super) fn other_handler_of_batches(applier: &Applier<'_>, list: &Worklist) -> Option<String> {
    let Applier { session, arguments, target, .. } = *applier;
    let is_handler_known =
        session.variables.contains_key(HANDLER) || session.has_deployed_settings();
    // A reader that is configured in code may invoke a function too, and `--runtime` starts a copy of that reader.
    let may_be_reader = session.is_of_function && arguments.program.runtime;
    if is_handler_known || may_be_reader || !needs_own_handler(applier) {
        return None;
    }
    other_function(list, target).map(|own| deletion(applier, own))
}

/// Whether the records are lost unless the reader's own handler gets them. False if a dry run has no handler to judge.
fn needs_own_handler(applier: &Applier<'_>) -> bool {
    let Applier { session, survey, from, recipient, .. } = *applier;
    // With windows, a redrive refuses the reader's own function. A file keeps its records, and so does `jsonl:`.
    let has_windows = !session.known_window_length(survey.consumption.as_ref()).is_zero();
    matches!(from, RedriveSource::Destination(_)) && recipient == Recipient::Handler && !has_windows
}

fn deletion(applier: &Applier<'_>, own: &str) -> String {
    format!(
        "this DELETES the batches from {} once {} has had them, so the reader's handler lambda:{own} NEVER gets them. \
         For a trial, --export them, and redrive that file",
        applier.from,
        applier.target.name()
    )
}

/// The warning if the reader's own handler gets records without the window that it has in a run.
pub(super) fn window(applier: &Applier<'_>) -> Option<String> {
    let warning = "the handler gets these records without a tumbling window. If it then succeeds without storing \
                   them, they count as handled, and are in NO result. The archive does store them";
    let window = applier.session.known_window_length(applier.survey.consumption.as_ref());
    (applier.target.is_reader() && !window.is_zero()).then(|| warning.to_owned())
}

/// The warning if the messages of Lambda's event source mapping reach a handler.
pub(super) fn mapping(applier: &Applier<'_>) -> Option<String> {
    let warning = "--include-mapping can deliver records TWICE. A message may be another function's. Also, each \
                   message's whole range is delivered UNFILTERED, including records that other batches have handled. \
                   A dry run with --records lists them";
    (applier.arguments.include_mapping && applier.target.file().is_none())
        .then(|| warning.to_owned())
}

/// The warning if transactions are on, and a run gave batches up without a receipt.
pub(super) fn unreceipted(session: &Session, list: &Worklist) -> Option<String> {
    // A mapping's batches and a trial's have their own questions.
    let of_reader = list.batches.iter().filter(|it| !it.is_of_mapping && !it.is_of_local_run);
    let batches = of_reader.filter(|batch| batch.receipt.is_none()).count();
    (batches > 0 && session.transactions().is_on()).then(|| {
        format!(
            "{} without a receipt: redrives apply each once, but cannot tell whether a run committed the same \
             records after a crash (see docs/exactly-once.md)",
            count(batches, "batch")
        )
    })
}

/// The warning if the options may leave a parked key's earlier batch behind. That includes an export or an edit, since
/// nothing shows later that its file has only a part. Any shard's parked keys count, because a key's records move to
/// another shard in a reshard.
pub(super) fn selection(applier: &Applier<'_>) -> Option<String> {
    (!applier.arguments.selects_all() && applier.survey.has_parked_keys())
        .then(overwrites::selection_warning)
}

/// The warning if a file's batches failed in another handler than the reader's. A file may go to any reader,
/// because its own may have been replaced (§redrive-own-records).
pub(super) fn other_consumer(applier: &Applier<'_>, list: &Worklist) -> Option<String> {
    let Applier { from, arguments, target, .. } = *applier;
    let is_chosen = arguments.handler.is_some() || arguments.export.is_some();
    if is_chosen || !matches!(from, RedriveSource::File(_)) || target.function().is_none() {
        return None;
    }
    Some(format!(
        "this file's records failed in {}, but would go to {}. If those are two consumers, the first still lacks the \
         records, and the second gets them TWICE. In that case, name the first one's reader in --function",
        other_function(list, target).map(str::to_owned).or_else(|| other_reader(applier, list))?,
        target.name()
    ))
}

/// Another reader in which a batch has failed, if the target is a compiled-in handler. Such a handler has no function
/// that a batch could name, so only the lease table tells two of them apart.
fn other_reader(applier: &Applier<'_>, list: &Worklist) -> Option<String> {
    let ours =
        applier.session.context().ok()?.table_name().filter(|_| applier.target.is_reader())?;
    let mut tables = list.batches.iter().filter_map(|batch| batch.table.as_deref());
    tables.find(|table| *table != ours).map(|table| format!("the reader of lease table {table}"))
}

/// A handler function in which a batch has failed, and which is not the `target`.
fn other_function<'a>(list: &'a Worklist, target: &Target) -> Option<&'a str> {
    let mut functions = list.batches.iter().filter_map(|batch| batch.handler_function.as_deref());
    functions.find(|arn| !target.function().is_some_and(|handler| handler.may_be(arn)))
}

/// The warning if a trial's records would reach production.
pub(super) fn trial(
    list: &Worklist,
    target: &Target,
    settings: &HandlingSettings,
) -> Option<String> {
    let mut local = list.batches.iter().filter(|batch| batch.is_of_local_run).peekable();
    let effect = match target {
        _ if local.peek().is_none() => return None,
        Target::Setting(HandlerSetting::Lambda(function), _) => {
            format!(
                "SENDS them to the deployed function {function}; add -- PROGRAM to keep them local"
            )
        }
        // A run that commits gives its batches receipts.
        _ if settings.transactions.is_on() && local.any(|batch| batch.receipt.is_none()) => {
            "COMMITS their writes to the real tables".to_owned()
        }
        _ => return None,
    };
    Some(format!(
        "a local run gave these records up. After a trial, the stream's reader gets them anyway, yet this {effect}"
    ))
}
