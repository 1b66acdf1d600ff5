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
use leasehold_testkit::function::Function;
use leasehold_testkit::moto::Moto;
use leasehold_testkit::proxy::{FaultProxy, Gate, Rule};
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;

use super::*;
use crate::moto_destinations::{bucket, queue};
use crate::processes::{LONG_MARGIN, binary, final_output, secs, set_page_size};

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
    world: World,
    /// Has the reader's variables too.
    tool: Tool,
    database: Arc<Mutex<Database>>,
    /// In front of the handler, only for the tool.
    lambda: FaultProxy,
    /// In front of the destination.
    storage: FaultProxy,
    target: Target,
    folder: tempfile::TempDir,
}

impl Stack {
    async fn start(destination: &str) -> Self {
        let world = world(2).await;
        set_page_size(&world, 1_000);
        let database = Arc::<Mutex<Database>>::default();
        let called = database.clone();
        let target = Target::start(move |event| called.lock().unwrap().handle(&event)).await;
        let lambda = FaultProxy::start(&target.url()).await;
        let storage = FaultProxy::start(Moto::shared().url()).await;
        let folder = tempfile::tempdir().unwrap();
        let mut tool = Tool::of(&world)
            .with("AWS_ENDPOINT_URL", storage.url())
            .with("AWS_ENDPOINT_URL_LAMBDA", lambda.url())
            .with("LEASEHOLD_HANDLER", "lambda:copy")
            .with("LEASEHOLD_START_AT", "trim_horizon")
            .with("LEASEHOLD_ON_FAILURE", destination)
            .with("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", 0)
            .with("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", true)
            .with("PATH", "/usr/bin:/bin")
            .with("TMPDIR", folder.path().display());
        if destination.contains(":s3:") {
            tool = tool.with(BUCKET_OWNER, ACCOUNT);
        }
        Self { world, tool, database, lambda, storage, target, folder }
    }

    async fn with_bucket(name: &str) -> Self {
        Self::start(&bucket(&format!("overtaken-{name}")).await.arn).await
    }

    async fn with_queue(name: &str) -> Self {
        Self::start(&queue(&format!("overtaken-{name}")).await.arn).await
    }

    /// Sets a variable of later runs and commands.
    fn set(&mut self, name: &str, value: &str) {
        self.unset(name);
        self.tool.0.push((name.to_owned(), value.to_owned()));
    }

    fn unset(&mut self, name: &str) {
        self.tool.0.retain(|(other, _)| other != name);
    }

    /// Makes `redrive --edit` apply this script of sed.
    fn edit_with(&mut self, script: &str) {
        self.set("VISUAL", &format!("sed -i.old -e '{script}'"));
    }

    fn database(&self) -> std::sync::MutexGuard<'_, Database> {
        self.database.lock().unwrap()
    }

    async fn put(&self, changes: &[&str]) {
        for change in changes {
            let request = self.world.kinesis.client().put_record().stream_name(STREAM);
            let request = request.partition_key(change.split_once('=').unwrap().0);
            request.data(change.as_bytes().into()).send().await.unwrap();
        }
    }

    async fn reader(&self, stops_when_caught_up: bool) -> Function {
        Function::builder(binary())
            .envs(self.tool.0.clone())
            .envs([LONG_MARGIN])
            .env("AWS_ENDPOINT_URL_LAMBDA", self.target.url())
            .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", stops_when_caught_up.to_string())
            .spawn()
            .await
    }

    /// One run, which ends when it has caught up or finds the stream paused.
    async fn tick(&self) {
        let reader = self.reader(true).await;
        reader.invoke(Invocation::default().within(secs(900))).await.unwrap();
        final_output(&reader).await;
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
        self.run(&format!("redrive --export {EXPORT}"), 0).await;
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
        std::fs::write(self.folder.path().join(name), lines.join("\n")).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(name)).unwrap()
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.tool.command(line);
        command.current_dir(&self.folder);
        command
    }

    /// Runs a command without a terminal, and returns its exit code and all its output.
    async fn attempt(&self, line: &str) -> (Option<i32>, String) {
        let output = wait::output(self.command(line)).await;
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    /// Like [`Self::attempt`], and asserts that the command exits with `code`.
    async fn run(&self, line: &str, code: i32) -> String {
        let (exit_code, output) = self.attempt(line).await;
        assert_eq!(exit_code, Some(code), "{line}\n{output}");
        output
    }

    /// Types a command into a terminal, answers its questions with yes, and asserts that it exits with `code`.
    async fn agreeing(&self, line: &str, code: i32) -> Typed {
        let typed = terminal::run(self.command(line), terminal::agree).await;
        assert_eq!(typed.code, Some(code), "{line}: {typed:#?}");
        typed
    }

    /// Resumes the stream, and lets the reader catch up.
    async fn resume(&self) {
        self.run("resume", 0).await;
        self.tick().await;
    }

    /// The three commands of a repair with `--replay`, whose redrive also gets these `options`.
    async fn replay(&self, options: &str) {
        self.run("pause --wait", 0).await;
        self.run(&format!("redrive --apply --replay {options}"), 0).await;
        assert!(self.is_paused().await);
        self.resume().await;
    }

    async fn is_paused(&self) -> bool {
        self.world.dynamo.row(TABLE, STREAM).await.unwrap().contains_key("paused")
    }

    /// How many records wait in the destination.
    async fn waiting(&self) -> u64 {
        let listing: Value = serde_json::from_str(&self.tool.ok("redrive --json").await).unwrap();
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
