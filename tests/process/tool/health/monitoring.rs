//! What the health check pages for, and what it lets a pager show.
//!
//! A real run stores each blockage and then ends, so that the tests can set the blockage's age.

use aws_sdk_dynamodb::types::AttributeValue::Ss;
use leasehold_testkit::proxy::Rule;

use super::lasting::edit_member;
use super::*;
use crate::processes;

/// A reader that discards what it gives up. It has too many retries to give anything up during a test.
const DISCARDING: [(&str, &str); 2] =
    [("LEASEHOLD_ON_FAILURE", "discard"), ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "1000")];

/// A shard whose handler fails on its only record.
struct Incident {
    world: World,
    handler: Handler,
    sequences: Vec<String>,
}

impl Incident {
    async fn with_error(kind: &str, message: &str) -> Self {
        let world = world(1).await;
        let sequences = put(&world, 1).await;
        let handler = Handler::start().await;
        handler.fail_with(kind, message);
        let function = handler.reader(&world).envs(DISCARDING).spawn().await;
        begin_run(&function, "run");
        Probe::of(&world).until("blockage", |it| it["shards"][0]["blocked"].is_object()).await;
        processes::final_output(&function).await;
        Self { world, handler, sequences }
    }

    async fn has_lasted(&self, seconds: i64) {
        edit_member(&self.world, "blocked", "since", seconds_ago(seconds)).await;
    }

    /// Fixes the handler, and asserts that the record then arrives, and that the probe passes.
    async fn assert_repair_loses_nothing(&self, probe: &Probe) {
        self.handler.fix();
        assert_eq!(self.handler.run(&self.world, &DISCARDING).await, self.sequences);
        probe.assert_healthy().await;
    }
}

#[tokio::test]
async fn check_without_the_readers_settings_fails_at_once_for_a_failing_handler() {
    let incident = Incident::with_error("KeyError", "'total'").await;
    incident.has_lasted(0).await;
    let probe = Probe::of(&incident.world);
    let [text, notes] = probe.tool.run("status --exit-code", 6).await;
    assert!(text.contains("1 shard BLOCKED: see `leasehold inspect 0`"), "{text}");
    assert!(notes.contains("no on-failure destination was examined"), "{notes}");
    assert!(probe.tool.ok("inspect 0").await.contains("KeyError: 'total'"));

    // The note's advice shows that this reader has no destination, and so gives nothing up.
    incident.has_lasted(0).await;
    Probe::of_function(&incident.world, json!({})).await.assert_healthy().await;
    incident.assert_repair_loses_nothing(&probe).await;
}

#[tokio::test]
async fn reported_outage_gets_its_minute_although_the_reader_discards() {
    let incident = Incident::with_error("LeaseholdUnavailable", "no database").await;
    let discarding = json!({ "LEASEHOLD_ON_FAILURE": "discard" });
    let probe = Probe::of_function(&incident.world, discarding).await;
    for probe in [&probe, &Probe::of(&incident.world)] {
        incident.has_lasted(10).await;
        probe.assert_healthy().await;
    }

    incident.has_lasted(62).await;
    probe.assert_has("blocked", "The handler is broken or its database is down").await;
    incident.assert_repair_loses_nothing(&probe).await;
}

#[tokio::test]
async fn output_for_monitoring_leaves_out_the_handlers_error() {
    const CARD: &str = "4111 1111 1111 1111";
    let incident = Incident::with_error("ValueError", &format!("invalid card {CARD}")).await;
    incident.has_lasted(62).await;
    let probe = Probe::of(&incident.world);
    let Probe { tool, .. } = &probe;

    let text = tool.run("status --exit-code", 6).await.concat();
    assert!(text.contains("BLOCKED: see `leasehold inspect 0`") && !text.contains(CARD), "{text}");
    let without_exit_code: Value = serde_json::from_str(&tool.ok("status --json").await).unwrap();
    assert_eq!(kinds(&without_exit_code), ["blocked"]);
    assert!(!without_exit_code["problems"].to_string().contains(CARD), "{without_exit_code:#}");
    assert!(without_exit_code["shards"][0]["blocked"]["error"].to_string().contains(CARD));

    let status = probe.json().await;
    assert_eq!(kinds(&status), ["blocked"]);
    assert!(!status.to_string().contains(CARD), "{status:#}");
    let shard = &status["shards"][0];
    assert_eq!((shard["blocked"].get("error"), shard.get("error")), (None, Some(&Value::Null)));

    for line in ["status", "inspect 0"] {
        assert!(tool.ok(line).await.contains(CARD), "{line}");
    }
    incident.assert_repair_loses_nothing(&probe).await;
}

