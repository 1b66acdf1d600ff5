//! The recipes of examples/recipes, as local programs (§exactly-once).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::AttributeValue;
use aws_sdk_kinesis::types::PutRecordsRequestEntry;
use axum::http::{HeaderMap, StatusCode};
use futures_util::future::join_all;
use leasehold_testkit::dynamo::Row;
use leasehold_testkit::proxy::{Error, Rule};
use serde_json::json;

use super::*;

const PYTHON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/.venv/bin/python");

impl Laptop {
    async fn put_json(&self, records: &[Value]) {
        for part in records.chunks(500) {
            let entry = |record: &Value| {
                let entry = PutRecordsRequestEntry::builder().partition_key("key");
                entry.data(record.to_string().into_bytes().into()).build().unwrap()
            };
            let call = self.world.kinesis.client().put_records().stream_name(STREAM);
            let reply = call.set_records(Some(part.iter().map(entry).collect())).send().await;
            assert_eq!(reply.unwrap().failed_record_count.unwrap_or(0), 0);
        }
    }

    /// Puts an item whose attributes are strings, except for `n`.
    async fn put_item(&self, table: &str, attributes: [(&str, &str); 2]) {
        let typed = attributes.map(|(name, value)| match name {
            "n" => (name.to_owned(), AttributeValue::N(value.to_owned())),
            _ => (name.to_owned(), AttributeValue::S(value.to_owned())),
        });
        let call = self.world.dynamo.client().put_item().table_name(table);
        call.set_item(Some(typed.into())).send().await.unwrap();
    }

    async fn items(&self, table: &str) -> Vec<Row> {
        self.world.dynamo.items(table).await
    }

    /// Starts the tool with a Node recipe, beside which `@aws-sdk/client-dynamodb` has a stand-in.
    fn start_recipe(&self, line: &str, file: &str, function: &str) -> Running {
        let package = self.path("node_modules/@aws-sdk/client-dynamodb");
        std::fs::create_dir_all(&package).unwrap();
        std::fs::write(package.join("package.json"), r#"{"exports":"./index.mjs"}"#).unwrap();
        std::fs::write(package.join("index.mjs"), include_str!("dynamodb_client.mjs")).unwrap();
        std::fs::copy(format!("{ROOT}/examples/recipes/{file}"), self.path("index.mjs")).unwrap();
        let mut command = self.tool(&format!("{line} --runtime --"));
        let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.mjs");
        command.args([NODE, &bootstrap, &format!("index.{function}")]);
        Running::start(command)
    }

    /// Starts the tool with the Python handler of an example.
    fn start_example(&self, line: &str, example: &str) -> Running {
        let mut command = self.tool(&format!("{line} --runtime --"));
        command.args([PYTHON, "../bootstrap/bootstrap.py", "app.handler"]);
        command.current_dir(format!("{ROOT}/examples/{example}"));
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        Running::start(command)
    }
}

/// The number `name` of the item with this id.
fn number_of(items: &[Row], id: &str, name: &str) -> Option<i64> {
    let item = items.iter().find(|item| processes::text(item, "id") == Some(id))?;
    processes::number(item, name)
}

/// At 8 ms a read, a call for each of the 2,001 items would take 16 s.
#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn the_recipes_read_a_thousand_players_in_bulk_and_repeat_unprocessed_keys() {
    let mut laptop = Laptop::new(1).await;
    laptop.world.dynamo.create_table("game", "id", None).await;
    laptop.put_item("game", [("id", "credit#p0"), ("n", "100")]).await;
    let play = |player| json!({ "player": format!("p{player}"), "points": 7 });
    laptop.put_json(&Vec::from_iter((0..1_000).map(play))).await;
    // The only item that exists is never returned together with others.
    let in_bulk = |body: &Value| body["RequestItems"]["game"]["Keys"][1].is_object();
    let withheld = Rule::on("BatchGetItem").matching(in_bulk).containing("credit#p0");
    let withheld = laptop.world.dynamo_proxy.rule(withheld.change_reply(|reply| {
        reply["Responses"]["game"] = json!([]);
        reply["UnprocessedKeys"] = json!({ "game": { "Keys": [{ "id": { "S": "credit#p0" } }] } });
    }));
    laptop.set(NO_RETRIES);
    laptop.set([("LEASEHOLD_TRANSACTION_TABLES", "game")]);
    let run = laptop.start_example(&format!("{DRAIN} --batch-size 1000"), "recipes");
    assert_last_line(&run.ends(0).await[1], "1000 records handled, 0 given up");

    let items = laptop.items("game").await;
    let values = ["credit#p0", "credit#p999", "best#p999"].map(|id| number_of(&items, id, "n"));
    assert_eq!(values, [Some(107), Some(7), Some(7)]);
    assert!(withheld.hits() > 0);
    let log = laptop.world.dynamo_proxy.log();
    let is_read =
        |body: &Value| body["TableName"] == "game" || body["RequestItems"]["game"].is_object();
    let reads = log.iter().filter(|call| is_read(&call.body)).count();
    assert!(reads < 200, "{reads} reads");
}

