//! The user's handler function, which serves both the mapping and the reader.
//!
//! Without windows it adds each order to its product's total, and overwrites or deletes the order's key in a copy. With
//! windows it collects the orders' numbers.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};

use aws_sdk_lambda::config::{BehaviorVersion, Config, Credentials, Region};
use aws_sdk_lambda::operation::invoke::{InvokeInput, InvokeOutput};
use aws_smithy_mocks::{MockResponseInterceptor, RuleMode, create_mock_http_client, mock};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::handler::{LambdaTarget, LambdaTargetOptions};
use leasehold::time::Timestamp;
use leasehold_testkit::child;
use serde::Deserialize;
use serde_json::{Value, json};

use super::producer::{PRODUCTS, SWAPPED_KEY};
use crate::transactions::service::{COUNTS, Service};

const PYTHON: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/.venv/bin/python");

/// Answers each line, which is an event, with the records that the guard keeps.
const SERVE_GUARD: &str = "
import json, sys
for line in sys.stdin:
    print(json.dumps(guard(json.loads(line))), flush=True)
";

/// The page's Python code, in a process that is killed when this is dropped.
pub struct Guard(Child);

impl Guard {
    pub fn start(code: &str) -> Self {
        let mut python = child::command(PYTHON);
        python.args(["-c", &format!("{code}{SERVE_GUARD}")]);
        let process = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Self(process.expect("this test needs Python: run `make tools`"))
    }

    pub fn records_of(&mut self, event: &Value) -> Vec<Value> {
        let line = format!("{event}\n");
        self.0.stdin.as_mut().unwrap().write_all(line.as_bytes()).unwrap();
        let mut reply = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut reply).unwrap();
        serde_json::from_str(&reply).expect("the guard returns records")
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// An order as the handler sees it.
#[derive(Deserialize)]
pub struct Payload {
    pub number: u32,
    pub key: String,
}

impl Payload {
    fn of(record: &Value) -> Self {
        if let Some(item) = record.pointer("/dynamodb/NewImage") {
            let number = item["number"]["N"].as_str().unwrap().parse().unwrap();
            return Self { number, key: item["id"]["S"].as_str().unwrap().to_owned() };
        }
        // This also unpacks a whole aggregate, which has its one user record verbatim.
        let data = STANDARD.decode(record["kinesis"]["data"].as_str().unwrap()).unwrap();
        let start = data.windows(3).position(|bytes| bytes == br#"{"n"#).unwrap();
        Self::deserialize(&mut serde_json::Deserializer::from_slice(&data[start..])).unwrap()
    }

    /// No two orders have the same amount, so a repeat cannot hide a loss.
    pub fn add_to(&self, totals: &mut BTreeMap<String, u32>) {
        *totals.entry((self.number % PRODUCTS).to_string()).or_default() += self.number + 1;
    }

    pub fn apply_to(&self, copy: &mut BTreeMap<String, u32>) {
        if self.number % 7 == 3 && self.key != SWAPPED_KEY {
            copy.remove(&self.key);
        } else {
            copy.insert(self.key.clone(), self.number);
        }
    }
}

/// The key of a window's result, as `docs/guides/windows.md` advises it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct ResultKey {
    pub shard: String,
    pub start: Timestamp,
    pub first: u32,
}

#[derive(Default)]
pub struct State {
    pub guard: Option<Guard>,
    /// The final call stores no window that starts before this time.
    pub windows_from: Timestamp,
    pub copy: BTreeMap<String, u32>,
    pub windows: BTreeMap<ResultKey, Vec<u32>>,
}

#[derive(Clone)]
pub struct Function {
    /// It has the totals, and the lease table of a reader with transactions.
    pub dynamodb: Service,
    pub state: Arc<Mutex<State>>,
}

impl Function {
    pub fn new() -> Self {
        Self { dynamodb: Service::new(), state: Arc::default() }
    }

    /// A `lambda:` handler that invokes this function, after `on_call`.
    pub fn target(&self, on_call: impl Fn() + Send + Sync + 'static) -> LambdaTarget {
        let function = self.clone();
        let answer = move |input: &InvokeInput| {
            on_call();
            let event = serde_json::from_slice(input.payload().unwrap().as_ref()).unwrap();
            let reply = function.handle(&event).to_string().into_bytes();
            InvokeOutput::builder().status_code(200).payload(reply.into()).build()
        };
        let rule = mock!(aws_sdk_lambda::Client::invoke).then_compute_output(answer);
        let answers = MockResponseInterceptor::new().rule_mode(RuleMode::MatchAny).with_rule(&rule);
        let config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(Region::new("eu-west-1"))
            .endpoint_url("http://127.0.0.1:9")
            .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
            .http_client(create_mock_http_client())
            .interceptor(answers);
        let client = aws_sdk_lambda::Client::from_conf(config.build());
        let timeout = Some(std::time::Duration::from_secs(3));
        LambdaTarget::new(&client, "orders", LambdaTargetOptions { timeout, ..Default::default() })
    }

    fn handle(&self, event: &Value) -> Value {
        let mut state = self.state.lock().unwrap();
        let records = match &mut state.guard {
            Some(guard) => guard.records_of(event),
            None => event["Records"].as_array().unwrap().clone(),
        };
        let orders = Vec::from_iter(records.iter().map(Payload::of));
        if event.get("window").is_some() {
            return state.collect(event, &orders);
        }

        let mut sums = BTreeMap::new();
        for order in &orders {
            order.add_to(&mut sums);
            order.apply_to(&mut state.copy);
        }
        let writes = json!({ "TransactItems": Vec::from_iter(sums.iter().map(addition)) });
        if event["transactional"] == true {
            return writes;
        }
        if !sums.is_empty() {
            assert_eq!(self.dynamodb.apply("TransactWriteItems", writes).0, 200);
        }
        Value::Null
    }
}

fn addition((product, sum): (&String, &u32)) -> Value {
    json!({ "Update": {
        "TableName": COUNTS,
        "Key": { "id": { "S": product } },
        "UpdateExpression": "ADD n :sum",
        "ExpressionAttributeValues": { ":sum": { "N": sum.to_string() } },
    }})
}

impl State {
    fn collect(&mut self, event: &Value, orders: &[Payload]) -> Value {
        let mut numbers = Vec::<u32>::deserialize(&event["state"]["numbers"]).unwrap_or_default();
        if event["isFinalInvokeForWindow"] == false {
            numbers.extend(orders.iter().map(|order| order.number));
            return json!({ "state": { "numbers": numbers } });
        }

        let start = event["window"]["start"].as_str().unwrap().parse().unwrap();
        if start >= self.windows_from {
            let shard = event["shardId"].as_str().unwrap().to_owned();
            self.windows.insert(ResultKey { shard, start, first: numbers[0] }, numbers);
        }
        Value::Null
    }
}
