//! §row-shows-consumption: the tool learns from the stream's row how the stream is consumed.

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold::Aggregate;
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;

use super::*;
use crate::processes::{LONG_MARGIN, binary, put, secs, set_page_size};

impl Tool {
    async fn status_json(&self) -> Value {
        serde_json::from_str(&self.ok("status --json").await).unwrap()
    }

    /// Reads the stream with a shell script as the handler, until the status `is_done`.
    async fn run_script(&self, script: &str, is_done: impl Fn(&Value) -> bool) {
        let tool = self.clone().with("LEASEHOLD_POLL_MS", 200).with(LONG_MARGIN.0, LONG_MARGIN.1);
        let mut command = tool.command("run --yes --start-at trim_horizon --");
        command.args(["sh", "-c", script]).stderr(std::process::Stdio::null());
        let mut run = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
        let has_ended = async || {
            tokio::time::sleep(STATUS_PAUSE).await;
            is_done(&self.status_json().await)
        };
        wait::until("the expected status", has_ended).await;
        assert!(child::kill("TERM", run.id().unwrap()));
        within("the end of the run", run.wait()).await.unwrap();
    }
}

#[tokio::test]
async fn skip_unblocks_a_run_that_fails_on_a_whole_aggregate() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    let users = (0..50).fold(Aggregate::default(), |all, user| all.user("key", user.to_string()));
    let aggregate = put(&world, &users.seal()).await;
    let tool = Tool::of(&world);
    assert_eq!(tool.status_json().await["consumption"], Value::Null);
    let is_blocked = |status: &Value| status["shards"][0]["blocked"]["first"] == aggregate;
    tool.run_script("cat >/dev/null; exit 1", is_blocked).await;
    let status = tool.ok("status").await;
    assert!(status.contains("consumed by a local run\n"), "{status}");
    let status = tool.clone().with("LEASEHOLD_DEAGGREGATE", false).ok("status").await;
    assert!(status.contains("consumed by a local run with whole aggregates"), "{status}");

    let unpacking = tool.clone().with("LEASEHOLD_DEAGGREGATE", true);
    let [records, warnings] = unpacking.run("inspect 0 --records 100 --json", 0).await;
    assert_eq!(records.lines().count(), 50, "the variable wins");
    assert!(warnings.contains("but LEASEHOLD_DEAGGREGATE means unpacked aggregates"), "{warnings}");

    // As in tools/local.env. `run` does not use this setting.
    let local = tool.clone().with("LEASEHOLD_HANDLER", "jsonl:records.jsonl");
    let [_, warnings] = local.run("status", 0).await;
    assert!(!warnings.contains("LEASEHOLD_HANDLER"), "{warnings}");

    let output = directory.path().join("skipped.jsonl");
    let [_, warnings] = tool.run(&format!("skip 0 --output {}", output.display()), 0).await;
    assert!(!warnings.contains("LEASEHOLD_DEAGGREGATE"), "{warnings}");
    let shard = &tool.status_json().await["shards"][0];
    assert_eq!((&shard["checkpoint"], &shard["blocked"]), (&json!(aggregate), &Value::Null));
}

#[tokio::test]
async fn without_an_entry_skip_says_that_it_assumes_unpacked_aggregates() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    put(&world, &Aggregate::default().user("key", "a").user("key", "b").seal()).await;
    let number = |text: &str| AttributeValue::N(text.to_owned());
    let attempts = AttributeValue::M([("tries".to_owned(), number("1"))].into());
    let row = [("attempts".to_owned(), attempts), ("since".to_owned(), number("0"))];
    world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row.into()).await;
    let line = format!("skip 0 --output {}", directory.path().join("skipped.jsonl").display());
    let [_, warnings] = Tool::of(&world).run(&line, 0).await;
    assert!(warnings.contains("unless you set LEASEHOLD_DEAGGREGATE=false"), "{warnings}");
}

