//! `backfill` on a table of dynoxide, whose handler is a function that counts the items.

mod bench;
mod notices;
mod outage;
mod plan;
mod replaced;
mod signals;
mod spools;
mod stalls;
mod unhandled;

use std::collections::HashMap;
use std::process::Stdio;

use aws_sdk_dynamodb::primitives::Blob;
use aws_sdk_dynamodb::types::{
    AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, KeyType,
    ScalarAttributeType, StreamSpecification, StreamViewType,
};
use leasehold_testkit::function::Function;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};

use super::health::Probe;
use super::*;
use crate::processes::{binary, millis, secs};

const APPLY: &str = "backfill --apply --margin 1";

/// A stream without old images spares a test the wait for its changes. A new backfill then asks, because sums cannot be
/// exact.
const APPLY_INEXACT: &str = "backfill --apply --margin 1 --yes";

/// Adds the inserts to the count in the table `totals`, and subtracts the removals.
fn count_items(event: &Value) -> Reply {
    let change = |record: &Value| match record["eventName"].as_str().unwrap() {
        "INSERT" => 1,
        "REMOVE" => -1,
        _ => 0,
    };
    let sum: i64 = event["Records"].as_array().unwrap().iter().map(change).sum();
    Reply::ok(json!({ "TransactItems": [{ "Update": {
        "TableName": "totals", "Key": { "name": { "S": "items" } }, "UpdateExpression": "ADD n :n",
        "ExpressionAttributeValues": { ":n": { "N": sum.to_string() } },
    }}]}))
}

/// The requests of a backfill's scan.
fn pages() -> Rule {
    Rule::on("Scan").containing("TotalSegments")
}

/// Lets one run with the tool's settings read to the tip.
async fn catch_up(tool: &Tool) {
    let function = Function::builder(binary())
        .envs(tool.0.clone())
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    function.spawn().await.invoke(Invocation::default()).await.unwrap();
}

