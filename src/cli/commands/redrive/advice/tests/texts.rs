//! Whole errors, so that a contradiction between their lines can be seen.

use super::*;

struct Case {
    from: &'static str,
    options: &'static str,
    kind: ErrorKind,
    state: StateAtFailure,
    /// All lines after the failure itself.
    expected: &'static str,
}

fn check(cases: impl IntoIterator<Item = Case>) {
    for Case { from, options, kind, state, expected } in cases {
        let lines = with_advisor(from, options, state, |it| it.advise(failure(kind)).lines());
        assert_eq!(
            Vec::from_iter(lines[1..].iter().map(|line| line.trim())),
            Vec::from_iter(expected.trim().lines().map(str::trim)),
            "{options} from {from}"
        );
    }
}

#[test]
fn advice_for_failed_records() {
    check([
        Case {
            from: QUEUE,
            options: "--apply",
            kind: records(),
            state: begun(),
            expected: "
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply`
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --apply --keep-going`, or leave their batch out with --skip 7
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: QUEUE,
            options: "--apply",
            kind: records(),
            state: StateAtFailure { has_parking: true, ..begun() },
            expected: "
                note: the failed records are from batch 7
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply`
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --apply --keep-going`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: FIFO,
            options: "--apply",
            kind: records(),
            state: begun(),
            expected: "
                note: the failed records are from batch 7
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply`
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --apply --keep-going`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: FIFO,
            options: "--apply --unpark",
            kind: records(),
            state: StateAtFailure { keeps_order: true, ..begun() },
            expected: "
                note: the failed records are from batch 7
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply --unpark`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply --unpark`",
        },
        Case {
            from: QUEUE,
            options: "--apply --keep-going",
            kind: records(),
            state: StateAtFailure { has_parking: true, ..begun() },
            expected: "
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply --keep-going`",
        },
        Case {
            from: QUEUE,
            options: "--apply",
            kind: records(),
            state: StateAtFailure { has_whole_aggregate: true, ..begun() },
            expected: "
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --apply --keep-going --deaggregate`, or leave their batch out with --skip 7
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: "-",
            options: "--apply",
            kind: records(),
            state: begun(),
            expected: "
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --from=- --apply --keep-going`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --from=- --apply`
                help: pipe the same input into the next redrive",
        },
    ]);
}

