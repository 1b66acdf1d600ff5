//! Refusals that say what state they leave, or what was mistaken.

use axum::{Json, Router};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::Record;
use leasehold::destination::Fit;
use serde_json::json;

use super::*;

#[tokio::test]
async fn a_refusal_between_pause_and_resume_mentions_the_pause() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let refused = ["reset --shard 7 --to trim_horizon --apply", "parked --release nobody"];
    for line in refused {
        assert!(!tool.run(line, 3).await[1].contains("PAUSED"));
    }
    tool.ok("pause --wait").await;
    for line in refused {
        tool.fails(line, 3, "\n  note: the stream stays PAUSED until `leasehold resume`").await;
    }
}

#[tokio::test]
async fn a_reset_that_must_choose_a_stream_mentions_the_pause_of_all() {
    let world = world(1).await;
    world.kinesis.create_stream("clicks", 1).await;
    let tool = Tool::of(&world).with("LEASEHOLD_STREAMS", format!("{STREAM},clicks"));
    tool.ok("pause --wait").await;
    let refusal = "with --stream\n  note: 2 streams stay PAUSED until `leasehold resume`";
    tool.fails("reset --to trim_horizon --apply", 2, refusal).await;
}

#[tokio::test]
async fn the_handlers_function_is_said_to_be_no_reader() {
    let world = world(1).await;
    let handler = async || Json(json!({ "Environment": { "Variables": { "TABLE": "counts" } } }));
    let lambda = serve(Router::new().fallback(handler)).await;
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_LAMBDA", lambda);
    for command in ["status", "status orders", "tail", "run -- cat"] {
        let line = format!("--function counts {command}");
        tool.fails(&line, 2, "function counts is not a leasehold reader").await;
    }
    tool.ok(&format!("--function counts status {STREAM} --table {TABLE}")).await;
}

#[tokio::test]
async fn a_missing_lease_table_leads_to_the_runbook() {
    let world = world(1).await;
    let advice =
        "check --table, --region and --profile. If it was deleted, do not just create it again";
    Tool::of(&world).fails("status --table lost", 3, advice).await;
}

#[tokio::test]
async fn help_says_when_skip_asks() {
    let help = Tool(Vec::new()).ok("skip --help").await;
    let help = Vec::from_iter(help.split_whitespace()).join(" ");
    assert!(help.contains("A terminal is always asked. A script needs --yes only if"), "{help}");
}

#[tokio::test]
async fn redrive_of_a_missing_file_offers_no_topic() {
    let [_, error] = Tool(Vec::new()).run("redrive --from missing.jsonl", 2).await;
    for part in ["missing.jsonl", "no such file", "queue", "bucket"] {
        assert!(error.contains(part), "{error}");
    }
    assert!(!error.contains("topic") && !error.contains("sns"), "{error}");
}

#[tokio::test]
async fn cut_payload_says_how_to_see_the_rest() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let payload = "x".repeat(1_001);
    tool.ok(&format!("put orders --data {payload}")).await;
    let mut batch = super::redrive::failed(&world, 0, &[1]);
    batch.records = [Record { data: payload.clone().into(), ..batch.records[0].clone() }].into();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, batch.documents(Fit::within(200_000)).next().unwrap().unwrap().json)
        .unwrap();

    let listing = format!("redrive --from {} --records", file.path().display());
    for line in ["inspect 0 --records 1", &listing] {
        let shown = tool.ok(line).await;
        assert!(shown.contains("x… (1001 bytes; --json prints all, in base64)"), "{shown}");
        assert!(tool.ok(&format!("{line} --json")).await.contains(&STANDARD.encode(&payload)));
    }
}

#[tokio::test]
async fn help_of_clean_names_all_that_it_deletes() {
    let help = Tool(Vec::new()).ok("clean --help").await;
    assert!(
        ["shards", "receipts", "marks", "windows"].iter().all(|kind| help.contains(kind)),
        "{help}"
    );
}
