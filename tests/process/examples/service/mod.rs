//! The example `service`. tests/e2e/test_service.py follows its page.

mod log_filter;
mod panics;
mod recovery;
#[cfg(feature = "cli")]
mod redrive;
mod restarts;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold::config::Config;
use leasehold::stream::MemoryStream;
use leasehold::time::{TestClock, Timestamp};
use leasehold::{Batch, Broker, MemoryLeaseStore, Position};
use leasehold_testkit::World;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::proxy::{Gate, Rule};
use leasehold_testkit::wait::{until, within};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{ROOT, assert_released_at, example, handled};
use crate::processes::{
    LONG_MARGIN, STREAM, TABLE, assert_unowned, holders, put, secs, text, world,
};

/// The `LEASEHOLD_` variables that a file of the checkout sets.
fn settings_in(path: &str) -> BTreeMap<String, String> {
    let text = std::fs::read_to_string(Path::new(ROOT).join(path)).unwrap();
    let settings = text.split_whitespace().filter(|word| word.starts_with("LEASEHOLD_"));
    let pairs = settings.filter_map(|setting| setting.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The key of the only shard's row, with the example's local settings.
fn local_shard_row() -> String {
    let settings = settings_in("examples/service/local.env");
    let namespace = settings.get("LEASEHOLD_NAMESPACE").map(String::as_str);
    leasehold::lease::LeaseKey::shard(namespace, STREAM, "shardId-000000000000").to_string()
}

/// The reports in the embedded metric format that a service has printed.
fn reports(service: &Function) -> Vec<Value> {
    let log = service.stderr();
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["_aws"]["CloudWatchMetrics"][0]["Namespace"] == "leasehold").collect()
}

/// A service with this `RUST_LOG` that has handled one record, and has been stopped.
async fn after_one_record(filter: &str) -> Function {
    let world = world(1).await;
    put(&world, b"one").await;
    let service = service(&world).envs([LONG_MARGIN, ("RUST_LOG", filter)]).spawn().await;
    within("the record", handled(&service, "one")).await;
    service.terminate();
    assert!(within("its end", service.wait()).await.success(), "{}", service.output());
    service
}

fn service(world: &World) -> Builder {
    example(world, "service").env("HEALTH_ADDRESS", "127.0.0.1:0")
}

/// The response to `GET /health`, including its headers.
async fn health(service: &Function) -> String {
    assert!(service.printed("listening").await, "{}", service.output());
    let log = service.stderr();
    let line = log.lines().find(|line| line.contains("listening")).unwrap();
    let line: Value = serde_json::from_str(line).unwrap();
    let mut connection = TcpStream::connect(line["address"].as_str().unwrap()).await.unwrap();
    connection.write_all(b"GET /health HTTP/1.0\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    within("its health", connection.read_to_string(&mut answer)).await.unwrap();
    answer
}

#[tokio::test]
async fn service_releases_on_sigterm_and_its_successor_repeats_nothing() {
    let world = world(1).await;
    for data in ["one", "two"] {
        let sequence = put(&world, data.as_bytes()).await;
        let service = service(&world).envs([LONG_MARGIN]).spawn().await;
        assert_eq!(handled(&service, data).await, [data]);
        assert!(health(&service).await.starts_with("HTTP/1.0 200"));
        // Holding back the release keeps the service in its shutdown.
        let gate = Gate::new();
        let held = world.dynamo_proxy.rule(Rule::on("UpdateItem").hold_request(&gate));
        service.terminate();
        until("503", async || health(&service).await.starts_with("HTTP/1.0 503")).await;
        gate.open();
        held.remove();
        assert!(within("its end", service.wait()).await.success(), "{}", service.output());
        assert_released_at(&world, &sequence).await;
    }
}

#[tokio::test]
async fn service_checkpoints_with_its_local_settings() {
    let world = world(1).await;
    let sequence = put(&world, b"one").await;
    let service = service(&world)
        .envs(settings_in("examples/service/local.env"))
        .envs([LONG_MARGIN])
        .spawn()
        .await;
    assert_eq!(handled(&service, "one").await, ["one"]);
    service.terminate();
    assert!(within("its end", service.wait()).await.success(), "{}", service.output());
    let rows = world.dynamo.rows(TABLE).await;
    assert_eq!(text(&rows[&local_shard_row()], "checkpoint"), Some(sequence.as_str()));
    assert_unowned(&world).await;
    // A service counts as deployed, so `make watch` would refuse a row that the two share.
    assert!(!rows.contains_key(STREAM), "{rows:#?}");
}

#[tokio::test]
async fn service_outlasts_a_pause() {
    let world = world(1).await;
    put(&world, b"one").await;
    let key = leasehold::lease::LeaseKey::stream(None, STREAM).to_string();
    let paused = [("paused".to_owned(), AttributeValue::Bool(true))];
    world.dynamo.put_row(TABLE, &key, paused.into()).await;
    let service = service(&world).spawn().await;
    assert!(service.printed("Paused").await, "{}", service.output());
    until("its metrics", async || health(&service).await.contains(r#""Records":0"#)).await;

    // Deleting the row would empty the table, and so pause the stream again.
    let mut row = world.dynamo.row(TABLE, &key).await.unwrap();
    row.remove("paused");
    world.dynamo.put_row(TABLE, &key, row).await;
    assert_eq!(handled(&service, "one").await, ["one"]);
}

#[tokio::test]
async fn service_fails_without_its_stream() {
    let world = world(1).await;
    let service = service(&world).env("LEASEHOLD_STREAMS", "misspelt").spawn().await;
    assert_eq!(within("its end", service.wait()).await.code(), Some(1));
    assert!(service.stderr().lines().last().unwrap().contains("misspelt"));
}

#[tokio::test]
async fn metrics_are_printed_whatever_the_logs_filter() {
    let reports = reports(&after_one_record("off").await);
    assert_eq!(reports.iter().map(|report| report["Records"].as_u64().unwrap()).sum::<u64>(), 1);
    let last = reports.last().unwrap();
    assert!(last["LagMilliseconds"].is_u64(), "{last}");
    assert_eq!(last["Stream"], STREAM);
    assert_eq!(last["FailedRuns"], 0);
}

#[tokio::test]
async fn rust_log_selects_the_levels_but_never_the_sdks_details() {
    for (filter, expected) in
        [("warn", [false, false]), ("", [true, false]), ("trace", [true, true])]
    {
        let log = after_one_record(filter).await.stderr();
        let levels = ["INFO", "DEBUG"].map(|level| log.contains(&format!(r#""level":"{level}""#)));
        assert_eq!(levels, expected, "RUST_LOG={filter}");
        // The record in base64, and a request's signature.
        assert!(!log.contains("b25l") && !log.contains("AWS4-HMAC"), "{log}");
    }
}

#[tokio::test]
async fn instances_with_one_hostname_bear_it_and_are_different_owners() {
    let world = world(2).await;
    let instance = service(&world).envs([("HOSTNAME", "orders-0"), ("LEASEHOLD_MAX_SHARDS", "1")]);
    let _instances = [instance.clone().spawn().await, instance.spawn().await];
    let owners = async || holders(&world.dynamo.rows(TABLE).await);
    until("two owners", async || owners().await.len() == 2).await;
    let owners = owners().await;
    assert!(owners.keys().all(|owner| owner.starts_with("orders-0/")), "{owners:?}");
}

#[seeded::test]
async fn advised_settings_retry_a_hanging_call_after_15_minutes() {
    for path in
        ["examples/service/local.env", "examples/service/Dockerfile", "docs/guides/service.md"]
    {
        let mut settings = settings_in(path);
        settings.insert("LEASEHOLD_STREAMS".to_owned(), STREAM.to_owned());
        let config = Config::from_vars(settings).unwrap();
        let clock = TestClock::starting_at(Timestamp::from_secs(1_800_000_000));
        let stream = MemoryStream::new(STREAM.parse().unwrap(), 1, clock.clone());
        stream.put(&stream.shards()[0], "key", "one").unwrap();

        let stop = leasehold::CancellationToken::new();
        let run = config.run.stopped_by(stop.clone());
        let was_called = AtomicBool::new(false);
        let hangs_once = move |_: Batch| {
            if was_called.swap(true, Ordering::SeqCst) {
                stop.cancel();
            }
            stop.clone().cancelled_owned()
        };
        let subscription = config.subscriptions[0].clone().start_at(Position::TrimHorizon);
        let broker = Broker::new(stream, MemoryLeaseStore::with_clock(clock.clone()))
            .clock(clock)
            .subscribe(subscription, hangs_once);

        let summary = tokio::time::timeout(secs(960), broker.run(run)).await.expect(path).unwrap();
        assert_eq!((summary.records, summary.duration_ms / 60_000), (1, 15), "{path}");
    }
}