#[test]
fn advice_for_edits_and_saved_files() {
    check([
        Case {
            from: QUEUE,
            options: "--edit --apply",
            kind: records(),
            state: StateAtFailure { has_unsaved_edits: true, ..begun() },
            expected: "
                note: any records that are left are stored UNEDITED: repeat your corrections and drops of them in the next redrive
                note: the failed records are from batch 7
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --edit --apply`",
        },
        Case {
            from: QUEUE,
            options: "--edit --apply",
            kind: ErrorKind::Interrupted,
            state: StateAtFailure { has_unsaved_edits: true, ..begun() },
            expected: "
                note: any records that are left are stored UNEDITED: repeat your corrections and drops of them in the next redrive
                help: continue with `leasehold redrive --edit --apply`",
        },
        Case {
            from: FILE,
            options: "--edit --apply",
            kind: records(),
            state: StateAtFailure {
                edited_file: Some("edited".into()),
                rest: saved(),
                repeatable: 35,
                ..begun()
            },
            expected: r#"
                note: redriving the file "skipped" or "edited" again would apply 35 records twice
                note: the edits are saved, but not in the file "skipped"
                help: if a record is wrong, correct it with `leasehold redrive --from kept --edit --apply`
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --from kept --apply --keep-going`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --from kept --apply`"#,
        },
        Case {
            from: FILE,
            options: "--edit --apply",
            kind: ErrorKind::Unavailable,
            state: StateAtFailure { edited_file: Some("edited".into()), ..begun() },
            expected: r#"
                note: the edits are saved, but not in the file "skipped"
                help: once the service answers again, continue with `leasehold redrive --from edited --apply`"#,
        },
        Case {
            from: FILE,
            options: "--apply",
            kind: records(),
            state: StateAtFailure { repeatable: 35, ..begun() },
            expected: "
                note: the rest is NOT saved: redriving the same file would apply 35 records twice",
        },
        Case {
            from: FILE,
            options: "--edit --apply",
            kind: ErrorKind::Interrupted,
            state: StateAtFailure {
                edited_file: Some("edited".into()),
                rest: Rest::Nothing,
                ..begun()
            },
            expected: "
                note: no record is left, so do not repeat this command",
        },
    ]);
}

#[test]
fn advice_for_marks() {
    check([
        Case {
            from: FILE,
            options: "--apply --skip 2",
            kind: ErrorKind::Marked,
            state: StateAtFailure { rest: saved(), marked: 3, ..begun() },
            expected: "
                help: if you are not sure, deliver the marked records again with `leasehold redrive --from kept --apply --unconfirmed apply`. A handler that adds may then count them twice, and a handler that overwrites may end with OLD values
                help: only if the real handler has had ALL marked records, in every batch, pass over them with `leasehold redrive --from kept --apply --unconfirmed delete`",
        },
        Case {
            from: QUEUE,
            options: "--edit --apply",
            kind: ErrorKind::Marked,
            state: StateAtFailure::default(),
            expected: "
                help: if you are not sure, deliver the marked records again with `leasehold redrive --edit --apply --unconfirmed apply`. A handler that adds may then count them twice, and a handler that overwrites may end with OLD values
                help: only if the real handler has had ALL marked records, in every batch, pass over them with `leasehold redrive --edit --apply --unconfirmed delete`",
        },
        // With transactions, the tool would refuse `--edit` beside `--unconfirmed`.
        Case {
            from: QUEUE,
            options: "--edit --apply --transactions",
            kind: ErrorKind::Marked,
            state: StateAtFailure::default(),
            expected: "
                help: if you are not sure, deliver the marked records again with `leasehold redrive --apply --unconfirmed apply`. A handler that adds may then count them twice, and a handler that overwrites may end with OLD values
                help: only if the real handler has had ALL marked records, in every batch, pass over them with `leasehold redrive --apply --unconfirmed delete`",
        },
        Case {
            from: FILE,
            options: "--apply",
            kind: ErrorKind::Interrupted,
            state: StateAtFailure { marked: 3, ..begun() },
            expected: "
                note: the rest is NOT saved, so the next redrive stops at the marks of the 3 records that this one has applied
                help: continue with `leasehold redrive --apply`",
        },
    ]);
}

#[test]
fn advice_for_the_order_of_records() {
    let overtaken =
        ErrorKind::Overtaken { replay_start: Some(Timestamp::from_millis(1_700_000_000_123)) };
    check([
        Case {
            from: QUEUE,
            options: "--apply",
            kind: ErrorKind::NotPaused,
            state: begun(),
            expected: "
                help: if the handler only counts or appends, or ignores old records, run `leasehold redrive --apply --out-of-order`
                help: otherwise run `leasehold pause --wait`, and repeat this command",
        },
        // The parser refuses `--replay` beside `--edit` and `--unpark`.
        Case {
            from: BUCKET,
            options: "--edit --apply --unpark",
            kind: overtaken,
            state: begun(),
            expected: r#"
                help: if the handler only counts or appends, or ignores old records, run `leasehold redrive --edit --apply --unpark --out-of-order`
                help: if the records are valid, and the handler only upserts or deletes by partition key and stores no ids of handled records, run `leasehold redrive --apply --replay`; after `resume`, all shards repeat their records since 2023-11-14T22:13:20.123Z
                help: if a record is malformed, or for any other handler, follow "Repair without a replay" in docs/repairs.md
                help: if you do not know how the handler writes, resume and ask its author today; the records stay where they are"#,
        },
        // Keys are parked, which `--replay` refuses.
        Case {
            from: QUEUE,
            options: "--apply",
            kind: ErrorKind::Overtaken { replay_start: None },
            state: begun(),
            expected: r#"
                help: if the handler only counts or appends, or ignores old records, run `leasehold redrive --apply --out-of-order`
                help: if the records are valid, and the handler only upserts or deletes by partition key and stores no ids of handled records, follow "Replay" in docs/wrong-data.md
                help: if a record is malformed, or for any other handler, follow "Repair without a replay" in docs/repairs.md
                help: if you do not know how the handler writes, resume and ask its author today; the records stay where they are"#,
        },
    ]);
}

/// A trial would delete the batches of a queue or bucket.
#[test]
fn advice_for_the_order_of_a_file_covers_a_trial() {
    check([Case {
        from: "-",
        options: "--from=- --apply",
        kind: ErrorKind::NotPaused,
        state: begun(),
        expected: "
            help: if this is only a trial, or if the handler only counts or appends, or ignores old records, run `leasehold redrive --from=- --apply --out-of-order`
            help: otherwise run `leasehold pause --wait`, and repeat this command
            help: pipe the same input into the next redrive",
    }]);
}

#[test]
fn advice_leads_a_guarded_file_to_the_editor() {
    let guarded = || StateAtFailure { is_guarded: true, rest: saved(), ..begun() };
    check([
        Case {
            from: FILE,
            options: "--apply",
            kind: records(),
            state: StateAtFailure { has_whole_aggregate: true, ..guarded() },
            expected: "
                help: if a record is wrong, set the wrong records aside with `leasehold redrive --from kept --apply --keep-going --deaggregate`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --from kept --apply`",
        },
        Case {
            from: FILE,
            options: "--apply --keep-going",
            kind: records(),
            state: StateAtFailure { left: 500, held_back: 499, ..guarded() },
            expected: "
                help: if a record is wrong, correct it with `leasehold redrive --from kept --edit --apply --keep-going`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --from kept --apply --keep-going`",
        },
    ]);
}

#[test]
fn advice_after_the_editors_last_batch() {
    check([Case {
        from: QUEUE,
        options: "--edit --apply --out-of-order",
        kind: ErrorKind::NotShown,
        state: StateAtFailure { has_unsaved_edits: true, ..begun() },
        expected: "
            help: to see the next records in the editor, repeat this command
            help: if no other record must be corrected or dropped, repeat it without --edit: `leasehold redrive --apply --out-of-order`",
    }]);
}

#[test]
fn advice_for_batches_that_are_too_old_to_replay() {
    check([Case {
        from: BUCKET,
        options: "--apply --replay --skip 1",
        kind: ErrorKind::TooOldToReplay { batches: vec!["2".into(), "a b".into()] },
        state: begun(),
        expected: r#"
            help: to repair the later batches, leave the old ones out with `leasehold redrive --apply --replay --skip 1 --skip 2 --skip 'a b'`
            help: for the old batches, follow "Repair without a replay" in docs/repairs.md afterwards"#,
    }]);
}

#[test]
fn advice_for_records_that_fail_before_a_replay() {
    check([
        Case {
            from: FIFO,
            options: "--apply --replay",
            kind: records(),
            state: begun(),
            expected: "
                note: the failed records are from batch 7
                help: if a record is wrong, set the wrong records aside with `leasehold redrive --apply --replay --keep-going`
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply --replay`",
        },
        Case {
            from: QUEUE,
            options: "--apply --replay --keep-going",
            kind: records(),
            state: begun(),
            expected: r#"
                help: if those records are malformed, do not replay again: run `leasehold resume`, wait until the reader has caught up, and follow "Repair without a replay" in docs/repairs.md
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply --replay --keep-going`"#,
        },
        // With parking, `--keep-going` has no effect on a FIFO queue.
        Case {
            from: FIFO,
            options: "--apply --replay",
            kind: records(),
            state: StateAtFailure { keeps_order: true, has_parking: true, ..begun() },
            expected: r#"
                note: the failed records are from batch 7
                help: if those records are malformed, do not replay again: run `leasehold resume`, wait until the reader has caught up, and follow "Repair without a replay" in docs/repairs.md
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply --replay`"#,
        },
    ]);
}

