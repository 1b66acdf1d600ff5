//! Programs that use the library. The export is configured per process, so each test restarts this
//! test binary, which acts as the program when `PROGRAM` is set.

use std::time::Duration;

use leasehold::otel::Telemetry;
use leasehold::{Batch, Environment, HandlerError};
use leasehold_testkit::World;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::runtime::Invocation;
use serde_json::Value;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, fmt, registry};

use super::collector::{Behaviour, Collector};
use super::{ENDPOINT, PAYLOAD, run, world_with};
use crate::processes::{STREAM, TABLE, assert_unowned};

const PROGRAM: &str = "OTEL_TEST_PROGRAM";

/// The process that runs the current test as the program.
fn program(world: &World, collector: &Collector) -> Builder {
    let test = std::thread::current().name().expect("a test's thread has its name").to_owned();
    Function::builder(std::env::current_exe().unwrap())
        .args([&test, "--exact", "--nocapture"])
        .envs(world.env(STREAM, TABLE))
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
        .envs([(ENDPOINT, collector.url.as_str()), (PROGRAM, "service")])
}

async fn handler(_: Batch) {
    tracing::info_span!("store").in_scope(|| tracing::error!(PAYLOAD, "failed to parse"));
}

async fn service(flush_timeout: Duration) {
    let telemetry = Telemetry::from_env().unwrap();
    tracing_subscriber::registry().with(telemetry.layer()).init();
    let env = Environment::load().await.unwrap();
    let broker = env.broker(handler).unwrap().observe(|metrics| telemetry.record(&metrics));
    broker.run(env.run()).await.unwrap();
    telemetry.flush(flush_timeout).await;
}

/// `#[tokio::test]` has a single-threaded runtime, on which the SDK's async span processor would deadlock.
#[tokio::test]
async fn single_threaded_service_exports_its_handlers_spans() {
    if std::env::var_os(PROGRAM).is_some() {
        return service(Duration::from_secs(60)).await;
    }
    let (world, collector) = (world_with(1, 10).await, Collector::start(Behaviour::Accepts));
    let service = program(&world, &collector).spawn().await;
    assert!(service.wait().await.success(), "{}", service.output());

    let [run, shard, batch, store] =
        ["run", "shard", "batch", "store"].map(|name| collector.spans(name).pop().expect(name));
    assert_eq!((&shard.parent_span_id, &store.parent_span_id), (&run.span_id, &batch.span_id));
    assert!(store.events.is_empty(), "log events are not exported");
    assert_eq!(collector.metrics().pop().unwrap()["leasehold.records"].value, 10);
}

#[tokio::test]
async fn single_threaded_service_exits_despite_a_silent_collector() {
    if std::env::var_os(PROGRAM).is_some() {
        return service(Duration::from_millis(100)).await;
    }
    let (world, collector) = (world_with(1, 10).await, Collector::start(Behaviour::Silent));
    // Longer than this test waits.
    let service = program(&world, &collector).env("OTEL_EXPORTER_OTLP_TIMEOUT", "3600000");
    let service = service.spawn().await;
    assert!(service.wait().await.success(), "{}", service.output());
    assert_unowned(&world).await;
}

#[tokio::test]
async fn custom_subscriber_needs_the_layer_or_gets_a_warning() {
    if let Ok(program) = std::env::var(PROGRAM) {
        let layer = (program == "with layer").then(|| Telemetry::from_env().unwrap().layer());
        let log =
            tracing_subscriber::fmt::layer().with_filter(tracing::level_filters::LevelFilter::INFO);
        tracing_subscriber::registry().with(log).with(layer).init();
        return leasehold::lambda::run(handler).await.unwrap();
    }
    for (name, has_layer) in [("with layer", true), ("without layer", false)] {
        let (world, collector) = (world_with(1, 10).await, Collector::start(Behaviour::Accepts));
        let function = program(&world, &collector).env(PROGRAM, name).spawn().await;
        run(&function, "run").await;
        let has_arrived = |all: &Collector| {
            !all.metrics().is_empty() && all.spans("run").len() == usize::from(has_layer)
        };
        collector.until("the export", has_arrived).await;
        assert!(function.printed("run_ended").await);
        assert_eq!(function.output().contains("otel_layer_missing"), !has_layer, "{name}");
        assert_eq!(function.output().matches("custom_subscriber\"").count(), 1, "{name}");
    }
}

