//! A producer's burst of invalid records, and the runbook's way out of it.

use leasehold_testkit::moto::Moto;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;

use super::*;
use crate::moto_destinations::queue;
use crate::processes::{LONG_MARGIN, binary, count, secs};

const ENTRY: &str = "\"Many invalid records\" in docs/repairs.md";

#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn the_brake_leads_to_the_entry_that_clears_the_burst() {
    let (world, failures) = (world(1).await, queue("many-invalid").await);
    put(&world, 40).await;
    let target =
        Target::start(|_: Value| Reply::function_error("LeaseholdInvalid", "no quantity")).await;
    let settings = [
        ("LEASEHOLD_HANDLER", "lambda:orders-handler"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true"),
        ("LEASEHOLD_ON_FAILURE", &failures.arn),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
        ("AWS_ENDPOINT_URL_SQS", Moto::shared().url()),
        LONG_MARGIN,
    ];
    let reader = || world.function(binary(), STREAM, TABLE).envs(settings);
    let tool = settings.into_iter().fold(Tool::of(&world), |tool, (name, it)| tool.with(name, it));

    let braked = reader().spawn().await;
    let _ticket = braked.runtime().queue(Invocation::default().within(secs(900)));
    let is_blocked_by_one = async || {
        tokio::time::sleep(STATUS_PAUSE).await;
        let status: Value = serde_json::from_str(&tool.ok("status --json").await).unwrap();
        status["shards"][0]["blocked"]["records"] == 1
    };
    until("a blocked shard", is_blocked_by_one).await;
    let [error, note] = tool.run("inspect 0", 0).await;
    assert!(error.contains(ENTRY) && note.contains(ENTRY), "{error}{note}");
    let [plan, warnings] = tool.run("skip 0 --records 30 --dry-run", 0).await;
    assert!(plan.contains("this skips 1 record"), "{plan}");
    assert!(warnings.contains("asks for 30, but") && warnings.contains(ENTRY), "{warnings}");
    assert!(!tool.run("skip 0 --records 1 --dry-run", 0).await[1].contains("asks for"));
    tool.ok("pause --wait").await;
    braked.kill();
    tool.ok("resume").await;

    let clearing = reader()
        .env("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    let summary =
        clearing.spawn().await.invoke(Invocation::default().within(secs(900))).await.unwrap();
    assert_eq!(count(&summary, "given_up"), 30);
    assert!(tool.ok("redrive").await.contains("40 batches with 40 records"));
}
