//! A backfill to a handler that guards its copy with each item's `SequenceNumber`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::function::Function;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::target::{Reply, Target};
use leasehold_testkit::terminal::Typed;
use serde_json::{Value, json};

use super::page::Section;
use crate::processes::{TABLE, binary, secs, world};
use crate::tool::Tool;

/// An item's copy, and how often the item was counted.
#[derive(Default)]
struct Guarded {
    sequence: u128,
    value: String,
    inserts: u32,
}

impl Guarded {
    fn apply(&mut self, record: &Value) {
        let change = &record["dynamodb"];
        let sequence = change["SequenceNumber"].as_str().unwrap().parse().unwrap();
        if sequence > self.sequence {
            self.sequence = sequence;
            self.value = change["NewImage"]["value"]["S"].as_str().unwrap().to_owned();
            self.inserts += u32::from(record["eventName"] == "INSERT");
        }
    }
}

#[tokio::test]
async fn guard_drops_a_backfill_until_its_numbers_are_deleted() {
    let world = world(1).await;
    world.dynamo.create_table_with_stream("orders", "id").await;
    let view = Arc::new(Mutex::new(BTreeMap::<String, Guarded>::new()));
    let written = view.clone();
    let target = Target::start(move |event: Value| {
        let mut view = written.lock().unwrap();
        for record in event["Records"].as_array().unwrap() {
            let id = record["dynamodb"]["Keys"]["id"]["S"].as_str().unwrap();
            view.entry(id.to_owned()).or_default().apply(record);
        }
        Reply::ok(json!(null))
    })
    .await;
    let tool = Tool(world.env("dynamodb:orders", TABLE))
        .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", world.dynamo.url())
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .with("LEASEHOLD_HANDLER", "lambda:copy");
    let contents = |id: &str| {
        let view = view.lock().unwrap();
        (view[id].value.clone(), view[id].inserts)
    };

    for (id, value) in [("kept", "old"), ("emptied", "new"), ("kept", "new")] {
        let put = world.dynamo.client().put_item().table_name("orders");
        let put = put.item("id", AttributeValue::S(id.into()));
        put.item("value", AttributeValue::S(value.into())).send().await.unwrap();
    }
    let reader = Function::builder(binary())
        .envs(tool.0.clone())
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    reader.spawn().await.invoke(Invocation::default()).await.unwrap();
    assert_eq!(contents("kept"), ("new".to_owned(), 1));

    // Both copies need a repair, and only one loses its stored number.
    view.lock().unwrap().get_mut("kept").unwrap().value = "damaged".to_owned();
    view.lock().unwrap().remove("emptied").unwrap();
    // The changes must be older than the backfill's position.
    tokio::time::sleep(secs(3)).await;
    let Typed { stdout: report, screen: notices, .. } =
        tool.agreeing("backfill --apply --margin 1", 0).await;

    assert!(report.contains("Delivered 2 items."), "{report}");
    assert!(notices.contains("stored SequenceNumbers"), "{notices}");
    assert_eq!(contents("emptied"), ("new".to_owned(), 1));
    assert_eq!(contents("kept"), ("damaged".to_owned(), 1));
    let warning = "If it guards on `SequenceNumber`, delete the stored numbers too";
    Section::of("guides/dynamodb-streams", "Rebuild a view").assert_says(warning);
}