#[tokio::test]
async fn output_for_monitoring_only_counts_the_parked_keys() {
    const KEYS: [&str; 2] = ["ann@example.com", "bob@example.com"];
    let world = world(1).await;
    handled(&world).await;
    edit_row(&world, &row_key(SHARD), [("parked", Ss(KEYS.map(Into::into).into()))]).await;
    let probe = Probe::of(&world);

    let status = probe.json().await;
    let text = probe.tool.run("status --exit-code", 6).await.concat();
    assert!(!format!("{status}{text}").contains("example.com"), "{status:#}{text}");
    let shard = &status["shards"][0];
    assert_eq!((shard.get("parked"), &shard["parked_count"]), (None, &json!(2)));

    let plain: Value = serde_json::from_str(&probe.tool.ok("status --json").await).unwrap();
    let shard = &plain["shards"][0];
    assert_eq!((&shard["parked"], shard.get("parked_count")), (&json!(KEYS), None));
}

/// The lag stays just above the limit, because the reader passes each record as soon as it is too old.
#[tokio::test]
async fn check_fails_while_an_age_limit_discards_records() {
    const LIMIT: &str = "LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS";
    let world = world(1).await;
    let discarded = put(&world, 2).await.remove(0);
    let old = discarded.clone();
    let backdate = move |reply: &mut Value| {
        for record in reply["Records"].as_array_mut().into_iter().flatten() {
            if record["SequenceNumber"] == old {
                record["ApproximateArrivalTimestamp"] = json!(now_ms() / 1_000 - 130);
            }
        }
    };
    world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(backdate));
    let handler = Handler::start().await;
    handler.fail_with("LeaseholdUnavailable", "no database");
    let settings = [(LIMIT, "120"), ("LEASEHOLD_ON_FAILURE", "discard")];
    let function = handler.reader(&world).envs(settings).spawn().await;
    begin_run(&function, "run");
    let has_discarded = |status: &Value| {
        let shard = &status["shards"][0];
        shard["checkpoint"] == discarded && shard["blocked"].is_object()
    };
    Probe::of(&world).until("discarded record", has_discarded).await;
    processes::final_output(&function).await;

    let probe_for = async |destination: &str| {
        // Each discarded batch ends its blockage, so that none lasts for a minute.
        edit_member(&world, "blocked", "since", seconds_ago(0)).await;
        Probe::of_function(&world, json!({ LIMIT: "120", "LEASEHOLD_ON_FAILURE": destination }))
            .await
    };
    for unseen in ["discard", &QUEUE.replace("sqs", "sns")] {
        assert_eq!(kinds(&probe_for(unseen).await.json().await), ["lag"], "{unseen}");
    }

    // The operator's own limit wins. In a queue, `status` would see the records themselves.
    let Probe { tool, .. } = probe_for("discard").await;
    Probe::new(&tool, "--function reader --max-lag 5m").assert_healthy().await;
    let with_queue = with_queue_of(Tool::of(&world), 0).await.with(LIMIT, 120);
    Probe::new(&with_queue, "").assert_healthy().await;
}

/// §owed-is-shown
#[tokio::test]
async fn skipped_file_is_found_on_any_page_of_the_lease_table() {
    let Incident { world, handler, sequences } = Incident::with_error("KeyError", "'total'").await;
    let tool = handler.tool(&world);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("skipped.jsonl").display().to_string();
    tool.ok(&format!("skip 0 --output {file}")).await;

    // Each row is a page of its own, which stands for 1 MB.
    for number in 0..20 {
        edit_row(&world, &format!("another-stream-{number}"), []).await;
    }
    let one_row = |request: &mut Value| request["Limit"] = json!(1);
    let scans = world.dynamo_proxy.rule(Rule::on("Scan").change_request(one_row));
    let [text, notes] = tool.run("status --exit-code", 6).await;
    assert!(text.contains("\n1 record AWAITS A REDRIVE") && text.contains("--from"), "{text}");
    assert!(scans.hits() > 20 && !notes.contains("may miss"), "{} scans: {notes}", scans.hits());

    handler.fix();
    tool.ok(&format!("redrive --from {file} --apply --out-of-order")).await;
    assert_eq!(handler.take_arrived(), sequences);
    Probe::new(&tool, "").assert_healthy().await;
}
