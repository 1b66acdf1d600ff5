//! `redrive --apply`: its settings, and the loop over the stored batches.

use super::RedriveArguments;
use super::handler::RedriveTarget;
use super::report::Report;
use crate::cli::operator::redrive::{
    Handling, HandlingSettings, KeepGoing, RecordState, Redrive, RedriveSource, Uncertainty,
    Unconfirmed, Worklist,
};
use crate::cli::operator::survey::Survey;
use crate::cli::operator::{Exit, StreamContext, ToolError};
use crate::cli::session::Session;
use crate::cli::text::{ProgressDisplay, confirm, count, progress, warn};
use crate::config::HandlerSetting;
use crate::destination::GivenUp;
use crate::subscription::transactions::{TransactionSettings, check_table};

pub(super) async fn settings(
    session: &Session,
    survey: &Survey,
    list: &Worklist,
    arguments: &RedriveArguments,
    target: &RedriveTarget,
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
    let configured = session.setting("LEASEHOLD_DEAGGREGATE").deaggregate;
    // A function gets aggregates whole unless the setting says otherwise, as in a run.
    let by_row =
        entry.filter(|_| !matches!(target, RedriveTarget::Setting(HandlerSetting::Lambda(_), _)));
    let holds_keys = || {
        session.setting("LEASEHOLD_PARK_FAILING_KEYS").failure.parks
            || survey.has_parked_keys()
            || list.batches.iter().any(|batch| batch.reason == GivenUp::KeyParked.as_str())
    };
    Ok(HandlingSettings {
        handler: target.handler(session),
        output: target.file().map(Into::into),
        batch_size: arguments
            .batch_size
            .unwrap_or_else(|| session.setting("LEASEHOLD_BATCH_SIZE").batch_size),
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

/// Warns if the redrive could lose writes or count records twice, and then asks on a terminal.
pub(super) async fn confirm_losses(
    redrive: &mut Redrive<'_>,
    from: &RedriveSource,
    arguments: &RedriveArguments,
    settings: &HandlingSettings,
) -> Result<(), ToolError> {
    let with_receipts = redrive.list.batches.iter().filter(|batch| batch.receipt.is_some());
    let owed: usize = with_receipts.map(|batch| batch.records).sum();
    let is_deleted = matches!(from, RedriveSource::Destination(_));
    let warning = match &settings.output {
        Some(file) if owed > 0 && is_deleted => format!(
            "this DELETES {} from {from} and commits none of their writes, because jsonl: only copies them to \
             {file:?}; --export copies them and deletes nothing",
            count(owed, "record")
        ),
        _ if !settings.transactions.is_on() || settings.unconfirmed == Unconfirmed::Keep => {
            return Ok(());
        }
        _ => {
            let records = match in_doubt(redrive).await? {
                // A FIFO queue shows only its first batches.
                _ if super::is_fifo(from) => "all records".to_owned(),
                0 => return Ok(()),
                records => count(records, "record"),
            };
            match settings.unconfirmed {
                Unconfirmed::Delete => format!(
                    "this DELETES {records} in doubt without applying them: if no run has handled them, their writes \
                     are lost"
                ),
                _ => format!(
                    "this APPLIES {records} in doubt: if a run has handled them, they count twice"
                ),
            }
        }
    };
    warn(warning);
    if arguments.yes { Ok(()) } else { confirm("Redrive anyway?") }
}

/// How many records `--unconfirmed` decides. A batch that cannot be loaded is reported when its turn comes.
async fn in_doubt(redrive: &mut Redrive<'_>) -> Result<usize, ToolError> {
    let is_decided = |state: &RecordState| matches!(state, RecordState::InDoubt(why) if *why != Uncertainty::Unread);
    let mut records = 0;
    for batch in &redrive.list.batches.clone() {
        match redrive.states(batch).await {
            Err(error) if error.exit == Exit::NotFound => {}
            states => records += states?.iter().filter(|(_, state)| is_decided(state)).count(),
        }
    }
    Ok(records)
}

pub(super) async fn handle(
    redrive: &mut Redrive<'_>,
    target: &RedriveTarget,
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