/// A receiver that is unavailable for its first request. Returns its URL, and the id and body of each later request.
async fn webhook() -> (String, Arc<Mutex<Vec<(String, String)>>>) {
    let received = Arc::new(Mutex::new(Vec::new()));
    let noted = received.clone();
    let is_up = Arc::new(Mutex::new(false));
    let receive = async move |headers: HeaderMap, body: String| {
        if !std::mem::replace(&mut *is_up.lock().unwrap(), true) {
            return StatusCode::SERVICE_UNAVAILABLE;
        }
        let id = headers["idempotency-key"].to_str().unwrap().to_owned();
        noted.lock().unwrap().push((id, body));
        StatusCode::NO_CONTENT
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(receive)).into_future());
    (url, received)
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn the_outbox_recipe_announces_each_counted_order() {
    let mut laptop = Laptop::new(1).await;
    laptop.world.dynamo.create_table("counts", "id", None).await;
    laptop.world.dynamo.create_table_with_stream("outbox", "id").await;
    let orders = [2, 2, 3].map(|quantity| json!({ "product": "tea", "quantity": quantity }));
    laptop.put_json(&orders).await;
    laptop.world.dynamo_proxy.rule(Rule::on("TransactWriteItems").once().drop_reply());
    let plain = laptop.env.clone();
    laptop.set([("LEASEHOLD_TRANSACTION_TABLES", "counts,outbox")]);
    laptop.start_recipe(DRAIN, "outbox.mjs", "handler").ends(0).await;
    assert_eq!(number_of(&laptop.items("counts").await, "tea", "sold"), Some(7));
    assert_eq!(laptop.items("outbox").await.len(), 3);

    let (url, received) = webhook().await;
    let streams = laptop.world.dynamo.url();
    laptop.env = plain;
    laptop.set(NO_RETRIES);
    laptop.set([
        ("LEASEHOLD_STREAMS", "dynamodb:outbox"),
        ("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", &streams),
        ("WEBHOOK_URL", &url),
    ]);
    let publisher = laptop.start_recipe(FOLLOW, "outbox.mjs", "publish");
    let distinct = || BTreeSet::from_iter(received.lock().unwrap().clone());
    until("three messages", async || distinct().len() == 3).await;
    kill("TERM", publisher.pid());
    let [_, error] = publisher.ends(0).await;
    assert_has(&error, "LeaseholdUnavailable: the receiver answers with 503");
    assert_last_line(&error, "0 given up");
    let mut bodies = Vec::from_iter(distinct().into_iter().map(|(_, body)| body));
    bodies.sort();
    assert_eq!(json_lines(&bodies.join("\n")), orders);
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn the_fan_out_recipe_repeats_its_copies_but_not_its_count() {
    let mut laptop = Laptop::new(1).await;
    let dynamo = &laptop.world.dynamo;
    dynamo.create_table("followers", "author", Some("follower")).await;
    dynamo.create_table("timelines", "follower", Some("post")).await;
    dynamo.create_table("authors", "id", None).await;
    for follower in 0..120 {
        laptop
            .put_item("followers", [("author", "ann"), ("follower", &format!("f{follower}"))])
            .await;
    }
    laptop.put_json(&[json!({ "id": "p-1", "author": "ann", "text": "hello" })]).await;
    let proxy = &laptop.world.dynamo_proxy;
    proxy.rule(Rule::on("Query").change_request(|request| request["Limit"] = json!(70)));
    // This item is written only if the handler sends what is unprocessed.
    proxy.rule(Rule::on("BatchWriteItem").once().change_reply(|reply| {
        let item = json!({ "follower": { "S": "unprocessed" }, "post": { "S": "p-1" } });
        reply["UnprocessedItems"] = json!({ "timelines": [{ "PutRequest": { "Item": item } }] });
    }));
    proxy.rule(Rule::on("TransactWriteItems").once().answer(Error::validation("not now")));
    laptop.set([("LEASEHOLD_TRANSACTION_TABLES", "authors")]);
    laptop.start_recipe(DRAIN, "fan-out.mjs", "handler").ends(0).await;

    assert!(laptop.world.dynamo_proxy.count("Query") >= 4, "two calls read two pages each");
    assert_eq!(laptop.items("timelines").await.len(), 121);
    assert_eq!(number_of(&laptop.items("authors").await, "ann", "posts"), Some(1));
}

/// §what-is-an-attempt
#[tokio::test]
#[ignore = "needs Python and Node: make test-all"]
async fn no_example_gives_a_record_up_while_transactions_are_off() {
    let play = async |example: &str| {
        let (mut laptop, all) = Laptop::with_records(&["{}"]).await;
        laptop.set(NO_RETRIES);
        let run = if example.ends_with(".mjs") {
            laptop.start_recipe(FOLLOW, example, "handler")
        } else {
            laptop.start_example(FOLLOW, example)
        };
        let waits = || run.texts()[1].contains("LeaseholdUnavailable: transactions are off");
        until(example, async || waits() || laptop.checkpoint().await.is_some()).await;
        kill("TERM", run.pid());
        let Running { mut child, output: _output } = run;
        within("the tool's end", child.wait()).await.unwrap();

        let [events, _] = laptop.start(DRAIN, "cat").ends(0).await;
        let events = json_lines(&events);
        let left = Vec::from_iter(events.iter().flat_map(sequences));
        assert_eq!(left, all, "{example}: the record must wait in the stream");
    };
    let examples =
        ["balances", "order-totals", "python-counts", "recipes", "fan-out.mjs", "outbox.mjs"];
    join_all(examples.map(play)).await;
}
