//! The OpenTelemetry export of the real binary, against collectors on loopback.

mod collector;
mod delivery;
mod embedded;
mod measured;
mod propagation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold_testkit::World;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use serde_json::{Value, json};

use self::collector::{Behaviour, Collector, Point, object};
use crate::processes::{
    LONG_MARGIN, STREAM, TABLE, assert_read, assert_released, binary, count, final_output, put,
    secs,
};

const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const PAYLOAD: &str = "only the handler may read this";

async fn world_with(shards: usize, records: u64) -> World {
    let world = crate::processes::world(shards).await;
    Producer::new(world.kinesis.client(), STREAM).put(records).await;
    world
}

/// A function whose runs count the records and end at the stream's tip.
fn function(world: &World) -> Builder {
    world
        .function(binary(), STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "count")
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
        .envs([LONG_MARGIN])
}

async fn run(function: &Function, id: &str) -> Value {
    let invocation = Invocation::default().request_id(id);
    function.invoke(invocation).await.expect("the run succeeds")
}

fn log(function: &Function) -> Vec<Value> {
    function.stderr().lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn events(function: &Function, event: &str) -> Vec<Value> {
    log(function).into_iter().filter(|line| line["event"] == event).collect()
}

fn is_error(span: &Span) -> bool {
    span.status.as_ref().is_some_and(|status| status.code() == StatusCode::Error)
}

/// Checks the spans of the run `id`, which handled `records` records of two shards.
fn assert_spans_of_a_run(collector: &Collector, id: &str, records: u64) {
    let [run] = &collector.spans("run")[..] else { panic!("{:#?}", collector.all_spans()) };
    let expected =
        json!({"invocation": id, "stream": STREAM, "outcome": "succeeded", "records": records});
    assert_eq!(object(&run.attributes), expected);
    assert!(run.parent_span_id.is_empty());

    let (shards, batches) = (collector.spans("shard"), collector.spans("batch"));
    assert_eq!(shards.len(), 2);
    for shard in &shards {
        assert_eq!((&shard.trace_id, &shard.parent_span_id), (&run.trace_id, &run.span_id));
        assert_eq!(object(&shard.attributes)["outcome"], "released");
    }
    for batch in &batches {
        let shard = shards.iter().find(|shard| shard.span_id == batch.links[0].span_id).unwrap();
        let attributes = object(&batch.attributes);
        assert_eq!(attributes["shard"], object(&shard.attributes)["shard"]);
        assert_eq!(
            (&attributes["invocation"], &attributes["stream"]),
            (&json!(id), &json!(STREAM))
        );
        assert_eq!(batch.kind(), SpanKind::Consumer);
        assert!(batch.parent_span_id.is_empty() && batch.trace_id != run.trace_id);
        assert!(shard.start_time_unix_nano <= batch.start_time_unix_nano);
        assert!(batch.end_time_unix_nano <= shard.end_time_unix_nano);
    }
    let total = |spans: &[Span]| -> u64 {
        spans.iter().map(|span| object(&span.attributes)["records"].as_u64().unwrap()).sum()
    };
    assert_eq!((total(&shards), total(&batches)), (records, records));
    assert_eq!(collector.all_spans().len(), 3 + batches.len(), "no other span is exported");
    assert!(!collector.all_spans().iter().any(is_error));
}

#[tokio::test]
async fn spans_and_counters_arrive_before_the_reply() {
    let (world, collector) = (world_with(2, 100).await, Collector::start(Behaviour::Accepts));
    let function = function(&world).env(ENDPOINT, &collector.url).spawn().await;
    run(&function, "first").await;
    wait_if_the_flush_timed_out(&function, &collector, 1).await;
    assert_spans_of_a_run(&collector, "first", 100);
    let resource = collector.resource();
    assert_eq!(resource["service.name"], "shard-processor");
    assert_eq!(resource["service.instance.id"].as_str().map(str::len), Some(36));

    let metrics = collector.metrics().pop().unwrap();
    let line = log(&function).into_iter().find(|line| line.get("_aws").is_some()).unwrap();
    for metric in line["_aws"]["CloudWatchMetrics"][0]["Metrics"].as_array().unwrap() {
        let name = metric["Name"].as_str().unwrap();
        let exported = format!("leasehold.{}", name.to_lowercase());
        let (_, point) =
            metrics.iter().find(|(known, _)| known.replace('_', "") == exported).expect(name);
        assert_eq!(point.attributes, json!({"stream": STREAM}));
        assert_eq!(line[name], point.value, "{name}");
    }
    assert!(metrics["leasehold.lease_writes"].value >= 4, "also counters that CloudWatch lacks");
    assert_eq!(metrics["leasehold.bytes"].unit, "By");
    assert!(metrics["leasehold.leases_held"].is_gauge && !metrics["leasehold.records"].is_gauge);

    put(&world, b"one more").await;
    run(&function, "second").await;
    wait_if_the_flush_timed_out(&function, &collector, 2).await;
    let metrics = collector.metrics().pop().unwrap();
    let totals =
        ["records", "successful_runs"].map(|name| metrics[&format!("leasehold.{name}")].value);
    assert_eq!((totals, collector.spans("run").len()), ([101, 2], 2));
}

/// Waits for the telemetry of `runs` runs. It normally arrives before the reply. On an overloaded
/// machine the flush may time out instead, which the function must then have logged.
async fn wait_if_the_flush_timed_out(function: &Function, collector: &Collector, runs: usize) {
    let has_arrived =
        |all: &Collector| all.spans("run").len() >= runs && all.metrics().len() >= runs;
    if !has_arrived(collector) {
        let logged = async || !events(function, "otel_flush_timed_out").is_empty();
        until("a flush, or the warning that it timed out", logged).await;
        collector.until("the late export", has_arrived).await;
    }
    until("the log", async || events(function, "run_ended").len() >= runs).await;
}

#[tokio::test]
async fn failed_batch_is_an_error_span_without_payload() {
    let (world, collector) =
        (crate::processes::world(1).await, Collector::start(Behaviour::Accepts));
    let sequence = put(&world, PAYLOAD.as_bytes()).await;
    let has_failed = AtomicBool::new(false);
    let target = Target::start(move |_: Value| match has_failed.swap(true, Ordering::SeqCst) {
        false => Reply::function_error("ValueError", PAYLOAD),
        true => Reply::ok(json!(PAYLOAD)),
    })
    .await;
    let function = function(&world).envs([
        (ENDPOINT, collector.url.as_str()),
        ("LEASEHOLD_HANDLER", "lambda:existing"),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
        ("RUST_LOG", "trace"),
    ]);
    let function = function.spawn().await;
    run(&function, "run").await;
    wait_if_the_flush_timed_out(&function, &collector, 1).await;

    let outcome = |span: &Span| {
        let attributes = object(&span.attributes);
        assert_eq!(attributes["first_sequence"], sequence);
        (attributes["outcome"].clone(), is_error(span))
    };
    let outcomes: Vec<_> = collector.spans("batch").iter().map(outcome).collect();
    assert_eq!(outcomes, [(json!("failed"), true), (json!("succeeded"), false)]);
    assert_eq!(collector.all_spans().len(), 4, "none of the SDK's spans, at any log level");
    for export in collector.exports() {
        let body = String::from_utf8_lossy(&export.body);
        assert!(!body.contains(PAYLOAD) && !body.contains(&STANDARD.encode(PAYLOAD)), "{body}");
    }
    assert!(!function.stderr().contains("otel.kind"), "the batch span adds no field to the log");
}

#[tokio::test]
async fn a_failed_run_is_exported_as_an_error() {
    let (world, collector) =
        (crate::processes::world(1).await, Collector::start(Behaviour::Accepts));
    let variables = [(ENDPOINT, collector.url.as_str()), ("LEASEHOLD_STREAMS", "missing")];
    let function = function(&world).envs(variables).spawn().await;
    function.invoke(Invocation::default()).await.unwrap_err();
    let has_arrived = |all: &Collector| !all.spans("run").is_empty() && !all.metrics().is_empty();
    collector.until("the export", has_arrived).await;
    let run = &collector.spans("run")[0];
    assert!(is_error(run), "{run:?}");
    assert_eq!(object(&run.attributes)["outcome"], "failed");
    assert_eq!(collector.metrics()[0]["leasehold.failed_runs"].value, 1);
}

/// The exports outlast the test, and the queue overflows. Anything that waited for either would keep the leases.
#[tokio::test]
async fn leases_are_released_while_an_export_hangs() {
    let (world, collector) = (world_with(2, 100).await, Collector::start(Behaviour::Silent));
    let function = function(&world).envs([
        (ENDPOINT, collector.url.as_str()),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "3600000"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "1"),
        ("LEASEHOLD_BATCH_SIZE", "1"),
    ]);
    let function = function.spawn().await;
    let summary = run(&function, "run").await;
    assert_read(&summary, 100);
    assert_released(&world, &summary).await;
    collector.until("the hanging export", |all| !all.all_spans().is_empty()).await;
    assert_eq!(collector.all_spans().len(), 1);
}

