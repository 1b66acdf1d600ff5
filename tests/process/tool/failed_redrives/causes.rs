//! Each cause of a failure, with each source.

use futures_util::{StreamExt, stream};

use super::*;

/// The third batch begins with copies, as after an owner's crash. With two records in a call, the third call has 4 and 5.
const BATCHES: [&[u64]; 4] = [&[1, 2, 3], &[4, 5, 6, 7], &[6, 7, 8], &[9, 10]];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    WrongRecord,
    BrokenHandler,
    CtrlC,
    DroppedConnection,
    LambdaOutage,
    ExpiredSession,
    DamagedBatch,
    DeniedDeletion,
    ExpiredAtDownload,
    ArchivedObject,
}

impl Cause {
    /// Whether the failed call may still be running. Lambda's `ServiceUnavailable` does not say that it never started.
    fn leaves_call(self) -> bool {
        matches!(self, Self::DroppedConnection | Self::LambdaOutage)
    }
}

const ALL: &[&str] = &[FILE, QUEUE, BUCKET, UNPARK];

/// Each cause with its sources, its exit code, and words of the help that applies.
const CASES: [(Cause, &[&str], i32, &str); 11] = [
    (Cause::WrongRecord, ALL, 1, "correct it"),
    (Cause::BrokenHandler, ALL, 1, "if the handler is wrong"),
    (Cause::CtrlC, ALL, 1, "help: continue"),
    (Cause::DroppedConnection, ALL, 1, "help: continue"),
    (Cause::LambdaOutage, ALL, 1, "once the service answers"),
    (Cause::ExpiredSession, ALL, 1, "sign in again"),
    (Cause::DamagedBatch, &[FILE, QUEUE, BUCKET], 1, "leave that batch out"),
    (Cause::DamagedBatch, &[UNPARK], 1, "move it out of the bucket"),
    (Cause::DeniedDeletion, &[QUEUE, BUCKET, UNPARK], 4, "once that is resolved"),
    (Cause::ExpiredAtDownload, &[BUCKET, UNPARK], 4, "sign in again"),
    (Cause::ArchivedObject, &[BUCKET, UNPARK], 4, "restore the object"),
];

impl Incident {
    async fn fail_by(&self, cause: Cause, from: &str, code: i32) -> String {
        let wrong = if cause == Cause::WrongRecord { &[7][..] } else { &[] };
        BATCHES.iter().for_each(|numbers| self.store(&self.batch(0, numbers, wrong)));
        // These batches have no receipts.
        let has_transactions = self.tool.0.iter().any(|(name, _)| name.contains("TRANSACTION"));
        let consent = if has_transactions { " --yes" } else { "" };
        let line =
            &format!("leasehold redrive {from} --apply --out-of-order --batch-size 2{consent}");
        let event = async {
            match cause {
                Cause::CtrlC => self.press_ctrl_c().await,
                Cause::ExpiredSession => self.expire_session(),
                Cause::LambdaOutage => {
                    drop(self.lambda.rule(Rule::any().answer(Error::unavailable())))
                }
                Cause::BrokenHandler => {
                    wait::until("the third call", async || self.applied().await.contains(&5)).await;
                    self.handler.lock().unwrap().is_broken = true;
                }
                _ => self.storage().fault = Some(("Delete", "AccessDenied")),
            }
        };
        match cause {
            Cause::WrongRecord => {}
            Cause::DroppedConnection => {
                drop(self.lambda.rule(Rule::on("Invoke").nth(4).drop_reply()))
            }
            Cause::DamagedBatch => {
                self.store_text(document(&self.batch(0, &[8], &[])).replace("Records", "Re"));
            }
            Cause::ExpiredAtDownload => self.storage().fault = Some(("GetObject", "ExpiredToken")),
            Cause::ArchivedObject => {
                self.storage().fault = Some(("GetObject", "InvalidObjectState"))
            }
            _ => return self.scripted_until_call(line, code, 3, event).await.error(),
        }
        self.scripted_in_shell(line, code).await.error()
    }

