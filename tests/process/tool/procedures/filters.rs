//! The guide's filters on a table's changes, while items are updated and deleted.

use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::Client;
use aws_sdk_dynamodb::types::AttributeValue::{N, S};
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::page::Section;
use super::python::{Python, example};
use super::site::Site;

const GUIDE: &str = "guides/dynamodb-streams";

/// A reader of the table `orders`, which commits its handler's writes to `written_table`.
async fn filtering_site(filter: &str, written_table: &str) -> Site {
    let mut site = Site::start().await;
    site.world.dynamo.create_table_with_stream("orders", "id").await;
    site.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", site.world.dynamo.url());
    site.set("LEASEHOLD_STREAMS", "dynamodb:orders");
    site.set("LEASEHOLD_TRANSACTION_TABLES", written_table);
    site.set("LEASEHOLD_FILTER", filter);
    site
}

async fn put(client: &Client, id: &str, cents: u32, status: &str) {
    let request = client.put_item().table_name("orders").item("id", S(id.into()));
    let request = request.item("customer", S("alice".into())).item("cents", N(cents.to_string()));
    request.item("status", S(status.into())).send().await.unwrap();
}

async fn delete(client: &Client, id: &str) {
    client.delete_item().table_name("orders").key("id", S(id.into())).send().await.unwrap();
}

/// Alice's total after a paid order was deleted, after an order was paid late, and after one was refunded.
async fn totals_with(filter: &str, code: &str) -> [i64; 3] {
    let mut site = filtering_site(filter, "totals").await;
    site.world.dynamo.create_table("totals", "customer", None).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("app.py");
    std::fs::write(&file, code).unwrap();
    let _python = Python::deploy(&mut site, &file, &[]).await;
    let client = site.world.dynamo.client();
    let total = async || {
        site.tick().await;
        let totals = site.world.dynamo.items("totals").await;
        totals[0]["cents"].as_n().unwrap().parse().unwrap()
    };

    put(&client, "o-1", 250, "paid").await;
    put(&client, "o-2", 100, "paid").await;
    put(&client, "o-3", 40, "open").await;
    delete(&client, "o-2").await;
    let after_deletion = total().await;

    put(&client, "o-3", 40, "paid").await;
    let after_payment = total().await;

    put(&client, "o-1", 250, "refunded").await;
    [after_deletion, after_payment, total().await]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn totals_are_right_only_with_a_filter_on_keys() {
    let section = Section::of(GUIDE, "Filter changes");
    let original = std::fs::read_to_string(example("order-totals/app.py")).unwrap();
    let condition = section.block("python").lines().next().unwrap();
    let advised = original.replace("if order := change.get(image):", condition);
    let on_status = r#"{"dynamodb": {"NewImage": {"status": {"S": ["paid"]}}}}"#;

    let totals = tokio::join!(
        Box::pin(totals_with(section.block("json"), &advised)),
        Box::pin(totals_with(on_status, &original))
    );
    assert_eq!(totals, ([250, 290, 40], [350, 350, 350]));
    section.assert_says("If you change a view's filter, [rebuild the view](#rebuild-a-view)");
}

/// The guide's write of a summary, unless the item is gone. The item `raced` is deleted just after it was read.
async fn summarize(client: &Client, id: &str) -> Option<Value> {
    let read = client.get_item().table_name("orders").key("id", S(id.into()));
    read.consistent_read(true).send().await.unwrap().item?;
    if id == "raced" {
        delete(client, id).await;
    }
    Some(json!({ "Update": {
        "TableName": "orders", "Key": { "id": { "S": id } }, "ConditionExpression": "attribute_exists(id)",
        "UpdateExpression": "SET summary = :text", "ExpressionAttributeValues": { ":text": { "S": "text" } },
    }}))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_to_the_source_table_leave_deleted_items_deleted() {
    let section = Section::of(GUIDE, "Write to the source table");
    let mut site = filtering_site(section.block("json"), "orders").await;
    let client = site.world.dynamo.client();
    let calls = Arc::new(Mutex::new(Vec::new()));
    let noted = calls.clone();
    let handlers_client = client.clone();
    let target = Target::start(move |event: Value| {
        let record = &event["Records"][0];
        let id = record["dynamodb"]["Keys"]["id"]["S"].as_str().unwrap();
        noted.lock().unwrap().push(format!("{} {id}", record["eventName"].as_str().unwrap()));
        let write = block_in_place(|| Handle::current().block_on(summarize(&handlers_client, id)));
        Reply::ok(json!({ "TransactItems": Vec::from_iter(write) }))
    })
    .await;
    site.set("AWS_ENDPOINT_URL_LAMBDA", target.url());
    site.set("LEASEHOLD_BATCH_SIZE", 1);

    for id in ["kept", "early", "raced", "late"] {
        put(&client, id, 100, "open").await;
    }
    delete(&client, "early").await;
    site.tick().await;
    delete(&client, "late").await;
    // This replaces the item, which then needs a summary again.
    put(&client, "kept", 100, "paid").await;
    site.tick().await;

    // The failed condition repeats a call.
    let mut calls = calls.lock().unwrap().clone();
    calls.dedup();
    assert_eq!(
        calls,
        ["INSERT kept", "INSERT early", "INSERT raced", "INSERT late", "MODIFY kept"]
    );
    let orders = site.world.dynamo.items("orders").await;
    let [kept] = orders.as_slice() else { panic!("{orders:?}") };
    assert_eq!(kept["summary"], S("text".into()));
    section.assert_says("leave the write out if the item is gone");
    section.assert_says("the condition `attribute_exists(id)`");
}
