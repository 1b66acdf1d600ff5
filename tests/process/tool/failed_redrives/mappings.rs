//! A queue that the event source mappings of several functions share (§redrive-own-records).

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

pub(super) const FUNCTION: &str = "arn:aws:lambda:us-east-1:123456789012:function";
const DRY_RUN: &str = "redrive --include-mapping";
const APPLY: &str = "leasehold redrive --include-mapping --apply --out-of-order --yes";
const EDIT: &str = "leasehold redrive --include-mapping --edit --apply --out-of-order --yes";
pub(super) const EDITOR_OPENS: &str = "Waiting for the editor";
const WARNING: &str = "DELIVERS them";

/// Each function's mapping has given up one record, whose number is its batch's id. The handler is `worker`.
pub(super) async fn failures_of(functions: &[Option<&str>]) -> Incident {
    let incident =
        Incident::start(1).await.with("LEASEHOLD_ON_FAILURE", QUEUE.trim_start_matches("--from "));
    for (number, function) in (1..).zip(functions) {
        give_up(&incident, number, *function).await;
    }
    incident
}

async fn give_up(incident: &Incident, number: u64, function: Option<&str>) {
    let sequence = crate::processes::put(&incident.world, number.to_string().as_bytes()).await;
    let mut message = json!({
        "requestContext": { "requestId": "1", "condition": "RetryAttemptsExhausted" },
        "KinesisBatchInfo": {
            "shardId": SHARD, "startSequenceNumber": sequence, "endSequenceNumber": sequence, "batchSize": 1,
            "streamArn": incident.world.kinesis.arn(STREAM),
        },
    });
    if let Some(function) = function {
        message["requestContext"]["functionArn"] = json!(format!("{FUNCTION}:{function}"));
    }
    incident.store_text(message.to_string());
}

#[tokio::test]
async fn advised_skips_leave_the_other_functions_batches() {
    let incident = failures_of(&[
        Some("worker:live"),
        Some("billing"),
        Some("worker:$LATEST"),
        Some("billing:7"),
        None,
    ])
    .await;
    let Finished { stdout: plan, stderr: warning, .. } = incident.scripted(DRY_RUN, 0).await;
    println!("{plan}{warning}");
    assert!(plan.lines().nth(2).unwrap().ends_with(&format!("{FUNCTION}:billing")), "{plan}");
    assert!(warning.contains("--apply would be refused") && !plan.contains("--apply"), "{warning}");
    let report: Value =
        serde_json::from_str(&incident.scripted(&format!("{DRY_RUN} --json"), 0).await.stdout)
            .unwrap();
    assert_eq!(report["batches"][3]["function"], format!("{FUNCTION}:billing:7"));

    let refusal = incident.scripted_in_shell(APPLY, 5).await.error();
    assert!(incident.applied().await.is_empty() && incident.storage().hidden.is_empty());
    let skips = |function: &str| {
        let help = refusal.lines().find(|line| line.contains(function)).unwrap();
        &help[help.find("--skip").unwrap()..]
    };
    assert_eq!(skips("worker"), "--skip 1 --skip 3");

    incident.scripted_in_shell(&format!("{APPLY} {}", skips("billing")), 0).await;
    assert!(!incident.printed().contains(WARNING), "{}", incident.printed());
    assert_eq!(incident.applied().await, [1, 3, 5]);
    assert_eq!(Vec::from_iter(incident.storage().documents.keys().copied()), [2, 4]);
}

#[tokio::test]
async fn messages_that_are_left_alone_may_be_another_functions() {
    let incident = failures_of(&[Some("billing")]).await;
    let warning = incident.scripted("redrive --apply --out-of-order", 0).await.stderr;
    let advice = "may be another function's, which a dry run with --include-mapping names";
    assert!(warning.contains(advice), "{warning}");
    assert!(incident.scripted(DRY_RUN, 0).await.stdout.contains("function:billing"));
    assert_eq!(incident.storage().documents.len(), 1);
}

#[tokio::test]
async fn advice_for_a_renamed_handler_keeps_the_order() {
    let incident = failures_of(&[Some("old-worker"), Some("worker")]).await;
    let sequence = crate::processes::put(&incident.world, b"3").await.parse().unwrap();
    let own = incident.batch(0, &[3], &[]);
    let records = [Record { sequence, ..own.records[0].clone() }].into();
    incident.store(&FailedBatch { records, ..own });
    let refusal = incident.scripted_in_shell(APPLY, 5).await.error();
    let advice =
        "until the last name, also --skip the batches for which a dry run shows no FUNCTION";
    assert!(refusal.contains(advice), "{refusal}");

    let plan = incident.scripted(DRY_RUN, 0).await.stdout;
    let unnamed = plan.lines().find_map(|row| row.strip_suffix(" -")?.split_whitespace().last());
    incident
        .scripted_in_shell(&format!("{APPLY} --skip 2 --skip {}", unnamed.expect(&plan)), 0)
        .await;
    incident.scripted_in_shell(APPLY, 0).await;
    assert_eq!(incident.applied().await, [1, 2, 3]);
}