#[tokio::test]
async fn a_functions_entry_is_written_once_and_outlasts_a_local_run() {
    let world = world(1).await;
    let (tool, target) = (Tool::of(&world), Target::start(|_| Reply::ok(json!(null))).await);
    let function = world.function(binary(), STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:payments"),
        ("LEASEHOLD_TRANSACTION_TABLES", "balances,markers"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
    ]);
    let function = function.spawn().await;
    for _ in 0..2 {
        within("a run", function.invoke(Invocation::default())).await.unwrap();
    }
    tool.run_script("cat >/dev/null", |status| status["shards"][0]["state"] == "held").await;
    let calls = world.dynamo_proxy.log();
    let writes = calls.iter().filter(|call| call.body.to_string().contains("#consumption"));
    // A write that has timed out is repeated.
    let statuses: Vec<_> = writes.map(|call| call.status).collect();
    assert!(statuses.len() == 1 || statuses.contains(&None), "{statuses:?}");
    let expected = json!({
        "deaggregate": false, "transaction_tables": ["balances", "markers"], "window_ms": 0, "local": false,
        "filter": false,
    });
    assert_eq!(tool.status_json().await["consumption"], expected);

    let [status, warnings] = tool.run("status", 0).await;
    assert!(status.contains("consumed with transactions on balances, markers"), "{status}");
    assert_eq!(warnings, "");
    for (name, value, warns) in [
        ("LEASEHOLD_TRANSACTION_TABLES", "markers, balances", false),
        ("LEASEHOLD_TRANSACTION_TABLES", "balances", true),
        ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "0", false),
        ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "60", true),
        ("LEASEHOLD_HANDLER", "lambda:other", false),
        ("LEASEHOLD_HANDLER", "count", true),
    ] {
        let [_, warnings] = tool.clone().with(name, value).run("status", 0).await;
        assert_eq!(warnings.contains(&format!("but {name} means")), warns, "{value}: {warnings}");
    }
}

/// §state-with-checkpoint
#[tokio::test]
async fn a_skip_keeps_the_windows_total_and_advises_a_replay() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    let mut all = Vec::new();
    for index in 0..30 {
        all.push(put(&world, if index == 20 { b"malformed" } else { b"1" }).await);
    }
    set_page_size(&world, 1_000);
    // The latest total of each window, since the records may span two.
    let totals = std::sync::Arc::new(std::sync::Mutex::new(std::collections::BTreeMap::new()));
    let (stored, poison) = (totals.clone(), all[20].clone());
    let target = Target::start(move |event: Value| {
        let records = event["Records"].as_array().unwrap();
        if records.iter().any(|record| record["kinesis"]["sequenceNumber"] == poison) {
            return Reply::function_error("ValueError", "malformed");
        }
        let total = event["state"]["total"].as_u64().unwrap_or(0) + records.len() as u64;
        stored.lock().unwrap().insert(event["window"]["start"].to_string(), total);
        Reply::ok(json!({"state": {"total": total}}))
    })
    .await;
    let function = world.function(binary(), STREAM, TABLE).envs([
        ("LEASEHOLD_HANDLER", "lambda:totals"),
        ("LEASEHOLD_START_AT", "trim_horizon"),
        ("LEASEHOLD_BATCH_SIZE", "10"),
        ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "900"),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
    ]);
    let (function, tool) = (function.spawn().await, Tool::of(&world));
    let shard_has = async |pointer: &str, sequence: &String| {
        tokio::time::sleep(STATUS_PAUSE).await;
        tool.status_json().await["shards"][0].pointer(pointer) == Some(&json!(sequence))
    };
    let repair = async {
        wait::until("a blocked shard", async || shard_has("/blocked/first", &all[20]).await).await;
        let output = directory.path().join("skipped.jsonl");
        let said =
            tool.agreeing(&format!("skip 0 --records 1 --output {}", output.display()), 0).await;
        let said = said.stdout + &said.screen;
        assert!(said.contains("reset --to 20") && !said.contains("redrive"), "{said}");
        let steps = ["pause --wait`", "--rewind-only`", "--apply`", "delete the stored", "resume`"];
        let advice = said.split_once("The window keeps its state").unwrap().1;
        assert!(steps.map(|step| advice.find(step).expect(advice)).is_sorted(), "{advice}");
        wait::until("the other records", async || shard_has("/checkpoint", &all[29]).await).await;
    };
    tokio::select! {
        ended = function.invoke(Invocation::default().within(secs(900))) => panic!("the run ended early: {ended:?}"),
        () = repair => {}
    }
    assert_eq!(totals.lock().unwrap().values().sum::<u64>(), 29);
}
