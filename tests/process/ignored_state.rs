//! A deployed handler's state that the reader ignores, because tumbling windows are off, raises `FailedRunsAlarm`.

use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};

use crate::processes::{LONG_MARGIN, STREAM, TABLE, binary, final_output, put, world};

/// The lines that the stack's metric filter counts, after two runs of two calls. Each call gets `reply`.
async fn alarms(reply: Value, settings: &[(&str, &str)]) -> Vec<Value> {
    let world = world(1).await;
    let target = Target::start(move |_| Reply::ok(reply.clone())).await;
    let function = world
        .function(binary(), STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "lambda:totals")
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
        .env("LEASEHOLD_BATCH_SIZE", "1")
        .env("LEASEHOLD_POLL_MS", "200")
        .env("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .envs([LONG_MARGIN])
        .envs(settings.iter().copied());
    let function = function.spawn().await;
    for _ in 0..2 {
        put(&world, b"one").await;
        put(&world, b"two").await;
        let summary = function.invoke(Invocation::default()).await.unwrap();
        assert_eq!(summary["records"], 2, "each record is done once: {summary}");
    }

    let output = final_output(&function).await;
    let lines = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    // The filter's pattern is `{ $.FailedRuns > 0 }`.
    lines.filter(|line| line["FailedRuns"].as_u64() > Some(0)).collect()
}

#[tokio::test]
async fn state_without_windows_raises_the_alarm_once_per_run() {
    let state = json!({ "state": { "count": 3 } });
    let large = json!({ "state": { "text": "x".repeat(100_000) }, "batchItemFailures": [] });
    let runs = tokio::join!(
        alarms(state.clone(), &[]),
        alarms(large, &[]),
        alarms(state.clone(), &[("LEASEHOLD_PARALLELIZATION_FACTOR", "10")]),
        alarms(state, &[("LEASEHOLD_REPORT_BATCH_ITEM_FAILURES", "false")]),
    );
    for lines in <[_; 4]>::from(runs) {
        assert_eq!(lines.len(), 2, "{lines:?}");
        for line in lines {
            assert_eq!(line["event"], "window_state_ignored", "{line}");
            assert_eq!((&line["level"], &line["FailedRuns"]), (&json!("ERROR"), &json!(1)));
            assert!(line.to_string().contains("compute them again"), "{line}");
        }
    }
}

#[tokio::test]
async fn state_that_is_no_windows_result_raises_no_alarm() {
    let states = [json!("done"), json!(r#"{"count":3}"#), json!(3), json!(null), json!({})];
    let runs = states.map(|state| alarms(json!({ "state": state }), &[]));
    let lines = futures_util::future::join_all(runs).await.concat();
    assert!(lines.is_empty(), "{lines:?}");
}

#[tokio::test]
async fn state_in_a_window_raises_no_alarm() {
    let windows = [("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900")];
    let lines = alarms(json!({ "state": { "count": 3 } }), &windows).await;
    assert!(lines.is_empty(), "{lines:?}");
}