#[track_caller]
fn assert_has<const N: usize>(text: &str, parts: [&str; N]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

/// The table `orders`, whose key is a number and a binary value.
struct Orders {
    world: World,
    target: Target,
    tool: Tool,
    spools: TempDir,
}

impl Orders {
    async fn start(
        view_type: StreamViewType,
        handler: impl Fn(Value) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let world = world(1).await;
        let stream =
            StreamSpecification::builder().stream_enabled(true).stream_view_type(view_type);
        let request = world.dynamo.client().create_table().table_name("orders");
        let mut request = request
            .billing_mode(BillingMode::PayPerRequest)
            .stream_specification(stream.build().unwrap());
        for (name, kind, role) in [
            ("id", ScalarAttributeType::N, KeyType::Hash),
            ("part", ScalarAttributeType::B, KeyType::Range),
        ] {
            let definition =
                AttributeDefinition::builder().attribute_name(name).attribute_type(kind);
            let key = KeySchemaElement::builder().attribute_name(name).key_type(role);
            request = request
                .attribute_definitions(definition.build().unwrap())
                .key_schema(key.build().unwrap());
        }
        request.send().await.unwrap();
        world.dynamo.create_table("totals", "name", None).await;
        let target = Target::start(handler).await;
        let spools = tempfile::tempdir().unwrap();
        let tool = Tool(world.env("dynamodb:orders", TABLE))
            .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", world.dynamo.url())
            .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
            .with("LEASEHOLD_HANDLER", "lambda:totals")
            .with("LEASEHOLD_TRANSACTION_TABLES", "totals")
            .with("TMPDIR", spools.path().display());
        Self { world, target, tool, spools }
    }

    fn key(id: u32) -> HashMap<String, AttributeValue> {
        let part = AttributeValue::B(Blob::new([0, 255]));
        [("id".to_owned(), AttributeValue::N(id.to_string())), ("part".to_owned(), part)].into()
    }

    async fn put(&self, id: u32, value: AttributeValue) {
        let request = self
            .world
            .dynamo
            .client()
            .put_item()
            .table_name("orders")
            .set_item(Some(Self::key(id)));
        request.item("value", value).send().await.unwrap();
    }

    async fn delete(&self, id: u32) {
        let request = self.world.dynamo.client().delete_item().table_name("orders");
        request.set_key(Some(Self::key(id))).send().await.unwrap();
    }

    async fn status(&self) -> Value {
        serde_json::from_str(&self.tool.ok("status --json").await).unwrap()
    }

    /// Puts items, and waits until they are older than a backfill's position.
    async fn fill(&self, values: impl IntoIterator<Item = AttributeValue>) {
        for (id, value) in (0..).zip(values) {
            self.put(id, value).await;
        }
        tokio::time::sleep(secs(3)).await;
    }

    async fn counted(&self) -> String {
        let totals = self.world.dynamo.items("totals").await;
        totals[0]["n"].as_n().unwrap().clone()
    }
}

#[tokio::test]
async fn items_of_every_type_arrive_as_real_inserts_and_runs_continue_them() {
    let orders = Orders::start(StreamViewType::NewAndOldImages, |event| count_items(&event)).await;
    let Orders { world, target, tool, .. } = &orders;
    let text = |text: &str| AttributeValue::S(text.to_owned());
    let values = [
        text("é \"quoted\"\n"),
        text(&"x".repeat(400_000)),
        AttributeValue::N("12345678901234567890.123456789".into()),
        AttributeValue::B(Blob::new([1, 2])),
        AttributeValue::Ss(vec!["a".into()]),
        AttributeValue::Ns(vec!["1".into()]),
        AttributeValue::Bs(vec![Blob::new([3])]),
        AttributeValue::Bool(true),
        AttributeValue::Null(true),
        AttributeValue::L(vec![AttributeValue::M([("a".to_owned(), text("b"))].into())]),
    ];
    orders.fill(values).await;
    assert!(tool.run("check", 0).await[1].contains("run `leasehold backfill --apply` before"));
    let plan = tool.ok("backfill").await;
    assert!(
        plan.contains("read units, at most 1000 a second") && plan.contains("Commits: totals"),
        "{plan}"
    );
    assert!(world.dynamo.rows(TABLE).await.is_empty());

    target.keep(true);
    let pages = world.dynamo_proxy.rule(pages().delay_reply(millis(1)));
    let meanwhile = async {
        pages.hit(1).await;
        orders.put(0, text("changed")).await;
        orders.put(10, text("new")).await;
        orders.delete(2).await;
    };
    let (report, ()) = tokio::join!(tool.ok(APPLY), meanwhile);
    assert!(report.contains("Delivered 10 items."), "{report}");
    assert!(report.contains("Runs must have caught up by 20"), "{report}");
    let events: Vec<_> = target.payloads().into_iter().map(|(_, event)| event).collect();
    assert!(events[0]["shardId"].as_str().unwrap().starts_with("backfill-"));
    let inserts: Vec<_> =
        events.iter().flat_map(|event| event["Records"].as_array().unwrap()).collect();
    let real = tool.ok("tail --since trim_horizon --limit 10 --json").await;
    for line in real.lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let real: Value = serde_json::from_str(line["text"].as_str().unwrap()).unwrap();
        let same = |insert: &&&Value| insert["dynamodb"]["Keys"] == real["dynamodb"]["Keys"];
        let insert = inserts.iter().find(same).unwrap();
        assert_eq!(insert["dynamodb"]["NewImage"], real["dynamodb"]["NewImage"]);
        assert_eq!(
            (&insert["eventName"], &insert["eventSource"]),
            (&real["eventName"], &real["eventSource"])
        );
    }

    orders.put(11, text("later")).await;
    catch_up(tool).await;
    assert_eq!(orders.counted().await, "11");
    assert_eq!(orders.spools.path().read_dir().unwrap().count(), 0);
    assert!(!tool.run("check", 0).await[1].contains("backfill"));
    let [_, notes] = tool.run("backfill", 0).await;
    assert_has(&notes, ["every item AGAIN", "totals has items", "eventIDs must go too"]);
}