#[tokio::test]
async fn an_invocation_without_a_run_is_counted_as_failed() {
    let collector = Collector::start(Behaviour::Accepts);
    let function = Function::builder(binary()).env(ENDPOINT, &collector.url).spawn().await;
    function.invoke(Invocation::default()).await.unwrap_err();
    collector.until("metrics", |all| !all.metrics().is_empty()).await;
    assert_eq!(collector.metrics()[0]["leasehold.failed_runs"].value, 1);
}

#[tokio::test]
async fn standard_variables_apply_and_long_runs_export_continuously() {
    let (world, collector) = (world_with(1, 10).await, Collector::start(Behaviour::Accepts));
    let function = function(&world).envs([
        (ENDPOINT, collector.url.as_str()),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "false"),
        ("OTEL_SERVICE_NAME", "billing"),
        ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other,team=payments,faas.name=mine"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20key"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("OTEL_BSP_SCHEDULE_DELAY", "20"),
        ("OTEL_METRICS_EXPORTER", "none"),
    ]);
    let function = function.spawn().await;
    let running = function.invoke(Invocation::default().within(secs(900)));
    collector.until("a batch span", |all| !all.spans("batch").is_empty()).await;
    assert!(collector.spans("run").is_empty());
    function.terminate();
    running.await.expect("the run succeeds");

    let resource = collector.resource();
    let found = ["service.name", "team", "faas.name"].map(|key| resource[key].as_str().unwrap());
    assert_eq!(found, ["billing", "payments", "mine"]);
    for export in collector.exports() {
        assert_eq!(export.path, "/v1/traces");
        assert_eq!(export.headers["authorization"], "Bearer key");
        assert_eq!(export.headers["content-encoding"], "gzip");
    }
}