#[test]
fn advice_for_limits_of_time_and_memory() {
    check([
        Case {
            from: QUEUE,
            options: "--apply",
            kind: records(),
            state: StateAtFailure {
                limit_hit: Some(LimitHit { records: 100, ending: CallEnding::Limit }),
                ..begun()
            },
            expected: "
                help: if 100 records take too much time or memory for one call, continue with `leasehold redrive --apply --batch-size 50`
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply`
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --apply --keep-going`, or leave their batch out with --skip 7
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: QUEUE,
            options: "--apply",
            kind: records(),
            state: StateAtFailure {
                limit_hit: Some(LimitHit { records: 1, ending: CallEnding::Limit }),
                ..begun()
            },
            expected: "
                help: if a record is wrong, correct it with `leasehold redrive --edit --apply`
                help: if the order does not matter, set the wrong records aside with `leasehold redrive --apply --keep-going`, or leave their batch out with --skip 7
                help: if the handler is wrong, fix it, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: QUEUE,
            options: "--apply",
            kind: ErrorKind::Unanswered,
            state: StateAtFailure {
                limit_hit: Some(LimitHit { records: 100, ending: CallEnding::OwnWait }),
                ..begun()
            },
            expected: "
                help: if 100 records take too much time or memory for one call, continue with `leasehold redrive --apply --batch-size 50`
                help: if the handler needs longer than the tool waits, raise LEASEHOLD_TARGET_TIMEOUT_MS, and continue with `leasehold redrive --apply`
                help: if the delay was temporary, continue with `leasehold redrive --apply`",
        },
        Case {
            from: QUEUE,
            options: "--function reader --apply --keep-going",
            kind: ErrorKind::Unanswered,
            state: StateAtFailure {
                limit_hit: Some(LimitHit { records: 1, ending: CallEnding::OwnWait }),
                has_passed_lost_call: true,
                ..begun()
            },
            expected: "
                help: first wait for the handler's timeout, because the call may still be running
                help: if the handler needs longer than the tool waits, raise TargetTimeoutMs with `leasehold --function STACK set --wait TargetTimeoutMs=MS` (without a stack, set LEASEHOLD_TARGET_TIMEOUT_MS), and continue with `leasehold redrive --apply --keep-going`
                help: if the delay was temporary, continue with `leasehold redrive --apply --keep-going`",
        },
        Case {
            from: QUEUE,
            options: "--apply",
            kind: ErrorKind::Unanswered,
            state: begun(),
            expected: "
                help: continue with `leasehold redrive --apply`",
        },
    ]);
}

