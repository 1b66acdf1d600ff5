//! Replies that report a failed record in a place where the reader does not look (§redrive-needs-handling).

use super::*;

const APPLY: &str = "leasehold redrive --apply --out-of-order";
const CAUSE: &str = "has batchItemFailures misspelled, nested or inside a string";

/// The records 1 and 2, whose sequence numbers are the same, and a handler that always gives this reply.
async fn replying(reply: Value) -> Incident {
    let incident = Incident::start(1).await;
    incident.store(&incident.batch(0, &[1, 2], &[]));
    incident.fail_calls(move |_| Some((0, Reply::ok(reply.clone()))));
    incident
}

#[tokio::test]
async fn misplaced_failure_keeps_the_batch() {
    let failures = json!([{ "itemIdentifier": "2" }]);
    let as_string = json!({ "batchItemFailures": failures }).to_string();
    for reply in [json!(as_string), json!({ "batchItemFailure": failures })] {
        let incident = replying(reply).await;
        let error = incident.scripted_in_shell(APPLY, 1).await.error();
        assert!(error.contains(CAUSE), "{error}");
        assert_eq!(incident.storage().documents.len(), 1);

        incident.end_faults();
        incident.scripted_in_shell(advised(&error, "if the handler is wrong"), 0).await;
        assert_eq!(incident.applied().await, [1, 2]);
    }
}

/// §failure-in-reply
#[tokio::test]
async fn server_error_or_error_document_keeps_the_batch() {
    for reply in [json!({ "statusCode": 500 }), json!({ "errorMessage": "down" })] {
        let incident = replying(reply).await;
        let error = incident.scripted_in_shell(APPLY, 1).await.error();
        assert_eq!(incident.storage().documents.len(), 1);

        incident.end_faults();
        incident.scripted_in_shell(advised(&error, "if the handler is wrong"), 0).await;
        assert_eq!(incident.applied().await, [1, 2]);
    }
}

/// §failure-in-reply
#[tokio::test]
async fn client_error_leaves_the_batch_in_its_queue() {
    let apply = format!("{APPLY} {QUEUE}");
    let incident = replying(json!({ "statusCode": 403 })).await;
    let error = incident.scripted_in_shell(&apply, 1).await.error();
    assert!(error.contains("a statusCode from 400 to 599"), "{error}");
    assert_eq!(incident.storage().documents.len(), 1);

    incident.end_faults();
    incident.scripted_in_shell(&apply, 0).await;
    assert_eq!(incident.applied().await, [1, 2]);
    assert!(incident.storage().documents.is_empty());
}

/// §calls-never-overlap
#[tokio::test]
async fn server_error_of_lambda_is_retried_only_after_a_known_timeout() {
    let failing_once = async || {
        let incident = Incident::start(1).await;
        incident.store(&incident.batch(0, &[1], &[]));
        let mut reply = Some(Reply::refused(500, "InternalFailure", "try again"));
        incident.fail_calls(move |_| reply.take().map(|reply| (0, reply)));
        incident
    };

    let incident = failing_once().await;
    let error = incident.scripted_in_shell(APPLY, 1).await.error();
    assert!(error.contains("first wait for the handler's timeout"), "{error}");
    assert!(incident.applied().await.is_empty());
    incident.scripted_in_shell(APPLY, 0).await;
    assert_eq!(incident.applied().await, [1]);

    let incident = failing_once().await.with("LEASEHOLD_TARGET_TIMEOUT_MS", "1000");
    let began = std::time::Instant::now();
    incident.scripted_in_shell(APPLY, 0).await;
    assert!(began.elapsed().as_secs() >= 11 && incident.printed().contains("may repeat"));
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn misplaced_failure_beside_writes_commits_nothing() {
    let reply = json!({ "TransactItems": [], "batchItemFailure": [{ "itemIdentifier": "2" }] });
    let incident = replying(reply).await.with("LEASEHOLD_TRANSACTION_TABLES", "lists");
    let error = incident.scripted_in_shell(&format!("{APPLY} --yes"), 1).await.error();
    assert!(error.contains("a transaction covers all records"), "{error}");
    assert_eq!(incident.storage().documents.len(), 1);
}

#[tokio::test]
async fn programs_misspelled_failure_keeps_the_batch() {
    let incident = replying(Value::Null).await;
    let script =
        r#"cat >/dev/null; echo working; echo '{"batchItemFailure": [{"itemIdentifier": "2"}]}'"#;
    std::fs::write(incident.path("handle"), script).unwrap();
    let error = incident.scripted_in_shell(&format!("{APPLY} --yes -- sh handle"), 1).await.error();
    assert!(error.contains(CAUSE), "{error}");
    assert_eq!(incident.storage().documents.len(), 1);
}

#[tokio::test]
async fn empty_list_succeeds_beside_a_sequence_number() {
    let as_string = json!({ "batchItemFailures": [], "lastIdentifier": "2" }).to_string();
    for reply in [json!(as_string), json!({ "batchItemFailure": [], "last": "2" })] {
        let incident = replying(reply).await;
        incident.scripted_in_shell(APPLY, 0).await;
        assert!(incident.storage().documents.is_empty());
    }
}

#[tokio::test]
async fn misplaced_failure_is_ignored_if_failures_are_not_reported() {
    let reply = json!({ "batchItemFailure": [{ "itemIdentifier": "2" }] });
    let incident = replying(reply).await.with("LEASEHOLD_REPORT_BATCH_ITEM_FAILURES", "false");
    incident.scripted_in_shell(APPLY, 0).await;
    assert!(incident.storage().documents.is_empty());
}

#[tokio::test]
async fn only_real_writes_need_transactions() {
    for (items, code) in [(json!([{ "Put": {} }]), 1), (json!([]), 0), (Value::Null, 0)] {
        let incident = replying(json!({ "TransactItems": items })).await;
        let error = incident.scripted_in_shell(APPLY, code).await.error();
        assert_eq!(error.contains("this command cannot commit"), code == 1, "{error}");
    }
}

/// §reply-not-dropped
#[tokio::test]
async fn state_fails_its_batch_only_with_windows() {
    let state = json!({ "state": { "count": 2 } });
    let printing =
        |reply: &Value| format!("{APPLY} -- sh -c 'cat >>calls; echo log; echo \"$0\"' '{reply}'");
    let function = format!("{APPLY} --handler lambda:other");
    let windowed = replying(state.clone()).await.with("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "60");
    for line in [printing(&state), function.clone()] {
        let error = windowed.scripted_in_shell(&line, 1).await.error();
        assert!(error.contains("returned a state, but a redrive has no window"), "{error}");
        assert_eq!(windowed.storage().documents.len(), 1);
    }

    // A handler that stores the records itself returns an empty state, or none.
    windowed
        .scripted_in_shell(
            &printing(&json!({ "state": {} })).replace(APPLY, &format!("{APPLY} {FILE}")),
            0,
        )
        .await;
    windowed.end_faults();
    windowed.scripted_in_shell(&function, 0).await;
    assert_eq!(windowed.applied().await, [1, 2]);

    for line in [printing(&state), function] {
        replying(state.clone())
            .await
            .with("LEASEHOLD_HANDLER", "count")
            .scripted_in_shell(&line, 0)
            .await;
    }
}
