//! The warnings of `check` about a maximum record age.

use super::*;

async fn warnings(tool: &Tool, age: u64) -> String {
    let tool = tool.clone().with("LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS", age);
    let [_, warnings] = tool.with("LEASEHOLD_ON_FAILURE", "discard").run("check", 0).await;
    warnings
}

#[tokio::test]
async fn check_warns_of_an_age_that_the_backlog_would_reach() {
    let world = world(1).await;
    put(&world, 1).await;
    let tool = Tool::of(&world).with("LEASEHOLD_START_AT", "trim_horizon");
    let text = warnings(&tool, 60).await;
    assert!(text.contains("DISCARDED unhandled, and orders is already"), "{text}");
    assert_eq!(warnings(&tool, 3_600).await, "");
}

#[tokio::test]
async fn check_warns_of_an_age_that_the_wait_for_a_read_would_reach() {
    let world = world(1).await;
    for (name, value, age, advice) in [
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true", 120, "two minutes on any schedule"),
        ("LEASEHOLD_IDLE_EXIT_MS", "60000", 3_600, "the stack's Schedule"),
        ("LEASEHOLD_POLL_MS", "240000", 120, "lower LEASEHOLD_POLL_MS"),
    ] {
        let tool = Tool::of(&world).with(name, value);
        let text = warnings(&tool, age).await;
        assert!(text.contains(advice), "{name}: {text}");
        assert_eq!(warnings(&tool, 604_800).await, "", "{name}");
    }
}

#[tokio::test]
async fn check_warns_of_an_age_that_one_crash_would_reach() {
    let world = world(1).await;
    let lambda = serve(axum::Router::new().fallback(async || r#"{"Timeout": 50}"#)).await;
    let of_rust = Tool::of(&world)
        .with("AWS_ENDPOINT_URL_LAMBDA", lambda)
        .with("LEASEHOLD_TARGET_TIMEOUT_MS", 50_000);
    let tool = of_rust.clone().with("LEASEHOLD_HANDLER", "lambda:worker");
    let text = warnings(&tool, 70).await;
    assert!(text.contains("one crash stops a shard for 70 s"), "{text}");
    assert_eq!(warnings(&tool, 71).await, "");
    assert_eq!(warnings(&of_rust, 60).await, "");
}