#[test]
fn advice_for_batches_that_cannot_be_read() {
    check([
        Case {
            from: QUEUE,
            options: "--apply",
            kind: unreadable(),
            state: StateAtFailure { has_parking: true, ..begun() },
            expected: "
                help: leave that batch out with `leasehold redrive --apply --skip 7`",
        },
        Case {
            from: BUCKET,
            options: "--apply",
            kind: unreadable(),
            state: begun(),
            expected: "
                help: leave that batch out with `leasehold redrive --apply --skip 7`",
        },
        Case {
            from: BUCKET,
            options: "--apply",
            kind: unreadable(),
            state: StateAtFailure { has_parking: true, ..begun() },
            expected: "
                help: replace the object with an intact copy, or else move it out of the bucket, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: FIFO,
            options: "--apply",
            kind: unreadable(),
            state: begun(),
            expected: "
                help: if its records are gone, delete the message 7 in the SQS console, and continue with `leasehold redrive --apply`",
        },
        Case {
            from: FILE,
            options: "--apply",
            kind: unreadable(),
            state: StateAtFailure { rest: saved(), repeatable: 35, ..begun() },
            expected: "
                note: redriving the old file again would apply 35 records twice
                help: leave that batch out with `leasehold redrive --from kept --apply --skip 1`",
        },
        Case {
            from: BUCKET,
            options: "--apply",
            kind: ErrorKind::Archived { batch: "7".into() },
            state: StateAtFailure { has_parking: true, ..begun() },
            expected: "
                help: restore the object in S3, which can take hours, and then continue with `leasehold redrive --apply`
                help: if the order does not matter, leave that batch out with `leasehold redrive --apply --skip 7`",
        },
    ]);
}
