//! The function and the tool with `LEASEHOLD_CONSUMER`.

use leasehold_testkit::audit::Audit;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;

use crate::processes::{STREAM, TABLE, appending, assert_read, count, secs, world};

#[tokio::test(flavor = "multi_thread")]
async fn the_function_reads_across_a_split_without_polling() {
    let (world, folder) = (world(2).await, tempfile::tempdir().unwrap());
    let arn = world.kinesis.register_consumer(STREAM, "app").await;
    world.kinesis.fan_out().behave(|it| (it.event_records, it.idle_interval) = (70, secs(1) / 5));
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    let mut put = producer.put(400).await;
    world.kinesis.split(STREAM, "shardId-000000000000").await;
    put += producer.put(400).await;

    let output = folder.path().join("out.jsonl");
    let function = appending(&world, &output).env("LEASEHOLD_CONSUMER", arn).spawn().await;
    let event = serde_json::json!({"stop_when_caught_up": true});
    let summary = function.invoke(Invocation::new(event)).await.unwrap();
    assert_eq!(summary["reason"], "caught_up", "{summary:#}");
    Audit::of_files(&put, [&output]).unwrap().assert_clean(0);
    assert_read(&summary, put.total);
    let calls = ["DescribeStreamConsumer", "SubscribeToShard", "GetRecords"];
    let calls = calls.map(|call| world.kinesis_proxy.count(call));
    // A shard whose lease a stalled machine has lost needs another subscription.
    assert!(matches!(calls, [1, (4..), 0]) && calls[1] <= 4 + count(&summary, "lost"), "{calls:?}");
    until("the log line", async || function.output().contains("fan_out_started")).await;
}

/// §check-changes-nothing
#[cfg(feature = "cli")]
#[tokio::test]
async fn check_tests_both_permissions_without_subscribing() {
    let world = world(1).await;
    let arn = world.kinesis.register_consumer(STREAM, "app").await;
    let check = async |consumer: &str, code: i32, part: &str| {
        let mut command = leasehold_testkit::child::command(env!("CARGO_BIN_EXE_leasehold"));
        command.envs(world.env(STREAM, TABLE)).env("LEASEHOLD_CONSUMER", consumer);
        command.arg("check");
        let output = leasehold_testkit::wait::output(command).await;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(output.status.code() == Some(code) && text.contains(part), "{consumer}: {text}");
    };
    check("app", 0, "ok kinesis:DescribeStreamConsumer").await;
    check(&arn, 0, "likely kinesis:SubscribeToShard").await;
    assert!(world.kinesis.fan_out().calls().is_empty());
    check("other", 3, "the consumer other of stream orders does not exist").await;
    check("other", 3, "was deleted. Register it, or correct LEASEHOLD_CONSUMER").await;
    let deregistered = arn.replace("consumer/app", "consumer/gone");
    check(&deregistered, 3, "set EnhancedFanOut=false, and then true").await;
    check(&arn.replace(STREAM, "payments"), 2, "has no consumer of stream").await;
    for action in ["SubscribeToShard", "DescribeStreamConsumer"] {
        world.kinesis_proxy.rule(Rule::on(action).answer(Error::denied_kinesis(action)));
        check("app", 4, &format!("not permitted: kinesis:{action} on the consumer")).await;
    }
}

#[cfg(feature = "cli")]
#[tokio::test]
async fn local_run_does_not_use_the_functions_consumer() {
    let world = world(1).await;
    world.kinesis.register_consumer(STREAM, "app").await;
    crate::processes::put(&world, b"one").await;
    let configuration = async || {
        let variables =
            serde_json::json!({"LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_CONSUMER": "app"});
        serde_json::json!({"Environment": {"Variables": variables}}).to_string()
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let lambda = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(configuration)).into_future());
    let mut command = leasehold_testkit::child::command(env!("CARGO_BIN_EXE_leasehold"));
    command.envs(world.env(STREAM, TABLE)).env("AWS_ENDPOINT_URL_LAMBDA", lambda);
    command
        .args("--function reader run --yes --no-follow --start-at trim_horizon -- true".split(' '));
    let output = leasehold_testkit::wait::output(command).await;
    assert!(output.status.success(), "{output:?}");
    let [polls, subscriptions] =
        ["GetRecords", "SubscribeToShard"].map(|it| world.kinesis_proxy.count(it));
    assert!(polls > 0 && subscriptions == 0, "{polls} {subscriptions}");
}
