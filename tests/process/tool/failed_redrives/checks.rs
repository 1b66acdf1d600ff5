//! A dry run, an editor and a delivery make the same checks of the collected batches (§risks-need-consent).

use super::mappings::{EDITOR_OPENS, FUNCTION, failures_of};
use super::other_handler::failure_in;
use super::*;

const WOULD_REFUSE: &str = "--apply would be refused: ";
const WOULD_ASK: &str = "--apply would ask first: ";

/// What the stored batches have that a check objects to.
#[derive(Clone, Copy, Debug)]
enum Flaw {
    SeveralFunctions,
    OtherFunction,
    EarlierTable,
    OtherHandler,
    NoReceipt,
    TransactionsOff,
    Marks,
}

impl Flaw {
    async fn incident(self) -> Incident {
        let incident = match self {
            Self::SeveralFunctions => failures_of(&[Some("worker"), Some("billing")]).await,
            Self::OtherFunction => failures_of(&[Some("billing")]).await,
            Self::OtherHandler => failure_in(Some("worker")).await.without("LEASEHOLD_HANDLER"),
            Self::EarlierTable => {
                let incident = Incident::start(1).await.with("LEASEHOLD_PARK_FAILING_KEYS", "true");
                for (number, table) in [(1, "old"), (2, TABLE)] {
                    incident.store(&FailedBatch {
                        function: Some(format!("{FUNCTION}:worker").into()),
                        table: Some(table.into()),
                        ..incident.own_batch(0, &[number], &[])
                    });
                }
                incident
            }
            Self::NoReceipt => {
                let incident = Incident::start(1).await.with(TABLES, "lists");
                incident.store(&incident.own_batch(0, &[1], &[]));
                incident
            }
            Self::TransactionsOff => {
                let incident = Incident::start(1).await;
                incident.store_with_receipt(&[1], &[]).await;
                incident
            }
            Self::Marks => {
                let incident = Incident::start(1).await;
                incident.store(&incident.own_batch(0, &[1], &[]));
                incident.scripted(&format!("redrive {FILE} --apply --out-of-order"), 0).await;
                incident
            }
        };
        incident.editing_with("s/: 1$/: 10/")
    }

    /// The options with which a redrive meets the flaw.
    fn options(self) -> &'static str {
        match self {
            Self::SeveralFunctions | Self::OtherFunction => "--out-of-order --include-mapping",
            Self::OtherHandler => "--out-of-order --handler lambda:other",
            _ => "--out-of-order",
        }
    }

    /// How the reason for the refusal or the question begins.
    fn reason(self) -> &'static str {
        match self {
            Self::SeveralFunctions => "the mappings of 2 functions gave these batches up",
            Self::OtherFunction => "the mapping of arn:",
            Self::EarlierTable => "this handler also has batches of the lease table old",
            Self::OtherHandler => "this DELETES the batches from",
            Self::NoReceipt => "1 batch without a receipt",
            Self::TransactionsOff => "these batches were given up with transactions on",
            Self::Marks => "found 1 marked record in 1 batch",
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Refusal,
    Question,
}

/// A file keeps its batches, and may name any table, so the first three checks never object to one.
const CASES: [(Flaw, &str, Outcome); 10] = [
    (Flaw::SeveralFunctions, QUEUE, Outcome::Refusal),
    (Flaw::OtherFunction, QUEUE, Outcome::Question),
    (Flaw::EarlierTable, QUEUE, Outcome::Refusal),
    (Flaw::OtherHandler, QUEUE, Outcome::Refusal),
    (Flaw::NoReceipt, QUEUE, Outcome::Refusal),
    (Flaw::NoReceipt, FILE, Outcome::Question),
    (Flaw::TransactionsOff, QUEUE, Outcome::Refusal),
    (Flaw::TransactionsOff, FILE, Outcome::Refusal),
    (Flaw::Marks, QUEUE, Outcome::Refusal),
    (Flaw::Marks, FILE, Outcome::Refusal),
];

