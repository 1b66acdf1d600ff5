//! Redrives that fail, and the commands that their errors print (§redrive-names-repeats).
//!
//! A record's payload is its number, with a question mark if it is wrong. A table's item has its number as its id.
//! The handler only appends, so a redrive takes `--out-of-order` unless its test has paused the reader.

mod calls;
mod causes;
mod checks;
mod copies;
mod destination;
mod drops;
mod edits;
mod exits;
mod fan_out_mappings;
mod files;
mod limits;
mod mappings;
mod marks;
mod neglected;
mod omitted;
mod other_handler;
mod other_messages;
mod overlaps;
mod parked_keys;
mod paused;
mod programs;
mod receipts;
mod releases;
mod replies;
mod retries;
mod signals;
mod slow_credentials;
mod storage;
mod throttles;
mod totals;

use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::AttributeValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold::Record;
use leasehold::destination::{FailedBatch, Fit};
use leasehold::time::Timestamp;
use leasehold_testkit::proxy::{Error, FaultProxy, Gate, Rule};
use leasehold_testkit::target::Reply;
use serde_json::json;

use self::storage::{Storage, serve_storage};
use super::fixture::{Finished, Fixture, Watch, path_with_tool, wraps_fixture};
use super::redrive::{failed, without_payload};
use super::*;

const FILE: &str = "--from skipped";
const QUEUE: &str = "--from arn:aws:sqs:us-east-1:123456789012:failed";
const BUCKET: &str = "--from arn:aws:s3:::failed";
const UNPARK: &str = "--unpark";
const TABLES: &str = "LEASEHOLD_TRANSACTION_TABLES";

/// A handler that appends each record's number to a list, and stops at a wrong record.
#[derive(Default)]
struct Handler {
    applied: Vec<u64>,
    is_broken: bool,
    fault: Option<Fault>,
}

/// Gets a call's numbers. If the call is to fail, it returns how many of them are applied first, and the reply.
type Fault = Box<dyn FnMut(&[u64]) -> Option<(usize, Reply)> + Send>;

impl Handler {
    fn call(&mut self, event: &Value) -> Reply {
        let records = event["Records"].as_array().unwrap();
        let number = |record: &Value| {
            if let Some(id) = record["dynamodb"]["Keys"]["id"]["S"].as_str() {
                return id.parse().ok();
            }
            let data = STANDARD.decode(record["kinesis"]["data"].as_str().unwrap()).unwrap();
            String::from_utf8(data).ok()?.parse::<u64>().ok()
        };
        let numbers = Vec::from_iter(records.iter().map_while(number));
        if let Some((applied, reply)) = self.fault.as_mut().and_then(|fault| fault(&numbers)) {
            self.applied.extend(&numbers[..applied]);
            return reply;
        }
        let wrong = records.get(numbers.len());
        let is_transactional = event["transactional"] == true;
        if self.is_broken || (is_transactional && wrong.is_some()) {
            return Reply::function_error("ValueError", "not a number");
        }
        if is_transactional {
            let numbers = Vec::from_iter(numbers.iter().map(|it| json!({ "N": it.to_string() })));
            return Reply::ok(json!({ "TransactItems": [{ "Update": {
                "TableName": "lists",
                "Key": { "id": { "S": "all" } },
                "UpdateExpression": "SET applied = list_append(if_not_exists(applied, :none), :new)",
                "ExpressionAttributeValues": { ":none": { "L": [] }, ":new": { "L": numbers } },
            }}]}));
        }
        self.applied.extend(numbers);
        Reply::failed_items(
            wrong.and_then(|it| it["kinesis"]["sequenceNumber"].as_str()).as_slice(),
        )
    }
}

/// The same batches in a file, a queue and a bucket, where their ids count from 1.
struct Incident {
    fixture: Fixture,
    storage: Arc<Mutex<Storage>>,
    handler: Arc<Mutex<Handler>>,
    watch: Watch,
}

wraps_fixture!(Incident);

impl Incident {
    async fn start(shards: usize) -> Self {
        let handler = Arc::<Mutex<Handler>>::default();
        let called = handler.clone();
        let call = move |event: Value| called.lock().unwrap().call(&event);
        let mut fixture = Fixture::with_handler(shards, call).await;
        fixture.world.dynamo.create_table("lists", "id", None).await;

        let storage = Arc::<Mutex<Storage>>::default();
        fixture.set("AWS_ENDPOINT_URL", serve_storage(storage.clone()).await);
        fixture.set("LEASEHOLD_ON_FAILURE", "arn:aws:s3:::failed");
        fixture.set(BUCKET_OWNER, ACCOUNT);
        fixture.set("PATH", path_with_tool());
        fixture.unset("LEASEHOLD_START_AT");
        fixture.edit_with("s/?$//");
        Self { fixture, storage, handler, watch: Watch::default() }
    }

