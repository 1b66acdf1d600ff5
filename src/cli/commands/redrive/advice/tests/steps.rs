//! Which steps each failure gets, whatever their words.

use super::super::choice::choose;
use super::super::step::Step::{self, *};
use super::*;

/// A source, the options, the kind of the error, the state, and the expected steps.
type Row = (&'static str, &'static str, ErrorKind, StateAtFailure, Vec<Step>);

fn check(rows: impl IntoIterator<Item = Row>) {
    for (from, options, kind, state, expected) in rows {
        let case = format!("{kind:?} with {options} from {from} in {state:?}");
        let steps = with_advisor(from, options, state, |advisor| choose(advisor, &failure(kind)));
        assert_eq!(steps, expected, "{case}");
    }
}

/// The state of a redrive that has begun, after this `change`.
fn state(change: impl FnOnce(&mut StateAtFailure)) -> StateAtFailure {
    let mut state = begun();
    change(&mut state);
    state
}

fn hit(records: usize, ending: CallEnding) -> StateAtFailure {
    state(|it| it.limit_hit = Some(LimitHit { records, ending }))
}

fn id(text: &str) -> Option<String> {
    Some(text.to_owned())
}

#[test]
#[rustfmt::skip]
fn steps_for_failed_records() {
    const EDIT: Step = Edit { keep_going: false };
    const PASS: Step = SetAside { keeps_order: false, deaggregate: false, or_skip: None };
    const PASS_IN_ORDER: Step = SetAside { keeps_order: true, deaggregate: false, or_skip: None };
    let pass_or_skip = || SetAside { keeps_order: false, deaggregate: false, or_skip: id("7") };
    let unpack = SetAside { keeps_order: false, deaggregate: true, or_skip: None };
    let ordered = || state(|it| it.keeps_order = true);
    let large = |held_back| StateAtFailure { left: 101, held_back, is_guarded: true, ..begun() };
    let halve = || HalveBatch { records: 9 };
    let rows = [
        (QUEUE, "--apply", begun(), vec![EDIT, pass_or_skip(), FixHandler]),
        (QUEUE, "--apply", state(|it| it.has_parking = true), vec![EDIT, PASS, FixHandler]),
        (FIFO, "--apply", begun(), vec![EDIT, PASS, FixHandler]),
        (FIFO, "--apply --unpark", ordered(), vec![EDIT, FixHandler]),
        (QUEUE, "--apply --edit", begun(), vec![EDIT, FixHandler]),
        (QUEUE, "--apply --keep-going", begun(), vec![EDIT, FixHandler]),
        (FILE, "--apply --keep-going", begun(), vec![Edit { keep_going: true }, FixHandler]),
        (FILE, "--apply", state(|it| it.is_kept_by_filter = true), vec![EDIT, PASS, FixFilter]),
        // The editor cannot take these.
        (FILE, "--apply --keep-going", state(|it| it.has_whole_aggregate = true), vec![unpack, FixHandler]),
        (FILE, "--apply --unconfirmed apply --transactions", begun(), vec![PASS, FixHandler]),
        (FILE, "--apply", large(0), vec![PASS_IN_ORDER, FixHandler]),
        ("-", "--apply", begun(), vec![PASS, FixHandler, PipeAgain]),
        (FIFO, "--apply --replay", begun(), vec![PASS_IN_ORDER, FixHandler]),
        (FIFO, "--apply --replay", ordered(), vec![StopReplaying, FixHandler]),
        (QUEUE, "--apply --replay --keep-going", begun(), vec![StopReplaying, FixHandler]),
        // It can take these.
        (FILE, "--apply --unconfirmed apply", begun(), vec![EDIT, PASS, FixHandler]),
        (FILE, "--apply", large(1), vec![EDIT, PASS, FixHandler]),
        // A call has met a limit.
        (FILE, "--apply", hit(9, CallEnding::Limit), vec![halve(), EDIT, PASS, FixHandler]),
        (FILE, "--apply", hit(9, CallEnding::OwnExit), vec![EDIT, PASS, FixHandler, halve()]),
        (FILE, "--apply", hit(1, CallEnding::Limit), vec![EDIT, PASS, FixHandler]),
    ];
    check(rows.map(|(from, options, state, steps)| (from, options, records(), state, steps)));
}