#[tokio::test]
async fn default_subscriber_gets_no_advice() {
    if std::env::var_os(PROGRAM).is_some() {
        return leasehold::lambda::run(handler).await.unwrap();
    }
    let (world, collector) = (world_with(1, 1).await, Collector::start(Behaviour::Accepts));
    let function = program(&world, &collector).spawn().await;
    run(&function, "run").await;
    assert!(function.printed("run_ended").await);
    for event in ["custom_subscriber", "otel_layer_missing"] {
        assert!(!function.output().contains(event), "{}", function.output());
    }
}

/// The lines of the guide's example, which the next test compares with this file.
fn install_the_guides_subscriber() -> Result<(), leasehold::Error> {
    let levels = EnvFilter::new("info,aws_config=off,aws_runtime::env_config=off");
    let log = fmt::layer().json().flatten_event(true).with_filter(levels);
    registry().with(log).with(Telemetry::from_env()?.layer()).init();
    Ok(())
}

#[cfg(feature = "cli")]
#[tokio::test]
async fn guides_subscriber_serves_the_runbooks_query_and_the_timeline() {
    if std::env::var_os(PROGRAM).is_some() {
        install_the_guides_subscriber().unwrap();
        let failing = |_: Batch| async { Err::<(), _>(HandlerError::new("no customer")) };
        return leasehold::lambda::run(failing).await.unwrap();
    }
    let example = include_str!("embedded.rs").lines().skip_while(|it| !it.contains("let levels"));
    for line in example.take(3) {
        assert!(include_str!("../../../docs/guides/opentelemetry.md").contains(line), "{line}");
    }

    let (world, collector) = (world_with(1, 1).await, Collector::start(Behaviour::Accepts));
    let function = program(&world, &collector).spawn().await;
    let _run = function.runtime().queue(Invocation::default().within(Duration::from_secs(900)));
    assert!(function.printed("shard_blocked").await, "{}", function.output());
    function.terminate();
    function.wait().await;

    let log = function.stdout();
    let blocked = log.lines().find(|line| line.contains("shard_blocked")).unwrap();
    let blocked: Value = serde_json::from_str(blocked).unwrap();
    let runbook = include_str!("../../../docs/operations.md");
    let queries = Vec::from_iter(runbook.split("filter level in").skip(1));
    assert!(!queries.is_empty(), "the runbook has no query for warnings");
    for query in queries {
        let mut lines = query.lines().map(str::trim);
        assert!(lines.next().unwrap().contains(blocked["level"].as_str().unwrap()), "{blocked}");
        let fields = lines.next().unwrap().strip_prefix("| fields @timestamp, ").unwrap();
        for field in fields.split(", ") {
            // As the guide says.
            let value = if field == "shard" { &blocked["span"][field] } else { &blocked[field] };
            assert!(value.is_string(), "{field}: {blocked}");
        }
    }

    let picture = crate::timeline::picture(&log, &[]);
    assert!(picture.contains("1 shard blocked") && picture.contains("no customer"), "{picture}");
}

#[tokio::test]
async fn a_report_is_exported_without_waiting_for_a_flush_or_an_interval() {
    if std::env::var_os(PROGRAM).is_some() {
        let mut report = leasehold::StreamMetrics::default();
        (report.stream, report.records) = (STREAM.to_owned(), 7);
        Telemetry::from_env().unwrap().record(&report);
        return std::future::pending().await;
    }
    let (world, collector) = (world_with(1, 0).await, Collector::start(Behaviour::Accepts));
    let service = program(&world, &collector).env("OTEL_METRIC_EXPORT_INTERVAL", "3600000");
    let _service = service.spawn().await;
    collector.until("the report", |all| !all.metrics().is_empty()).await;
    let records = collector.samples().into_iter().map(|points| points["leasehold.records"].value);
    assert_eq!(records.collect::<Vec<_>>(), [0, 7]);
}
