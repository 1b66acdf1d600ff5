//! The operations guide's repair of a blocked shard. With `--nocapture` it prints the guide's terminal capture.

use std::sync::{Arc, Mutex};

use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::json;

use super::health::Probe;
use super::*;
use crate::processes::{binary, secs, set_page_size};

const REDRIVE: &str = "redrive --from skipped.jsonl --apply --out-of-order";

/// `not json` in base64.
const NOT_JSON: &str = "bm90IGpzb24=";

/// A target that fails on a batch with a payload that is not JSON, and notes the records of all other batches.
async fn target(handled: Arc<Mutex<Vec<String>>>) -> Target {
    Target::start(move |event: Value| {
        let records = event["Records"].as_array().unwrap().iter().map(|it| &it["kinesis"]);
        if records.clone().any(|it| it["data"] == NOT_JSON) {
            return Reply::function_error("JSONDecodeError", "Expecting value");
        }
        handled
            .lock()
            .unwrap()
            .extend(records.map(|it| it["sequenceNumber"].as_str().unwrap().to_owned()));
        Reply::ok(json!(null))
    })
    .await
}

impl Tool {
    /// Runs a command in `directory`, and prints and returns its output as a terminal would show it.
    async fn shown(&self, directory: &std::path::Path, line: &str, code: i32) -> String {
        let mut command = child::command("/bin/sh");
        command.envs(self.0.clone()).current_dir(directory);
        command.args(["-c", &format!("\"$0\" {line} 2>&1"), env!("CARGO_BIN_EXE_leasehold")]);
        let output = wait::output(command).await;
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {text}");
        println!("$ leasehold {line}\n{text}");
        text
    }
}

/// With the default batch size and no bisecting, one record that no fix can handle blocks a hundred.
#[tokio::test]
async fn a_blocked_shard_is_inspected_skipped_and_redriven_without_loss() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    let mut all = Vec::new();
    for order in 1..=120 {
        let data =
            if order == 17 { "not json".to_owned() } else { json!({ "order": order }).to_string() };
        all.push(crate::processes::put(&world, data.as_bytes()).await);
    }
    set_page_size(&world, 1_000);
    let handled = Arc::new(Mutex::new(Vec::new()));
    let target = target(handled.clone()).await;
    let settings = [
        ("LEASEHOLD_HANDLER", "lambda:orders-handler".to_owned()),
        ("LEASEHOLD_START_AT", "trim_horizon".to_owned()),
        ("AWS_ENDPOINT_URL_LAMBDA", target.url()),
    ];
    let function = world.function(binary(), STREAM, TABLE).envs(settings.clone()).spawn().await;
    let tool = settings.into_iter().fold(Tool::of(&world), |tool, (name, it)| tool.with(name, it));
    let run = function.invoke(Invocation::default().within(secs(900)));
    let shown = async |line: &str, code| tool.shown(directory.path(), line, code).await;
    let repair = async {
        let is_blocked = async || {
            tokio::time::sleep(STATUS_PAUSE).await;
            let status: Value = serde_json::from_str(&tool.ok("status --json").await).unwrap();
            let blocked = &status["shards"][0]["blocked"];
            blocked["first"] == all[0] && blocked["records"] == 100 && blocked["cause"] == "records"
        };
        until("a blocked shard", is_blocked).await;
        let probe = Probe::new(&tool, "");
        let status = shown("status", 0).await;
        assert!(status.contains("1 shard BLOCKED: see `leasehold inspect 0`"), "{status}");
        assert!(status.contains("Shard 0: JSONDecodeError: Expecting value\n"), "{status}");
        assert_eq!(status.matches("JSONDecodeError").count(), 1, "{status}");
        assert!(!status.contains("consumed"), "{status}");
        assert!(function.printed("see `leasehold status`").await, "{}", function.output());
        let [_, note] = Tool::of(&world).run("check", 0).await;
        assert_eq!(note, "note: orders has 1 blocked shard: see `leasehold status`\n");
        assert!(shown("inspect 0", 0).await.contains("  not json\n"));
        assert!(shown("skip 0 --output skipped.jsonl", 0).await.contains("Skipped 100 records"));
        until("the other records", async || handled.lock().unwrap().len() == 20).await;
        assert!(!shown("status", 0).await.contains("blocked"));
        probe.assert_has("awaits_redrive", "100 records AWAIT A REDRIVE").await;
        tool.fails("skip 0", 5, "not blocked").await;
        assert!(shown(REDRIVE, 1).await.contains("--keep-going"));
        let text = shown(&format!("{REDRIVE} --keep-going --kept bad.jsonl"), 1).await;
        assert!(text.contains(&format!("failed: the record {} of", all[16])), "{text}");
        assert!(text.contains("99 records applied, 1 failed (saved in \"bad.jsonl\")\n"), "{text}");
        probe.assert_has("awaits_redrive", "1 record AWAITS A REDRIVE").await;
        let text = shown(REDRIVE, 5).await;
        assert!(text.contains("99 marked records"), "{text}");
        let kept = shown("redrive --from bad.jsonl --records", 0).await;
        assert!(kept.contains("  not json\n") && kept.contains("1 batch with 1 record"), "{kept}");
    };
    tokio::select! {
        ended = run => panic!("the run ended early: {ended:?}"),
        () = repair => {}
    }
    assert_eq!(*handled.lock().unwrap(), [&all[100..], &all[..16], &all[17..100]].concat());
    assert!(!function.output().contains("Lost"), "{}", function.output());
}
