//! `backfill` on a table of dynoxide, whose handler is a function that counts the items.

mod bench;

use std::collections::HashMap;

use aws_sdk_dynamodb::primitives::Blob;
use aws_sdk_dynamodb::types::{
    AttributeDefinition, AttributeValue, BillingMode, KeySchemaElement, KeyType,
    ScalarAttributeType, StreamSpecification, StreamViewType,
};
use leasehold_testkit::function::Function;
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::processes::{binary, secs};

const APPLY: &str = "backfill --apply --margin 1";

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

    /// Puts items, and waits until they are older than a backfill's position.
    async fn fill(&self, values: impl IntoIterator<Item = AttributeValue>) {
        for (id, value) in (0..).zip(values) {
            self.put(id, value).await;
        }
        tokio::time::sleep(secs(3)).await;
    }

    async fn counted(&self) -> String {
        let totals = self.world.dynamo.client().scan().table_name("totals").send().await.unwrap();
        totals.items()[0]["n"].as_n().unwrap().clone()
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
    let meanwhile = async {
        // The check, the two plans and the look at the view make the first six.
        world.dynamo_proxy.reached("Scan", 7).await;
        orders.put(0, text("changed")).await;
        orders.put(10, text("new")).await;
        let deletion = world.dynamo.client().delete_item().table_name("orders");
        deletion.set_key(Some(Orders::key(2))).send().await.unwrap();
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
    let function = Function::builder(binary())
        .envs(tool.0.clone())
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    function.spawn().await.invoke(Invocation::default()).await.unwrap();
    assert_eq!(orders.counted().await, "11");
    assert_eq!(orders.spools.path().read_dir().unwrap().count(), 0);
    assert!(!tool.run("check", 0).await[1].contains("backfill"));
    let [_, notes] = tool.run("backfill", 0).await;
    assert!(notes.contains("every item AGAIN") && notes.contains("totals has items"), "{notes}");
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
    let [_, notes] = tool.run(APPLY, 1).await;
    for part in [
        "sums cannot be exact",
        r#"the item {"id":{"N":"0"},"part":{"B":"AP8="}}"#,
        "a bad item",
        "continues after 0 of 1",
    ] {
        assert!(notes.contains(part), "{notes}");
    }
    assert!(tool.ok("status").await.contains("PAUSED by a backfill: 0 of 1 items delivered"));
    let paused = orders.world.dynamo.row(TABLE, "orders@dynamodb").await.unwrap();
    assert!(paused["paused"].as_s().unwrap().starts_with("editing by backfill-"));
    for command in ["reset --to latest --apply", "resume", "redrive --from /dev/null --apply"] {
        tool.fails(command, 5, "a backfill of orders@dynamodb is under way").await;
    }
    assert!(tool.ok("clean --apply").await.contains("Nothing to delete"));
    assert!(tool.run("resume --force", 0).await[1].contains("the view is INCOMPLETE"));
    assert_eq!(orders.spools.path().read_dir().unwrap().count(), 0);
    assert!(!tool.ok("status").await.contains("PAUSED"));
}

#[tokio::test]
async fn a_backfill_that_cannot_work_is_refused_before_any_change() {
    let Orders { world, tool, .. } =
        &Orders::start(StreamViewType::NewAndOldImages, |_| Reply::raw("")).await;
    for (name, value, code, part) in [
        ("LEASEHOLD_STREAMS", "orders", 2, "is a Kinesis stream"),
        ("LEASEHOLD_HANDLER", "count", 2, "needs the reader's handler"),
        ("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "10", 5, "tumbling windows"),
        (
            "LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS",
            "120",
            5,
            "over half of LEASEHOLD_MAXIMUM_RECORD_AGE",
        ),
        ("LEASEHOLD_FILTER", "{", 2, "LEASEHOLD_FILTER cannot be used"),
        ("TMPDIR", "/no/such/directory", 2, "see --spool"),
    ] {
        tool.clone().with(name, value).fails("backfill --apply", code, part).await;
    }
    assert!(world.dynamo.rows(TABLE).await.is_empty());
    let keys_only = Orders::start(StreamViewType::KeysOnly, |_| Reply::raw("")).await;
    keys_only.tool.fails("backfill --apply", 5, "view type is KEYS_ONLY").await;
}
