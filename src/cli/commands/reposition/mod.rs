//! `reset`, `import` and `positions`: plans the moves, asks if they need care, and applies them.

mod owed;
mod plan;
mod warnings;

use std::path::PathBuf;

pub(in crate::cli) use self::plan::ForwardMove;
use self::plan::Plan;
use self::warnings::ConsumerSettings;
use super::note_if_unread;
use crate::cli::args::{ImportArguments, ResetArguments};
use crate::cli::hint::Hint;
use crate::cli::operator::files::{NewFile, is_dash};
use crate::cli::operator::moves::Move;
use crate::cli::operator::paused::PauseState;
use crate::cli::operator::reset::ResetTo;
use crate::cli::operator::snapshot::{Snapshot, UnknownField};
use crate::cli::operator::survey::{Recreation, Survey};
use crate::cli::operator::{
    Exit, StreamContext, ToolError, backfill, effect, import, moves, recreated, reset,
};
use crate::cli::parse::NamedRecord;
use crate::cli::session::Session;
use crate::cli::text::{
    confirm, count, dry_run, plan, report, reserve_stdout, say, say_json, warn, with_progress,
};

pub(in crate::cli) async fn reset(
    session: &Session,
    arguments: ResetArguments,
) -> Result<(), ToolError> {
    if arguments.json {
        reserve_stdout();
    }
    let context = session.context()?;
    let snapshot = arguments.restore.as_deref().map(Snapshot::load).transpose()?;
    let (survey, moves) = find_moves(context, &arguments, snapshot.as_ref()).await?;
    let assessment = effect::assess(context, &survey, moves);
    let assessed = with_progress("Looking for records that would be skipped", assessment).await;
    let (assessed, unmoved) = match arguments.rewind_only {
        true => survey.rewind_only(assessed)?,
        false => (assessed, Vec::new()),
    };
    let (mut moves, effects): (Vec<_>, _) = assessed.into_iter().unzip();
    let owed_warning = owed::prepare_moves(context, &survey, &mut moves).await;
    let forward = if snapshot.is_some() { ForwardMove::CancelsReplay } else { ForwardMove::Skips };
    let changes_stream = survey.recreated.is_some() && context.stream.table().is_some();
    let planned = Plan { moves, effects, unmoved, forward, changes_stream };
    planned.lines().iter().try_for_each(plan)?;

    let mut warnings = Vec::new();
    let applied = if planned.moves.is_empty() {
        report("Nothing to rewind; nothing was changed.");
        None
    } else {
        let consumer = ConsumerSettings::of(session, context).await?;
        plan(planned.total(consumer.repeated_writes(&survey, &planned.moves)))?;
        if planned.moves.iter().any(|it| it.partial.is_some()) && !consumer.deaggregates {
            warn(
                "without LEASEHOLD_DEAGGREGATE=true, a partly handled aggregate is delivered whole",
            );
        }
        warnings.extend(planned.forward_warning());
        warnings.extend(snapshot.and_then(|it| warnings::unsaved(&it, &survey, &planned.moves)));
        warnings.extend(consumer.warnings(&survey, &planned.moves));
        warnings.extend(owed_warning);
        warnings.extend(changes_stream.then(|| warnings::REPLACED.to_owned()));
        warnings.extend(survey.is_disabled.then(|| warnings::disabled(&context.stream)));
        let consent = Consent { apply: arguments.apply, yes: arguments.yes };
        finish(session, &survey, &planned.moves, &warnings, consent).await?
    };
    if !arguments.json {
        return Ok(());
    }
    let printed = say_json(&planned.json(context, &survey, &warnings, applied));
    // An exit code other than 0 would make a script repeat the reset.
    if applied.is_some() { Ok(()) } else { printed }
}

async fn find_moves(
    context: &StreamContext,
    arguments: &ResetArguments,
    snapshot: Option<&Snapshot>,
) -> Result<(Survey, Vec<Move>), ToolError> {
    let ResetArguments { to, at, after, shard, .. } = arguments;
    let survey = match to.is_some() && shard.is_empty() {
        true => Survey::read_allowing_recreation(context).await?,
        false => Survey::read(context).await?,
    };
    note_if_unread(context, &survey)?;
    if let Some(Recreation { old, new, .. }) = &survey.recreated {
        plan(format!(
            "The stream was recreated at {new}. All positions in the stream created at {old} are replaced."
        ))?;
    }
    if let Some(snapshot) = snapshot {
        let moves = match shard.is_empty() {
            true => snapshot.moves(&survey)?,
            false => snapshot.moves_of(&survey, shard)?,
        };
        for expired in snapshot.expired(&survey).filter(|_| shard.is_empty()) {
            warn(format!("{expired} cannot be restored: it is no longer in the stream"));
        }
        if let Some(UnknownField { shard, field }) = snapshot.unknown_field() {
            warn(format!("the file's field {field:?} of {shard} is unknown, and is ignored"));
        }
        return Ok((survey, moves));
    }
    let to = match (*to, at.clone(), after.clone()) {
        (Some(position), ..) => ResetTo::Position(position),
        (_, Some(NamedRecord { sequence, user: None }), _) => ResetTo::At(sequence),
        (_, Some(NamedRecord { sequence, user: Some(user) }), _) => ResetTo::AtUser(sequence, user),
        (.., Some(NamedRecord { sequence, user: None })) => ResetTo::After(sequence),
        (.., Some(NamedRecord { sequence, user: Some(user) })) => {
            ResetTo::AfterUser(sequence, user)
        }
        _ => return Err(ToolError::new(Exit::Usage, "give --to, --at, --after or --restore")),
    };
    let search = reset::plan(context, &survey, shard, &to);
    let moves = with_progress("Finding the position", search).await?;
    Ok((survey, moves))
}

