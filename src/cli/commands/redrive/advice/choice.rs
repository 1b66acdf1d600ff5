//! Chooses the steps that a failed redrive advises. Users follow the first one. Pure.

use super::Advisor;
use super::step::Step;
use crate::cli::commands::redrive::RedriveArguments;
use crate::cli::operator::redrive::{
    CallEnding, LimitHit, MAX_EDITED_RECORDS, RedriveSource, Rest, Unconfirmed,
};
use crate::cli::operator::{ErrorKind, Exit, ToolError};
use crate::destination::Service;

pub(super) fn choose(advisor: &Advisor<'_>, error: &ToolError) -> Vec<Step> {
    if !advisor.can_continue(error) {
        return Vec::new();
    }
    let mut steps = for_cause(advisor, error);
    if advisor.needs_input_again() && !steps.is_empty() {
        steps.push(Step::PipeAgain);
    }
    if advisor.state.has_passed_lost_call {
        steps.insert(0, Step::WaitForCall);
    }
    steps
}

fn for_cause(advisor: &Advisor<'_>, error: &ToolError) -> Vec<Step> {
    let Advisor { arguments, state, .. } = advisor;
    let ending = state.limit_hit.map(|hit| hit.ending);
    match &error.kind {
        // Each halving that fails again repeats the records before the wrong one.
        ErrorKind::Records { batch } if ending == Some(CallEnding::OwnExit) => {
            [for_records(advisor, batch), for_limit(advisor)].concat()
        }
        ErrorKind::Records { batch } => [for_limit(advisor), for_records(advisor, batch)].concat(),
        ErrorKind::Unanswered if ending == Some(CallEnding::OwnWait) => {
            [for_limit(advisor), vec![Step::ContinueIfDelayWasTemporary]].concat()
        }
        ErrorKind::Throttled { records } => {
            vec![Step::ShrinkThrottledBatch { records: *records }, Step::RaiseLimitOfDependency]
        }
        ErrorKind::Unreadable { batch } => vec![for_unreadable(advisor, batch)],
        ErrorKind::Archived { .. } if arguments.unpark => vec![Step::RestoreObject],
        ErrorKind::Archived { batch } => {
            vec![Step::RestoreObject, Step::SkipArchived { batch: next_id(advisor, batch) }]
        }
        ErrorKind::Marked => for_marks(advisor.next().edit && advisor.can_edit_doubts),
        // During a pause, the error names `resume`, which must not be the only command in it.
        ErrorKind::EditCancelled if state.is_paused => vec![Step::RepeatBeforeResuming],
        ErrorKind::EditCancelled => Vec::new(),
        ErrorKind::NotShown => vec![Step::EditNextRecords, Step::ContinueWithoutEditor],
        ErrorKind::TooOldToReplay { batches } => {
            vec![Step::SkipOldBatches { batches: batches.clone() }, Step::RepairOldBatches]
        }
        ErrorKind::NotPaused | ErrorKind::Overtaken { .. } => for_order(arguments, &error.kind),
        // The command line has the wrong program, so it must not be repeated.
        ErrorKind::ProgramRejected => {
            Vec::from_iter(advisor.new_file().map(|file| Step::GiveFileToCorrectedProgram { file }))
        }
        ErrorKind::Credentials => vec![Step::SignIn],
        ErrorKind::Unavailable => vec![Step::ContinueOnceAvailable],
        ErrorKind::MessageLost => vec![Step::ContinueIfAnyIsLeft],
        ErrorKind::Interrupted | ErrorKind::Unanswered | ErrorKind::ClosedPipe => {
            vec![Step::Continue]
        }
        ErrorKind::Other => {
            // A refusal has its own remedy, which is seldom the same command.
            let may_pass = state.has_begun && matches!(error.exit, Exit::Failed | Exit::Denied);
            let can_go_on = may_pass || advisor.new_file().is_some();
            Vec::from_iter(can_go_on.then_some(Step::ContinueOnceResolved))
        }
    }
}

/// A dependency that hangs, or a record that crashes the handler, gives the same errors. So each step has an "if".
fn for_limit(advisor: &Advisor<'_>) -> Vec<Step> {
    let mut steps = Vec::new();
    let Some(LimitHit { records, ending }) = advisor.state.limit_hit else { return steps };
    if records > 1 {
        steps.push(Step::HalveBatch { records });
    }
    if ending == CallEnding::OwnWait {
        steps.push(match advisor.has_function {
            true => Step::RaiseTimeoutOfStack,
            false => Step::RaiseTimeoutInShell,
        });
    }
    steps
}

