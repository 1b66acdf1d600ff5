//! A table of orders with a stream that can be replaced, and a reader that keeps a view of it with transactions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::proxy::Rule;
use leasehold_testkit::streams::{Options, Streams, StreamsServer, Table};
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};

use super::site::Site;
use crate::processes::secs;

/// A backfill with a short margin. [`Shop::wait_out_the_margin`] goes with it.
pub(super) const BACKFILL: &str = "backfill --apply --margin 1";

const VIEW: &str = "view";

/// Returns the writes for a change's `dynamodb` member, or `None` if it is malformed.
type Release = fn(&Value) -> Option<Vec<Value>>;

/// The cents of one of a change's images, or 0 if the change lacks that image.
pub(super) fn cents(image: &Value) -> Option<i64> {
    if image.is_null() { Some(0) } else { image["cents"]["N"].as_str()?.parse().ok() }
}

/// The guide's handler, which subtracts the old image from the view's item `total`, and adds the new one.
pub(super) fn keep_total(change: &Value) -> Option<Vec<Value>> {
    let difference = cents(&change["NewImage"])? - cents(&change["OldImage"])?;
    Some(vec![json!({ "Update": {
        "TableName": VIEW, "Key": { "id": { "S": "total" } }, "UpdateExpression": "ADD cents :sum",
        "ExpressionAttributeValues": { ":sum": { "N": difference.to_string() } },
    }})])
}

/// The write that stores these `cents` in the view, under the key of a change's item.
pub(super) fn overwrite(change: &Value, cents: i64) -> Vec<Value> {
    let item = json!({ "id": change["Keys"]["id"], "cents": { "N": cents.to_string() } });
    vec![json!({ "Put": { "TableName": VIEW, "Item": item } })]
}

pub(super) struct Shop {
    pub(super) site: Site,
    service: Streams,
    /// The table's latest stream. The items themselves are in dynoxide, whose streams cannot be trimmed or replaced.
    stream: Arc<Mutex<Table>>,
    release: Arc<Mutex<Release>>,
    _servers: (StreamsServer, Target),
}

impl Shop {
    pub(super) async fn start(release: Release) -> Self {
        let mut site = Site::start().await;
        for table in ["orders", VIEW] {
            site.world.dynamo.create_table(table, "id", None).await;
        }
        let service = Streams::new(Options::default());
        let server = service.serve().await;
        let stream = Arc::new(Mutex::new(service.enable("orders", 1)));
        let latest = stream.clone();
        let name_stream = move |reply: &mut Value| {
            reply["Table"]["StreamSpecification"] = json!({ "StreamEnabled": true });
            reply["Table"]["LatestStreamArn"] = json!(latest.lock().unwrap().stream_arn());
        };
        let descriptions = Rule::on("DescribeTable").containing("orders");
        site.world.dynamo_proxy.rule(descriptions.change_reply(name_stream));

        let release = Arc::new(Mutex::new(release));
        let deployed = release.clone();
        let target = Target::start(move |event| reply_to(&event, *deployed.lock().unwrap())).await;
        site.set("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url());
        site.set("AWS_ENDPOINT_URL_LAMBDA", target.url());
        site.set("LEASEHOLD_STREAMS", "dynamodb:orders");
        site.set("LEASEHOLD_TRANSACTION_TABLES", VIEW);
        Self { site, service, stream, release, _servers: (server, target) }
    }

    pub(super) fn deploy(&self, release: Release) {
        *self.release.lock().unwrap() = release;
    }

    pub(super) async fn order(&self, id: &str, cents: u32) {
        self.put(id, AttributeValue::N(cents.to_string()), json!({ "N": cents.to_string() })).await;
    }

    /// An order whose cents are a string.
    pub(super) async fn malformed_order(&self, id: &str, cents: u32) {
        self.put(id, AttributeValue::S(cents.to_string()), json!({ "S": cents.to_string() })).await;
    }

    async fn put(&self, id: &str, cents: AttributeValue, in_change: Value) {
        let request = self.site.world.dynamo.client().put_item().table_name("orders");
        request.item("id", AttributeValue::S(id.into())).item("cents", cents).send().await.unwrap();
        self.stream.lock().unwrap().put(json!({ "id": { "S": id }, "cents": in_change }));
    }

    /// Removes all changes from the stream, as happens after 24 hours.
    pub(super) fn expire_changes(&self) {
        let stream = self.stream.lock().unwrap();
        stream.open_shards().iter().for_each(|shard| stream.trim(shard));
    }

    /// Closes the stream's shard, and opens its child.
    pub(super) fn roll_over(&self) {
        let stream = self.stream.lock().unwrap();
        stream.roll_over(&stream.open_shards()[0]);
    }

    pub(super) fn replace_stream(&self) {
        let mut stream = self.stream.lock().unwrap();
        stream.disable();
        *stream = self.service.enable("orders", 1);
    }

    /// Waits until all changes so far are older than the position of a [`BACKFILL`]. Their times are whole seconds.
    pub(super) async fn wait_out_the_margin(&self) {
        tokio::time::sleep(secs(3)).await;
    }

    /// The cents of each item in the view.
    pub(super) async fn view(&self) -> BTreeMap<String, i64> {
        let items = self.site.world.dynamo.items(VIEW).await;
        let entries = items.iter().map(|item| {
            (item["id"].as_s().unwrap().clone(), item["cents"].as_n().unwrap().parse().unwrap())
        });
        entries.collect()
    }

    pub(super) async fn total(&self) -> i64 {
        self.view().await["total"]
    }

    pub(super) async fn empty_view(&self) {
        for id in self.view().await.into_keys() {
            let request = self.site.world.dynamo.client().delete_item().table_name(VIEW);
            request.key("id", AttributeValue::S(id)).send().await.unwrap();
        }
    }
}

fn reply_to(event: &Value, release: Release) -> Reply {
    let records = event["Records"].as_array().unwrap();
    let writes: Option<Vec<_>> = records.iter().map(|it| release(&it["dynamodb"])).collect();
    match writes {
        Some(writes) => Reply::ok(json!({ "TransactItems": writes.concat() })),
        None => Reply::function_error("LeaseholdInvalid", "the cents are not a number"),
    }
}