pub(in crate::cli) async fn import(
    session: &Session,
    arguments: ImportArguments,
) -> Result<(), ToolError> {
    let ImportArguments { from, start_at, overwrite, apply, yes, .. } = arguments;
    let context = session.context()?;
    let table = session.table(&from);
    let items = table.scan().await?;
    let survey = Survey::read(context).await?;
    let planning = import::plan(context, &survey, &from, &items, start_at);
    let import = with_progress("Looking up the KCL's checkpoints", planning).await?;
    import.notes.iter().try_for_each(plan)?;
    import.malformed.iter().try_for_each(|row| plan(format!("cannot import {row}")))?;
    let mut warnings = Vec::from_iter(import.latest_warning(&survey));
    let mut moves = import.moves(&survey, overwrite)?;
    warnings.extend(owed::prepare_moves(context, &survey, &mut moves).await);
    moves.iter().flat_map(plan::move_lines).try_for_each(plan)?;
    let consumer = ConsumerSettings::of(session, context).await?;
    if let Some(writes) = consumer.repeated_writes(&survey, &moves) {
        let shards = count(survey.rewinds(&moves).len(), "shard");
        plan(format!("Total: replays {shards}, {writes}."))?;
    }
    let watch = import::is_kcl_running(context, &survey, &items, async || table.scan().await);
    if with_progress("Checking whether the KCL still renews its leases", watch).await? {
        warnings.push(format!(
            "the KCL application is RUNNING: its leases in {from} are being renewed; stop it first, or both consumers \
             will handle the same records"
        ));
    } else {
        plan("The KCL application is stopped: no lease is being renewed.")?;
    }
    warnings.extend(consumer.warnings(&survey, &moves));
    finish(session, &survey, &moves, &warnings, Consent { apply, yes }).await.map(drop)
}

/// The options `--apply` and `--yes`.
#[derive(Clone, Copy)]
struct Consent {
    apply: bool,
    yes: bool,
}

/// Prints the warnings and applies the moves. On a terminal, any warning needs a confirmation.
///
/// Returns the state of the stream afterwards, or `None` for a dry run.
async fn finish(
    session: &Session,
    survey: &Survey,
    moves: &[Move],
    warnings: &[String],
    consent: Consent,
) -> Result<Option<PauseState>, ToolError> {
    let context = session.context()?;
    warnings.iter().for_each(warn);
    survey.allows(moves)?;
    let shards = count(moves.len(), "shard");
    let key = context.stream_key();
    if !consent.apply {
        return dry_run(format!("move {shards} of {key}")).map(|()| None);
    }
    if !(warnings.is_empty() || consent.yes) {
        confirm(&format!("Move {shards} of {key} anyway?"))?;
    }
    // One may have begun while the plan was made, or the question was open.
    backfill::require_no_backfill(context).await?;
    if survey.needs_pause(moves) {
        plan(
            "The stream is paused while the rows are written. If this is interrupted, run it again.",
        )?;
    }
    let table = session.table(&session.lease_table);
    let write = async {
        match &survey.recreated {
            Some(recreation) => recreated::adopt(context, survey, &table, moves, recreation).await,
            None => moves::apply(context, survey, moves).await,
        }
    };
    let state = with_progress(format!("Moving {shards}"), write).await?;
    report(match state {
        PauseState::Running => format!("Moved {shards} of {key}."),
        _ => format!("Moved {shards} of {key}, which is paused until {}.", Hint::new("resume")),
    });
    Ok(Some(state))
}

pub(in crate::cli) async fn positions(
    session: &Session,
    output: Option<PathBuf>,
) -> Result<(), ToolError> {
    let context = session.context()?;
    let survey = Survey::read(context).await?;
    if survey.opened_at.is_none() {
        warn(super::unread(context));
    }
    owed::warning_for_backup(context, &survey).await.iter().for_each(warn);
    let json = serde_json::to_string_pretty(&Snapshot::of(&survey)?);
    let json = json.map_err(|error| ToolError::new(Exit::Failed, error.to_string()))?;
    let Some(path) = output.filter(|path| !is_dash(path)) else {
        return json.lines().try_for_each(say);
    };
    let mut file = NewFile::create(&path)?;
    file.write_line(&json)?;
    file.finish()?;
    let restore = Hint::new("reset").option("--restore", path.display());
    report(format!("Saved the positions of {}; {restore} returns to them.", context.stream_key()));
    Ok(())
}