    /// Does what the `error` asks for before its command.
    fn recover(&self, error: &str) {
        self.end_faults();
        if error.contains("messages stay hidden") {
            self.storage().hidden.clear();
        }
        if error.contains("move it out of the bucket") {
            self.storage().documents.pop_last();
        }
    }

    /// No record is lost or overtaken, and only those repeat whose batches the `error` names.
    async fn assert_right(&self, error: &str) {
        let applied = self.applied().await;
        let named = (1..)
            .zip(BATCHES)
            .filter(|(id, _)| error.contains(&format!("\n  note: batch {id} may repeat")));
        let may_repeat = Vec::from_iter(named.flat_map(|(_, numbers)| numbers));
        let mut last = 0;
        let mut highest = 0;
        for number in applied.iter().copied() {
            assert!(number <= last + 1, "{applied:?} after\n{error}");
            assert!(
                number > highest || may_repeat.contains(&&number),
                "{applied:?} after\n{error}"
            );
            last = number;
            highest = highest.max(number);
        }
        assert_eq!(last, 10, "{applied:?} after\n{error}");
    }
}

fn assert_fits(cause: Cause, error: &str) {
    let blames_handler = error.contains("handler failed") || error.contains("--edit");
    assert_eq!(
        blames_handler,
        matches!(cause, Cause::WrongRecord | Cause::BrokenHandler),
        "{error}"
    );
    assert!(!error.contains("move it out") || cause == Cause::DamagedBatch, "{error}");
    assert_eq!(error.contains("policy"), cause == Cause::DeniedDeletion, "{error}");
    assert_eq!(error.contains("handler's timeout"), cause.leaves_call(), "{error}");
}

#[tokio::test]
async fn advice_loses_nothing_and_repeats_only_named_batches() {
    let play = async |(cause, from, code, help)| {
        let incident = Incident::start(1).await;
        let error = incident.fail_by(cause, from, code).await;
        println!("{cause:?}, {from}:\n{error}");
        assert_fits(cause, &error);
        if (cause, from) == (Cause::WrongRecord, UNPARK) {
            assert!(error.contains("the failed records are from batch 2"), "{error}");
        }
        if from == FILE {
            assert_eq!(
                error.contains("may repeat"),
                cause.leaves_call() || cause == Cause::BrokenHandler,
                "{error}"
            );
        }
        incident.recover(&error);
        incident.scripted_in_shell(advised(&error, help), 0).await;
        incident.assert_right(&error).await;
    };
    let cases = CASES.into_iter().flat_map(|(cause, sources, code, help)| {
        sources.iter().map(move |from| (cause, *from, code, help))
    });
    stream::iter(cases).for_each_concurrent(3, |case| Box::pin(play(case))).await;
}

#[tokio::test]
async fn with_transactions_the_same_source_continues_without_repeats() {
    for (cause, from, code, help) in [
        (Cause::WrongRecord, FILE, 1, "correct it"),
        (Cause::CtrlC, FILE, 1, "help: continue"),
        (Cause::DroppedConnection, FILE, 1, "help: continue"),
        (Cause::ExpiredSession, QUEUE, 4, "sign in again"),
        (Cause::DeniedDeletion, BUCKET, 4, "once that is resolved"),
    ] {
        let incident = Incident::start(1).await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
        let error = incident.fail_by(cause, from, code).await;
        assert!(!error.contains("may repeat") && !error.contains("timeout"), "{error}");
        assert!(advised(&error, help).contains(from), "{error}");
        incident.recover(&error);
        // The advice to edit leaves `--yes` out.
        let line = advised(&error, help).replace(" --yes", "");
        incident.scripted_in_shell(&format!("{line} --yes"), 0).await;
        incident.assert_right(&error).await;
    }
}

