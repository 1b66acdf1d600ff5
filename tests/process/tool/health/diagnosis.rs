//! What `status --function` says about a shard that is behind or blocked, for the reader's settings
//! (§lag-is-diagnosed). `src/cli/commands/status/lag/tests` makes each bottleneck.

use std::collections::{BTreeMap, HashMap};

use aws_sdk_dynamodb::types::AttributeValue::{M, S};
use leasehold_testkit::proxy::Rule;

use super::*;
use crate::processes::{final_output, lost_leases, millis};
use crate::tool::fixture::Fixture;

const RECORDS: u64 = 400;

/// A deployed reader of one shard, whose handler function has a timeout of 3 s.
async fn deployed(handler: impl Fn(Value) -> Reply + Send + Sync + 'static) -> Fixture {
    let mut fixture = Fixture::with_handler(1, handler).await;
    fixture.set("LEASEHOLD_TARGET_TIMEOUT_MS", 3_000);
    fixture.deploy().await;
    fixture
}

/// Waits until the first shard's `field` is an object in the JSON of `status`.
async fn wait_for_field(fixture: &Fixture, field: &str) {
    let has_it = async || {
        tokio::time::sleep(2 * STATUS_PAUSE).await;
        let status = fixture.scripted("status --json", 0).await.json();
        // An earlier release lacks the field, and would be waited for without success.
        status["shards"][0].get(field).unwrap_or_else(|| panic!("no {field}: {status}")).is_object()
    };
    wait::until(field, has_it).await;
}

/// Puts records with many keys, which seem to have arrived 20 minutes ago, 40 ms apart.
async fn put_backlog(world: &World) {
    Producer::new(world.kinesis.client(), STREAM).keys(100).put(RECORDS).await;
    let records = world.kinesis.records(STREAM).await.remove(SHARD).unwrap();
    let times = (0..).map(|index| (index * 40) as f64 / 1_000.0);
    let offsets: HashMap<_, _> =
        records.into_iter().map(|it| it.sequence_number).zip(times).collect();
    let first = (now_ms() / 1_000 - 1_200) as f64;
    let backdate = move |reply: &mut Value| {
        for record in reply["Records"].as_array_mut().into_iter().flatten() {
            let offset = offsets[record["SequenceNumber"].as_str().unwrap()];
            record["ApproximateArrivalTimestamp"] = json!(first + offset);
        }
    };
    world.kinesis_proxy.rule(Rule::on("GetRecords").change_reply(backdate));
}

#[tokio::test]
async fn slow_handler_is_named_and_the_suggested_lanes_repeat_nothing() {
    let counts = Arc::new(Mutex::new(BTreeMap::<String, u32>::new()));
    let counted = counts.clone();
    let mut fixture = deployed(move |event| {
        let records = event["Records"].as_array().unwrap();
        for record in records {
            let id = record["eventID"].as_str().unwrap().to_owned();
            *counted.lock().unwrap().entry(id).or_default() += 1;
        }
        Reply::ok(Value::Null).after(millis(200) * records.len() as u32)
    })
    .await;
    fixture.set("LEASEHOLD_BATCH_SIZE", 5);
    put_backlog(&fixture.world).await;
    let reader = fixture.reader(&[]).await;
    begin_run(&reader, "run");
    wait_for_field(&fixture, "pace").await;

    let status = fixture.scripted("status --json --exit-code", 6).await.json();
    // The fixture's runs have another ARN than the function `reader`, which is a problem too.
    let problem = status["problems"].as_array().unwrap().last().unwrap();
    let found = ["kind", "trend", "bottleneck", "parameters"].map(|field| &problem[field]);
    let expected = json!(["lag", "falling_behind", "handler", ["ParallelizationFactor=10"]]);
    assert_eq!(json!(found), expected, "{status:#}");
    let text = fixture.scripted("status", 0).await.text();
    for part in [
        "\nhandler: worker; retry limit: none; age limit: none; OnFailure: none\n",
        "\nShard 0 is falling further behind, by ",
        "\nBottleneck: the handler, which is busy ",
        " add lanes with `leasehold --function reader set --wait ParallelizationFactor=10`\n",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }

    let first_log = final_output(&reader).await;
    assert!((counts.lock().unwrap().len() as u64) < RECORDS, "the lanes come during the lag");
    fixture.set("LEASEHOLD_PARALLELIZATION_FACTOR", 10);
    let second_log = fixture.tick().await;
    fixture.scripted("status --exit-code", 0).await;

    let counts = counts.lock().unwrap();
    assert_eq!(counts.len() as u64, RECORDS);
    let has_lost_a_lease = lost_leases(&first_log) + lost_leases(&second_log) > 0;
    assert!(has_lost_a_lease || counts.values().all(|count| *count == 1), "{counts:?}");
}