    /// The stream is paused, and no shard has gone past any batch. So a redrive needs no `--out-of-order`.
    async fn at_rest(shards: usize) -> Self {
        let incident = Self::start(shards).await;
        for shard in 0..shards {
            let row = [("checkpoint".to_owned(), AttributeValue::S("1".into()))];
            let key = format!("{STREAM}:shardId-{shard:012}");
            incident.world.dynamo.put_row(TABLE, &key, row.into()).await;
        }
        incident.scripted("pause", 0).await;
        incident
    }

    fn without(mut self, name: &str) -> Self {
        self.unset(name);
        self
    }

    fn with(mut self, name: &str, value: &str) -> Self {
        self.set(name, value);
        self
    }

    fn editing_with(mut self, script: &str) -> Self {
        self.edit_with(script);
        self
    }

    fn batch(&self, shard: u32, numbers: &[u64], wrong: &[u64]) -> FailedBatch {
        let batch = failed(&self.world, shard, numbers);
        let with_payload = |(record, number): (&Record, &u64)| {
            let flaw = if wrong.contains(number) { "?" } else { "" };
            Record {
                data: format!("{number}{flaw}").into(),
                partition_key: Some("key".into()),
                ..record.clone()
            }
        };
        FailedBatch {
            records: batch.records.iter().zip(numbers).map(with_payload).collect(),
            ..batch
        }
    }

    /// Like [`Self::batch`], given up at a time of its own, so that it shares its marks' row with no other batch.
    fn own_batch(&self, shard: u32, numbers: &[u64], wrong: &[u64]) -> FailedBatch {
        let at = Timestamp::from_secs(1_700_000_000 + self.storage().documents.len() as i64);
        FailedBatch { at, ..self.batch(shard, numbers, wrong) }
    }

    fn store(&self, batch: &FailedBatch) {
        self.store_text(document(batch));
    }

    fn store_text(&self, document: String) {
        let documents = &mut self.storage().documents;
        documents.insert(documents.len() + 1, document);
        let lines = Vec::from_iter(documents.values().cloned());
        std::fs::write(self.path("skipped"), lines.join("\n")).unwrap();
    }

    fn storage(&self) -> std::sync::MutexGuard<'_, Storage> {
        self.storage.lock().unwrap()
    }

    /// The standard error of the latest command in a shell, so far.
    fn printed(&self) -> String {
        self.watch.stderr()
    }

    /// Runs a line in a shell without a terminal, and asserts that it exits with `code`.
    async fn scripted_in_shell(&self, line: &str, code: i32) -> Finished {
        self.watch.scripted(self.shell(line), code).await
    }

    /// Like [`Self::scripted_in_shell`]. The reply of the handler's call with this number waits for `event`.
    async fn scripted_until_call(
        &self,
        line: &str,
        code: i32,
        call: u64,
        event: impl Future<Output = ()>,
    ) -> Finished {
        let gate = Gate::new();
        let held = self.lambda.rule(Rule::on("Invoke").nth(call).hold_reply(&gate));
        let meanwhile = async {
            held.hit(1).await;
            event.await;
            gate.open();
        };
        tokio::join!(self.scripted_in_shell(line, code), meanwhile).0
    }

    async fn press_ctrl_c(&self) {
        self.watch.signal("INT");
        wait::until("the signal's notice", async || self.printed().contains("stopping after"))
            .await;
    }

    fn expire_session(&self) {
        let expired = Error::new(
            403,
            "ExpiredTokenException",
            "The security token included in the request is expired",
        );
        self.lambda.rule(Rule::any().answer(expired.clone()));
        self.world.dynamo_proxy.rule(Rule::any().answer(expired));
        self.storage().fault = Some(("", "ExpiredToken"));
    }

    /// As with the permissions that a redrive needed before it wrote marks.
    fn deny_marks(&self) {
        let denial = Rule::on("UpdateItem").answer(Error::denied_dynamo("UpdateItem"));
        self.world.dynamo_proxy.rule(denial);
    }

    fn fail_calls(&self, fault: impl FnMut(&[u64]) -> Option<(usize, Reply)> + Send + 'static) {
        self.handler.lock().unwrap().fault = Some(Box::new(fault));
    }

    fn end_faults(&self) {
        self.lambda.clear();
        self.world.dynamo_proxy.clear();
        self.storage().fault = None;
        self.handler.lock().unwrap().is_broken = false;
        self.handler.lock().unwrap().fault = None;
    }

    /// With repeats.
    async fn applied(&self) -> Vec<u64> {
        let items = self.world.dynamo.items("lists").await;
        let committed = items.iter().flat_map(|item| item["applied"].as_l().unwrap());
        let committed = committed.map(|number| number.as_n().unwrap().parse().unwrap());
        committed.chain(self.handler.lock().unwrap().applied.clone()).collect()
    }
}

fn document(batch: &FailedBatch) -> String {
    batch.documents(Fit::within(200_000)).next().unwrap().unwrap().json
}

/// The command in the line of help that has these `words`.
#[track_caller]
fn advised<'a>(error: &'a str, words: &str) -> &'a str {
    let help = error.lines().find(|line| line.starts_with("  help: ") && line.contains(words));
    help.and_then(|line| line.split('`').nth(1))
        .unwrap_or_else(|| panic!("no {words:?} in\n{error}"))
}
