//! Programs that exit with 0 without having handled their batch (§program-must-handle).

use super::*;

/// Adds each payload to the file `handled`.
const APP: &str = r#"
import base64

def handler(event, context):
    with open("handled", "ab") as file:
        file.writelines(base64.b64decode(record["kinesis"]["data"]) for record in event["Records"])
"#;

#[tokio::test]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn handler_without_runtime_stops_the_run_and_gets_its_records_later() {
    let (mut laptop, all) = Laptop::with_records(&["a", "b"]).await;
    let path = format!("{ROOT}/.venv/bin:/usr/bin:/bin");
    laptop.set(NO_RETRIES.into_iter().chain([("PATH", path.as_str())]));
    std::fs::write(laptop.path("app.py"), APP).unwrap();
    let start = |line: String| Running::start(laptop.tool(&line));

    let [_, error] = start(format!("{DRAIN} -- python3 app.py")).ends(2).await;
    assert_last_line(&error, "without reading its batch");
    assert_eq!(laptop.checkpoint().await, None);

    let advised = error.rsplit('`').nth(1).unwrap();
    start(format!("{DRAIN} --runtime -- {advised}")).ends(0).await;
    assert_eq!(laptop.read("handled"), "ab");
    assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
}

#[tokio::test]
async fn doubtful_success_stops_the_run_without_a_retry() {
    let (mut laptop, all) = Laptop::with_records(&["a"]).await;
    laptop.set(NO_RETRIES);
    let throws = r#"cat >/dev/null; echo '{"errorMessage": "down", "errorType": "OSError"}'"#;
    for (script, reports_failures, part) in [
        (":", "true", "without reading its batch"),
        ("dd bs=10 count=1 of=part", "true", "only a part of its batch, which may repeat"),
        (throws, "true", "printed Lambda's error document"),
        (throws, "false", "printed Lambda's error document"),
    ] {
        laptop.set([("LEASEHOLD_REPORT_BATCH_ITEM_FAILURES", reports_failures)]);
        let [out, error] = laptop.start(DRAIN, &format!("echo called; {script}")).ends(2).await;
        assert_last_line(&error, part);
        assert_eq!(out.matches("called").count(), 1, "{out}");
        processes::assert_unowned(&laptop.world).await;
    }

    // As the error advises for a document that is only data.
    laptop.start(DRAIN, &format!("tee event | {{ {throws}; }} >data")).ends(0).await;
    assert_eq!(sequences(&json_lines(&laptop.read("event"))[0]), all);
    assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
}

#[tokio::test]
async fn true_and_printed_records_or_logs_stop_nothing() {
    let document = r#"{"errorMessage": "down", "errorType": "OSError"}"#;
    let (laptop, _) = Laptop::with_records(&[document]).await;
    let printing = |line| format!("cat >/dev/null; echo '{line}'");
    for program in [
        &["true"][..],
        &["tail", "-n", "1"],
        &["head", "-n", "1"],
        &["sh", "-c", &printing(r#"{"order": 7, "errorMessage": "declined"}"#)],
        &["sh", "-c", &printing(r#"{"errorMessage": "retrying", "level": "WARN"}"#)],
    ] {
        let mut command = laptop.tool(&format!("{DRAIN} --in-memory --"));
        command.args(program);
        let [_, error] = Running::start(command).ends(0).await;
        assert_last_line(&error, "1 record handled");
        assert!(!error.contains("warning"), "{error}");
    }

    let tail = Running::start(laptop.tool("tail --since trim_horizon --no-follow --payload"));
    assert_eq!(tail.ends(0).await[0].trim_end(), document);
}
