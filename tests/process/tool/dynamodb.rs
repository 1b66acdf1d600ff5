//! The tool and the function on the stream of a DynamoDB table.

use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::{
    AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, KeyType,
    ScalarAttributeType, StreamSpecification, StreamViewType,
};
use leasehold_testkit::client;
use leasehold_testkit::function::Function;
use leasehold_testkit::local::Local;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::streams::{Options, Streams, StreamsServer, Table};
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::wait::until;
use serde_json::json;

use super::*;
use crate::processes::{WHOLE_BATCHES, binary, secs};

/// The table `orders` with one partition, and the tool for its stream.
struct Orders {
    world: World,
    service: Streams,
    table: Table,
    tool: Tool,
    _server: StreamsServer,
}

impl Orders {
    async fn start() -> Self {
        let service = Streams::new(Options { pads_sequences: true, ..Options::default() });
        let (world, server, table) =
            (world(1).await, service.serve().await, service.enable("orders", 1));
        let tool = Tool(world.env(&table.stream_arn(), TABLE))
            .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
            .with("LEASEHOLD_START_AT", "trim_horizon");
        Self { world, service, table, tool, _server: server }
    }

    async fn expires(&self, shard: &str) -> bool {
        let row = self.world.dynamo.row(TABLE, &format!("orders@dynamodb:{shard}")).await;
        row.unwrap().contains_key("expires_at")
    }
}

fn order(id: &str, cents: u32) -> Value {
    json!({ "id": { "S": id }, "customer": { "S": "alice" }, "cents": { "N": cents.to_string() } })
}

/// The items whose changes one run of the function handles, or the run's error.
async fn changed_items(tool: &Tool) -> Result<String, String> {
    let output = tempfile::NamedTempFile::new().unwrap();
    let function = Function::builder(binary())
        .envs(tool.0.clone())
        .env("LEASEHOLD_HANDLER", format!("jsonl:{}", output.path().display()))
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    function.spawn().await.invoke(Invocation::default()).await.map_err(|error| error.message)?;
    let id = |line| {
        let line: Value = serde_json::from_str(line).unwrap();
        let key: Value = serde_json::from_str(line["partition_key"].as_str().unwrap()).unwrap();
        key["id"].as_str().unwrap().to_owned()
    };
    Ok(std::fs::read_to_string(output).unwrap().lines().map(id).collect())
}