fn for_records(advisor: &Advisor<'_>, batch: &str) -> Vec<Step> {
    let Advisor { arguments, state, .. } = advisor;
    let is_file = advisor.is_file();
    let mut steps = Vec::new();
    // Each further replay would fail at the same records, and store another copy of them. Where the order is kept,
    // no redrive gets past them, but the pending replay delivers the later records.
    if arguments.replay && (arguments.keep_going || !advisor.can_pass()) {
        steps.push(Step::StopReplaying);
    }
    let can_edit = can_edit(advisor);
    if can_edit {
        steps.push(Step::Edit { keep_going: is_file && arguments.keep_going });
    }
    if advisor.can_pass() && (!arguments.keep_going || state.has_whole_aggregate) {
        steps.push(Step::SetAside {
            // The replay puts the records that are delivered in order. A guarded file keeps its order, and this step is
            // then the way to a file that the editor takes.
            keeps_order: arguments.replay || (is_file && state.is_guarded && !can_edit),
            deaggregate: arguments.deaggregate || state.has_whole_aggregate,
            or_skip: advisor.offers_skip().then(|| batch.to_owned()),
        });
    }
    steps.push(if state.is_kept_by_filter { Step::FixFilter } else { Step::FixHandler });
    steps
}

/// Whether the next command could show the failed records in the editor.
fn can_edit(advisor: &Advisor<'_>) -> bool {
    let Advisor { arguments, state, .. } = advisor;
    // The editor can leave out the records that were only held back.
    let omitted = if arguments.out_of_order { 0 } else { state.held_back };
    let settles_doubts = Unconfirmed::from(arguments.unconfirmed) != Unconfirmed::Keep;
    !advisor.needs_input_again()
        && !arguments.replay
        && !state.has_whole_aggregate
        && (advisor.can_edit_doubts || !settles_doubts)
        && (!advisor.is_file() || state.left <= MAX_EDITED_RECORDS + omitted)
}

fn for_unreadable(advisor: &Advisor<'_>, batch: &str) -> Step {
    let Advisor { arguments, from, state, .. } = advisor;
    // Unlike a message, an object can be replaced after a `--skip`, and would then follow its key's later records.
    let is_bucket = matches!(from, RedriveSource::Destination(arn) if arn.service() == Service::S3);
    if from.is_fifo() {
        Step::DeleteMessage { id: batch.to_owned() }
    } else if arguments.unpark || (is_bucket && state.has_parking) {
        Step::ReplaceObject
    } else if advisor.is_file() && state.is_at_last_batch {
        Step::RedriveIntactCopy
    } else {
        Step::SkipUnreadable { batch: next_id(advisor, batch) }
    }
}

/// The id of `batch` in the next command. A saved rest has line numbers of its own.
fn next_id(advisor: &Advisor<'_>, batch: &str) -> Option<String> {
    match &advisor.state.rest {
        Rest::Saved(file) => file.lines.get(batch).map(usize::to_string),
        Rest::InPlace | Rest::Nothing => Some(batch.to_owned()),
    }
}

/// Delivering comes first, because only passing over can lose records for good. `edit` keeps that option in both commands.
pub(super) fn for_marks(edit: bool) -> Vec<Step> {
    vec![Step::DeliverMarked { edit }, Step::PassOverMarked { edit }]
}

/// A step for each kind of handler. There is none unless the guard of the order has failed with this `kind`.
pub(super) fn for_order(arguments: &RedriveArguments, kind: &ErrorKind) -> Vec<Step> {
    match kind {
        ErrorKind::NotPaused => vec![Step::DeliverOutOfOrder, Step::Pause],
        ErrorKind::Overtaken { replay_start } => {
            let replay = match *replay_start {
                Some(start) if !arguments.include_mapping => Step::Replay { start },
                _ => Step::ReplayManually,
            };
            vec![Step::DeliverOutOfOrder, replay, Step::RepairWithoutReplay, Step::AskAuthor]
        }
        _ => Vec::new(),
    }
}
