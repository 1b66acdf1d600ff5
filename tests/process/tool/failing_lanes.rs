//! What the commands print while ten lanes are ahead of the checkpoint (§lane-failures, §lane-positions). Other numbers of
//! lanes, and a table, are tested in `src/cli/operator`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use aws_sdk_dynamodb::types::AttributeValue;
use aws_sdk_kinesis::types::PutRecordsRequestEntry;
use leasehold_testkit::function::Function;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::json;

use super::*;
use crate::processes::{LONG_MARGIN, binary, final_output, secs, set_page_size};

/// `slow` and `bad` in base64.
const SLOW: &str = "c2xvdw==";
const BAD: &str = "YmFk";

/// A shard and its running reader. The keys `hot`, `x` and `o` have different lanes.
struct Site {
    world: World,
    sequences: Vec<String>,
    handled: Arc<AtomicUsize>,
    function: Function,
    tool: Tool,
    _target: Target,
}

impl Site {
    /// Puts these keys and payloads, and starts a run.
    async fn start(records: Vec<(&str, &str)>, settings: &[(&str, &str)]) -> Self {
        let world = world(1).await;
        let mut sequences = Vec::new();
        for some in records.chunks(500) {
            let entry = |(key, data): &(&str, &str)| {
                PutRecordsRequestEntry::builder()
                    .partition_key(*key)
                    .data(data.as_bytes().into())
                    .build()
                    .unwrap()
            };
            let put = world.kinesis.client().put_records().stream_name(STREAM);
            let reply =
                put.set_records(Some(some.iter().map(entry).collect())).send().await.unwrap();
            sequences.extend(reply.records.into_iter().map(|it| it.sequence_number.unwrap()));
        }
        set_page_size(&world, 2_000);

        let handled = Arc::<AtomicUsize>::default();
        let counted = handled.clone();
        let target = Target::start(move |event: Value| {
            let records = event["Records"].as_array().unwrap();
            let has = |data| records.iter().any(|record| record["kinesis"]["data"] == data);
            if has(BAD) {
                return Reply::function_error("KeyError", "quantity");
            }
            counted.fetch_add(records.len(), Ordering::SeqCst);
            Reply::ok(json!(null)).after(secs(has(SLOW).into()))
        });
        let target = target.await;
        let function = world.function(binary(), STREAM, TABLE).envs([
            ("LEASEHOLD_HANDLER", "lambda:orders-handler"),
            ("LEASEHOLD_START_AT", "trim_horizon"),
            ("LEASEHOLD_PARALLELIZATION_FACTOR", "10"),
            ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
            LONG_MARGIN,
        ]);
        let function = function.envs(settings.iter().copied()).spawn().await;
        tokio::spawn(function.invoke(Invocation::default().within(secs(900))));
        Self { tool: Tool::of(&world), world, sequences, handled, function, _target: target }
    }

    async fn wait_for(&self, attribute: &str) {
        let has_it = async || {
            let row = self.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
            row.is_some_and(|row| row.contains_key(attribute))
        };
        until(format!("a row with {attribute}"), has_it).await;
    }

    async fn status(&self) -> Value {
        serde_json::from_str::<Value>(&self.tool.ok("status --json").await).unwrap()["shards"][0]
            .take()
    }

    /// Ends a run that the 101st of 1,000 records has blocked, and that has handled all others.
    async fn blocked_on_the_101st() -> Self {
        let mut records = vec![("o", "good"); 1_000];
        records[100] = ("x", "bad");
        let site = Self::start(records, &[]).await;
        site.wait_for("blocked").await;
        until("the other records", async || site.handled.load(Ordering::SeqCst) >= 999).await;
        final_output(&site.function).await;
        site
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "not all of {parts:?} in:\n{text}");
}

#[tokio::test]
async fn failure_behind_a_slow_key_is_shown_and_skip_says_why_it_waits() {
    let records = [vec![("hot", "slow"); 1_000], vec![("x", "bad")]].concat();
    let site = Site::start(records, &[("LEASEHOLD_BATCH_SIZE", "1")]).await;
    let failing = &site.sequences[1_000];
    site.wait_for("lane_failure").await;
    for is_held in [true, false] {
        let status = site.tool.ok("status").await;
        assert_has(
            &status,
            &["1 shard BLOCKED", "Shard 0: KeyError: quantity", "in a faster lane"],
        );
        let status = site.status().await;
        assert_eq!((&status["state"], &status["blocked"]), (&json!("blocked"), &Value::Null));
        assert_eq!(status["owner"].is_string(), is_held);
        assert_eq!(status["lane_failure"]["first"], **failing);
        assert_has(&status["lane_failure"]["error"].to_string(), &["KeyError"]);
        let [for_monitoring, _] = site.tool.run("status --json --exit-code", 6).await;
        assert!(for_monitoring.contains(failing) && !for_monitoring.contains("KeyError"));

        let [shown, notes] = site.tool.run("inspect 0", 0).await;
        assert_has(&shown, &["is blocked since", "KeyError: quantity", failing, "  x  bad\n"]);
        assert!(
            !shown.contains("not blocked") && notes.contains("skip must wait"),
            "{shown}{notes}"
        );
        site.tool.fails("skip 0 --yes", 5, "skip must wait until the records before").await;
        assert!(notes.contains("may start again from zero"), "{notes}");
        if is_held {
            final_output(&site.function).await;
        }
    }
}

