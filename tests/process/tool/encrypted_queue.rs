//! A shard that is blocked because the reader may not use the key of its on-failure queue.

use axum::Router;
use axum::http::StatusCode;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::json;

use super::*;
use crate::processes::{binary, secs};

const CAUSE: &str = "because no identity-based policy allows the kms:GenerateDataKey action";

#[tokio::test]
async fn status_and_inspect_show_the_destination_and_the_remedy() {
    let queue = format!("{:q<90}", "arn:aws:sqs:us-east-1:123456789012:");
    let message = format!("User: {} is not authorized {CAUSE}", "r".repeat(300));
    let reply = json!({"__type": "KMS.AccessDeniedException", "message": message}).to_string();
    let deny = move || std::future::ready((StatusCode::BAD_REQUEST, reply.clone()));
    let sqs = serve(Router::new().fallback(deny)).await;

    let world = world(1).await;
    let sequence = put(&world, 1).await.remove(0);
    let target = Target::start(|_: Value| Reply::function_error("KeyError", "'total'")).await;
    let function = world.function(binary(), STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:orders-handler"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_ON_FAILURE", &queue),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
        ("AWS_ENDPOINT_URL_SQS", &sqs),
    ]);
    let function = function.spawn().await;
    let _run = function.runtime().queue(Invocation::default().within(secs(900)));
    let tool = Tool::of(&world);
    let is_blocked = async || {
        tokio::time::sleep(STATUS_PAUSE).await;
        tool.ok("status").await.contains("BLOCKED")
    };
    until("a blocked shard", is_blocked).await;

    for command in ["status", "inspect 0"] {
        let shown = tool.ok(command).await;
        for part in [&queue, "kms:GenerateDataKey and kms:Decrypt", "OnFailureKmsKeyArn", CAUSE] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }

    let log = function.stderr();
    let line = log.lines().find(|line| line.contains("give_up_failed")).unwrap();
    let line: Value = serde_json::from_str(line).unwrap();
    let whole = line["problem"].as_str().unwrap();
    for part in [&sequence, SHARD, "RetryAttemptsExhausted"] {
        assert_eq!(whole.matches(part).count(), 1, "{part}: {whole}");
    }
    assert!(whole.ends_with(CAUSE), "{whole}");
}