#[tokio::test]
async fn other_commands_respect_an_interrupted_backfill() {
    let handler = |event: Value| match event.to_string().contains("poison") {
        true => Reply::function_error("ValueError", "a bad item"),
        false => count_items(&event),
    };
    let orders = Orders::start(StreamViewType::NewImage, handler).await;
    let tool = &orders.tool;
    orders.fill([AttributeValue::S("poison".into())]).await;
    let mut command = tokio::process::Command::from(tool.command(APPLY_INEXACT));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut notes = String::new();
    while let Some(line) = within("a line", lines.next_line()).await.unwrap() {
        // The note is repeated every minute.
        if line.contains("retrying for up to") && !notes.contains("retrying for up to") {
            assert_has(&tool.ok("status").await, ["running, heartbeat"]);
            assert!(orders.status().await["backfill"]["heartbeat"].is_u64());
            tool.fails(APPLY, 5, "still running").await;
            assert_has(&tool.run("backfill", 0).await[1], ["still running"]);
            assert!(child::kill("INT", child.id().unwrap()));
        }
        notes += &line;
    }
    assert_eq!(within("its end", child.wait()).await.unwrap().code(), Some(1));
    assert_has(&notes, ["sums cannot be exact", "a bad item", "continues after 0 of 1"]);
    let probe = Probe::new(tool, "");
    probe.assert_has("backfill", "PAUSED by a backfill: 0 of 1 items delivered").await;
    let paused = orders.world.dynamo.row(TABLE, "orders@dynamodb").await.unwrap();
    assert!(paused["paused"].as_s().unwrap().starts_with("editing by backfill-"));
    for command in ["reset --to latest --apply", "resume", "redrive --from /dev/null --apply"] {
        tool.fails(command, 5, "a backfill of orders@dynamodb is under way").await;
    }
    assert!(tool.ok("clean --apply").await.contains("Nothing to delete"));
    assert!(tool.run("resume --force", 0).await[1].contains("the view is INCOMPLETE"));
    assert_eq!(orders.spools.path().read_dir().unwrap().count(), 0);
    probe.assert_has("incomplete_view", "view is INCOMPLETE").await;
    probe.assert_lacks("backfill").await;
    probe.assert_lacks("paused").await;
    assert_has(&tool.run("check", 0).await[1], ["is INCOMPLETE"]);
    assert!(orders.status().await["incomplete_since"].is_u64());

    orders.put(0, AttributeValue::S("cured".into())).await;
    tool.ok(APPLY_INEXACT).await;
    assert!(orders.status().await["incomplete_since"].is_null());
    probe.assert_lacks("incomplete_view").await;
    let [_, notes] = tool.run(&format!("{APPLY} --restart --force --yes"), 5).await;
    assert!(notes.contains("totals has items") && !notes.contains("add --force"), "{notes}");
    assert!(!tool.run("resume --force", 0).await[1].contains("INCOMPLETE"));
    assert!(orders.status().await["incomplete_since"].is_null());
}