#[tokio::test]
async fn changes_are_shown_as_plain_json() {
    let Orders { table, tool, .. } = &Orders::start().await;
    let shard = table.open_shards().remove(0);
    table.put(order("a", 1));
    let second = table.put(order("a", 2));
    table.roll_over(&shard);
    table.expire("a");
    let text = tool.ok("tail --since 1h --limit 3").await;
    let changes: Vec<_> = text.lines().map(|line| line.rsplit('\t').next().unwrap()).collect();
    let image = |cents| format!(r#"{{"cents":{cents},"customer":"alice","id":"a"}}"#);
    let expected = [
        format!(r#"{{"event":"INSERT","keys":{{"id":"a"}},"new":{}}}"#, image(1)),
        format!(
            r#"{{"event":"MODIFY","keys":{{"id":"a"}},"old":{},"new":{}}}"#,
            image(1),
            image(2)
        ),
        format!(r#"{{"event":"REMOVE","expired":true,"keys":{{"id":"a"}},"old":{}}}"#, image(2)),
    ];
    assert_eq!(changes, expected);
    for selection in [
        r#"--since 1h --filter {"eventName":["MODIFY"]}"#,
        &format!("--shard {shard} --at {second}"),
    ] {
        let line = tool.ok(&format!("tail dynamodb:orders --json --limit 1 {selection}")).await;
        assert_eq!(serde_json::from_str::<Value>(&line).unwrap()["change"]["new"]["cents"], 2);
    }
    tool.fails(r#"tail --filter {"data":{"a":[1]}}"#, 2, "it names data").await;
    tool.fails("put --data x", 2, "write to the table").await;
    tool.fails("import --from kcl", 2, "only for Kinesis").await;
    let report = tool.ok("check").await;
    assert!(
        report.contains("dynamodb:GetRecords") && report.contains("view type NEW_AND_OLD_IMAGES"),
        "{report}"
    );
}

/// §filter-can-match
#[tokio::test]
async fn every_command_refuses_a_filter_that_cannot_match() {
    let Orders { world, table, tool, .. } = &Orders::start().await;
    table.report_view_type("KEYS_ONLY");
    table.put(order("a", 1));
    let empty = tempfile::NamedTempFile::new().unwrap();
    let redrive = format!("redrive --from {} --apply -- cat", empty.path().display());
    for (filter, part) in [
        (r#"{"eventName":["INSERT","UPDATE"]}"#, r#"can never match "UPDATE""#),
        (r#"{"dynamodb.NewImage.id.S":["a"]}"#, "view type is KEYS_ONLY"),
        (r#"{"data.id":["a"]}"#, "it names data"),
    ] {
        let tool = tool.clone().with("LEASEHOLD_FILTER", filter);
        let tail = format!("tail --no-follow --filter {filter}");
        for line in ["check", "run --no-follow -- cat", "skip 0", &redrive, &tail] {
            let [_, error] = tool.run(line, 2).await;
            assert!(error.contains(part), "{line}: {error}");
        }
    }
    assert_eq!(world.dynamo.row(TABLE, "orders@dynamodb").await, None);
    let corrected = tool.clone().with("LEASEHOLD_FILTER", r#"{"dynamodb.Keys.id.S":["a"]}"#);
    assert_eq!(changed_items(&corrected).await.unwrap(), "a");
}

#[tokio::test]
async fn skip_saves_every_change_that_the_filter_keeps() {
    let Orders { world, table, tool, .. } = &Orders::start().await;
    let shard = table.open_shards().remove(0);
    let sequences: Vec<_> = (1..=5).map(|cents| table.put(order("a", cents))).collect();
    let blocked = [
        ("since", AttributeValue::N(crate::processes::now_ms().to_string())),
        ("cause", AttributeValue::S("records".into())),
        ("first", AttributeValue::S(sequences[0].clone())),
        ("last", AttributeValue::S(sequences[4].clone())),
        ("records", AttributeValue::N("5".into())),
    ];
    let blocked = AttributeValue::M(blocked.map(|(name, it)| (name.to_owned(), it)).into());
    let row = [("blocked".to_owned(), blocked)];
    world.dynamo.put_row(TABLE, &format!("orders@dynamodb:{shard}"), row.into()).await;

    let directory = tempfile::tempdir().unwrap();
    let saved = directory.path().join("skipped.jsonl").display().to_string();
    let tool = tool.clone().with("LEASEHOLD_FILTER", r#"{"eventName":["INSERT","MODIFY"]}"#);
    tool.ok(&format!("skip {shard} --output {saved}")).await;
    let document: Value = serde_json::from_str(&std::fs::read_to_string(saved).unwrap()).unwrap();
    let event: Value = serde_json::from_str(document["payload"].as_str().unwrap()).unwrap();
    assert_eq!(event["Records"].as_array().unwrap().len(), 5);
}

/// Powertools has a model of a table's failure document, in which the function and its version must be strings.
#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn powertools_reads_the_document_of_a_skip() {
    const PARSE: &str = "import sys
from aws_lambda_powertools.utilities.parser.models import DynamoDBStreamLambdaOnFailureDestinationModel as Model
print(Model.model_validate_json(open(sys.argv[1]).read()).request_context.function_arn)";
    const READER: &str = "arn:aws:lambda:us-east-1:123456789012:function:reader";

    for (handler, option, function) in [
        ("lambda:totals", "", ":function:totals"),
        ("lambda:totals:live", "", ":function:totals:live"),
        ("count", "--function reader", READER),
    ] {
        let Orders { world, table, tool, .. } = &Orders::start().await;
        let shard = table.open_shards().remove(0);
        let sequence = AttributeValue::S(table.put(order("a", 1)));
        let blocked = [
            ("since", AttributeValue::N(crate::processes::now_ms().to_string())),
            ("cause", AttributeValue::S("records".into())),
            ("first", sequence.clone()),
            ("last", sequence),
            ("records", AttributeValue::N("1".into())),
        ];
        let blocked = AttributeValue::M(blocked.map(|(name, it)| (name.to_owned(), it)).into());
        let row = [("blocked".to_owned(), blocked)];
        world.dynamo.put_row(TABLE, &format!("orders@dynamodb:{shard}"), row.into()).await;

        let variables =
            json!({ "LEASEHOLD_STREAMS": table.stream_arn(), "LEASEHOLD_TABLE": TABLE });
        let reader = json!({ "FunctionArn": READER, "Environment": { "Variables": variables } });
        let lambda = serve(axum::Router::new().fallback(async move || axum::Json(reader))).await;
        let tool = tool.clone().with("AWS_ENDPOINT_URL_LAMBDA", lambda);
        let directory = tempfile::tempdir().unwrap();
        let saved = directory.path().join("skipped.jsonl");
        let skip = format!("{option} skip {shard} --output {}", saved.display());
        tool.with("LEASEHOLD_HANDLER", handler).ok(skip.trim()).await;

        let mut parse = child::command(concat!(env!("CARGO_MANIFEST_DIR"), "/.venv/bin/python"));
        parse.args(["-c", PARSE]).arg(saved);
        let output = wait::output(parse).await;
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(printed.trim_end().ends_with(function), "{handler}: {output:?}");
    }
}

#[tokio::test]
async fn a_table_that_is_named_like_a_stream_is_pointed_out() {
    let Orders { tool, .. } = &Orders::start().await;
    tool.fails("tail payments", 3, "for a table, write dynamodb:payments").await;
}

#[tokio::test]
async fn a_mappings_batch_is_read_from_the_stream_that_it_names() {
    let Orders { service, table, tool, .. } = &Orders::start().await;
    let shard = table.open_shards().remove(0);
    let sequence = table.put(order("a", 1));
    table.disable();
    let tool = tool.clone().with("LEASEHOLD_STREAMS", service.enable("orders", 1).stream_arn());
    let document = json!({
        "requestContext": { "requestId": "1", "condition": "RetryAttemptsExhausted" },
        "timestamp": "2023-11-14T22:13:20.400Z",
        "DDBStreamBatchInfo": {
            "shardId": shard, "startSequenceNumber": sequence, "endSequenceNumber": sequence,
            "batchSize": 1, "streamArn": table.stream_arn(),
        },
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, document.to_string()).unwrap();
    let line = format!(
        "redrive --from {} --include-mapping --apply --yes --out-of-order -- cat",
        file.path().display()
    );
    let event = tool.ok(&line).await;
    let source = format!(r#""eventSourceARN":"{}""#, table.stream_arn());
    assert!(event.contains("alice") && event.contains(&source), "{event}");
}

#[tokio::test]
async fn the_local_environment_has_a_table_with_a_stream() {
    let local = Local::start(Default::default(), Default::default()).await;
    let put = local.dynamo.client().put_item().table_name("orders");
    put.item("id", AttributeValue::S("o-1".into())).send().await.unwrap();
    let endpoints = include_str!("../../../tools/local.env").lines().filter_map(|line| {
        Some((line.strip_suffix("=http://127.0.0.1:8000")?, local.dynamo.url()))
    });
    let tool = Tool(client::env()).with("AWS_ENDPOINT_URL", "http://127.0.0.1:1");
    let tool = endpoints.fold(tool, |tool, (name, url)| tool.with(name, url));
    assert!(tool.ok("tail dynamodb:orders --since 1h --limit 1").await.contains("o-1"));
}

#[tokio::test]
async fn a_run_without_following_reads_past_empty_pages() {
    let Orders { table, tool, .. } = &Orders::start().await;
    table.idle(&table.open_shards()[0], 10);
    let sequence = table.put(order("a", 1));
    let events = tool.ok("run --in-memory --no-follow -- cat").await;
    assert!(events.contains("alice"), "{sequence} is missing from {events}");
}

/// §finished-rows-expire
#[tokio::test]
async fn a_reset_replays_finished_shards_and_stops_their_expiry() {
    let began = std::time::Instant::now();
    let orders = Orders::start().await;
    let Orders { table, tool, .. } = &orders;
    let parent = table.open_shards().remove(0);
    table.put(order("a", 1));
    let child = table.roll_over(&parent);
    table.put(order("b", 1));
    let third = table.put(order("c", 1));
    assert_eq!(changed_items(tool).await.unwrap(), "abc");
    let status: Value = serde_json::from_str(&tool.ok("status --json").await).unwrap();
    assert_eq!(status["shards"][0]["state"], "finished");
    // No change is older than the test. The allowance is for times that are rounded.
    let oldest = began.elapsed() + secs(30);
    assert!(
        u128::from(status["shards"][1]["lag_ms"].as_u64().unwrap()) < oldest.as_millis(),
        "{status}"
    );
    assert_eq!([orders.expires(&parent).await, orders.expires(&child).await], [true, false]);

    tool.ok("reset --to 2h --apply").await;
    assert!(!orders.expires(&parent).await);
    assert_eq!(changed_items(tool).await.unwrap(), "abc");
    tool.ok(&format!("reset --shard {child} --at {third} --apply")).await;
    assert_eq!(changed_items(tool).await.unwrap(), "c");
}

#[tokio::test]
async fn a_reset_moves_to_a_new_stream_only_after_the_old_one_is_read() {
    let Orders { service, table, tool, .. } = &Orders::start().await;
    table.put(order("a", 1));
    assert_eq!(changed_items(tool).await.unwrap(), "a");
    table.put(order("b", 1));
    table.disable();
    let new = service.enable("orders", 1);
    new.put(order("c", 1));
    let tool = &tool.clone().with("LEASEHOLD_STREAMS", new.stream_arn());
    for command in ["status", "reset --to trim_horizon"] {
        let [_, notes] = tool.run(command, 0).await;
        assert!(notes.contains(&format!("previous stream {}", table.stream_arn())), "{notes}");
    }
    tool.fails("check", 5, "wait until they have read it all, and only then move").await;
    assert!(changed_items(tool).await.unwrap_err().contains("leasehold reset"));
    tool.fails("check", 5, "at its end: move to the table's new stream").await;
    let status = tool.ok("status").await;
    for part in ["is DISABLED", "leasehold backfill", "leasehold reset"] {
        assert!(status.contains(part), "{status}");
    }
    assert!(!status.contains("INCOMPLETE"), "{status}");
    let Typed { stdout: plan, screen: warning, .. } =
        tool.agreeing("reset --to trim_horizon --apply", 0).await;
    assert!(
        plan.contains("SKIPS any changes between") && !plan.contains("skips nothing"),
        "{plan}"
    );
    assert!(warning.contains("rebuild the view with `leasehold backfill"), "{warning}");
    tool.ok("check").await;
    assert_eq!(changed_items(tool).await.unwrap(), "c");
}

/// Eight attempts of three seconds, with their backoff, end within 35 s.
#[tokio::test]
async fn status_makes_one_series_of_attempts_at_an_unavailable_lease_table() {
    let Orders { world, tool, .. } = &Orders::start().await;
    let outage = Error::new(503, "ServiceUnavailable", "try later");
    let attempts = world.dynamo_proxy.rule(Rule::on("GetItem").answer(outage));
    tool.fails("status", 1, "received no valid response").await;
    assert!(attempts.hits() <= 8, "{} attempts", attempts.hits());
}

#[tokio::test]
async fn status_suggests_a_reset_with_the_typed_options() {
    let Orders { service, table, tool, .. } = &Orders::start().await;
    table.put(order("a", 1));
    table.disable();
    changed_items(&tool.clone().with("LEASEHOLD_NAMESPACE", "blue")).await.unwrap_err();
    let tool = tool.clone().with("LEASEHOLD_STREAMS", service.enable("orders", 1).stream_arn());

    let reset = "--namespace blue reset --to trim_horizon --apply";
    for line in ["--namespace blue status", "--namespace blue status --json"] {
        let status = tool.ok(line).await;
        assert!(status.contains(&format!("`leasehold {reset}`")), "{status}");
    }
    tool.agreeing(reset, 0).await;
    assert!(!tool.ok("--namespace blue status").await.contains("DISABLED"));
}

#[tokio::test]
async fn a_disabled_stream_that_is_named_by_its_arn_needs_a_deployment_before_a_reset() {
    let Orders { service, table, tool, .. } = &Orders::start().await;
    table.put(order("a", 1));
    table.disable();
    service.enable("orders", 1);
    let error = changed_items(tool).await.unwrap_err();
    let advice = "set LEASEHOLD_STREAMS (the stack's SourceTable) to its ARN";
    assert!(error.contains(advice), "{error}");
    tool.fails("check", 5, advice).await;
    assert!(tool.ok("status").await.contains(advice));
    let [_, warning] = tool.run("reset --to trim_horizon", 0).await;
    assert!(warning.contains("is DISABLED, and this reset only moves within it"), "{warning}");
}

#[tokio::test]
async fn a_replaced_stream_is_told_by_its_arn_and_keeps_its_receipts() {
    let Orders { world, service, table, tool, .. } = &Orders::start().await;
    table.put(order("a", 1));
    table.disable();
    changed_items(tool).await.unwrap_err();
    let new = service.enable("orders", 1);
    new.put(order("b", 1));
    new.report_creation_time_of(table);
    let kept = ["orders@dynamodb:receipt:shardId-1-a:1", "orders@dynamodb:rewinds:shardId-1-a"];
    for key in kept {
        world.dynamo.put_row(TABLE, key, Default::default()).await;
    }

    let tool = &tool.clone().with("LEASEHOLD_STREAMS", new.stream_arn());
    tool.ok("reset --to trim_horizon --apply --yes").await;
    assert_eq!(changed_items(tool).await.unwrap(), "b");
    let rows = world.dynamo.rows(TABLE).await;
    assert!(kept.iter().all(|key| rows.contains_key(*key)), "{:?}", rows.keys());
}

#[tokio::test]
async fn a_blocking_change_is_inspected_skipped_and_redriven() {
    let (Orders { table, tool, .. }, directory) =
        (&Orders::start().await, tempfile::tempdir().unwrap());
    let shard = table.open_shards().remove(0);
    table.put(order("a", 1));
    table.expire("a");
    let (events, is_fixed) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Mutex::new(false)));
    let (seen, fixed) = (events.clone(), is_fixed.clone());
    let target = Target::start(move |event: Value| {
        seen.lock().unwrap().push(event["Records"].clone());
        if *fixed.lock().unwrap() {
            Reply::ok(Value::Null)
        } else {
            Reply::function_error("KeyError", "NewImage")
        }
    })
    .await;
    let tool = tool
        .clone()
        .with("LEASEHOLD_HANDLER", "lambda:totals")
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url());
    // The batch waits for both changes, however slowly their pages arrive.
    let function = Function::builder(binary()).envs([WHOLE_BATCHES, ("LEASEHOLD_BATCH_SIZE", "2")]);
    let function = function.envs(tool.0.clone()).spawn().await;
    let file = directory.path().join("skipped.jsonl").display().to_string();
    let repair = async {
        let is_blocked = async || {
            tokio::time::sleep(STATUS_PAUSE).await;
            tool.ok("status").await.contains("blocked")
        };
        until("a blocked shard", is_blocked).await;
        assert!(tool.ok(&format!("inspect {shard}")).await.contains(r#""expired":true"#));
        assert!(
            tool.ok(&format!("skip {shard} --output {file}")).await.contains("Skipped 2 records")
        );
        *is_fixed.lock().unwrap() = true;
        events.lock().unwrap().truncate(1);
        tool.ok(&format!("redrive --from {file} --apply --out-of-order")).await;
    };
    tokio::select! {
        ended = function.invoke(Invocation::default().within(secs(900))) => panic!("the run ended early: {ended:?}"),
        () = repair => {}
    }
    let [live, redriven] = &events.lock().unwrap()[..] else { panic!("two events") };
    assert_eq!((live, &live[1]["userIdentity"]["type"]), (redriven, &json!("Service")));
}

/// Reads a table by its name from a stand-in that serves both tables and their streams.
async fn read_from_stand_in(url: &str, [start_at, since]: [&str; 2]) {
    let dynamo = client::dynamo(url);
    for (table, key, has_stream) in
        [("changed", "id", true), ("changed-leases", "lease_key", false)]
    {
        let definition = AttributeDefinition::builder()
            .attribute_name(key)
            .attribute_type(ScalarAttributeType::S);
        let stream = StreamSpecification::builder()
            .stream_enabled(true)
            .stream_view_type(StreamViewType::NewAndOldImages);
        let request =
            (dynamo.create_table().table_name(table).billing_mode(BillingMode::PayPerRequest))
                .attribute_definitions(definition.build().unwrap())
                .key_schema(
                    KeySchemaElement::builder()
                        .attribute_name(key)
                        .key_type(KeyType::Hash)
                        .build()
                        .unwrap(),
                )
                .set_stream_specification(has_stream.then(|| stream.build().unwrap()));
        request.send().await.unwrap();
    }
    let tool = Tool(client::env())
        .with("AWS_ENDPOINT_URL", url)
        .with("LEASEHOLD_STREAMS", "dynamodb:changed")
        .with("LEASEHOLD_START_AT", start_at)
        .with("LEASEHOLD_TABLE", "changed-leases");
    assert_eq!(changed_items(&tool).await.unwrap(), "");
    for ids in ["abcdefghijk", "lm"] {
        for id in ids.chars() {
            let put =
                dynamo.put_item().table_name("changed").item("id", AttributeValue::S(id.into()));
            put.send().await.unwrap();
        }
        assert_eq!(changed_items(&tool).await.unwrap(), ids);
    }
    // Without a stored iterator, the shard is reopened by sequence number.
    let line = tool.ok(&format!("tail --since {since} --limit 1 --json")).await;
    let first: Value = serde_json::from_str(&line).unwrap();
    let [shard, sequence] = ["shard", "sequence"].map(|name| first[name].as_str().unwrap());
    tool.ok(&format!("reset --shard {shard} --after {sequence} --apply")).await;
    assert_eq!(changed_items(&tool).await.unwrap(), "bcdefghijklm");
}

#[tokio::test]
async fn a_table_of_dynoxide_is_read() {
    read_from_stand_in(&World::start().await.dynamo.url(), ["latest", "1h"]).await;
}

/// `DYNAMODB_STAND_IN` names another local stand-in to try instead, such as a new MiniStack.
#[tokio::test]
#[ignore = "needs moto (Python): make test-all"]
async fn a_table_of_moto_is_read() {
    match std::env::var("DYNAMODB_STAND_IN") {
        Ok(url) => read_from_stand_in(&url, ["latest", "1h"]).await,
        // moto accepts `AT_TIMESTAMP`, and then fails every read.
        Err(_) => read_from_stand_in(Moto::shared().url(), ["trim_horizon"; 2]).await,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn the_python_example_keeps_the_totals() {
    const ROOT: &str = env!("CARGO_MANIFEST_DIR");
    let python = Function::builder(format!("{ROOT}/.venv/bin/python"))
        .args(["-m", "awslambdaric", "app.handler"])
        .env("PYTHONPATH", format!("{ROOT}/examples/order-totals"));
    let python = python.spawn().await;
    let target = Target::start(move |event| {
        let outcome = within("Python's reply", python.invoke(Invocation::new(event)));
        Reply::ok(
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(outcome))
                .unwrap(),
        )
    })
    .await;
    let Orders { world, table, tool, .. } = &Orders::start().await;
    world.dynamo.create_table("totals", "customer", None).await;
    for (id, cents) in [("a", 100), ("b", 20), ("a", 300), ("c", 5)] {
        table.put(order(id, cents));
    }
    table.roll_over(&table.open_shards()[0]);
    table.delete("b");
    let function = Function::builder(binary()).envs(tool.0.clone()).envs([
        ("LEASEHOLD_HANDLER", "lambda:totals"),
        ("LEASEHOLD_TRANSACTION_TABLES", "totals"),
        ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true"),
        ("AWS_ENDPOINT_URL_LAMBDA", &target.url()),
    ]);
    function.spawn().await.invoke(Invocation::default()).await.unwrap();
    let totals = world.dynamo.items("totals").await;
    assert_eq!(totals[0]["cents"], AttributeValue::N("305".into()));
}

#[tokio::test]
async fn check_names_the_key_of_an_encrypted_table() {
    let Orders { world, table, tool, .. } = &Orders::start().await;
    world.dynamo.create_lease_table("orders").await;
    let stream_arn = table.stream_arn();
    let encrypt = move |reply: &mut Value| {
        reply["Table"]["SSEDescription"] = json!({ "KMSMasterKeyArn": "arn:key" });
        reply["Table"]["StreamSpecification"] = json!({ "StreamEnabled": true });
        reply["Table"]["LatestStreamArn"] = json!(stream_arn);
    };
    world
        .dynamo_proxy
        .rule(leasehold_testkit::proxy::Rule::on("DescribeTable").change_reply(encrypt));
    let tool = tool.clone().with("LEASEHOLD_STREAMS", "dynamodb:orders");
    assert!(tool.ok("check").await.contains("the key arn:key in KmsKeyArn"));
}

#[tokio::test]
async fn only_the_tool_asks_for_a_full_page_after_an_empty_one() {
    let Orders { service, table, tool, .. } = &Orders::start().await;
    table.idle(&table.open_shards()[0], 1);
    table.put(order("a", 1));
    let limits = || {
        let calls = service.calls("GetRecords");
        Vec::from_iter(calls.iter().map(|call| call.request["Limit"].as_u64().unwrap()))
    };

    assert_eq!(changed_items(tool).await.unwrap(), "a");
    assert_eq!(limits()[..2], [1, 1]);
    let of_reader = limits().len();
    assert_eq!(tool.ok("tail --since trim_horizon --no-follow --json").await.lines().count(), 1);
    assert_eq!(limits()[of_reader..][..2], [10, 1_000]);
}
