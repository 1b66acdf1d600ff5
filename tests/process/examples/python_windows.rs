//! §state-with-checkpoint: `examples/python-windows`, under AWS's own runtime client for Python.

use std::collections::BTreeMap;

use aws_sdk_kinesis::types::PutRecordsRequestEntry;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::processes::{millis, secs};

const WINDOW_SECS: i64 = 2;

/// The cents by product, for each shard and window start.
type Totals = BTreeMap<(String, i64), BTreeMap<String, u64>>;

/// Puts sales of so many products that a window's state outgrows its shard's row.
async fn sell(world: &World, rng: &mut fastrand::Rng) {
    let sale = |_| {
        let product = format!("product-{:0200}", rng.u32(..200));
        let data = json!({ "product": product, "cents": rng.u32(1..1_000) }).to_string();
        PutRecordsRequestEntry::builder()
            .partition_key(product)
            .data(data.into_bytes().into())
            .build()
            .unwrap()
    };
    let request = world.kinesis.client().put_records().stream_name(STREAM);
    request.set_records(Some((0..40).map(sale).collect())).send().await.unwrap();
}

async fn totals_of_records(world: &World, window_secs: i64) -> Totals {
    let mut totals = Totals::new();
    for (shard, records) in world.kinesis.records(STREAM).await {
        for record in records {
            let start =
                record.approximate_arrival_timestamp.unwrap().secs() / window_secs * window_secs;
            let sale: Value = serde_json::from_slice(record.data.as_ref()).unwrap();
            let window = totals.entry((shard.clone(), start)).or_default();
            *window.entry(sale["product"].as_str().unwrap().to_owned()).or_default() +=
                sale["cents"].as_u64().unwrap();
        }
    }
    totals
}

/// Sums the handler's logged results, stored as the guide advises: keyed by shard, window start and
/// first record. A repeated final call must log the same result.
fn totals_in_log(log: &str) -> Totals {
    let mut stored = BTreeMap::new();
    for line in log.lines().filter(|line| line.starts_with(r#"{"shard""#)) {
        let result: Value = serde_json::from_str(line).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let start: jiff::Timestamp = text(&result["window"]["start"]).parse().unwrap();
        let key = (text(&result["shard"]), start.as_second(), text(&result["first"]));
        let part: BTreeMap<String, u64> = serde_json::from_value(result["totals"].clone()).unwrap();
        assert_eq!(*stored.entry(key).or_insert(part.clone()), part);
    }
    let mut totals = Totals::new();
    for ((shard, start, _), part) in stored {
        let window = totals.entry((shard, start)).or_default();
        for (product, cents) in part {
            *window.entry(product).or_default() += cents;
        }
    }
    totals
}

/// Kills a run after some calls, and expires its leases so that the test need not wait for that.
async fn kill_a_run(world: &World, reader: Builder, lambda: &Target) {
    let (function, calls) = (reader.spawn().await, lambda.calls());
    let _run = function.invoke(Invocation::default());
    lambda.called(calls + 8).await;
    function.kill();
    function.wait().await;
    for (key, mut row) in world.dynamo.rows(TABLE).await {
        if let Some(expiry) = row.get_mut("lease_expiry") {
            *expiry = AttributeValue::N("1".to_owned());
            world.dynamo.put_row(TABLE, &key, row).await;
        }
    }
}

/// Stops a run after some calls, in the middle of a window.
async fn stop_a_run(reader: Builder, lambda: &Target) {
    let function = reader.spawn().await;
    let calls = lambda.calls();
    let run = function.invoke(Invocation::default());
    lambda.called(calls + 16).await;
    function.terminate();
    run.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn totals_are_exact_across_hand_overs_kills_and_a_split() {
    let (python, lambda) = python_function("python-windows", "totals.handler").await;
    let (world, mut rng) = (world(2).await, fastrand::Rng::with_seed(45));
    let reader = world.function(BINARY, STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:sales-totals"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", &WINDOW_SECS.to_string()),
        ("LEASEHOLD_POLL_MS", "200"),
        LONG_MARGIN,
        ("AWS_ENDPOINT_URL_LAMBDA", &lambda.url()),
    ]);
    let is_over = CancellationToken::new();
    let produce = async {
        while !is_over.is_cancelled() {
            sell(&world, &mut rng).await;
            sleep(millis(100)).await;
        }
    };
    let consume = async {
        for splits in [true, false] {
            stop_a_run(reader.clone(), &lambda).await;
            kill_a_run(&world, reader.clone(), &lambda).await;
            if splits {
                world.kinesis.split(STREAM, "shardId-000000000000").await;
            }
        }
        is_over.cancel();
    };
    tokio::join!(produce, consume);
    let expected = totals_of_records(&world, WINDOW_SECS).await;

    // Records of a later window close the last ones.
    sleep(secs(WINDOW_SECS.unsigned_abs())).await;
    sell(&world, &mut rng).await;
    let last = reader.env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true").spawn().await;
    within("the last run", last.invoke(Invocation::default())).await.unwrap();
    python.kill();
    python.wait().await;

    // A slow last run also closes the window of the records that only served to close the others.
    let last_start = expected.keys().map(|(_, start)| *start).max().unwrap();
    let mut totals = totals_in_log(&python.stdout());
    totals.retain(|(_, start), _| *start <= last_start);
    assert_eq!(totals, expected);
    let calls = world.dynamo_proxy.log();
    assert!(
        calls.iter().any(|call| call.operation == "DeleteItem"),
        "no state left its shard's row"
    );
    let cents: u64 = expected.values().flat_map(BTreeMap::values).sum();
    println!("{} windows with {cents} cents, exactly as in the records", expected.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn a_window_that_ends_early_loses_no_total() {
    let (python, lambda) = python_function("python-windows", "totals.handler").await;
    let world = world(1).await;
    // The first two names take the state above 1 MiB.
    for product in ["a".repeat(550_000), "b".repeat(550_000), "c".to_owned()] {
        put(&world, json!({ "product": product, "cents": 1 }).to_string().as_bytes()).await;
    }
    world.kinesis.split(STREAM, "shardId-000000000000").await;
    let reader = world.function(BINARY, STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:sales-totals"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900"),
        ("LEASEHOLD_BATCH_SIZE", "1"),
        ("LEASEHOLD_POLL_MS", "200"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        LONG_MARGIN,
        ("AWS_ENDPOINT_URL_LAMBDA", &lambda.url()),
    ]);
    let reader = reader.spawn().await;
    within("the run", reader.invoke(Invocation::default())).await.unwrap();
    python.kill();
    python.wait().await;

    let log = python.stdout();
    assert_eq!(log.matches(r#"{"shard""#).count(), 2);
    assert!(totals_in_log(&log) == totals_of_records(&world, 900).await, "the totals differ");
}
