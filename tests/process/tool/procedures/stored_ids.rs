//! A replay to the Powertools example that drops repeats. The last price that it prints stands for the stored one.

use aws_sdk_dynamodb::types::AttributeValue;
use serde_json::{Value, json};

use super::page::Section;
use super::python::{Python, example};
use super::site::Site;

const IDS: &str = "ids";

/// When the operator deletes the stored ids.
#[derive(Clone, Copy, PartialEq)]
enum Deletion {
    Never,
    InStepOne,
    AfterTheReset,
}

/// Deletes the handler's ids, which it finds as the example's README says.
async fn delete_ids(site: &Site) {
    let client = site.world.dynamo.client();
    let scan = client.scan().table_name(IDS).filter_expression("begins_with(id, :function)");
    let function = AttributeValue::S("orders-handler.".into());
    let found = scan.expression_attribute_values(":function", function).send().await.unwrap();
    for item in found.items() {
        client.delete_item().table_name(IDS).key("id", item["id"].clone()).send().await.unwrap();
    }
}

async fn handle_price(site: &mut Site, price: u64) {
    site.write(json!({ "key": "tea", "value": price })).await;
    site.tick().await;
}

/// Replays the prices 1, 2 and 3. The id of the first has expired, and the last arrives between steps 1 and 3.
async fn price_after_a_replay(deletion: Deletion) -> u64 {
    let mut site = Site::start().await;
    site.world.dynamo.create_table(IDS, "id", None).await;
    let variables = [
        ("IDEMPOTENCY_TABLE", IDS),
        ("AWS_LAMBDA_FUNCTION_NAME", "orders-handler"),
        ("AWS_DEFAULT_REGION", "eu-west-1"),
    ];
    let file = example("python-powertools/idempotent.py");
    let python = Python::deploy(&mut site, &file, &variables).await;
    handle_price(&mut site, 1).await;
    // Time to live does this after an hour.
    delete_ids(&site).await;
    handle_price(&mut site, 2).await;

    if deletion == Deletion::InStepOne {
        delete_ids(&site).await;
    }
    handle_price(&mut site, 3).await;
    for command in site.replay_commands() {
        site.agreeing(&command, 0).await;
        if deletion == Deletion::AfterTheReset && command.ends_with("--rewind-only --apply") {
            delete_ids(&site).await;
        }
    }

    // Once this record is printed, the output has all prices.
    site.write(json!({ "key": "sentinel" })).await;
    site.tick().await;
    assert!(python.process.printed("sentinel").await, "{}", python.process.output());
    let price = |line: &str| {
        let (_, change) = line.strip_prefix("handled ")?.split_once(": ")?;
        serde_json::from_str::<Value>(change).ok()?["value"].as_u64()
    };
    python.process.stdout().lines().rev().find_map(price).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn replay_needs_the_ids_deleted_during_its_pause() {
    let advice = "Once `reset` has succeeded, delete the stored ids";
    Section::of("wrong-data", "Replay").step(6).assert_says(advice);

    let prices = tokio::join!(
        Box::pin(price_after_a_replay(Deletion::Never)),
        Box::pin(price_after_a_replay(Deletion::InStepOne)),
        Box::pin(price_after_a_replay(Deletion::AfterTheReset))
    );
    assert_eq!(prices, (1, 2, 3));
}