/// Makes the shard seem to be held by a run that is 20 minutes behind, and has stored these `figures`.
async fn store_pace(fixture: &Fixture, checkpoint: &str, figures: &str) {
    let expiry = N((now_ms() + 3_600_000).to_string());
    let notes = [("expiry".to_owned(), expiry.clone()), ("pace".to_owned(), S(figures.to_owned()))];
    let row = [
        ("lease_owner", S("run".to_owned())),
        ("lease_counter", N("9".to_owned())),
        ("lease_expiry", expiry),
        ("checkpoint", S(checkpoint.to_owned())),
        ("checkpoint_at", N((now_ms() - 1_200_000).to_string())),
        ("owner_notes", M(notes.into())),
    ];
    let row = row.map(|(name, value)| (name.to_owned(), value));
    fixture.world.dynamo.put_row(TABLE, &row_key(SHARD), row.into()).await;
}

#[tokio::test]
async fn remedies_suit_the_deployed_settings() {
    const SLOW_HANDLER: &str = "120 50 50 100 0 0 0 0 2000 100 100 0 5 0 0 10 128 1 100";
    const THROTTLED: &str = "120 50 50 10 0 0 0 90 20 10 10 0 5 80 0 10 128 1 100";
    const PACED: &str = "120 50 50 10 0 0 0 90 20 10 10 0 5 0 95 10 128 1 100";
    let mut fixture = deployed(|_| Reply::ok(Value::Null)).await;
    let checkpoint = fixture.put_record("key", "data").await;
    fixture.tick().await;

    let lanes = ["ParallelizationFactor=4"];
    let with_other = format!("{STREAM},clicks");
    let with_table = format!("{STREAM},dynamodb:customers");
    for (figures, (name, value), parameters, part) in [
        (SLOW_HANDLER, ("POLL_MS", "1000"), &lanes[..], "each key, and the handler's database"),
        (
            SLOW_HANDLER,
            ("STREAMS", with_other.as_str()),
            &lanes,
            "no stream of this reader has KPL",
        ),
        (SLOW_HANDLER, ("TRANSACTION_TABLES", "totals"), &[], "Make the handler faster"),
        (SLOW_HANDLER, ("TUMBLING_WINDOW_IN_SECONDS", "60"), &[], "Make the handler faster"),
        (SLOW_HANDLER, ("PARALLELIZATION_FACTOR", "4"), &[], "Change nothing"),
        (SLOW_HANDLER, ("TARGET_TIMEOUT_MS", "8000"), &[lanes[0], "BatchSize=200"], "enlarge"),
        (THROTTLED, ("POLL_MS", "1000"), &["EnhancedFanOut=true"], "LEASEHOLD_CONSUMER"),
        (THROTTLED, ("CONSUMER", "app"), &[], "other consumers read less"),
        (THROTTLED, ("STREAMS", with_table.as_str()), &[], "other consumers read less"),
        (PACED, ("READ_SHARE", "0.2"), &["ReadShare=1"], "LEASEHOLD_READ_SHARE"),
        (PACED, ("READ_SHARE", "1"), &[], "add shards"),
    ] {
        let name = format!("LEASEHOLD_{name}");
        let before = fixture.variable(&name).map(str::to_owned);
        fixture.set(&name, value);
        store_pace(&fixture, &checkpoint, figures).await;

        let status = fixture.scripted(&format!("--stream {STREAM} status --json"), 0).await.json();
        let problem = status["problems"].as_array().unwrap().last().unwrap();
        assert_eq!(problem["parameters"], json!(parameters), "{name}={value}: {problem:#}");
        assert!(problem["message"].as_str().unwrap().contains(part), "{name}={value}: {problem:#}");
        match before {
            Some(value) => fixture.set(&name, value),
            None => fixture.unset(&name),
        }
    }
}

#[tokio::test]
async fn blocked_shard_says_whether_its_records_are_given_up() {
    const PROMISE: &str = "These records are not given up, and reading continues by itself";
    let mut fixture = deployed(|_| Reply::function_error("KeyError", "'total'")).await;
    fixture.put_record("key", "data").await;
    let reader = fixture.reader(&[]).await;
    begin_run(&reader, "run");
    wait_for_field(&fixture, "blocked").await;

    let text = fixture.scripted("status", 0).await.text();
    assert!(text.contains("fix the handler or its database") && text.contains(PROMISE), "{text}");
    let without_settings = Tool::of(&fixture.world).ok("status").await;
    assert!(without_settings.contains("BLOCKED"), "{without_settings}");
    assert!(!without_settings.contains(PROMISE) && !without_settings.contains("handler: "));

    fixture.set("LEASEHOLD_ON_FAILURE", "discard");
    fixture.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 5);
    fixture.set("LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS", 3_600);
    let text = fixture.scripted("status", 0).await.text();
    let settings = "\nhandler: worker; retry limit: 5; age limit: 1h00m; OnFailure: discard\n";
    assert!(text.contains(settings), "{text}");
    assert!(text.contains("The retry limit gives up valid records too"), "{text}");
    assert!(!text.contains(PROMISE), "{text}");
}
