//! Programs that exit with 0 without having handled their batch (§program-must-handle).

use super::*;

const ERROR_DOCUMENT: &str = r#"{"errorMessage": "no id", "errorType": "KeyError", "requestId": "1", "stackTrace": ["app.py"]}"#;

/// Two batches, and the program `app.py`, which only defines a function. A shell runs it, so that the test needs no Python.
async fn with_bare_handler() -> Incident {
    let incident = Incident::start(2).await;
    incident.store(&incident.batch(0, &[1, 2], &[]));
    incident.store(&incident.batch(1, &[3], &[]));
    std::fs::write(incident.path("app.py"), "handler() { cat; }\n").unwrap();
    incident
}

/// Redrives one batch to a program that reads it, and prints `output`. Returns the error.
async fn redrive_printing(incident: &Incident, output: &str, code: i32) -> String {
    incident.storage().documents.clear();
    incident.store(&incident.batch(0, &[1], &[]));
    std::fs::write(incident.path("output"), output).unwrap();
    let error = incident
        .scripted_in_shell(
            "leasehold redrive --apply --out-of-order --yes -- sh -c 'cat >/dev/null; cat output'",
            code,
        )
        .await
        .error();
    assert_eq!(incident.storage().documents.is_empty(), code == 0, "{output}\n{error}");
    error
}

#[tokio::test]
async fn program_that_reads_no_batch_is_rejected() {
    for tables in ["", "lists"] {
        let incident = with_bare_handler().await.with("LEASEHOLD_TRANSACTION_TABLES", tables);
        for from in [QUEUE, BUCKET, FILE] {
            for options in ["", "--keep-going", "--concurrency 2"] {
                let line = format!(
                    "leasehold redrive {from} --apply --out-of-order --yes {options} -- sh app.py"
                );
                let error = incident.scripted_in_shell(&line, 2).await.error();
                assert!(error.contains("use --runtime with"), "{error}");
                for misleading in ["interrupted", "may repeat", "continue with"] {
                    assert!(!incident.printed().contains(misleading), "{}", incident.printed());
                }
                assert_eq!(incident.storage().documents.len(), 2, "{line}");
                assert!(incident.storage().hidden.is_empty(), "{line}");
            }
        }
    }
}

#[tokio::test]
async fn program_that_reads_only_a_part_is_rejected() {
    // The second batch is larger than a pipe's buffer.
    for (records, part) in [(2, 100), (1_000, 65_536)] {
        let incident = Incident::start(1).await.with("LEASEHOLD_HANDLER", "count");
        let numbers = Vec::from_iter(1..=records);
        let documents = incident.batch(0, &numbers, &[]);
        incident
            .store_text(documents.documents(Fit::within(1 << 20)).next().unwrap().unwrap().json);
        let redrive = "leasehold redrive --apply --out-of-order --batch-size 1000";
        for options in [QUEUE, BUCKET, FILE, "--keep-going"] {
            let line = format!("{redrive} {options} -- dd bs={part} count=1");
            let error = incident.scripted_in_shell(&line, 2).await.error();
            assert!(error.contains("only a part of its batch, which may repeat"), "{error}");
            assert!(
                incident.storage().documents.len() == 1 && incident.storage().hidden.is_empty()
            );
        }

        incident.scripted_in_shell(&format!("{redrive} -- tee event"), 0).await;
        let event: Value = serde_json::from_str(&incident.read("event")).unwrap();
        assert_eq!(event["Records"].as_array().unwrap().len(), numbers.len());
    }
}

#[tokio::test]
async fn final_line_feed_may_stay_unread() {
    let incident = Incident::start(1).await.with("LEASEHOLD_HANDLER", "count");
    incident.store(&incident.batch(0, &[1], &[]));
    incident
        .scripted_in_shell(
            &format!("leasehold redrive {FILE} --apply --out-of-order -- tee event"),
            0,
        )
        .await;
    let length = incident.read("event").len();
    let incident = Incident::start(1).await.with("LEASEHOLD_HANDLER", "count");
    incident.store(&incident.batch(0, &[1], &[]));
    for (unread, code) in [(2, 2), (1, 0)] {
        let line = format!(
            "leasehold redrive --apply --out-of-order -- dd bs=1 count={}",
            length - unread
        );
        incident.scripted_in_shell(&line, code).await;
        assert_eq!(incident.storage().documents.is_empty(), code == 0);
    }
}

#[tokio::test]
async fn rejected_program_leaves_no_pause_of_unpark() {
    let incident = with_bare_handler().await;
    incident
        .scripted_in_shell(
            "leasehold redrive --apply --unpark --out-of-order --yes -- sh app.py",
            2,
        )
        .await;
    assert!(!incident.scripted("status", 0).await.stdout.contains("PAUSED"));

    incident.scripted_in_shell("leasehold redrive --apply --unpark --out-of-order", 0).await;
    assert_eq!(incident.applied().await.len(), 3);
}

#[tokio::test]
async fn rejection_names_the_file_that_has_the_edits() {
    let incident = with_bare_handler().await.editing_with("s/: 1$/: 10/");
    let error = incident
        .scripted_in_shell(
            &format!("leasehold redrive {FILE} --edit --apply --out-of-order -- sh app.py"),
            2,
        )
        .await
        .error();
    assert!(!error.contains("-- sh app.py"), "{error}");

    let from = advised(&error, "the corrected command");
    incident
        .scripted_in_shell(&format!("leasehold redrive {from} --apply --out-of-order"), 0)
        .await;
    assert!(incident.applied().await.contains(&10));
}

#[tokio::test]
async fn command_true_discards_the_records() {
    for program in ["true", "/usr/bin/true"] {
        let incident = with_bare_handler().await;
        incident
            .scripted_in_shell(
                &format!("leasehold redrive --apply --out-of-order --yes -- {program}"),
                0,
            )
            .await;
        assert!(incident.printed().contains("3 records applied"), "{}", incident.printed());
        assert!(incident.storage().documents.is_empty());
    }
}

#[tokio::test]
async fn printed_error_document_fails_the_batch() {
    let incident = Incident::start(1).await;
    for output in [
        ERROR_DOCUMENT,
        &format!("START RequestId: 1\n{{\"level\": \"INFO\"}}\n{ERROR_DOCUMENT}\n"),
        &format!("{ERROR_DOCUMENT}\nfinished\n"),
        "{\n  \"errorType\": \"TypeError\",\n  \"errorMessage\": \"cut \\ud83d\",\n  \"trace\": []\n}\n",
        r#"{"errorMessage": "Task timed out after 3.00 seconds"}"#,
        r#"{"errorType": "java.lang.NullPointerException", "stackTrace": []}"#,
    ] {
        let error = redrive_printing(&incident, output, 1).await;
        assert!(error.contains("printed Lambda's error document"), "{error}");
    }

    let incident = incident.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
    let error = redrive_printing(&incident, ERROR_DOCUMENT, 1).await;
    assert!(error.contains("printed Lambda's error document"), "{error}");
}

#[tokio::test]
async fn printed_record_or_log_line_is_no_error_document() {
    let incident = Incident::start(1).await;
    for output in [
        "",
        "{}",
        r#"{"requestId": "1"}"#,
        r#"{"order": 7, "errorMessage": "declined", "errorType": "Payment"}"#,
        r#"{"errorMessage": "retrying", "errorType": "Timeout", "level": "WARN"}"#,
        &format!("{ERROR_DOCUMENT}\n{{\"batchItemFailures\": []}}\n"),
    ] {
        redrive_printing(&incident, output, 0).await;
    }
}
