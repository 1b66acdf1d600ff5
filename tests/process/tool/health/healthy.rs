//! The probe, polled every second, finds no problem in what passes by itself.
//!
//! The streams were opened hours ago, and those of Kinesis last written then, so that a lag from a wrong time would exceed the default limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::streams::{Options, Streams};
use leasehold_testkit::target::Reply;

use super::*;
use crate::processes::{self, LONG_MARGIN, checkpointed};
use crate::support::template::default_of;

/// Longer than a renewal, so that the probe also sees what that stores.
const SETTLING: Duration = Duration::from_secs(4);

impl Probe {
    async fn stays_healthy_through(&self, events: impl Future<Output = ()>) {
        let polling = async {
            loop {
                self.assert_healthy().await;
                sleep(secs(1)).await;
            }
        };
        let settled = async {
            events.await;
            sleep(SETTLING).await;
        };
        tokio::select! {
            biased;
            never = polling => never,
            () = settled => {}
        }
        self.assert_healthy().await;
    }
}

/// A quiet stream that a run has read to its end. Its few records arrived an hour ago.
async fn quiet_world(shards: usize) -> World {
    let world = world(shards).await;
    Producer::new(world.kinesis.client(), STREAM).put(8).await;
    let backdate = |reply: &mut Value| {
        for record in reply["Records"].as_array_mut().into_iter().flatten() {
            record["ApproximateArrivalTimestamp"] = json!((now_ms() - HOUR_MS) / 1_000);
        }
    };
    let rule = world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(backdate));
    // A run that follows the stream finds it empty after those records.
    let function = reader(&world).envs([LONG_MARGIN]).spawn().await;
    begin_run(&function, "first");
    let has_caught_up = |status: &Value| {
        let is_current = |shard: &Value| shard["lag_ms"].as_i64().is_some_and(|ms| ms < 60_000);
        let shards = status["shards"].as_array().unwrap();
        shards.iter().all(is_current) && shards.iter().any(|shard| shard["checkpoint"].is_string())
    };
    Probe::of(&world).until("run that has caught up", has_caught_up).await;
    processes::final_output(&function).await;
    rule.remove();
    edit_row(&world, STREAM, [("opened_at", hours_ago(2))]).await;
    world
}

#[tokio::test]
async fn hand_overs_and_a_deployment_on_a_quiet_stream() {
    let world = quiet_world(2).await;
    let (first, second) = tokio::join!(reader(&world).spawn(), reader(&world).spawn());
    let deployed = reader(&world)
        .env("LEASEHOLD_BATCH_SIZE", "7")
        .env("LEASEHOLD_RELAY_MS", default_of("RelayMs").to_string());
    let deployed = deployed.spawn().await;
    let events = async {
        begin_run(&first, "one");
        holds(&world, "one", 2).await;
        begin_run(&second, "two");
        holds(&world, "two", 1).await;
        processes::final_output(&first).await;
        holds(&world, "two", 2).await;
        begin_run(&deployed, "new");
        holds(&world, "new", 2).await;
    };
    Probe::of(&world).stays_healthy_through(events).await;
}

#[tokio::test]
async fn short_runs_that_stop_when_caught_up_or_at_their_deadline() {
    let world = quiet_world(1).await;
    let function = reader(&world).envs([LONG_MARGIN]).spawn().await;
    let events = async {
        catch_up(&function).await.unwrap();
        sleep(secs(2)).await;
        put(&world, 2).await;
        catch_up(&function).await.unwrap();
        let plain = reader(&world).spawn().await;
        plain.invoke(Invocation::default().within(secs(12))).await.unwrap();
    };
    Probe::of(&world).stays_healthy_through(events).await;
}

