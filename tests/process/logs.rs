//! The real binary's log, which never contains record payloads or a target's replies
//! (§no-payload-in-the-log).

use crate::processes::{BINARY, STREAM, TABLE, final_output};
use aws_sdk_kinesis::primitives::Blob;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold_testkit::function::Function;
use leasehold_testkit::proxy::Rule;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};

const DATA: &str = "data: only the handler may read this";
const ANSWER: &str = "answer: only the handler may read this";

/// Even the SDK's trace level must not log request or reply bodies.
#[tokio::test(flavor = "multi_thread")]
async fn no_log_level_reveals_a_payload() {
    let levels = [
        ("RUST_LOG", "trace"),
        ("AWS_LAMBDA_LOG_LEVEL", "TRACE"),
        ("RUST_LOG", "aws_smithy_runtime=trace,hyper_util=trace,aws_sigv4=trace,leasehold=trace"),
    ];
    for (name, level) in levels {
        let world = crate::processes::world(1).await;
        let client = world.kinesis.client();
        let put = client.put_record().stream_name(STREAM).partition_key("key");
        put.data(Blob::new(DATA)).send().await.expect("it is put");
        // Only an unusual record is decoded by the SDK, which would log it.
        world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(|page| {
            if let Some(time) = page.pointer_mut("/Records/0/ApproximateArrivalTimestamp") {
                *time = Value::Null;
            }
        }));
        let target = Target::start(|event: Value| {
            assert!(event.to_string().contains(&STANDARD.encode(DATA)), "it gets the record");
            Reply::ok(json!({ "batchItemFailures": [], "note": ANSWER }))
        })
        .await;
        let function = world
            .function(BINARY, STREAM, TABLE)
            .env("LEASEHOLD_HANDLER", "lambda:existing")
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
            .env("AWS_ENDPOINT_URL_LAMBDA", target.url())
            .env(name, level)
            .spawn()
            .await;
        let run = function.invoke(Invocation::default()).await;
        assert_eq!(run.expect("a run")["records"], json!(1), "{name}={level}");
        assert!(target.calls() > 0);
        let log = final_output(&function).await;
        assert!(log.lines().count() > 3, "the function logs: {log}");
        for payload in [DATA, ANSWER] {
            for text in
                [payload.to_owned(), STANDARD.encode(payload), format!("{:?}", payload.as_bytes())]
            {
                assert!(!log.contains(&text), "{name}={level}: {text}");
            }
        }
        for line in log.lines() {
            assert!(line.len() <= 64 * 1024, "{name}={level}: {} bytes", line.len());
        }
    }
}

/// `RUST_LOG` has no such level, and would treat it as a module name.
#[tokio::test]
async fn fatal_log_level_still_logs_errors() {
    let function = Function::builder(BINARY).envs(leasehold_testkit::client::env());
    let function = function.env("AWS_LAMBDA_LOG_LEVEL", "FATAL").spawn().await;
    function.invoke(Invocation::default()).await.unwrap_err();
    assert!(
        final_output(&function).await.contains("LEASEHOLD_STREAMS is missing"),
        "{}",
        function.output()
    );
}

/// The function's log after two runs with these settings.
async fn log_of_two_runs(settings: &[(&str, &str)]) -> Vec<Value> {
    let world = crate::processes::world(1).await;
    let function = world
        .function(BINARY, STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "count")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    let function = function.envs(settings.iter().copied()).spawn().await;
    for _ in 0..2 {
        function.invoke(Invocation::default()).await.expect("a run");
    }
    final_output(&function).await;
    function.stderr().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[tokio::test]
async fn each_run_logs_the_version() {
    let log = log_of_two_runs(&[]).await;
    let ends = log.iter().filter(|line| line["event"] == "run_ended");
    let versions: Vec<_> = ends.map(|line| line["version"].as_str()).collect();
    assert_eq!(versions, [Some(env!("CARGO_PKG_VERSION")); 2], "{log:?}");
}

#[tokio::test]
async fn lean_monitoring_logs_alarm_values_but_publishes_no_metrics() {
    let log = log_of_two_runs(&[("LEASEHOLD_MONITORING", "lean")]).await;
    assert_eq!(log.iter().filter(|line| line["SuccessfulRuns"] == 1).count(), 2, "{log:?}");
    assert!(log.iter().all(|line| line.get("_aws").is_none()), "{log:?}");

    let misconfigured = Function::builder(BINARY).envs(leasehold_testkit::client::env());
    let function = misconfigured.env("LEASEHOLD_MONITORING", "lean").spawn().await;
    function.invoke(Invocation::default()).await.unwrap_err();
    assert!(function.printed(r#""FailedRuns":1"#).await);
    assert!(!function.output().contains("_aws"), "{}", function.output());
}
