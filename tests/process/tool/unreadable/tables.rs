//! Filters that would drop a table's changes by mistake, and their sound neighbours (§filter-can-match).

use aws_sdk_dynamodb::types::AttributeValue;
use futures_util::future::join_all;
use leasehold_testkit::function::Function;
use leasehold_testkit::streams::{Options, Streams, StreamsServer};
use serde_json::json;

use super::*;
use crate::processes::binary;

const BOTH: &str = "NEW_AND_OLD_IMAGES";
const RUN: &str = "run --no-follow";
const ALL: &str = r#""eventName":["INSERT","MODIFY","REMOVE"]"#;
const NEW: &str = r#""dynamodb.NewImage.status.S":["paid"]"#;
const OLD: &str = r#""dynamodb.OldImage.status.S":["paid"]"#;

/// A table with the key `id`. The paid order `a` was changed and deleted. The open order `b`, with a null note, was deleted.
struct Orders {
    tool: Tool,
    _world: World,
    _server: StreamsServer,
}

impl Orders {
    async fn start(view_type: &'static str) -> Self {
        let service = Streams::new(Options::default());
        let server = service.serve().await;
        let table = service.enable("orders", 1);
        table.report_view_type(view_type);
        for note in ["first", "second"] {
            table.put(
                json!({ "id": { "S": "a" }, "status": { "S": "paid" }, "note": { "S": note } }),
            );
        }
        table.delete("a");
        table.put(
            json!({ "id": { "S": "b" }, "status": { "S": "open" }, "note": { "NULL": true } }),
        );
        table.delete("b");

        let world = world(1).await;
        let tool = Tool(world.env(&table.stream_arn(), TABLE))
            .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
            .with("LEASEHOLD_START_AT", "trim_horizon");
        Self { tool, _world: world, _server: server }
    }
}

/// The changes that a command delivers, such as `INSERT a, REMOVE a`.
async fn changes(tool: &Tool, line: &str) -> String {
    let describe = |record: &Value| {
        let key = record["dynamodb"]["Keys"].as_object().unwrap().values().next().unwrap();
        format!("{} {}", record["eventName"].as_str().unwrap(), key["S"].as_str().unwrap())
    };
    Vec::from_iter(delivered(tool, line).await.iter().map(describe)).join(", ")
}

/// Asserts that the function and `check` refuse the `wrong` filter with this `advice`. Returns the changes that arrive
/// afterwards with the `advised` filter.
async fn corrected(view_type: &'static str, wrong: &str, advice: &str, advised: &str) -> String {
    let orders = Orders::start(view_type).await;
    let tool = orders.tool.clone().with(FILTER, wrong);
    let function = Function::builder(binary())
        .envs(tool.0.clone())
        .envs([("LEASEHOLD_HANDLER", "count"), ("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")]);
    let error = function.spawn().await.invoke(Invocation::default()).await.unwrap_err();
    assert!(error.message.contains(advice), "{error}");
    let [_, error] = tool.run("check", 2).await;
    assert!(error.contains(advice), "{error}");

    changes(&orders.tool.clone().with(FILTER, advised), RUN).await
}

/// The changes that arrive with a filter that `check` accepts.
async fn accepted(filter: &str) -> String {
    let orders = Orders::start(BOTH).await;
    let tool = orders.tool.clone().with(FILTER, filter);
    tool.ok("check").await;
    changes(&tool, RUN).await
}

