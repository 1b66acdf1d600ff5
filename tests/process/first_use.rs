//! The real binary's output for a user who tries it out or misconfigures it.

use leasehold_testkit::World;
use leasehold_testkit::child;
use leasehold_testkit::function::Function;
use leasehold_testkit::producer::{Amount, Producer};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::output_blocking;
use serde_json::{Value, json};

use crate::processes::{BINARY, STREAM, TABLE, secs, world};

async fn counting(world: &World, settings: &[(&str, &str)]) -> Function {
    let function = world.function(BINARY, STREAM, TABLE).env("LEASEHOLD_HANDLER", "count");
    function.env("LEASEHOLD_START_AT", "trim_horizon").envs(settings.iter().copied()).spawn().await
}

/// Waits until the log contains `last`, and returns its lines.
async fn log(function: &Function, last: &str) -> Vec<Value> {
    assert!(function.printed(last).await);
    function.stderr().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
fn binary_explains_itself_when_started_from_a_shell() {
    let run = |arguments: &[&str]| {
        let mut command = child::command(BINARY);
        command.args(arguments);
        let output = output_blocking(command);
        let [out, err] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        (output.status.code(), out, err)
    };
    let (code, out, _) = run(&["--help"]);
    assert!(code == Some(0) && out.contains("LEASEHOLD_STREAMS"), "{out}");
    assert!(out.contains("\"Test it locally\" in leasehold's README.md"), "{out}");
    let version = format!("shard-processor {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(run(&["--version"]), (Some(0), version, String::new()));
    let (code, _, err) = run(&[]);
    assert!(err.starts_with("shard-processor: this is a Lambda function: deploy it"), "{err}");
    assert!(err.contains("the settings that its README gives"), "{err}");
    assert_eq!((code, err.lines().count()), (Some(1), 1));
}

/// §caught-up, §run-summary
#[tokio::test]
async fn short_run_catches_up_with_a_producer_and_logs_its_summary() {
    let world = world(2).await;
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    producer.put(100).await;
    let function = counting(&world, &[("RUST_LOG", "debug")]).await;
    let mut event: Value =
        serde_json::from_str(include_str!("../../events/short-run.json")).unwrap();
    // A busy machine may need longer than the event allows.
    event["run_ms"] = Value::Null;
    let summary = tokio::select! {
        summary = function.invoke(Invocation::new(event)) => summary.unwrap(),
        _ = producer.put_at_rate(200, Amount::For(secs(180))) => panic!("the run does not end"),
    };
    println!("{} after {} ms", summary["reason"], summary["duration_ms"]);
    assert_eq!(summary["reason"], "caught_up");
    let log = log(&function, "the run is over").await;
    assert!(log.iter().any(|line| line["summary"] == summary), "an object: {log:?}");
    let debug: Vec<_> = log.iter().filter(|line| line["level"] == "DEBUG").collect();
    for message in ["listed", "scanned all rows", "read a page"] {
        assert!(debug.iter().any(|line| line["message"] == message), "{message}");
    }
    for line in debug {
        assert!(line["target"].as_str().unwrap().starts_with("leasehold"), "{line}");
    }
}

/// §every-run-is-counted
#[tokio::test]
async fn invocation_failing_before_its_run_is_counted_once() {
    let world = world(1).await;
    let arn = "a/b, arn:aws:kinesis:eu-west-1:123456789012:stream/clicks,orders,orders";
    for (setting, event, streams) in [
        (("LEASEHOLD_POLL_MS", "1"), json!({}), &[STREAM][..]),
        (("LEASEHOLD_STREAMS", arn), json!({}), &["clicks", STREAM]),
        (("LEASEHOLD_STREAMS", ""), json!({}), &["-"]),
        (("AWS_REGION", ""), json!({}), &[STREAM]),
        (("LEASEHOLD_TABLE", "no-table"), json!({}), &[STREAM]),
        (("RUST_LOG", "error"), json!({"run_ms": "soon"}), &[STREAM]),
        (("RUST_LOG", "error"), json!({"streams": ["others"]}), &[STREAM]),
    ] {
        let function = counting(&world, &[setting, ("LEASEHOLD_NAMESPACE", "live")]).await;
        function.invoke(Invocation::new(event)).await.unwrap_err();
        let log = log(&function, "the invocation failed").await;
        let fields = ["Stream", "Namespace", "FailedRuns", "SuccessfulRuns"];
        let metrics = log.iter().filter(|line| line["_aws"].is_object());
        let found: Vec<_> = metrics.map(|line| json!(fields.map(|name| &line[name]))).collect();
        let expected: Vec<_> = streams.iter().map(|stream| json!([stream, "live", 1, 0])).collect();
        assert_eq!(found, expected, "{setting:?}");
    }
}

/// A replay with a mistyped namespace must not raise the live reader's alarm.
#[tokio::test]
async fn an_invalid_namespace_is_not_counted_as_none() {
    let world = world(1).await;
    for (namespace, expected) in [("replay/1", "replay/1"), ("März", "M?rz"), ("", "-")] {
        let function = counting(&world, &[("LEASEHOLD_NAMESPACE", namespace)]).await;
        function.invoke(Invocation::new(json!({}))).await.unwrap_err();
        let log = log(&function, "the invocation failed").await;
        assert_eq!(log.iter().find(|line| line["FailedRuns"] == 1).unwrap()["Namespace"], expected);
    }
}