#[tokio::test]
async fn gauges_are_exported_once_and_the_sampler_applies() {
    let (world, collector) = (world_with(1, 10).await, Collector::start(Behaviour::Accepts));
    let function = function(&world).envs([
        (ENDPOINT, collector.url.as_str()),
        ("OTEL_METRIC_EXPORT_INTERVAL", "20"),
        ("OTEL_TRACES_SAMPLER", "parentbased_traceidratio"),
        ("OTEL_TRACES_SAMPLER_ARG", "0"),
    ]);
    let function = function.spawn().await;
    run(&function, "run").await;
    let has_report = |points: &&BTreeMap<String, Point>| points["leasehold.records"].value == 10;
    let is_repeated = |all: &Collector| all.metrics().iter().filter(has_report).count() >= 4;
    collector.until("periodic exports", is_repeated).await;
    let exports = collector.metrics();
    let with_gauge = exports.iter().filter(|points| points.contains_key("leasehold.leases_held"));
    assert_eq!(with_gauge.count(), 1);
    assert_eq!(exports.last().unwrap()["leasehold.records"].value, 10);
    assert!(collector.all_spans().is_empty());
}

/// Exports fail or hang during the run as well as after it. `src/lambda/telemetry.rs` tests how long they may delay the
/// reply, and `measured` measures that.
async fn assert_harmless(behaviour: Behaviour, timeout_ms: &str, cause: &str) {
    let began = std::time::Instant::now();
    let (world, collector) = (world_with(2, 100).await, Collector::start(behaviour));
    let function = function(&world).envs([
        (ENDPOINT, collector.url.as_str()),
        ("OTEL_BSP_SCHEDULE_DELAY", "10"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "2"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", timeout_ms),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=hunter2"),
        ("LEASEHOLD_BATCH_SIZE", "5"),
    ]);
    let function = function.spawn().await;
    let summary = run(&function, "run").await;
    assert_read(&summary, 100);
    assert_released(&world, &summary).await;
    let failing = || -> BTreeSet<_> {
        let warnings = events(&function, "otel_export_failed");
        warnings.iter().map(|line| line["endpoint"].to_string()).collect()
    };
    until("a warning for each signal", async || failing().len() == 2).await;
    assert!(!final_output(&function).await.contains("hunter2"));

    let log = log(&function);
    assert_eq!(
        log.iter().filter_map(|line| line["Records"].as_u64()).sum::<u64>(),
        count(&summary, "records")
    );
    let is_flush = |line: &Value| line["event"] == "otel_flush_timed_out";
    let before_flush = log.iter().take_while(|line| !is_flush(line));
    assert!(before_flush.filter(|line| line["event"] == "lease_ended").count() >= 2, "{log:#?}");

    let warnings = events(&function, "otel_export_failed");
    let minutes = began.elapsed().as_secs() / 60;
    assert!(
        warnings.len() as u64 <= 2 * (minutes + 1),
        "one a minute for each signal: {warnings:#?}"
    );
    assert!(warnings[0]["error"].as_str().unwrap().contains(cause), "{warnings:#?}");
}