/// Runs a redrive with this `action` in each of the [`CASES`], on a terminal that answers no. The command must change
/// nothing, and must receive each message only once. `is_right` judges its output, given the reason.
async fn play_cases(action: &str, code: i32, is_right: impl Fn(&Finished, Outcome, &str) -> bool) {
    let mut wrong = Vec::new();
    for (flaw, from, outcome) in CASES {
        let incident = flaw.incident().await;
        let applied = incident.applied().await;
        let documents = incident.storage().documents.clone();
        let rows = incident.world.dynamo.rows(TABLE).await;

        let line = format!("redrive {from} {action} {}", flaw.options());
        let finished = incident.declining(&line, code).await;
        if !is_right(&finished, outcome, flaw.reason()) {
            wrong.push(format!("{flaw:?} in `{line}`:\n{finished}"));
        }

        assert_eq!(incident.applied().await, applied, "{flaw:?} in `{line}`");
        assert_eq!(incident.world.dynamo.rows(TABLE).await, rows, "{flaw:?} in `{line}`");
        let storage = incident.storage();
        assert!(storage.documents == documents && storage.hidden.is_empty(), "{flaw:?}");
        assert!(storage.received <= documents.len(), "{flaw:?} in `{line}`");
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn has_stopped(finished: &Finished, outcome: Outcome, reason: &str) -> bool {
    match outcome {
        Outcome::Refusal => finished.questions.is_empty() && finished.error().contains(reason),
        Outcome::Question => finished.questions.len() == 1 && finished.stderr.contains(reason),
    }
}

#[tokio::test]
async fn delivery_refuses_or_asks() {
    play_cases("--apply", 5, has_stopped).await;
}

#[tokio::test]
async fn edit_refuses_or_asks_before_the_editor_opens() {
    play_cases("--edit --apply", 5, |finished, outcome, reason| {
        has_stopped(finished, outcome, reason) && !finished.stderr.contains(EDITOR_OPENS)
    })
    .await;
}

#[tokio::test]
async fn dry_run_predicts_the_refusal_or_the_question() {
    play_cases("", 0, |finished, outcome, reason| {
        let prediction = if outcome == Outcome::Refusal { WOULD_REFUSE } else { WOULD_ASK };
        finished.questions.is_empty()
            && finished.stderr.contains(&format!("{prediction}{reason}"))
            && finished.stdout.contains("add --apply") == (outcome == Outcome::Question)
    })
    .await;
}

#[tokio::test]
async fn dry_run_predicts_nothing_if_an_option_passes_the_check() {
    for (flaw, options) in [
        (Flaw::OtherFunction, "--include-mapping --yes --out-of-order"),
        (Flaw::EarlierTable, "--yes --out-of-order"),
        (Flaw::EarlierTable, "--handler jsonl:moved"),
        (Flaw::OtherHandler, "--handler lambda:worker --out-of-order"),
        (Flaw::OtherHandler, "--handler jsonl:moved"),
        (Flaw::NoReceipt, "--yes --out-of-order"),
        (Flaw::NoReceipt, "--from skipped --yes --out-of-order"),
        (Flaw::NoReceipt, "--from skipped --handler jsonl:copy"),
        (Flaw::TransactionsOff, "--unconfirmed apply --out-of-order"),
        (Flaw::TransactionsOff, "--from skipped --handler jsonl:copy"),
        (Flaw::Marks, "--unconfirmed apply --out-of-order"),
        (Flaw::Marks, "--unconfirmed delete --out-of-order"),
        (Flaw::Marks, "--handler jsonl:moved"),
    ] {
        let incident = flaw.incident().await;
        let dry_run = incident.scripted(&format!("redrive {options}"), 0).await;
        assert!(!dry_run.stderr.contains("--apply would"), "{flaw:?}, {options}:\n{dry_run}");
        incident.scripted(&format!("redrive {options} --apply"), 0).await;
    }
}

#[tokio::test]
async fn dry_run_without_a_handler_does_not_judge_it() {
    let incident = Flaw::OtherHandler.incident().await;
    let dry_run = incident.scripted("redrive --out-of-order", 0).await;
    assert!(!dry_run.stderr.contains("--apply would"), "{dry_run}");
}

/// A replay repeats marked records without reading the marks, so only the lack of transactions stops it.
#[tokio::test]
async fn dry_run_of_a_replay_ignores_the_marks() {
    let incident = Flaw::TransactionsOff.incident().await;
    let marking = format!("redrive {FILE} --apply --out-of-order --unconfirmed apply");
    incident.scripted(&marking, 0).await;
    incident.scripted("pause", 0).await;

    let reason = Flaw::TransactionsOff.reason();
    let dry_run = incident.scripted("redrive --replay", 0).await;
    assert!(dry_run.stderr.contains(&format!("{WOULD_REFUSE}{reason}")), "{dry_run}");
    let refusal = incident.scripted("redrive --replay --apply", 5).await.error();
    assert!(refusal.contains(reason), "{refusal}");
}

#[tokio::test]
async fn dry_run_gives_the_deliverys_help_for_marks_and_keeps_its_json() {
    let incident = Flaw::Marks.incident().await;
    let line = format!("redrive {FILE} --out-of-order --json");
    let dry_run = incident.scripted(&line, 0).await;
    assert_eq!(dry_run.json()["batches"][0]["states"][0]["cause"], "marked");

    let refusal = incident.scripted(&format!("{line} --apply"), 5).await;
    let help = |finished: &Finished| {
        let lines = finished.stderr.lines().filter(|line| line.starts_with("  help: "));
        Vec::from_iter(lines.map(str::to_owned))
    };
    assert_eq!(help(&dry_run), help(&refusal));
    assert!(advised(&dry_run.stderr, "not sure").contains("--unconfirmed apply"), "{dry_run}");
}

#[tokio::test]
async fn dry_run_only_warns_if_it_cannot_read_the_marks() {
    for flaw in [Flaw::Marks, Flaw::TransactionsOff] {
        let incident = flaw.incident().await;
        let marks = Rule::any().containing(":receipt:");
        incident.world.dynamo_proxy.rule(marks.answer(Error::denied_dynamo("BatchGetItem")));

        let dry_run = incident.scripted("redrive --out-of-order", 0).await;
        let warning = "cannot see whether a redrive has marked these records";
        assert_eq!(dry_run.stderr.matches(warning).count(), 1, "{dry_run}");
        assert!(!dry_run.stderr.contains(WOULD_REFUSE), "{dry_run}");
        incident.scripted("redrive --out-of-order --apply", 4).await;
    }
}

#[tokio::test]
async fn question_is_not_asked_again_after_the_editor() {
    let of_mapping = Flaw::OtherFunction.incident().await.with(TABLES, "lists");
    // The edited file turns a mapping's batch into an ordinary one, which has no receipt.
    for (incident, options) in
        [(Flaw::NoReceipt.incident().await, ""), (of_mapping, "--include-mapping")]
    {
        let line = format!("redrive {FILE} --edit --apply --out-of-order {options}");
        let finished = incident.agreeing(&line, 0).await;
        assert_eq!(finished.questions, ["Redrive anyway?"], "{finished}");
        assert_eq!(finished.stderr.matches(Flaw::NoReceipt.reason()).count(), 1, "{finished}");
        assert_eq!(incident.applied().await, [10]);
    }
}

#[tokio::test]
async fn export_and_edit_without_apply_are_neither_refused_nor_asked() {
    for flaw in [Flaw::EarlierTable, Flaw::OtherHandler, Flaw::NoReceipt, Flaw::TransactionsOff] {
        let incident = flaw.incident().await;
        let export = incident.scripted("redrive --export exported", 0).await;
        assert!(!export.stderr.contains("--apply would"), "{export}");
        let edit = incident.scripted("redrive --from skipped --edit", 0).await;
        assert!(edit.stderr.contains("Saved the edits"), "{edit}");
    }
}
