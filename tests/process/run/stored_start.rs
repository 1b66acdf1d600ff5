//! A `run` with a table whose first batch has failed, and the corrected command that follows it.

use leasehold_testkit::streams::{Options, Streams};
use serde_json::json;

use super::*;

/// Stops `run --since 1h` while its first batch fails. The shard's row then has a start, but no checkpoint.
async fn fail_first_batch(laptop: &Laptop, run: &str) {
    let failing = laptop.start(&format!("{run} --since 1h"), "echo > called; exit 1");
    laptop.written("called").await;
    assert!(kill("INT", failing.child.id().unwrap()));
    assert_last_line(&failing.ends(0).await[1], "0 records handled");
}

/// The stream's first opening, at which `latest` starts, must lie after the record. A table's times have whole seconds.
async fn laptop_with_a_record() -> Laptop {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    tokio::time::sleep(processes::secs(2)).await;
    laptop
}

async fn assert_handles(laptop: &Laptop, run: &str, records: &str) {
    let [_, log] = laptop.start(&format!("{run} --no-follow"), "cat").ends(0).await;
    assert_last_line(&log, &format!("after {records} handled"));
}

#[tokio::test]
async fn a_run_without_a_start_continues_at_the_stored_one() {
    let laptop = laptop_with_a_record().await;
    fail_first_batch(&laptop, "run").await;
    assert_handles(&laptop, "run", "1 record").await;
}

#[tokio::test]
async fn a_run_on_a_tables_stream_continues_at_the_stored_start() {
    let service = Streams::new(Options::default());
    let server = service.serve().await;
    let table = service.enable("orders", 1);
    table.put(json!({ "id": { "S": "a" } }));
    let mut laptop = laptop_with_a_record().await;
    laptop.set([("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url().as_str())]);
    laptop.set([("LEASEHOLD_STREAMS", table.stream_arn().as_str())]);

    fail_first_batch(&laptop, "run").await;
    assert_handles(&laptop, "run", "1 record").await;
}

#[tokio::test]
async fn the_functions_start_does_not_pass_a_trials_stored_one() {
    let mut laptop = laptop_with_a_record().await;
    trial::deploy(&mut laptop, json!({ "LEASEHOLD_START_AT": "latest" })).await;
    let run = "--function reader run --namespace trial --yes";
    fail_first_batch(&laptop, run).await;
    assert_handles(&laptop, run, "1 record").await;
}

#[tokio::test]
async fn an_explicit_latest_passes_the_stored_start() {
    let (with_option, mut with_variable) =
        tokio::join!(laptop_with_a_record(), laptop_with_a_record());
    fail_first_batch(&with_option, "run").await;
    assert_handles(&with_option, "run --since latest", "0 records").await;

    with_variable.set([("LEASEHOLD_START_AT", "latest")]);
    fail_first_batch(&with_variable, "run").await;
    assert_handles(&with_variable, "run", "0 records").await;
}
