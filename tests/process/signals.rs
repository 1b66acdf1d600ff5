//! §signal-is-a-deadline: SIGTERM and SIGINT shut a run down as its deadline does, and then end the
//! process. Uses the real binary, with both services on loopback.

use std::time::Duration;

use leasehold_testkit::World;
use leasehold_testkit::function::Function;
use leasehold_testkit::producer::{Producer, Put};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;

use crate::processes::{LONG_MARGIN, checkpointed};

const BINARY: &str = env!("CARGO_BIN_EXE_shard-processor");
const STREAM: &str = "orders";
const TABLE: &str = "leases";
const MINUTE: Duration = Duration::from_secs(60);

/// A function that sends a signal, and the signal's number.
type Signal = (fn(&Function), i32);
const SIGNALS: [Signal; 2] = [(Function::terminate, 15), (Function::interrupt, 2)];

async fn world(shards: usize) -> (World, Put) {
    let world = World::start().await;
    world.kinesis.create_stream(STREAM, shards).await;
    world.dynamo.create_lease_table(TABLE).await;
    let put = Producer::new(world.kinesis.client(), STREAM).put(100).await;
    (world, put)
}

async fn function(world: &World, settings: &[(&str, &str)]) -> Function {
    let function = world
        .function(BINARY, STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "count")
        .env("LEASEHOLD_START_AT", "trim_horizon");
    function.envs(settings.iter().copied()).spawn().await
}

/// The number of owned rows.
async fn owned(world: &World) -> usize {
    let rows = world.dynamo.rows(TABLE).await;
    assert_eq!(rows.len(), 4, "the function's row, the stream's row and two shard rows");
    rows.values().filter(|row| row.contains_key("lease_owner")).count()
}

#[tokio::test]
async fn signal_releases_the_shards_and_exits_with_0() {
    for (send, _) in SIGNALS {
        let (world, put) = world(2).await;
        let function = function(&world, &[LONG_MARGIN]).await;
        let run = function.invoke(Invocation::default().within(10 * MINUTE));
        let next = function.invoke(Invocation::default().within(10 * MINUTE));
        checkpointed(&world, &put).await;
        send(&function);
        let summary = run.await.unwrap();
        assert_eq!(summary["reason"], "stopped");
        assert_eq!(summary["records"], 100);
        for shard in summary["shards"].as_array().unwrap() {
            assert_eq!(shard["outcome"], "released", "{summary:#}");
        }
        assert_eq!(function.wait().await.code(), Some(0));
        assert_eq!(owned(&world).await, 0);
        assert_eq!(function.runtime().polls(), 1, "no further invocation is requested");
        assert_eq!(next.await.unwrap_err().error_type, "Runtime.ExitError");
    }
}

#[tokio::test]
async fn a_signal_ends_an_idle_process_with_0() {
    for (send, _) in SIGNALS {
        let (world, _) = world(2).await;
        let function = function(&world, &[]).await;
        function.runtime().first_poll().await;
        send(&function);
        assert_eq!(function.wait().await.code(), Some(0));
        assert!(world.dynamo.rows(TABLE).await.is_empty());
    }
}

#[tokio::test]
async fn second_signal_exits_immediately() {
    // The run holds its shards while it waits for a target that does not answer.
    let target = Target::start(|_| Reply::ok(json!(null)).after(10 * MINUTE)).await;
    let url = target.url();
    let settings = [
        ("LEASEHOLD_HANDLER", "lambda:existing"),
        ("AWS_ENDPOINT_URL_LAMBDA", url.as_str()),
        // Without a second signal, the shutdown would take minutes.
        ("LEASEHOLD_MARGIN_MS", "120000"),
    ];
    for (send, number) in SIGNALS {
        let (world, _) = world(2).await;
        let calls = target.calls();
        let function = function(&world, &settings).await;
        let run = function.invoke(Invocation::default().within(10 * MINUTE));
        target.called(calls + 2).await;
        send(&function);
        assert!(function.printed("told to end").await);
        // A repeat within 100 ms would count as the same signal.
        tokio::time::sleep(Duration::from_secs(1)).await;
        send(&function);
        assert_eq!(function.wait().await.code(), Some(128 + number));
        assert_eq!(run.await.unwrap_err().error_type, "Runtime.ExitError");
        assert_eq!(owned(&world).await, 2);
    }
}