#[tokio::test]
async fn wrong_key_loses_no_change() {
    let advised = r#"{"dynamodb.Keys.id.S":["b"]}"#;
    let wrong = [r#"{"dynamodb.Keys.ID.S":["b"]}"#, r#"{"dynamodb.Keys.status.S":["open"]}"#];
    let arrived = wrong.map(|it| corrected(BOTH, it, "no such key: name id", advised));
    assert_eq!(join_all(arrived).await, ["INSERT b, REMOVE b"; 2]);
}

#[tokio::test]
async fn listed_kind_is_kept_by_the_other_image() {
    let advised = &format!(r#"{{{ALL},"$or":[{{{NEW}}},{{{OLD}}}]}}"#);
    let arrived = [(NEW, "OldImage"), (OLD, "NewImage")].map(async |(condition, other)| {
        let advice = format!("add an $or with the same condition on {other}. Only if");
        corrected(BOTH, &format!("{{{ALL},{condition}}}"), &advice, advised).await
    });
    assert_eq!(join_all(arrived).await, ["INSERT a, MODIFY a, REMOVE a"; 2]);
}

#[tokio::test]
async fn listed_kind_is_kept_whole_if_the_stream_lacks_the_other_image() {
    let advised = &format!(r#"{{{ALL},"$or":[{{{NEW}}},{{"eventName":["REMOVE"]}}]}}"#);
    let wrong = [format!("{{{ALL},{NEW}}}"), format!(r#"{{{ALL},"$or":[{{{NEW}}},{{{OLD}}}]}}"#)];
    let advice = r#"add an $or with {"eventName": ["REMOVE"]}. Only if"#;
    let arrived = wrong.iter().map(|it| corrected("NEW_IMAGE", it, advice, advised));
    assert_eq!(join_all(arrived).await, ["INSERT a, MODIFY a, REMOVE a, REMOVE b"; 2]);
}

#[tokio::test]
async fn missing_or_null_matches() {
    let null = r#"{"eventName":["INSERT"],"dynamodb.NewImage.note.S":[{"exists":false},null]}"#;
    let not_null =
        r#"{"eventName":["INSERT"],"dynamodb.NewImage.note.NULL":[{"exists":false},false]}"#;
    assert_eq!(join_all([null, not_null].map(accepted)).await, ["INSERT b", "INSERT a"]);
}

#[tokio::test]
async fn sound_filters_keep_working() {
    let cases = [
        (format!(r#"{{{ALL},"$or":[{{{NEW}}},{{{OLD}}}]}}"#), "INSERT a, MODIFY a, REMOVE a"),
        (format!(r#"{{"eventName":[{{"anything-but":"INSERT"}}],{NEW}}}"#), "MODIFY a"),
        (format!("{{{NEW}}}"), "INSERT a, MODIFY a"),
        (
            r#"{"eventName":["REMOVE"],"dynamodb.Keys.sk.S":[{"exists":false}]}"#.to_owned(),
            "REMOVE a, REMOVE b",
        ),
    ];
    join_all(
        cases.map(async |(filter, expected)| {
            assert_eq!(accepted(&filter).await, expected, "{filter}")
        }),
    )
    .await;
}

#[tokio::test]
async fn one_filter_serves_two_tables_with_different_keys() {
    let world = world(1).await;
    let client = world.dynamo.client();
    for (table, key) in [("orders", "id"), ("refunds", "pk")] {
        world.dynamo.create_table_with_stream(table, key).await;
        let value = AttributeValue::S(table.to_owned());
        client.put_item().table_name(table).item(key, value.clone()).send().await.unwrap();
        client.delete_item().table_name(table).key(key, value).send().await.unwrap();
    }
    let filter = json!({ "$or": [
        { "eventName": ["INSERT"], "dynamodb.Keys.id.S": ["orders"] },
        { "eventName": ["REMOVE"], "dynamodb.Keys.pk.S": ["refunds"] },
    ]});
    let tool = Tool(world.env("dynamodb:orders,dynamodb:refunds", TABLE))
        .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", world.dynamo.url())
        .with("LEASEHOLD_START_AT", "trim_horizon")
        .with(FILTER, filter);

    tool.ok("check").await;
    tool.ok("--stream dynamodb:orders check").await;
    assert_eq!(changes(&tool, &format!("--stream dynamodb:orders {RUN}")).await, "INSERT orders");
    assert_eq!(changes(&tool, RUN).await, "REMOVE refunds");
}