#[tokio::test]
async fn advised_repair_of_parked_keys_takes_no_skipped_batch() {
    let incident = failures_of(&[Some("worker"), Some("billing")]).await;
    let parked = [("parked".to_owned(), AttributeValue::Ss(vec!["key".into()]))];
    incident.world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), parked.into()).await;
    incident.scripted_in_shell(&format!("{APPLY} --skip 2"), 0).await;

    let printed = incident.printed();
    let repair = printed.split('`').find(|part| part.starts_with("leasehold redrive"));
    incident.scripted_in_shell(repair.expect(&printed), 0).await;
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn refusal_of_unpark_advises_no_skip() {
    let incident = failures_of(&[Some("worker"), Some("billing")])
        .await
        .with("LEASEHOLD_ON_FAILURE", "arn:aws:s3:::failed");
    let refusal = incident.scripted_in_shell(&format!("{APPLY} --unpark"), 5).await.error();
    assert!(
        refusal.contains("billing") && refusal.contains("leave --include-mapping out"),
        "{refusal}"
    );
    incident.scripted_in_shell("leasehold redrive --apply --unpark --out-of-order", 0).await;
    assert_eq!(incident.storage().documents.len(), 2);
}

#[tokio::test]
async fn script_needs_yes_and_is_warned_of_another_function() {
    let incident = failures_of(&[]).await;
    for (function, handler, warns) in [
        (Some("billing"), "", true),
        (Some("worker"), "-- cat", true),
        (Some("worker"), "--handler jsonl:moved", true),
        (Some("worker"), "--handler lambda:999999999999:function:worker", true),
        (Some("worker:3"), "--handler lambda:worker:live", false),
        (None, "-- cat", false),
        (Some("billing"), FILE, false),
    ] {
        give_up(&incident, 1, function).await;
        let before = incident.applied().await;
        incident
            .scripted_in_shell(&format!("leasehold {DRY_RUN} --apply --out-of-order {handler}"), 5)
            .await;
        assert_eq!(incident.applied().await, before);
        assert!(incident.storage().documents.len() == 1 && incident.storage().hidden.is_empty());

        incident.scripted_in_shell(&format!("{APPLY} {handler}"), 0).await;
        assert_eq!(incident.printed().contains(WARNING), warns, "{}", incident.printed());
        assert_eq!(incident.storage().documents.is_empty(), handler != FILE);
    }
}

#[tokio::test]
async fn terminal_is_asked_once() {
    for (function, options) in
        [("billing", ""), ("worker", ""), ("billing", "-- cat"), ("worker", "--from FILE")]
    {
        let incident = failures_of(&[Some(function)]).await;
        let file = incident.path("skipped").display().to_string();
        let line = format!("{DRY_RUN} --apply --out-of-order {}", options.replace("FILE", &file));
        let declined = incident.declining(&line, 5).await;
        assert_eq!(declined.questions.len(), 1, "{declined:?}");
        assert!(declined.stderr.contains("UNFILTERED"), "{declined:?}");
        assert!(incident.applied().await.is_empty() && incident.storage().hidden.is_empty());

        let agreed = incident.agreeing(&line, 0).await;
        assert_eq!(agreed.questions, ["Redrive anyway?"], "{line}");
        assert!(agreed.stderr.contains("1 record applied"), "{agreed:?}");
    }
}

#[tokio::test]
async fn files_and_exports_only_name_the_functions() {
    let incident = failures_of(&[Some("worker"), Some("billing")]).await.editing_with("s/2$/20/");
    for options in
        ["--export copy", "--from skipped --edit", "--from skipped --apply --out-of-order --yes"]
    {
        incident.scripted_in_shell(&format!("leasehold {DRY_RUN} {options}"), 0).await;
        let printed = incident.printed();
        for function in ["worker", "billing"] {
            assert!(
                printed.contains(&format!("{FUNCTION}:{function} gave up 1 batch")),
                "{printed}"
            );
        }
    }
}

#[tokio::test]
async fn several_functions_are_refused_before_the_editor_opens() {
    let incident =
        failures_of(&[Some("worker"), Some("billing")]).await.editing_with("s/: 1$/: 10/");
    let refusal = incident.scripted_in_shell(EDIT, 5).await.error();
    assert!(refusal.contains("with --skip 2"), "{refusal}");
    assert!(!incident.printed().contains(EDITOR_OPENS) && incident.storage().hidden.is_empty());

    incident.scripted_in_shell(&format!("{EDIT} --skip 2"), 0).await;
    assert_eq!(incident.applied().await, [10]);
    assert_eq!(Vec::from_iter(incident.storage().documents.keys().copied()), [2]);
}