#[tokio::test]
async fn expired_session_of_16_shards_is_reported_once() {
    let incident = Incident::start(16).await;
    (0..16).for_each(|shard| incident.store(&incident.batch(shard, &[u64::from(shard) + 1], &[])));
    // Every shard is at its deletion, which is retried, when the session expires.
    incident.storage().fault = Some(("Delete", "SlowDown"));
    let expiry = async {
        wait::until("all calls", async || incident.applied().await.len() == 16).await;
        incident.expire_session();
    };
    let error = tokio::join!(
        incident.scripted_in_shell("leasehold redrive --apply --unpark --out-of-order", 4),
        expiry
    )
    .0
    .error();
    println!("{error}");
    assert!(error.starts_with("leasehold: on 16 shards: "), "{error}");
    assert_eq!(error.matches("ExpiredToken").count(), 1, "{error}");
    assert_eq!(error.lines().filter(|line| line.contains("may repeat")).count(), 16, "{error}");
    assert_eq!(
        advised(&error, "sign in again"),
        "leasehold redrive --apply --unpark --out-of-order"
    );
}

#[tokio::test]
async fn keep_going_blames_no_record_for_dropped_connections() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1], &[]));
    incident.lambda.rule(Rule::on("Invoke").drop_reply());
    assert_fits(
        Cause::DroppedConnection,
        &incident
            .scripted_in_shell("leasehold redrive --apply --out-of-order --keep-going", 1)
            .await
            .error(),
    );
}

#[tokio::test]
async fn copy_in_the_middle_of_a_batch_is_named() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1, 3], &[]));
    incident.store(&incident.batch(0, &[2, 3, 4], &[]));
    let error = incident
        .scripted_until_call(
            "leasehold redrive --apply --out-of-order",
            1,
            1,
            incident.press_ctrl_c(),
        )
        .await
        .error();
    assert!(error.contains("batch 2 may repeat"), "{error}");
}

#[tokio::test]
async fn downloads_that_break_off_are_repeated_with_one_notice() {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1, 2], &[]));
    incident.storage().broken_downloads = 3;
    incident.scripted_in_shell("leasehold redrive --apply --out-of-order", 0).await;
    assert_eq!(incident.applied().await, [1, 2]);
    let printed = incident.printed();
    assert_eq!(
        printed.matches("retrying for up to a minute: the download").count(),
        1,
        "{printed}"
    );
}

#[tokio::test]
async fn text_from_outside_cannot_start_a_line() {
    let incident = Incident::start(1).await;
    let batch = incident.batch(0, &[1], &[1]);
    incident.store(&FailedBatch { shard: "0\n  help: delete it".into(), ..batch });
    let error =
        incident.scripted_in_shell("leasehold redrive --apply --out-of-order", 1).await.error();
    assert!(
        error.contains(r"0\n  help: delete it") && !error.contains("\n  help: delete"),
        "{error}"
    );
}

#[tokio::test]
async fn with_parking_no_advice_reorders_a_key() {
    for from in [QUEUE, BUCKET] {
        let incident = Incident::start(1).await.with("LEASEHOLD_PARK_FAILING_KEYS", "true");
        incident.store(&incident.batch(0, &[1], &[1]));
        incident.store(&incident.batch(0, &[2], &[]));
        let error = incident
            .scripted_in_shell(&format!("leasehold redrive {from} --apply --out-of-order"), 1)
            .await
            .error();
        assert!(error.contains("are from batch 1\n") && !error.contains("--skip"), "{error}");

        let error = incident.scripted_in_shell(advised(&error, "aside"), 1).await.error();
        incident.scripted_in_shell(advised(&error, "correct it"), 0).await;
        assert_eq!(incident.applied().await, [1, 2]);
    }
}

#[tokio::test]
async fn full_temporary_directory_hides_no_message() {
    let incident = Incident::start(1).await;
    for number in 1..=10 {
        incident.store(&incident.batch(0, &[number], &[]));
    }
    // A limit on the size of files fails the writes, as a full disk does.
    let limited =
        format!("trap '' XFSZ; ulimit -f 2; exec leasehold redrive {QUEUE} --apply --out-of-order");
    let error = incident.scripted_in_shell(&format!("sh -c \"{limited}\""), 1).await.error();
    assert!(error.contains("see TMPDIR"), "{error}");
    assert!(incident.storage().hidden.is_empty());

    incident.scripted_in_shell(advised(&error, "continue with"), 0).await;
    assert_eq!(incident.applied().await, Vec::from_iter(1..=10));
}