#[tokio::test]
async fn a_silent_collector_fails_no_run() {
    assert_harmless(Behaviour::Silent, "1500", "no response within 1500 ms").await;
}

#[tokio::test]
async fn a_collector_that_is_down_fails_no_run() {
    assert_harmless(Behaviour::Down, "60000", "refused").await;
}

#[tokio::test]
async fn a_collector_that_rejects_exports_fails_no_run() {
    assert_harmless(Behaviour::Unauthorized, "60000", "401").await;
}

#[tokio::test]
async fn a_collector_that_rejects_part_of_an_export_is_logged() {
    assert_harmless(Behaviour::RejectsSome, "60000", "rejected 3 spans or data points").await;
}

/// How many threads of the process belong to the export. Only Linux lists them; elsewhere this is 0.
fn export_threads(function: &Function) -> usize {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", function.pid())).into_iter().flatten();
    let names =
        tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("comm")).ok());
    names.filter(|name| name.starts_with("otel-") || name.starts_with("OpenTelemetry")).count()
}

#[tokio::test]
async fn nothing_is_exported_when_disabled_or_misconfigured() {
    let (world, collector) = (world_with(1, 10).await, Collector::start(Behaviour::Accepts));
    for (variable, errors) in [
        (("OTEL_SDK_DISABLED", "true"), 0),
        ((ENDPOINT, ""), 0),
        (("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"), 1),
        (("OTEL_EXPORTER_OTLP_HEADERS", r#"{"api-key":"hunter2"}"#), 1),
    ] {
        let function = function(&world).envs([(ENDPOINT, collector.url.as_str()), variable]);
        let function = function.spawn().await;
        run(&function, "run").await;
        assert!(function.printed("run_ended").await);
        assert_eq!((export_threads(&function), collector.exports().len()), (0, 0), "{variable:?}");
        let logged = events(&function, "otel_settings_invalid");
        assert_eq!(logged.len(), errors, "{variable:?}");
        assert!(!function.output().contains("hunter2"));
        assert!(logged.iter().all(|line| line["error"].as_str().unwrap().contains(variable.0)));
    }
}