#[tokio::test]
async fn a_failed_scan_continues_after_its_last_key() {
    let orders = Orders::start(StreamViewType::NewImage, |event| count_items(&event)).await;
    let Orders { world, tool, .. } = &orders;
    for id in 0..25 {
        orders.put(id, AttributeValue::Null(true)).await;
    }
    let second_page = pages().containing("ExclusiveStartKey");
    world.dynamo_proxy.rule(second_page.once().answer(Error::denied_dynamo("Scan")));
    let [_, notes] = tool.run(&format!("{APPLY_INEXACT} --read-units 25"), 4).await;
    assert_has(&notes, ["the same command continues the scan"]);

    let pages = world.dynamo_proxy.rule(pages().delay_reply(millis(1)));
    // A script may continue without another answer.
    assert_has(&tool.ok(APPLY).await, ["the scan has 10 items", "Delivered 25 items"]);
    assert!(pages.hits() <= 3, "{} pages", pages.hits());
    assert_eq!(orders.counted().await, "25");
    assert_eq!(orders.spools.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn advice_to_start_over_keeps_the_typed_options() {
    let orders = Orders::start(StreamViewType::NewImage, |event| count_items(&event)).await;
    for id in 0..25 {
        orders.put(id, AttributeValue::Null(true)).await;
    }
    let second_page = pages().containing("ExclusiveStartKey");
    orders.world.dynamo_proxy.rule(second_page.once().answer(Error::denied_dynamo("Scan")));
    let typed = format!("{APPLY_INEXACT} --read-units 25");
    orders.tool.run(&typed, 4).await;

    let tool = orders.tool.clone().with("LEASEHOLD_FILTER", r#"{"eventName":["INSERT"]}"#);
    let [_, error] = tool.run(&typed, 5).await;
    let (_, option) = error.trim_end().split_once("repeat this command with ").expect(&error);
    tool.fails("resume", 5, "continue it by repeating its command").await;
    assert_has(&tool.ok(&format!("{typed} {option}")).await, ["at most 25 a second"]);
    assert_eq!(orders.counted().await, "25");
}

/// Refuses the second item as too large, which is never retried.
fn refusing_second_item(reply: Value) -> impl Fn(Value) -> Reply {
    move |event| match event.to_string().contains("000000000000000000002") {
        true => Reply::refused(413, "RequestEntityTooLargeException", "too large"),
        false => Reply::ok(reply.clone()),
    }
}

#[tokio::test]
async fn a_killed_backfill_warns_of_a_view_in_the_source_table() {
    let handler = refusing_second_item(json!({ "TransactItems": [] }));
    let orders = Orders::start(StreamViewType::NewImage, handler).await;
    let tool = (orders.tool.clone().with("LEASEHOLD_TRANSACTION_TABLES", "orders"))
        .with("LEASEHOLD_FILTER", r#"{"dynamodb.Keys.id.N":[{"anything-but":"-1"}]}"#);
    for id in 0..2 {
        orders.put(id, AttributeValue::Null(true)).await;
    }
    assert_has(&tool.run(APPLY_INEXACT, 1).await[1], ["continues after 1 of 2"]);

    let dynamo = &orders.world.dynamo;
    let mut killed = dynamo.row(TABLE, "orders@dynamodb:backfill").await.unwrap();
    killed.insert("heartbeat".to_owned(), AttributeValue::N("1".into()));
    dynamo.put_row(TABLE, "orders@dynamodb:backfill", killed).await;
    let [_, notes] = tool.run("backfill", 0).await;
    assert_has(&notes, ["note: if a view in the source table was emptied"]);
}

#[tokio::test]
async fn a_repeat_warns_if_it_cannot_see_whether_the_view_was_emptied() {
    let handler = refusing_second_item(Value::Null);
    let mut orders = Orders::start(StreamViewType::NewImage, handler).await;
    orders.tool.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    for id in 0..2 {
        orders.put(id, AttributeValue::Null(true)).await;
    }
    let Orders { world, tool, .. } = &orders;
    assert_has(
        &tool.run(APPLY_INEXACT, 1).await[1],
        ["fails on the item", "continues after 1 of 2"],
    );
    assert_has(&tool.run("backfill", 0).await[1], ["note: if the handler's target was emptied"]);

    let malformed = [("phase".to_owned(), AttributeValue::S("unheard of".into()))];
    world.dynamo.put_row(TABLE, "orders@dynamodb:backfill", malformed.into()).await;
    assert_has(&tool.ok("status").await, ["Cannot see whether the view is complete"]);
    assert_has(&tool.run("check", 0).await[1], ["cannot see whether the view is complete"]);
}

/// Runs a command on a terminal, closes that once the file `called` exists, and exits with the command's code.
const CLOSING_TERMINAL: &str = "
import os, pty, select, sys
pid, terminal = pty.fork()
if pid == 0:
    os.execv(sys.argv[1], sys.argv[1:])
while not os.path.exists('called'):
    if select.select([terminal], [], [], 0.02)[0]:
        os.read(terminal, 4096)
os.close(terminal)
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
";

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn closing_the_terminal_stops_a_backfill_after_its_batch() {
    let directory = tempfile::tempdir().unwrap();
    let called = directory.path().join("called");
    let slow = move |event: Value| {
        std::fs::write(&called, "").unwrap();
        count_items(&event).after(millis(500))
    };
    let orders = Orders::start(StreamViewType::NewImage, slow).await;
    for id in 0..20 {
        orders.put(id, AttributeValue::Null(true)).await;
    }
    let tool = orders.tool.clone().with("LEASEHOLD_BATCH_SIZE", 1).with("TERM", "xterm");
    let mut command = child::command(concat!(env!("CARGO_MANIFEST_DIR"), "/.venv/bin/python"));
    command.envs(tool.0).args(["-c", CLOSING_TERMINAL, env!("CARGO_BIN_EXE_leasehold")]);
    command.args(APPLY_INEXACT.split(' ')).current_dir(&directory);
    let output = wait::output(command).await;
    let backfill = orders.status().await["backfill"].take();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert_eq!(
        (&backfill["delivered"], &backfill["heartbeat"]),
        (&json!(orders.target.calls()), &Value::Null)
    );
}

#[tokio::test]
async fn backfill_kills_a_call_only_without_progress() {
    timeouts::serve_if_program().await;
    let mut orders =
        Orders::start(StreamViewType::NewAndOldImages, |event| count_items(&event)).await;
    orders.tool.0.retain(|(name, _)| name != "LEASEHOLD_TRANSACTION_TABLES");
    orders.fill(vec![AttributeValue::Bool(true); timeouts::RECORDS]).await;
    timeouts::assert_only_the_hang_is_retried(&orders.tool, APPLY).await;
}
