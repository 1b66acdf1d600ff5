//! `redrive --apply`: its settings, and the loop over the stored batches.

use super::RedriveArguments;
use super::report::Report;
use crate::cli::operator::redrive::{
    Handling, HandlingSettings, KeepGoing, Redrive, RedriveSource, Unconfirmed, Worklist,
};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::cli::output::text::{ProgressDisplay, confirm, progress, warn};
use crate::cli::session::Session;
use crate::cli::target::Target;
use crate::config::HandlerSetting;
use crate::destination::GivenUp;
use crate::subscription::transactions::{TransactionSettings, check_table};

pub(super) async fn settings(
    session: &Session,
    survey: &Survey,
    list: &Worklist,
    arguments: &RedriveArguments,
    target: &Target,
) -> Result<HandlingSettings, ToolError> {
    let context = session.context()?;
    // A file target has no writes to commit, and may intentionally treat aggregates differently from the function.
    let (transactions, entry) = match target.file() {
        Some(_) => (TransactionSettings::default(), context.consumption().await?),
        None => (session.transactions(), session.consumption(context).await?),
    };
    let unconfirmed = arguments.unconfirmed.into();
    if target.file().is_none() {
        check_transactions(context, &transactions, list, unconfirmed)?;
    }
    if target.file().is_none() && !session.known_window_length(entry.as_ref()).is_zero() {
        warn(
            "the stream is read with tumbling windows, and a redrive has none: any state that the handler returns is dropped",
        );
    }
    if let Some(tables) = &transactions.tables {
        progress(format!("Committing the handler's writes to {}.", tables.join(", ")));
    }
    let configured = session.deaggregate_setting();
    // A function gets aggregates whole unless the setting says otherwise, as in a run.
    let by_row = entry.filter(|_| !matches!(target, Target::Setting(HandlerSetting::Lambda(_), _)));
    let holds_keys = || {
        session.parks_failing_keys()
            || survey.has_parked_keys()
            || list.batches.iter().any(|batch| batch.reason == GivenUp::KeyParked.as_str())
    };
    Ok(HandlingSettings {
        handler: target.handler(session),
        output: target.file().map(Into::into),
        batch_size: arguments.batch_size.unwrap_or_else(|| session.batch_size()),
        deaggregates: arguments.deaggregate
            || configured.or(by_row.map(|it| it.deaggregates)).unwrap_or(false),
        transactions,
        unconfirmed,
        keep_going: arguments
            .keep_going
            .then(|| KeepGoing { max_failures: arguments.max_failures, holds_keys: holds_keys() }),
    })
}

fn check_transactions(
    context: &StreamContext,
    transactions: &TransactionSettings,
    list: &Worklist,
    unconfirmed: Unconfirmed,
) -> Result<(), ToolError> {
    if let Some(invalid) =
        transactions.tables.iter().flatten().find_map(|table| check_table(&*context.store, table))
    {
        return Err(ToolError::new(
            Exit::Usage,
            format!("LEASEHOLD_TRANSACTION_TABLES: {}", invalid.allowed),
        ));
    }
    let has_receipts = list.batches.iter().any(|batch| batch.receipt.is_some());
    if has_receipts && !transactions.is_on() && unconfirmed != Unconfirmed::Apply {
        let text = "these batches were given up with transactions on, and without them a redrive could apply records \
                    twice: use --function or set LEASEHOLD_TRANSACTION_TABLES, or accept that with --unconfirmed apply";
        return Err(ToolError::new(Exit::Refused, text));
    }
    Ok(())
}

/// Warns if the redrive could lose writes or count records twice, and then asks on a terminal. That comes before any
/// batch is collected, because a question that is left open would hide a queue's messages.
pub(super) fn confirm_losses(
    from: &RedriveSource,
    arguments: &RedriveArguments,
    target: &Target,
    has_receipts: bool,
) -> Result<(), ToolError> {
    let is_deleted = matches!(from, RedriveSource::Destination(_));
    let warning = match (target.file(), arguments.unconfirmed.into()) {
        (Some(file), _) if has_receipts && is_deleted => format!(
            "this DELETES the batches from {from} and commits none of their writes, because jsonl: only copies them \
             to {file:?}; --export copies them and deletes nothing"
        ),
        (Some(_), _) | (None, Unconfirmed::Keep) => return Ok(()),
        (None, Unconfirmed::Delete) => {
            "this DELETES the records in doubt, which a dry run lists, without applying them: if no run has handled \
             them, their writes are lost"
                .to_owned()
        }
        (None, Unconfirmed::Apply) => {
            "this APPLIES the records in doubt, which a dry run lists: if a run has handled them, they count twice"
                .to_owned()
        }
    };
    warn(warning);
    if arguments.yes { Ok(()) } else { confirm("Redrive anyway?") }
}

/// Warns if a trial's records would reach production, and then asks on a terminal.
pub(super) fn confirm_trial(
    list: &Worklist,
    arguments: &RedriveArguments,
    target: &Target,
    settings: &HandlingSettings,
) -> Result<(), ToolError> {
    let mut local = list.batches.iter().filter(|batch| batch.is_of_local_run).peekable();
    let effect = match target {
        _ if local.peek().is_none() => return Ok(()),
        Target::Setting(HandlerSetting::Lambda(function), _) => {
            format!(
                "SENDS them to the deployed function {function}; add -- PROGRAM to keep them local"
            )
        }
        // A run that commits gives its batches receipts.
        _ if settings.transactions.is_on() && local.any(|batch| batch.receipt.is_none()) => {
            "COMMITS their writes to the real tables".to_owned()
        }
        _ => return Ok(()),
    };
    warn(format!(
        "a local run gave these records up. After a trial, the stream's reader gets them anyway, yet this {effect}"
    ));
    if arguments.yes { Ok(()) } else { confirm("Redrive anyway?") }
}

pub(super) async fn handle(
    redrive: &mut Redrive<'_>,
    target: &Target,
    settings: HandlingSettings,
    report: &mut Report,
) -> Result<(), ToolError> {
    target.start().await?;
    let mut handling = Handling::new(settings);
    let display = ProgressDisplay::start("Handling the first batch");
    let mut batches = 0;
    while let Some(outcome) = redrive.step(&mut handling).await? {
        report.handled(&outcome);
        outcome.error.map_or(Ok(()), Err)?;
        batches += 1;
        display.set(format!("{batches} of {} batches", batches + redrive.list.batches.len()));
    }
    Ok(())
}