#[tokio::test]
async fn short_failures_of_the_handler_and_of_reads() {
    let world = quiet_world(1).await;
    let is_down = Arc::new(AtomicBool::new(true));
    let seen = is_down.clone();
    let target = Target::start(move |_| match seen.load(Ordering::SeqCst) {
        true => Reply::function_error("OperationalError", "the database is failing over"),
        false => Reply::ok(Value::Null),
    })
    .await;
    let function = reader_of(&world, &target).spawn().await;
    // Without the reader's destination, the probe could not rule out that failing batches are given up.
    let probe = Probe::new(&with_queue_of(Tool::of(&world), 0).await, "");
    let events = async {
        begin_run(&function, "run");
        let records = Producer::new(world.kinesis.client(), STREAM).put(1).await;
        probe.until("blockage", |it| it["shards"][0]["blocked"].is_object()).await;
        is_down.store(false, Ordering::SeqCst);
        checkpointed(&world, &records).await;

        let rule =
            world.kinesis_proxy.rule(Rule::on("GetRecords").answer(Error::internal_kinesis()));
        probe.until("failing reads", |it| it["shards"][0]["failing_reads"].is_object()).await;
        rule.remove();
        probe.until("a read that succeeds", |it| it["shards"][0]["failing_reads"].is_null()).await;
    };
    probe.stays_healthy_through(events).await;
}

#[tokio::test]
async fn split_and_merge() {
    let world = quiet_world(1).await;
    let function = reader(&world).spawn().await;
    let events = async {
        // No run sees this split happen.
        let [left, right] = world.kinesis.split(STREAM, SHARD).await;
        sleep(secs(2)).await;
        begin_run(&function, "run");
        holds(&world, "run", 2).await;
        world.kinesis.merge(STREAM, &left, &right).await;
        checkpointed(&world, &Producer::new(world.kinesis.client(), STREAM).put(1).await).await;
    };
    Probe::of(&world).stays_healthy_through(events).await;
}

#[tokio::test]
async fn rare_filter_and_the_start_of_fan_out() {
    let world = quiet_world(1).await;
    let consumer = world.kinesis.register_consumer(STREAM, "app").await;
    world.kinesis.fan_out().behave(|it| it.first_idle_event = secs(5));
    let function = reader(&world)
        .env("LEASEHOLD_CONSUMER", consumer)
        .env("LEASEHOLD_FILTER", r#"{"data":{"kind":["rare"]}}"#);
    let function = function.spawn().await;
    let probe = Probe::of(&world);
    let events = async {
        begin_run(&function, "run");
        wait::until("a subscription", async || world.kinesis.fan_out().is_subscribed(SHARD)).await;
        sleep(SETTLING).await;
        processes::put(&world, br#"{"kind": "common"}"#).await;
        probe.until("dropped record", |it| it["shards"][0]["filter"]["dropped"] == 1).await;
    };
    probe.stays_healthy_through(events).await;
}

#[tokio::test]
async fn open_window_and_the_wait_after_a_crash() {
    let world = quiet_world(1).await;
    let target = Target::start(|_| Reply::ok(json!({ "state": { "total": 7 } }))).await;
    let windowed = || {
        reader_of(&world, &target)
            .env("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900")
            .env("LEASEHOLD_TARGET_TIMEOUT_MS", "5000")
    };
    let (doomed, successor) = tokio::join!(windowed().spawn(), windowed().spawn());
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    let probe = Probe::of(&world);
    let events = async {
        begin_run(&doomed, "doomed");
        checkpointed(&world, &producer.put(1).await).await;
        doomed.kill();
        probe.until("expired lease", |it| it["shards"][0]["state"] == "expired").await;
        begin_run(&successor, "successor");
        checkpointed(&world, &producer.put(1).await).await;
    };
    probe.stays_healthy_through(events).await;
}

#[tokio::test]
async fn roll_over_of_a_quiet_table() {
    let world = world(1).await;
    let service = Streams::new(Options::default());
    let table = service.enable(STREAM, 1);
    let server = service.serve().await;
    let tool = Tool(world.env(&table.stream_arn(), TABLE))
        .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
        .with("LEASEHOLD_HANDLER", "count")
        .with("LEASEHOLD_START_AT", "trim_horizon");
    let function =
        Function::builder(binary()).envs(tool.0.clone()).envs([LONG_MARGIN]).spawn().await;
    table.put(json!({ "id": { "S": "a" } }));
    catch_up(&function).await.unwrap();
    edit_row(&world, "orders@dynamodb", [("opened_at", hours_ago(2))]).await;

    let probe = Probe::new(&tool, "");
    let events = async {
        begin_run(&function, "run");
        holds(&world, "run", 1).await;
        let child = table.roll_over(&table.open_shards()[0]);
        let is_held = |shard: &Value| shard["shard"] == child && shard["state"] == "held";
        probe.until("held child", |it| it["shards"].as_array().unwrap().iter().any(is_held)).await;
    };
    probe.stays_healthy_through(events).await;
}