#[tokio::test]
async fn healthy_first_record_of_a_batch_is_not_blamed() {
    let key = |number: usize| if number % 10 == 1 { "x" } else { "o" };
    let mut records = Vec::from_iter((0..640).map(|number| (key(number), "good")));
    records[401].1 = "bad";
    let settings =
        [("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "100"), ("LEASEHOLD_ON_FAILURE", "discard")];
    let site = Site::start(records, &settings).await;
    site.wait_for("blocked").await;
    final_output(&site.function).await;

    let advice = [
        "the first of 64 records, any of which may be the cause",
        "BisectBatchOnFunctionError=true",
    ];
    let [shown, notes] = site.tool.run("inspect 0", 0).await;
    assert_has(&shown, &["the handler fails on 64 records", &site.sequences[1]]);
    assert_has(&notes, &advice);
    assert!(!notes.contains("leasehold skip"), "{notes}");
    assert_has(&site.tool.ok("status").await, &["by 64 records (from "]);
    let blocked = site.status().await["blocked"].take();
    assert_eq!((&blocked["records"], &blocked["batch_records"]), (&json!(1), &json!(64)));

    let folder = tempfile::tempdir().unwrap();
    let skip = format!("skip 0 --yes --output {}", folder.path().join("skipped").display());
    let [plan, warnings] = site.tool.run(&skip, 0).await;
    assert_has(&warnings, &advice);
    assert_has(&plan, &["Skipped 1 record "]);
}

#[tokio::test]
async fn plans_say_that_finished_records_are_replayed() {
    let site = Site::blocked_on_the_101st().await;
    let folder = tempfile::tempdir().unwrap();
    let saved = folder.path().join("positions.json").display().to_string();
    let [_, warning] = site.tool.run(&format!("positions --output {saved}"), 0).await;

    let [bad, later, last] = [100, 500, 999].map(|number| &site.sequences[number]);
    for (options, total) in [
        (format!("--after {bad}"), "replays 1 shard, SKIPS 1 unhandled record in"),
        (format!("--after {later}"), "replays 1 shard, SKIPS 1 unhandled record in"),
        (format!("--after {last}"), "replays 0 shards, SKIPS 1 unhandled record in"),
        (format!("--restore {saved}"), "replays 1 shard, skips nothing"),
        (format!("--at {bad} --rewind-only"), "replays 1 shard, skips nothing"),
    ] {
        assert_has(&site.tool.ok(&format!("reset --shard 0 {options}")).await, &[total]);
    }
    let plan = site.tool.ok(&format!("reset --shard 0 --after {bad} --json")).await;
    let planned = &serde_json::from_str::<Value>(&plan).unwrap()["shards"][0];
    assert_eq!((&planned["effect"], &planned["replays"]), (&json!("skips"), &json!(true)));
    assert_has(&warning, &["a restore replays those"]);
}

#[tokio::test]
async fn inspect_marks_finished_records_until_a_release_forgets_them() {
    let site = Site::blocked_on_the_101st().await;
    let [bad, next, last] = [100, 101, 999].map(|number| &site.sequences[number]);
    assert_has(
        &site.tool.ok("inspect 0").await,
        &[&format!("after its checkpoint, up to {last};")],
    );
    let shown = site.tool.ok("inspect 0 --records 2").await;
    assert_has(&shown, &[&format!("\nwaiting   {bad}"), &format!("\nfinished  {next}")]);

    let lines = site.tool.ok("inspect 0 --records 2 --json").await;
    let mark = |line| serde_json::from_str::<Value>(line).unwrap()["finished"].take();
    assert_eq!(Vec::from_iter(lines.lines().map(mark)), [false, true]);

    let key = format!("{STREAM}:{SHARD}");
    let mut row = site.world.dynamo.row(TABLE, &key).await.unwrap();
    row.insert("lease_owner".to_owned(), AttributeValue::S("crashed".to_owned()));
    row.insert("lease_expiry".to_owned(), AttributeValue::N("1".to_owned()));
    site.world.dynamo.put_row(TABLE, &key, row).await;
    assert_has(&site.tool.run("release 0", 0).await[1], &["the next run repeats"]);
    assert!(!site.tool.ok("inspect 0 --records 2").await.contains("finished"));
}