#[test]
#[rustfmt::skip]
fn steps_for_other_causes() {
    use ErrorKind::*;
    let start = Timestamp::from_secs(1);
    let overtaken = |replay_start| Overtaken { replay_start };
    let repairs = |replay| vec![DeliverOutOfOrder, replay, RepairWithoutReplay, AskAuthor];
    let marks = |edit| vec![DeliverMarked { edit }, PassOverMarked { edit }];
    let archived = || Archived { batch: "7".into() };
    let old = || vec!["7".to_owned()];
    let with_rest = || state(|it| it.rest = saved());
    let late = |records| hit(records, CallEnding::OwnWait);
    check([
        (QUEUE, "--apply", Interrupted, begun(), vec![Continue]),
        (QUEUE, "--apply", Credentials, begun(), vec![SignIn]),
        (QUEUE, "--apply", Unavailable, begun(), vec![ContinueOnceAvailable]),
        (QUEUE, "--apply", MessageLost, begun(), vec![ContinueIfAnyIsLeft]),
        (QUEUE, "--apply", Other, begun(), vec![ContinueOnceResolved]),
        (QUEUE, "--apply", Other, StateAtFailure::default(), vec![]),
        ("-", "--apply", Other, StateAtFailure::default(), vec![]),
        (FILE, "--apply", ProgramRejected, begun(), vec![]),
        (FILE, "--apply", ProgramRejected, with_rest(), vec![GiveFileToCorrectedProgram { file: "kept".into() }]),

        (QUEUE, "--apply", Unanswered, state(|it| it.has_passed_lost_call = true), vec![WaitForCall, Continue]),
        (QUEUE, "--apply", Unanswered, late(9), vec![HalveBatch { records: 9 }, RaiseTimeoutInShell, ContinueIfDelayWasTemporary]),
        (QUEUE, "--apply --function f", Unanswered, late(1), vec![RaiseTimeoutOfStack, ContinueIfDelayWasTemporary]),
        (QUEUE, "--apply", Throttled { records: 9 }, begun(), vec![ShrinkThrottledBatch { records: 9 }, RaiseLimitOfDependency]),

        (FIFO, "--apply", unreadable(), begun(), vec![DeleteMessage { id: "7".into() }]),
        (BUCKET, "--apply --unpark", unreadable(), begun(), vec![ReplaceObject]),
        (BUCKET, "--apply", unreadable(), state(|it| it.has_parking = true), vec![ReplaceObject]),
        (BUCKET, "--apply", unreadable(), begun(), vec![SkipUnreadable { batch: id("7") }]),
        (FILE, "--apply", unreadable(), with_rest(), vec![SkipUnreadable { batch: id("1") }]),
        (FILE, "--apply", unreadable(), state(|it| it.is_at_last_batch = true), vec![RedriveIntactCopy]),
        (BUCKET, "--apply", archived(), begun(), vec![RestoreObject, SkipArchived { batch: id("7") }]),
        (BUCKET, "--apply --unpark", archived(), begun(), vec![RestoreObject]),

        (QUEUE, "--apply", Marked, begun(), marks(false)),
        (QUEUE, "--apply --edit", Marked, begun(), marks(true)),
        (QUEUE, "--apply --edit --transactions", Marked, begun(), marks(false)),
        (FILE, "--apply --edit", EditCancelled, StateAtFailure::default(), vec![]),
        (FILE, "--apply --edit", EditCancelled, state(|it| it.is_paused = true), vec![RepeatBeforeResuming]),
        (QUEUE, "--apply --edit", NotShown, begun(), vec![EditNextRecords, ContinueWithoutEditor]),

        (QUEUE, "--apply", NotPaused, begun(), vec![DeliverOutOfOrder, Pause]),
        (QUEUE, "--apply", overtaken(Some(start)), begun(), repairs(Replay { start })),
        (QUEUE, "--apply", overtaken(None), begun(), repairs(ReplayManually)),
        (QUEUE, "--apply --include-mapping", overtaken(Some(start)), begun(), repairs(ReplayManually)),
        (QUEUE, "--apply --replay", TooOldToReplay { batches: old() }, begun(), vec![SkipOldBatches { batches: old() }, RepairOldBatches]),

        // No command can continue these, or nobody reads the advice.
        (FILE, "--apply", Interrupted, state(|it| it.rest = Rest::Nothing), vec![]),
        (FILE, "--apply", Interrupted, state(|it| it.repeatable = 1), vec![]),
        (QUEUE, "--apply", ClosedPipe, begun(), vec![]),
        (FILE, "--apply", ClosedPipe, with_rest(), vec![Continue]),
    ]);
}
