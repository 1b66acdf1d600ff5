//! The real binary under the runtime stand-in, with both services on loopback: an invocation's
//! reply, and the rows that it leaves.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_testkit::World;
use leasehold_testkit::audit::Audit;
use leasehold_testkit::function::Function;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::{Invocation, InvocationError};
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::{until, within};
use serde_json::{Value, json};

const BINARY: &str = env!("CARGO_BIN_EXE_shard-processor");
const STREAM: &str = "orders";
const TABLE: &str = "leases";

async fn world(shards: usize) -> World {
    let world = World::start().await;
    world.kinesis.create_stream(STREAM, shards).await;
    world.dynamo.create_lease_table(TABLE).await;
    world
}

async fn counting(world: &World, settings: &[(&str, &str)]) -> Function {
    let function = world
        .function(BINARY, STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "count")
        .env("LEASEHOLD_START_AT", "trim_horizon");
    function.envs(settings.iter().copied()).spawn().await
}

fn seconds(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

async fn assert_unowned(world: &World) {
    let rows = world.dynamo.rows(TABLE).await;
    assert!(!rows.is_empty());
    for (key, row) in rows {
        assert!(!row.contains_key("lease_owner"), "{key} is still owned");
    }
}

fn catching_up() -> Invocation {
    Invocation::new(json!({"stop_when_caught_up": true}))
}

/// Repeats a short run until exactly `records` records are read. One run is enough unless the
/// machine is busy.
async fn read_in_short_runs(function: &Function, run: Invocation, records: u64) {
    let mut read = 0;
    for _ in 0..10 {
        let outcome = within("the end of a short run", function.invoke(run.clone())).await;
        // A run fails if its time ends while it opens the stream.
        if outcome
            .as_ref()
            .is_err_and(|error| format!("{error:?}").contains("the run ended before"))
        {
            continue;
        }
        let summary = outcome.unwrap();
        assert_eq!(summary["reason"], "deadline", "{summary:#}");
        read += summary["records"].as_u64().unwrap();
        if read >= records {
            break;
        }
    }
    assert_eq!(read, records, "{}", function.output());
}

async fn checkpoints(world: &World) -> usize {
    world.dynamo.rows(TABLE).await.values().filter(|row| row.contains_key("checkpoint")).count()
}

/// §run-summary
#[tokio::test]
async fn invocation_reads_checkpoints_releases_and_returns_a_summary() {
    let world = world(4).await;
    Producer::new(world.kinesis.client(), STREAM).put(1_000).await;
    let function = counting(&world, &[]).await;
    let summary = function.invoke(catching_up()).await.unwrap();
    assert_eq!(summary["records"], 1_000, "{summary:#}");
    assert_eq!(summary["reason"], "caught_up");
    assert_eq!(summary["bytes"], 200_000);
    let shards = summary["shards"].as_array().unwrap();
    assert_eq!(shards.len(), 4);
    for shard in shards {
        assert_eq!((&shard["outcome"], &shard["from"]), (&json!("released"), &json!("start_at")));
        assert_eq!(shard["error"], Value::Null);
    }
    assert_unowned(&world).await;
    assert_eq!(checkpoints(&world).await, 4);
    let again = function.invoke(catching_up()).await.unwrap();
    assert_eq!(again["records"], 0, "nothing is read twice");
    assert_eq!(again["shards"][0]["from"], "resume");
}

#[tokio::test]
async fn a_deadline_3_s_ahead_still_does_work() {
    let world = world(2).await;
    Producer::new(world.kinesis.client(), STREAM).put(100).await;
    let function = counting(&world, &[]).await;
    read_in_short_runs(&function, Invocation::default().within(seconds(3)), 100).await;
    assert_eq!(checkpoints(&world).await, 2);
    assert_unowned(&world).await;
}

/// §plausible-deadline
#[tokio::test]
async fn past_deadline_falls_back_to_run_ms_with_one_warning() {
    let world = world(2).await;
    Producer::new(world.kinesis.client(), STREAM).put(100).await;
    let function = counting(&world, &[("LEASEHOLD_RUN_MS", "2000")]).await;
    for (deadline, records) in [(0, 100), (600_000, 0)] {
        let invocation = Invocation::default().deadline_at(deadline);
        read_in_short_runs(&function, invocation, records).await;
    }
    assert_unowned(&world).await;
    assert_eq!(function.output().matches("deadline_implausible").count(), 1);
}

#[tokio::test]
async fn deadline_an_hour_ahead_is_used_and_can_be_narrowed() {
    let world = world(2).await;
    Producer::new(world.kinesis.client(), STREAM).put(100).await;
    let function = counting(&world, &[]).await;
    let hour = seconds(3_600);
    let event = json!({"run_ms": 2_000});
    read_in_short_runs(&function, Invocation::new(event).within(hour), 100).await;
    let summary = within("catching up", function.invoke(catching_up().within(hour))).await.unwrap();
    assert_eq!(summary["reason"], "caught_up");
    assert!(!function.output().contains("LEASEHOLD_RUN_MS is used instead"));
}

#[tokio::test]
async fn invalid_event_keys_are_named_and_other_json_is_ignored() {
    let world = world(1).await;
    let function = counting(&world, &[("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")]).await;
    let unusual = json!({"run_ms": "5000", "max_shards": -1, "streams": "orders"});
    let error = function.invoke(Invocation::new(unusual)).await.unwrap_err();
    for key in ["run_ms", "max_shards", "streams"] {
        assert!(error.message.contains(key), "{error}");
    }
    let error = function.invoke(Invocation::new(json!({"streams": ["others"]}))).await.unwrap_err();
    assert!(error.message.contains("orders"), "the error names the configured streams: {error}");
    for event in [json!(null), json!("tick"), json!([1]), json!({"detail-type": "Scheduled Event"})]
    {
        function.invoke(Invocation::new(event)).await.unwrap();
    }
    let deep = "[".repeat(500) + &"]".repeat(500);
    for unusual in [r#""a cut emoji: \ud83d""#, "1e400", &deep] {
        for event in [unusual.to_owned(), format!(r#"{{"detail": {unusual}}}"#)] {
            function.invoke(Invocation::written(event)).await.unwrap();
        }
    }
}

/// §settings-at-once
#[tokio::test]
async fn wrong_settings_are_all_named_in_one_message() {
    let function = Function::builder(BINARY)
        .envs(leasehold_testkit::client::env())
        .env("LEASEHOLD_STREAMS", "or/ders")
        .env("LEASEHOLD_POLL_MS", "1")
        .env("LEASEHOLD_TABEL", "leases")
        .spawn()
        .await;
    let error = function.invoke(Invocation::default()).await.unwrap_err();
    let named = [
        "LEASEHOLD_STREAMS",
        "LEASEHOLD_POLL_MS",
        "LEASEHOLD_TABEL",
        "LEASEHOLD_TABLE",
        "LEASEHOLD_HANDLER",
    ];
    for name in named {
        assert!(error.message.contains(name), "{name}: {error}");
    }
}

/// Invokes a misconfigured function with a deadline of a minute, and returns its error.
async fn fails(world: &World, set: &[(&str, &str)]) -> InvocationError {
    let function = counting(world, set).await;
    function.invoke(Invocation::default()).await.unwrap_err()
}

/// §says-what-to-do
#[tokio::test]
async fn missing_resource_is_named_with_a_remedy_on_one_line() {
    let world = world(1).await;
    let cases = [
        ([("LEASEHOLD_STREAMS", "nowhere")], "nowhere", "LEASEHOLD_STREAMS"),
        ([("LEASEHOLD_TABLE", "no-table")], "no-table", "LEASEHOLD_TABLE"),
        ([("AWS_REGION", "")], "region", "AWS_REGION"),
        ([("AWS_ACCESS_KEY_ID", "")], "credentials", "AWS_ACCESS_KEY_ID"),
    ];
    for (set, what, advice) in cases {
        let error = fails(&world, &set).await;
        let line = error.message.lines().next().unwrap();
        assert!(line.contains(what) && line.contains(advice), "{set:?}: {error}");
    }
    world.dynamo.create_table("odd-key", "id", None).await;
    let error = fails(&world, &[("LEASEHOLD_TABLE", "odd-key")]).await;
    assert!(error.message.contains("odd-key") && error.message.contains("lease_key"), "{error}");
    world.dynamo.create_table("sorted", "lease_key", Some("sort")).await;
    let error = fails(&world, &[("LEASEHOLD_TABLE", "sorted")]).await;
    assert!(error.message.contains("sorted") && error.message.contains("lease_key"), "{error}");
}

#[tokio::test]
async fn the_jsonl_handler_writes_every_record_in_order() {
    let world = world(4).await;
    let put = Producer::new(world.kinesis.client(), STREAM).put(5_000).await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("out.jsonl");
    let handler = format!("jsonl:{}", path.display());
    let caught_up = ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    let function = counting(&world, &[("LEASEHOLD_HANDLER", &handler), caught_up]).await;
    function.invoke(Invocation::default()).await.unwrap();
    let audit = Audit::of_files(&put, [&path]).unwrap();
    audit.assert_clean(0);
    assert_eq!((audit.processed, audit.repeated), (5_000, 0));
}

#[tokio::test]
async fn lambda_handler_checkpoints_just_before_the_first_failure() {
    let world = world(1).await;
    let put = Producer::new(world.kinesis.client(), STREAM).keys(50).put(50).await;
    let sequences: Vec<String> =
        put.shards.values().flatten().map(|(sequence, _)| sequence.clone()).collect();
    let bad = sequences[20].clone();
    let target = Target::start({
        let bad = bad.clone();
        move |event: Value| {
            let records = event["Records"].as_array().unwrap();
            let has = |record: &Value| record["kinesis"]["sequenceNumber"] == bad.as_str();
            if records.iter().any(has) {
                Reply::failed_items(&[&bad])
            } else {
                Reply::ok(json!(null))
            }
        }
    })
    .await;
    let url = target.url();
    let settings =
        [("LEASEHOLD_HANDLER", "lambda:existing"), ("AWS_ENDPOINT_URL_LAMBDA", url.as_str())];
    let function = counting(&world, &settings).await;
    let run = function.invoke(Invocation::default());
    until("retries within the run", async || target.calls() >= 3).await;
    function.terminate();
    // The failure has lasted for under a second, so it is left to the next run.
    let shard = run.await.unwrap()["shards"][0].to_string();
    assert!(shard.contains(&bad) && shard.contains("released"), "{shard}");
    let rows: BTreeMap<_, _> = world.dynamo.rows(TABLE).await;
    let row = rows.iter().find(|(key, _)| key.contains(':')).unwrap().1;
    assert_eq!(row["checkpoint"].as_s().unwrap(), &sequences[19]);
    assert_unowned(&world).await;
}

#[tokio::test]
async fn a_killed_functions_shards_are_read_by_the_next() {
    let world = world(2).await;
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    producer.put(100).await;
    let first = counting(&world, &[]).await;
    let doomed = first.invoke(Invocation::default().within(seconds(10)));
    // By then it holds both shards, and has stored its progress.
    world.dynamo_proxy.reached("UpdateItem", 5).await;
    first.kill();
    assert!(doomed.await.is_err());
    producer.put(100).await;
    let second = counting(&world, &[]).await;
    // It waits for the killed run's leases, whose announced release is before its own deadline.
    let summary = second.invoke(Invocation::default().within(seconds(25))).await.unwrap();
    assert!(summary["records"].as_u64().unwrap() >= 100, "{summary:#}");
    assert_eq!(summary["lost"], 0);
    assert_unowned(&world).await;
}

/// §run-summary: CloudWatch reads the metrics from the log. Standard output belongs to the handler.
#[tokio::test]
async fn metrics_are_logged_to_stderr_at_any_log_level() {
    let world = world(2).await;
    Producer::new(world.kinesis.client(), STREAM).put(300).await;
    let settings = [("LEASEHOLD_HANDLER", "jsonl:-"), ("RUST_LOG", "error")];
    let function = counting(&world, &settings).await;
    function.invoke(catching_up()).await.unwrap();
    assert!(function.printed("\"_aws\"").await);
    let log = function.stderr();
    let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let mut metrics = lines.filter(|line| line["_aws"].is_object());
    let metrics = metrics.next_back().expect("metrics");
    let records = function.stdout();
    assert!(records.lines().all(|line| line.contains("partition_key")), "{records}");
    assert_eq!(
        (&metrics["Stream"], &metrics["Records"]),
        (&json!(STREAM), &json!(300)),
        "{metrics:#}"
    );
    assert_eq!((&metrics["LeasesTaken"], &metrics["LeasesHeld"]), (&json!(2), &json!(2)));
    assert_eq!((&metrics["SuccessfulRuns"], &metrics["UnreadShards"]), (&json!(1), &json!(0)));
    let lag = metrics["LagMilliseconds"].as_u64().expect("known");
    assert!(lag < 60_000, "{lag}");
}

/// §says-what-to-do: a blocked write outlives its run, and locks the output for all later ones.
#[tokio::test]
async fn hanging_jsonl_output_fails_later_runs_of_the_process() {
    let world = world(1).await;
    Producer::new(world.kinesis.client(), STREAM).put(10).await;
    let folder = tempfile::tempdir().unwrap();
    let pipe = folder.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let handler = format!("jsonl:{}", pipe.display());
    let caught_up = ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    let function = counting(&world, &[("LEASEHOLD_HANDLER", &handler), caught_up]).await;
    // Normally the second run reports it, but on a busy machine short runs may not reach the
    // handler.
    for time in [3, 4, 10, 20] {
        let run = function.invoke(Invocation::default().within(seconds(time))).await;
        if run.is_err_and(|error| error.message.contains("an earlier write")) {
            return;
        }
    }
    panic!("no run reported the blocked write: {}", function.output());
}