#[tokio::test]
async fn script_is_warned_once_before_the_editor_opens() {
    let incident = failures_of(&[Some("old-worker")]).await.editing_with("s/: 1$/: 10/");
    incident.scripted_in_shell(&EDIT.replace(" --yes", ""), 5).await;
    assert!(!incident.printed().contains(EDITOR_OPENS), "{}", incident.printed());
    incident.scripted_in_shell(EDIT, 0).await;
    let printed = incident.printed();
    let (before, after) = printed.split_once(EDITOR_OPENS).unwrap();
    assert!(before.contains(WARNING) && !after.contains(WARNING), "{printed}");
    assert_eq!(incident.applied().await, [10]);
}

#[tokio::test]
async fn batch_that_arrives_during_the_edit_is_refused() {
    let editor =
        "while [ ! -e go ] && kill -0 $PPID; do sleep 0.05; done; sed -i.old -e 's/: 1$/: 10/'";
    for first in [Some("worker"), None] {
        let incident = failures_of(&[first]).await.with("VISUAL", editor);
        let arrival = async {
            wait::until("the editor", async || incident.printed().contains(EDITOR_OPENS)).await;
            give_up(&incident, 2, Some("billing")).await;
            std::fs::write(incident.path("go"), "").unwrap();
        };
        let refusal = tokio::join!(incident.scripted_in_shell(EDIT, 5), arrival).0.error();
        assert!(refusal.contains("billing") && incident.applied().await.is_empty(), "{refusal}");
        assert_eq!(incident.storage().documents.len(), 2);
        let (_, kept) = refusal.split_once("your text is kept in ").expect(&refusal);
        assert!(incident.read(kept.split('"').nth(1).unwrap()).contains(": 10"));
    }
}

/// Runs a `line` on a terminal without its `--yes`, types `keys` at the question after `meanwhile`, and returns the exit code.
pub(super) async fn answer(
    incident: &Incident,
    line: &str,
    keys: &str,
    meanwhile: impl Future<Output = ()>,
) -> Option<i32> {
    let mut command =
        child::async_command(concat!(env!("CARGO_MANIFEST_DIR"), "/.venv/bin/python"));
    command
        .envs(incident.tool.0.clone())
        .args(["-c", crate::command_line::ON_TERMINAL])
        .args(line.split(' ').filter(|word| *word != "--yes"));
    let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut screen = process.stdout.take().unwrap();
    let mut shown = Vec::new();
    while !String::from_utf8_lossy(&shown).contains("Redrive anyway?") {
        let read = within("the question", screen.read_buf(&mut shown)).await.unwrap();
        assert!(read > 0, "{}", String::from_utf8_lossy(&shown));
    }
    assert!(incident.storage().hidden.is_empty(), "the open question hides messages");
    assert!(!String::from_utf8_lossy(&shown).contains(EDITOR_OPENS));

    meanwhile.await;
    process.stdin.as_mut().unwrap().write_all(keys.as_bytes()).await.unwrap();
    within("the output's end", screen.read_to_end(&mut shown)).await.unwrap();
    within("the command's end", process.wait()).await.unwrap().code()
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn terminal_must_confirm_the_function_that_is_delivered() {
    let incident = failures_of(&[Some("billing")]).await;
    assert_eq!(answer(&incident, APPLY, "n\n", async {}).await, Some(5));
    assert_eq!(answer(&incident, APPLY, "\x03", async {}).await, Some(130));
    let replace_the_batch = async {
        incident.storage().documents.clear();
        give_up(&incident, 2, Some("old-worker")).await;
    };
    assert_eq!(answer(&incident, APPLY, "y\n", replace_the_batch).await, Some(5));
    assert!(incident.applied().await.is_empty());

    assert_eq!(answer(&incident, APPLY, "y\n", async {}).await, Some(0));
    assert_eq!(incident.applied().await, [2]);
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn terminal_confirms_before_the_editor_without_a_further_receive() {
    let incident = failures_of(&[Some("old-worker")]).await.editing_with("s/: 1$/: 10/");
    assert_eq!(answer(&incident, EDIT, "n\n", async {}).await, Some(5));
    assert_eq!(answer(&incident, EDIT, "\x03", async {}).await, Some(130));

    incident.storage().received = 0;
    assert_eq!(answer(&incident, EDIT, "y\n", async {}).await, Some(0));
    assert_eq!(incident.applied().await, [10]);
    assert_eq!(incident.storage().received, 2, "for the editor, and for the delivery");
}
