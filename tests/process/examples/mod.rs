//! The programs in `examples/`, as processes. `make examples` builds and runs them.

mod archive;
mod payments;
mod postgres;
mod python_windows;
// The tests of the project template, run here so that they need no binary of their own.
#[path = "../../../examples/rust-handler/template/src/main.rs"]
#[allow(dead_code, reason = "its `main` runs as the example")]
mod rust_template;
mod service;

use std::path::Path;
use std::sync::Arc;

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::World;
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::proxy::Rule;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::within;
use serde_json::{Value, json};
use tokio::runtime::Handle;

use crate::processes::{
    BINARY, LONG_MARGIN, STREAM, TABLE, WHOLE_BATCHES, assert_unowned, example_binary, put, text,
    world,
};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
/// The records of the examples that print text.
const TEXTS: [&[u8]; 4] = [b"one", b"two", b"\xFF", b"four"];

fn example(world: &World, name: &str) -> Builder {
    let binary = example_binary(name);
    world.function(binary, STREAM, TABLE).env("LEASEHOLD_START_AT", "trim_horizon")
}

/// Waits until a process has handled `last`, and returns all the texts that it handled.
async fn handled(process: &Function, last: &str) -> Vec<String> {
    assert!(process.printed(&format!(": {last}\n")).await, "{}", process.output());
    let output = process.stdout();
    print!("{output}");
    let lines = output.lines().filter_map(|line| line.strip_prefix("handled ")?.split_once(": "));
    lines.map(|(_, text)| text.to_owned()).collect()
}

/// One run over four records. The first has no partition key, and the third always fails. Only the
/// third is given up, and the checkpoint passes all four.
async fn run_past_a_bad_record(world: &World, function: Builder, records: [&[u8]; 4]) -> Function {
    let mut last = String::new();
    for data in records {
        last = put(world, data).await;
    }
    world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(|reply| {
        if let Some(Value::Object(record)) = reply.pointer_mut("/Records/0") {
            record.remove("PartitionKey");
        }
    }));
    let settings = [
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
        ("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true"),
        ("LEASEHOLD_ON_FAILURE", "discard"),
        LONG_MARGIN,
        WHOLE_BATCHES,
    ];
    let function = function.envs(settings).spawn().await;
    let summary = within("the run", function.invoke(Invocation::default())).await.unwrap();
    assert_eq!((&summary["records"], &summary["given_up"]), (&json!(3), &json!(1)), "{summary}");
    assert_released_at(world, &last).await;
    function
}

async fn assert_released_at(world: &World, sequence: &str) {
    let row = world.dynamo.row(TABLE, "orders:shardId-000000000000").await.unwrap();
    assert_eq!(text(&row, "checkpoint"), Some(sequence));
    assert_unowned(world).await;
}

#[tokio::test]
async fn rust_handler() {
    let world = world(1).await;
    world.dynamo.create_table("counts", "id", None).await;
    let order = |quantity: Value| json!({ "product": "tea", "quantity": quantity }).to_string();
    let orders = [json!(1), json!(2), json!("three"), json!(4)].map(order);
    let function = example(&world, "rust-handler").env("LEASEHOLD_TRANSACTION_TABLES", "counts");
    run_past_a_bad_record(&world, function, orders.each_ref().map(String::as_bytes)).await;
    let counts = world.dynamo.items("counts").await;
    let sold: Vec<_> = counts.iter().map(|item| &item["sold"]).collect();
    assert_eq!(sold, [&AttributeValue::N("7".into())]);
}

/// §same-handler, §key-may-be-absent
#[tokio::test]
async fn esm_handler() {
    let world = world(1).await;
    let function = run_past_a_bad_record(&world, example(&world, "esm-handler"), TEXTS).await;
    assert_eq!(handled(&function, "four").await, ["one", "two", "four"]);
    assert!(function.stdout().contains("4 records for arn:aws:lambda:"), "Lambda's own context");
}

/// A Python example under AWS's runtime client, and a stand-in for Lambda that invokes it.
async fn python_function(example: &str, handler: &str) -> (Arc<Function>, Target) {
    let python = Function::builder(format!("{ROOT}/.venv/bin/python"))
        .args(["-m", "awslambdaric", handler])
        .env("PYTHONPATH", format!("{ROOT}/examples/{example}"));
    let python = Arc::new(python.spawn().await);
    tokio::select! {
        _ = within("Python's start", python.cold_start()) => {}
        _ = python.wait() => panic!("run `make tools`: {}", python.output()),
    }
    let invoked = python.clone();
    let lambda = Target::start(move |event| {
        let outcome = within("Python's reply", invoked.invoke(Invocation::new(event)));
        match tokio::task::block_in_place(|| Handle::current().block_on(outcome)) {
            Ok(reply) => Reply::ok(reply),
            Err(error) => Reply::function_error(&error.error_type, &error.message),
        }
    })
    .await;
    (python, lambda)
}

/// §same-event, with Powertools under AWS's own runtime client for Python.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn python_powertools() {
    let (python, lambda) = python_function("python-powertools", "app.handler").await;
    let world = world(1).await;
    let function = world.function(BINARY, STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:orders-handler"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("AWS_ENDPOINT_URL_LAMBDA", &lambda.url()),
    ]);
    run_past_a_bad_record(&world, function, TEXTS).await;
    python.kill();
    python.wait().await;
    // Powertools continues after a failed record, so only the records after it are repeated.
    let handled = handled(&python, "four").await;
    assert_eq!(handled[..3], ["one", "two", "four"]);
    assert!(handled[3..].iter().all(|text| text == "four"), "{handled:?}");
}
