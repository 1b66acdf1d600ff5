//! A backfill of generated items, against a bare loop of the same calls.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use aws_sdk_dynamodb::types::{TransactWriteItem, Update};
use axum::body::Body;
use axum::http::Request;
use axum::response::{IntoResponse, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use leasehold_testkit::client;
use leasehold_testkit::streams::{Options, Streams};

use super::*;

const PARTITIONS: usize = 32;
const PAGE_ITEMS: u64 = 1_000;
const BARE_CALLS: u32 = 1_000;
const MAX_MIB: u64 = 150;

/// The most that the spool may write, as a multiple of the items' JSON.
const MAX_WRITE_FACTOR: u64 = 8;

#[derive(Clone, Copy, Debug)]
enum Shape {
    /// Items of 1 KB, with ascending keys.
    Large,
    /// Items of 100 bytes, with random keys.
    Small,
}

impl Shape {
    fn bytes(self) -> u64 {
        match self {
            Self::Large => 1_024,
            Self::Small => 100,
        }
    }

    /// It ends with the `id`, after a dash if there is more.
    fn key(self, id: u64) -> String {
        match self {
            Self::Large => id.to_string(),
            Self::Small => format!("{:016x}-{id:07}", fastrand::Rng::with_seed(id).u64(..)),
        }
    }

    fn item(self, id: u64, version: char) -> String {
        let length = match self {
            Self::Large => 1_000,
            Self::Small => 70,
        };
        let text = version.to_string().repeat(length);
        format!(r#"{{"id":{{"S":"{}"}},"text":{{"S":"{text}"}}}}"#, self.key(id))
    }
}

fn scanned(request: &Value, items: u64, shape: Shape) -> String {
    let number = |name: &str| request[name].as_u64().unwrap();
    let id_of = |key: &str| key.rsplit('-').next().unwrap().parse::<u64>().unwrap();
    let after = request["ExclusiveStartKey"]["id"]["S"].as_str().map(id_of);
    let first = after.map_or(number("Segment"), |id| id + number("TotalSegments"));
    let ids = (first..items).step_by(number("TotalSegments") as usize);
    let ids: Vec<_> = ids.take(number("Limit").min(PAGE_ITEMS) as usize).collect();
    let page: Vec<_> = ids.iter().map(|id| shape.item(*id, 'a')).collect();
    let last = ids.last().map(|id| json!({ "id": { "S": shape.key(*id) } }));
    format!(r#"{{"Items":[{}],"LastEvaluatedKey":{}}}"#, page.join(","), json!(last))
}

/// Answers the calls for the table `orders`, and passes the others to `upstream`.
async fn generated_table(upstream: String, stream_arn: String, items: u64, shape: Shape) -> String {
    let forward = Client::builder(TokioExecutor::new()).build_http::<Body>();
    let answer = move |request: Request<Body>| async move {
        let (mut parts, body) = request.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        let json: Value = serde_json::from_slice(&body).unwrap();
        if json["TableName"] != "orders" {
            parts.uri = upstream.parse().unwrap();
            let reply: Response<_> =
                forward.request(Request::from_parts(parts, body.into())).await.unwrap();
            return reply.into_response();
        }
        let description = json!({ "Table": {
            "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }], "LatestStreamArn": stream_arn,
            "ItemCount": items, "TableSizeBytes": items * shape.bytes(),
        }});
        if json["Segment"].is_null() {
            description.to_string()
        } else {
            scanned(&json, items, shape)
        }
        .into_response()
    };
    serve(axum::Router::new().fallback(answer)).await
}

/// The time of one invocation with this event and one transaction of two updates.
async fn bare_batch(dynamo: &str, lambda: &str, event: &Value) -> Duration {
    let dynamo = client::dynamo(dynamo);
    let credentials = aws_sdk_lambda::config::Credentials::new("id", "secret", None, None, "test");
    let config = aws_sdk_lambda::Config::builder().behavior_version_latest().endpoint_url(lambda);
    let config =
        config.region(aws_config::Region::new(client::REGION)).credentials_provider(credentials);
    let lambda = aws_sdk_lambda::Client::from_conf(config.http_client(client::http()).build());
    let add = |table: &str, key: &str| {
        let update = Update::builder().table_name(table).key(key, AttributeValue::S("bare".into()));
        let update = update
            .update_expression("ADD n :n")
            .expression_attribute_values(":n", AttributeValue::N("1".into()));
        TransactWriteItem::builder().update(update.build().unwrap()).build()
    };
    let payload = Blob::new(event.to_string());
    let began = Instant::now();
    for _ in 0..BARE_CALLS {
        lambda.invoke().function_name("totals").payload(payload.clone()).send().await.unwrap();
        let transaction = dynamo.transact_write_items().transact_items(add(TABLE, "lease_key"));
        transaction.transact_items(add("totals", "name")).send().await.unwrap();
    }
    began.elapsed() / BARE_CALLS
}

fn peak_mib(pid: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? / 1_024)
}

/// The bytes that a process has written. Before the delivery, nearly all are the spool's.
fn bytes_written(pid: u32) -> Option<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    counters.lines().find_map(|line| line.strip_prefix("wchar: "))?.parse().ok()
}

async fn measure(items: u64, shape: Shape) {
    let world = world(1).await;
    world.dynamo.create_table("totals", "name", None).await;
    let streams = Streams::new(Options::default());
    let server = streams.serve().await;
    let table = streams.enable("orders", PARTITIONS);
    let change_a_fifth = |version| {
        (0..items).step_by(5).for_each(|id| {
            drop(table.put(serde_json::from_str(&shape.item(id, version)).unwrap()))
        });
    };
    change_a_fifth('a');
    table.open_shards().iter().for_each(|shard| table.trim(shard));
    let changing = Instant::now();
    change_a_fifth('b');
    let margin = changing.elapsed().as_secs() + 5;

    let sample = Arc::new(Mutex::new(None));
    let first = sample.clone();
    let target = Target::start(move |event| {
        first.lock().unwrap().get_or_insert_with(|| event.clone());
        count_items(&event)
    });
    let target = target.await;
    let dynamo = generated_table(world.dynamo.url(), table.stream_arn(), items, shape).await;
    let tool = Tool(world.env("dynamodb:orders", TABLE))
        .with("AWS_ENDPOINT_URL_DYNAMODB", &dynamo)
        .with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url())
        .with("AWS_ENDPOINT_URL_LAMBDA", target.url())
        .with("LEASEHOLD_HANDLER", "lambda:totals")
        .with("LEASEHOLD_TRANSACTION_TABLES", "totals");
    let command = tool.command(&format!("backfill --apply --read-units 1000000 --margin {margin}"));
    let mut command = tokio::process::Command::from(command);
    let mut child =
        command.stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut steps = Vec::new();
    let mut mib = 0;
    let mut written = 0;
    let deadline = Instant::now() + secs(3_600);
    loop {
        assert!(Instant::now() < deadline, "{steps:?}");
        mib = child.id().and_then(peak_mib).unwrap_or(mib);
        match tokio::time::timeout(Duration::from_millis(100), lines.next_line()).await {
            Ok(Ok(Some(line))) => {
                // The last line begins the delivery.
                written = child.id().and_then(bytes_written).unwrap_or(written);
                steps.push((Instant::now(), line));
            }
            Ok(_) => break,
            Err(_) => {}
        }
    }
    let ended = Instant::now();
    assert!(child.wait().await.unwrap().success(), "{steps:?}");
    let [_, (scanning, _), (reading, _), (delivering, _)] = steps[..] else { panic!("{steps:?}") };
    let totals = world.dynamo.items("totals").await;
    assert_eq!(totals[0]["n"], AttributeValue::N(items.to_string()));

    let batch = (ended - delivering) / target.calls() as u32;
    let event = sample.lock().unwrap().clone().unwrap();
    let bare = bare_batch(&dynamo, &target.url(), &event).await;
    println!(
        "{items} items of {} bytes: scan {:.1?}, changes {:.1?} (margin {margin} s), delivery {:.1?}; a batch takes {batch:.1?} \
         against {bare:.1?}, a ratio of {:.2}; {mib} MiB of memory, {} MiB written",
        shape.bytes(),
        reading - scanning,
        delivering - reading,
        ended - delivering,
        bare.as_secs_f64() / batch.as_secs_f64(),
        written >> 20,
    );
    assert!(written < MAX_WRITE_FACTOR * items * shape.item(0, 'a').len() as u64);
    assert!(mib < MAX_MIB);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement: make bench NAME=backfill"]
async fn a_backfill_keeps_up_with_a_bare_loop() {
    for (shape, default) in [(Shape::Large, "100000,1000000"), (Shape::Small, "500000")] {
        let sizes = std::env::var("ITEMS").unwrap_or_else(|_| default.to_owned());
        for items in sizes.split(',') {
            measure(items.parse().unwrap(), shape).await;
        }
    }
}
