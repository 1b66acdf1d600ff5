//! A stream, a deployed Rust reader, and an operator who has only credentials and the tool.

use std::collections::BTreeMap;

use leasehold::Aggregate;
use leasehold_testkit::function::Function;
use leasehold_testkit::moto::{ACCOUNT, Moto};
use leasehold_testkit::proxy::FaultProxy;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::until;
use serde_json::{Value, json};

use super::lambda::Lambda;
use super::program::{DATA, FOLDER, Fault, LEDGER, fault_file};
use crate::processes::{
    LONG_MARGIN, STREAM, TABLE, final_output, number, secs, set_page_size, text,
};
use crate::tool::fixture::{Fixture, wraps_fixture};
use crate::tool::{BUCKET_OWNER, SHARD};

/// Redrives the file of [`Stack::give_up_in_trial`].
pub(super) const REDRIVE_TRIAL: &str = "redrive --from trial.jsonl --apply --yes";

/// Redrives the file of [`Stack::skip_into_file`].
pub(super) const REDRIVE_SKIPPED: &str = "redrive --from skipped.jsonl --apply";

pub(super) struct Stack {
    fixture: Fixture,
    /// Has the reader's variables. The fixture has only the operator's.
    pub(super) lambda: Lambda,
    has_transactions: bool,
}

wraps_fixture!(Stack);

impl Stack {
    /// One shard, and a reader with the default settings.
    pub(super) async fn start() -> Self {
        Self::with_shards(1).await
    }

    pub(super) async fn with_shards(shards: usize) -> Self {
        let mut fixture = Fixture::start(shards).await;
        set_page_size(&fixture.world, 1_000);
        let streams = ("AWS_ENDPOINT_URL_DYNAMODB_STREAMS".to_owned(), fixture.world.dynamo.url());
        fixture.set(&streams.0, &streams.1);

        let variables = fixture.world.env(STREAM, TABLE).into_iter().chain([streams]);
        let lambda = Lambda::start(variables).await;
        lambda.set(FOLDER, fixture.folder().display());
        lambda.set("LEASEHOLD_START_AT", "trim_horizon");
        lambda.set(LONG_MARGIN.0, LONG_MARGIN.1);

        fixture.unset("LEASEHOLD_STREAMS");
        fixture.unset("LEASEHOLD_TABLE");
        fixture.deploy_at(&lambda.url).await;
        Self { fixture, lambda, has_transactions: false }
    }

    /// In front of [`Self::lambda`], for the tool.
    pub(super) fn proxy(&self) -> &FaultProxy {
        &self.fixture.lambda
    }

    pub(super) async fn with_transactions(mut self, are_on: bool) -> Self {
        if are_on {
            self.world.dynamo.create_table(DATA, "id", None).await;
            self.lambda.set("LEASEHOLD_TRANSACTION_TABLES", DATA);
        }
        self.has_transactions = are_on;
        self
    }

    /// Makes the reader give a batch up to this destination in moto, at its first failure.
    pub(super) fn giving_up_to(mut self, destination: &str) -> Self {
        let moto = Moto::shared().url();
        self.lambda.set("AWS_ENDPOINT_URL", moto);
        self.lambda.set("LEASEHOLD_ON_FAILURE", destination);
        self.lambda.set("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0);
        if destination.contains(":s3:") {
            self.lambda.set(BUCKET_OWNER, ACCOUNT);
        }
        self.set("AWS_ENDPOINT_URL", moto);
        self
    }

    /// Makes `redrive --edit` use this command.
    pub(super) fn with_editor(mut self, editor: &str) -> Self {
        self.set("VISUAL", editor);
        self
    }

    pub(super) fn set_fault(&self, key: &str, fault: Fault) {
        std::fs::write(fault_file(self.folder(), key), json!(fault).to_string()).unwrap();
    }

    pub(super) fn clear_fault(&self, key: &str) {
        std::fs::remove_file(fault_file(self.folder(), key)).unwrap();
    }

    pub(super) async fn write(&self, key: &str, value: impl Into<Value>) {
        let change = json!({ "key": key, "value": value.into() }).to_string();
        self.put_record(key, change).await;
    }

    /// Writes the value 1 of each key, as one KPL aggregate.
    pub(super) async fn write_aggregate(&self, keys: &[&str]) {
        let add = |aggregate: Aggregate, key: &&str| {
            aggregate.user(key, json!({ "key": key, "value": 1 }).to_string())
        };
        let aggregate = keys.iter().fold(Aggregate::default(), add);
        crate::processes::put(&self.world, &aggregate.seal()).await;
    }

    /// One run, which ends when it has caught up or finds the stream paused.
    pub(super) async fn tick(&self) {
        self.lambda.invoke(json!({ "stop_when_caught_up": true })).await.unwrap();
    }

    /// Starts a run, and returns its process once the shard is blocked. The run goes on.
    pub(super) async fn run_until_blocked(&self) -> Function {
        let reader = self.lambda.start_process().await;
        drop(reader.runtime().queue(Invocation::default().within(secs(900))));
        let is_blocked = async || {
            let row = self.world.dynamo.row(TABLE, &format!("{STREAM}:{SHARD}")).await;
            row.is_some_and(|row| row.contains_key("blocked"))
        };
        until("a blocked shard", is_blocked).await;
        reader
    }

    /// Blocks the shard with the value 1 of `key`, pauses the stream, and mends the handler.
    pub(super) async fn block_and_pause(&self, key: &str) {
        self.write(key, 1).await;
        self.set_fault(key, Fault::Fails);
        let reader = self.run_until_blocked().await;
        self.scripted("pause --wait", 0).await;
        final_output(&reader).await;
        self.clear_fault(key);
    }

    /// Like [`Self::block_and_pause`], and then skips the record into `skipped.jsonl`. Returns what `skip` has printed.
    pub(super) async fn skip_into_file(&self, key: &str) -> String {
        self.block_and_pause(key).await;
        self.scripted("skip 0 --output skipped.jsonl", 0).await.text()
    }

    /// Saves all of the stream's records in `trial.jsonl`, as one batch. That is quicker than to block a shard.
    pub(super) async fn give_up_in_trial(&self) {
        let trial =
            "run --in-memory --no-follow --yes --retries 0 --on-failure trial.jsonl -- false";
        self.scripted(trial, 0).await;
    }

    /// What the handler has written without transactions: a line such as `a=1` for each change.
    pub(super) fn ledger(&self) -> String {
        std::fs::read_to_string(self.folder().join(LEDGER)).unwrap_or_default()
    }

    /// Each key's last value and its number of changes, such as `a=2 (2), b=1 (1)`.
    pub(super) async fn stored(&self) -> String {
        let mut keys = BTreeMap::<String, (i64, i64)>::new();
        if self.has_transactions {
            for item in self.world.dynamo.items(DATA).await {
                let stored = (number(&item, "newest").unwrap(), number(&item, "changes").unwrap());
                keys.insert(text(&item, "id").unwrap().to_owned(), stored);
            }
        }
        for line in self.ledger().lines() {
            let (key, value) = line.split_once('=').unwrap();
            let (newest, changes) = keys.entry(key.to_owned()).or_default();
            *newest = value.parse().unwrap();
            *changes += 1;
        }
        let keys =
            keys.iter().map(|(key, (newest, changes))| format!("{key}={newest} ({changes})"));
        Vec::from_iter(keys).join(", ")
    }
}
