//! Records that are redriven to another handler than their own (§redrive-own-records). The reader's is `worker`.

use super::mappings::{EDITOR_OPENS, FUNCTION, answer};
use super::*;

const WARNING: &str = "the second gets them TWICE";
const LOSS: &str = "NEVER gets them";

pub(super) async fn failure_in(function: Option<&str>) -> Incident {
    let incident = Incident::start(1).await;
    let function = function.map(|name| format!("{FUNCTION}:{name}").into());
    incident.store(&FailedBatch { function, ..incident.batch(0, &[1], &[]) });
    incident
}

#[tokio::test]
async fn warning_names_both_handlers() {
    let incident = failure_in(Some("billing:live")).await;
    incident.scripted_in_shell(&format!("leasehold redrive {QUEUE} --export exported"), 0).await;
    for options in [FILE, "--from exported", "--from exported --apply --out-of-order --yes"] {
        incident.scripted_in_shell(&format!("leasehold redrive {options}"), 0).await;
        let printed = incident.printed();
        let both = format!("failed in {FUNCTION}:billing:live, but would go to lambda:worker");
        assert!(printed.contains(&both) && printed.contains(WARNING), "{printed}");
    }
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn warning_comes_once_before_the_editor_opens() {
    let incident = failure_in(Some("billing")).await.editing_with("s/: 1$/: 10/");
    incident
        .scripted_in_shell(
            &format!("leasehold redrive {FILE} --edit --apply --out-of-order --yes"),
            0,
        )
        .await;
    let printed = incident.printed();
    let (before, after) = printed.split_once(EDITOR_OPENS).unwrap();
    assert!(before.contains(WARNING) && !after.contains(WARNING), "{printed}");
}

#[tokio::test]
async fn chosen_or_equal_handler_gives_no_warning() {
    for (function, options) in [
        (Some("worker:live"), "--from skipped --apply --out-of-order"),
        (None, "--from skipped --apply --out-of-order"),
        (Some("billing"), "--from skipped --apply --out-of-order --handler lambda:worker"),
        (Some("billing"), "--from skipped --apply --out-of-order -- cat"),
        (Some("billing"), "--from skipped --export copy"),
        (Some("billing"), "--apply --out-of-order"),
    ] {
        let incident = failure_in(function).await;
        incident.scripted_in_shell(&format!("leasehold redrive {options}"), 0).await;
        assert!(!incident.printed().contains(WARNING), "{options}: {}", incident.printed());
    }
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn terminal_asks_before_another_handler_gets_a_file() {
    let incident = failure_in(Some("billing")).await;
    let file = incident.path("skipped");
    let line = format!("leasehold redrive --from {} --apply --out-of-order", file.display());
    assert_eq!(answer(&incident, &line, "n\n", async {}).await, Some(5));
    assert_ne!(answer(&incident, &line, "\x03", async {}).await, Some(0));
    assert!(incident.applied().await.is_empty());

    assert_eq!(answer(&incident, &line, "y\n", async {}).await, Some(0));
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn only_copy_goes_to_another_handler_only_with_consent() {
    let play = async |from: &str| {
        let incident = failure_in(Some("worker")).await;
        for target in ["--handler lambda:other", "-- cat", "--runtime -- cat", "--edit -- cat"] {
            incident
                .scripted_in_shell(
                    &format!("leasehold redrive {from} --apply --out-of-order {target}"),
                    5,
                )
                .await;
            let printed = incident.printed();
            assert!(printed.contains(&format!("lambda:worker {LOSS}")), "{printed}");
            assert_eq!(incident.storage().documents.len(), 1);
            assert_eq!(incident.storage().received, 0);
        }

        // As the warning advises for a trial.
        incident.scripted_in_shell(&format!("leasehold redrive {from} --export copy"), 0).await;
        incident
            .scripted_in_shell(
                "leasehold redrive --from copy --apply --out-of-order -- tee trial",
                0,
            )
            .await;
        assert_eq!(incident.read("trial").lines().count(), 1);
        incident
            .scripted_in_shell(&format!("leasehold redrive {from} --apply --out-of-order"), 0)
            .await;
        assert_eq!(incident.applied().await, [1]);

        incident.store(&incident.batch(0, &[2], &[]));
        incident
            .scripted_in_shell(
                &format!("leasehold redrive {from} --apply --out-of-order --yes -- cat"),
                0,
            )
            .await;
        assert!(incident.printed().contains(LOSS) && incident.storage().documents.is_empty());
    };
    tokio::join!(play(QUEUE), play(BUCKET));
}

#[tokio::test]
async fn batches_name_the_handler_if_no_setting_does() {
    let mut incident = failure_in(Some("worker")).await;
    incident.unset("LEASEHOLD_HANDLER");
    for target in ["--handler lambda:other", "-- cat"] {
        let error = incident
            .scripted_in_shell(
                &format!("leasehold redrive {QUEUE} --apply --out-of-order {target}"),
                5,
            )
            .await
            .error();
        assert!(error.contains(&format!("function:worker {LOSS}")), "{error}");
        assert!(incident.storage().documents.len() == 1 && incident.storage().hidden.is_empty());
    }
    incident
        .scripted_in_shell("leasehold redrive --apply --out-of-order --handler lambda:worker", 0)
        .await;
    assert_eq!(incident.applied().await, [1]);
}

#[tokio::test]
async fn batches_name_the_handler_of_a_reader_that_is_configured_in_code() {
    let incident = failure_in(Some("worker")).await;
    let configuration =
        json!({ "FunctionArn": format!("{FUNCTION}:reader"), "Environment": { "Variables": {} } });
    let answer = move || std::future::ready(axum::Json(configuration.clone()));
    let lambda = serve(axum::Router::new().fallback(answer)).await;
    let incident = incident.with("AWS_ENDPOINT_URL_LAMBDA", &lambda);
    let rows = format!("--stream {STREAM} --table {TABLE}");
    let line =
        format!("leasehold --function reader redrive {rows} {QUEUE} --apply --out-of-order -- cat");
    assert!(incident.scripted_in_shell(&line, 5).await.error().contains(LOSS));
    assert!(incident.storage().documents.len() == 1 && incident.storage().hidden.is_empty());
}

#[tokio::test]
async fn own_function_a_file_and_a_reader_without_one_ask_nothing() {
    let own_arn = "--handler lambda:arn:aws:lambda:us-east-1:000000000000:function:worker:7";
    for (variable, value, target) in [
        ("HANDLER", "lambda:worker:live", "--handler lambda:worker:fixed"),
        ("HANDLER", "lambda:worker", own_arn),
        ("HANDLER", "lambda:worker", "--handler jsonl:moved"),
        ("HANDLER", "count", "-- cat"),
        ("HANDLER", "count", "--handler lambda:other"),
        ("TUMBLING_WINDOW_IN_SECONDS", "60", "--handler lambda:other"),
    ] {
        let incident =
            failure_in(Some("worker")).await.with(&format!("LEASEHOLD_{variable}"), value);
        incident
            .scripted_in_shell(&format!("leasehold redrive --apply --out-of-order {target}"), 0)
            .await;
        assert!(!incident.printed().contains(LOSS), "{target}: {}", incident.printed());
        assert!(incident.storage().documents.is_empty(), "{target}");
    }
}
