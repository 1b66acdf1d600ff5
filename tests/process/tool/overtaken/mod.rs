//! The redrive's guard against old values, and `redrive --replay`. `src/cli/operator/tests/replay` has their races.
//!
//! Each record is a change such as `a=1`, and a malformed one is `a=1?`. The keys `a` and `b` are in different shards.

mod advice;
mod exemptions;
mod interruptions;
mod old_values;
mod refusals;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::proxy::{FaultProxy, Gate, Rule};
use leasehold_testkit::target::Reply;
use serde_json::json;

use super::fixture::{ANY_CODE, Fixture, wraps_fixture};
use super::*;
use crate::moto_destinations::{bucket, queue};
use crate::processes::{secs, set_page_size};

const NOT_PAUSED: &str = "the stream is not paused";
const GONE_PAST: &str = "the reader has gone past these records";

/// The table to which the handler returns its writes, if the reader has transactions.
const VIEW: &str = "view";

/// The file that [`Stack::export`] writes.
const EXPORT: &str = "exported.jsonl";

/// What the handler writes to.
#[derive(Default)]
struct Database {
    values: BTreeMap<String, String>,
    /// Every change that was written, with repeats.
    log: Vec<String>,
    is_down: bool,
}

impl Database {
    fn handle(&mut self, event: &Value) -> Reply {
        if self.is_down {
            // An ordinary error, which the reader does not recognise as an outage.
            return Reply::function_error("ConnectionError", "the database refused the connection");
        }
        let decode = |record: &Value| {
            let data = STANDARD.decode(record["kinesis"]["data"].as_str().unwrap()).unwrap();
            String::from_utf8(data).unwrap()
        };
        let changes = Vec::from_iter(event["Records"].as_array().unwrap().iter().map(decode));
        if changes.iter().any(|change| change.ends_with('?')) {
            return Reply::function_error("ValueError", "not a number");
        }

        let values = last_values(&changes);
        if event["transactional"] == true {
            let put = |(key, value)| {
                let item = json!({ "id": { "S": key }, "value": { "S": value } });
                json!({ "Put": { "TableName": VIEW, "Item": item } })
            };
            let writes = Vec::from_iter(values.into_iter().map(put));
            return Reply::ok(json!({ "TransactItems": writes }));
        }
        self.values.extend(values);
        self.log.extend(changes);
        Reply::ok(json!(null))
    }
}

fn last_values(changes: &[impl AsRef<str>]) -> BTreeMap<String, String> {
    let pairs = changes.iter().map(|change| change.as_ref().split_once('=').unwrap());
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// A reader that gives failing records up at once, and parks no keys.
struct Stack {
    fixture: Fixture,
    database: Arc<Mutex<Database>>,
    /// In front of the destination.
    storage: FaultProxy,
}

wraps_fixture!(Stack);

impl Stack {
    async fn start(destination: &str) -> Self {
        let database = Arc::<Mutex<Database>>::default();
        let called = database.clone();
        let call = move |event: Value| called.lock().unwrap().handle(&event);
        let mut fixture = Fixture::with_handler(2, call).await;
        set_page_size(&fixture.world, 1_000);

        let storage = FaultProxy::start(Moto::shared().url()).await;
        fixture.set_destination(destination);
        fixture.set("AWS_ENDPOINT_URL", storage.url());
        fixture.set("LEASEHOLD_HANDLER", "lambda:copy");
        fixture.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
        fixture.set("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", true);
        Self { fixture, database, storage }
    }

    async fn with_bucket(name: &str) -> Self {
        Self::start(&bucket(&format!("overtaken-{name}")).await.arn).await
    }

    async fn with_queue(name: &str) -> Self {
        Self::start(&queue(&format!("overtaken-{name}")).await.arn).await
    }

    fn database(&self) -> std::sync::MutexGuard<'_, Database> {
        self.database.lock().unwrap()
    }

    async fn put(&self, changes: &[&str]) {
        for change in changes {
            self.put_record(change.split_once('=').unwrap().0, change).await;
        }
    }

    async fn handle(&self, changes: &[&str]) {
        self.put(changes).await;
        self.tick().await;
    }

    /// Like [`Self::handle`], while the database is down.
    async fn give_up(&self, changes: &[&str]) {
        self.database().is_down = true;
        self.handle(changes).await;
        self.database().is_down = false;
    }

    /// Three changes are given up, and later ones overtake two of them. [`REPAIRED`] has the newest values.
    async fn have_outage(&self) {
        self.give_up(&["a=1", "b=1", "c=1"]).await;
        self.handle(&["a=2", "b=2"]).await;
    }

    async fn export(&self) {
        self.scripted(&format!("redrive --export {EXPORT}"), 0).await;
    }

    /// Changes each document of the export, and saves them under another `name`.
    fn copy_export(&self, name: &str, change: impl Fn(&mut Value)) {
        let changed = |line| {
            let mut document: Value = serde_json::from_str(line).unwrap();
            change(&mut document);
            document.to_string()
        };
        let exported = self.read(EXPORT);
        let lines = Vec::from_iter(exported.lines().map(changed));
        std::fs::write(self.path(name), lines.join("\n")).unwrap();
    }

    /// Resumes the stream, and lets the reader catch up.
    async fn resume(&self) {
        self.scripted("resume", 0).await;
        self.tick().await;
    }

    /// The three commands of a repair with `--replay`, whose redrive also gets these `options`.
    async fn replay(&self, options: &str) {
        self.scripted("pause --wait", 0).await;
        self.scripted(&format!("redrive --apply --replay {options}"), 0).await;
        assert!(self.is_paused().await);
        self.resume().await;
    }

    async fn is_paused(&self) -> bool {
        self.world.dynamo.row(TABLE, STREAM).await.unwrap().contains_key("paused")
    }

    /// How many records wait in the destination.
    async fn waiting(&self) -> u64 {
        let listing = self.scripted("redrive --json", 0).await.json();
        let batches = listing["batches"].as_array().unwrap();
        batches.iter().map(|batch| batch["records"].as_u64().unwrap()).sum()
    }

    #[track_caller]
    fn assert_values(&self, changes: &[&str]) {
        let database = self.database();
        assert_eq!(database.values, last_values(changes), "{:?}", database.log);
    }
}

/// The values after [`Stack::have_outage`], before and after its repair.
const UNREPAIRED: &[&str] = &["a=2", "b=2"];
const REPAIRED: &[&str] = &["a=2", "b=2", "c=1"];

fn help_lines(output: &str) -> Vec<&str> {
    output.lines().filter_map(|line| line.strip_prefix("  help: ")).collect()
}

/// The arguments of the first command in a line of `help`.
#[track_caller]
fn advised(help: &str) -> &str {
    help.split_once("`leasehold ").expect(help).1.split_once('`').unwrap().0
}

#[track_caller]
fn assert_has(output: &str, words: &str) {
    assert!(output.contains(words), "no {words:?} in\n{output}");
}
