//! `leasehold run` as a process, and the other ways to run a handler on a laptop. The basic contract of `run` is tested
//! in `reading.rs`.
#![cfg(feature = "cli")]

mod bad_record;
mod bootstrap;
mod crash;
mod edit;
mod first_bug;
mod function_variables;
mod handlers;
mod ledger;
mod options;
mod outage;
mod recipes;
mod repeating;
mod runtime;
mod serve;
mod stored_start;
mod terminal;
mod trial;
mod unhandled;
mod unix;
mod watch;
mod without_writes;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use leasehold_testkit::World;
use leasehold_testkit::child::{self, NODE, kill};
use leasehold_testkit::wait::{until, within};
use serde_json::Value;
use tempfile::TempDir;

use crate::command_line::words;
use crate::processes::{self, LONG_MARGIN, STREAM, TABLE, WHOLE_BATCHES};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const TOOL: &str = env!("CARGO_BIN_EXE_leasehold");

const FOLLOW: &str = "run --since trim_horizon";
const DRAIN: &str = "run --since trim_horizon --no-follow";

/// The settings with which any attempt that fails gives its records up.
const NO_RETRIES: [(&str, &str); 2] =
    [("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"), ("LEASEHOLD_ON_FAILURE", "discard")];

/// The stand-ins, and a working directory for the tool.
struct Laptop {
    world: World,
    directory: TempDir,
    env: Vec<(String, String)>,
}

impl Laptop {
    async fn new(shards: usize) -> Self {
        let world = processes::world(shards).await;
        let env = world.env(STREAM, TABLE);
        let mut laptop = Self { world, directory: tempfile::tempdir().unwrap(), env };
        laptop.set([LONG_MARGIN]);
        laptop
    }

    /// One shard with these records. Also returns their sequence numbers.
    async fn with_records(payloads: &[&str]) -> (Self, Vec<String>) {
        let (laptop, mut sequences) = (Self::new(1).await, Vec::new());
        for payload in payloads {
            sequences.push(processes::put(&laptop.world, payload.as_bytes()).await);
        }
        (laptop, sequences)
    }

    /// Reads the changes of the empty table `orders`, whose key is `id`.
    async fn on_table() -> Self {
        let mut laptop = Self::new(1).await;
        laptop.world.dynamo.create_table_with_stream("orders", "id").await;
        let streams = laptop.world.dynamo.url();
        let spools = laptop.directory.path().display().to_string();
        laptop.set([
            ("LEASEHOLD_STREAMS", "dynamodb:orders"),
            ("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", &streams),
            ("TMPDIR", &spools),
        ]);
        laptop
    }

    fn set<'a>(&mut self, variables: impl IntoIterator<Item = (&'a str, &'a str)>) {
        self.env.extend(variables.into_iter().map(|(name, value)| (name.into(), value.into())));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Waits until a file has a whole line, and returns its text.
    async fn written(&self, name: &str) -> String {
        until(format!("the file {name}"), async || self.read(name).ends_with('\n')).await;
        self.read(name).trim_end().to_owned()
    }

    fn command(&self, program: &str) -> Command {
        let mut command = child::command(program);
        command.envs(self.env.clone()).current_dir(&self.directory);
        command
    }

    fn tool(&self, line: &str) -> Command {
        let mut command = self.command(TOOL);
        command.args(words(line));
        command.envs(line.contains("--no-follow").then_some(WHOLE_BATCHES));
        command
    }

    /// Starts the tool with a shell script as its program.
    fn start(&self, line: &str, script: &str) -> Running {
        let mut command = self.tool(line);
        command.args(["--", "sh", "-c", script]);
        Running::start(command)
    }

    /// Deletes the marks of earlier redrives, so that a test can redrive the same batch again.
    async fn delete_marks(&self) {
        let keys = self.world.dynamo.rows(TABLE).await.into_keys();
        for key in keys.filter(|key| key.contains(":receipt:")) {
            self.world.dynamo.delete_row(TABLE, &key).await;
        }
    }

    async fn checkpoint(&self) -> Option<String> {
        let row = self.world.dynamo.row(TABLE, "orders:shardId-000000000000").await?;
        processes::text(&row, "checkpoint").map(str::to_owned)
    }
}

/// A process whose output goes to files.
struct Running {
    child: tokio::process::Child,
    output: TempDir,
}

impl Running {
    fn start(mut command: Command) -> Self {
        let output = tempfile::tempdir().unwrap();
        let file = |name| std::fs::File::create(output.path().join(name)).unwrap();
        command.stdout(file("stdout")).stderr(file("stderr"));
        Self {
            child: tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap(),
            output,
        }
    }

    fn texts(&self) -> [String; 2] {
        ["stdout", "stderr"].map(|name| {
            String::from_utf8_lossy(&std::fs::read(self.output.path().join(name)).unwrap()).into()
        })
    }

    async fn prints(&self, part: &str) {
        until(format!("the output {part:?}"), async || self.texts().concat().contains(part)).await;
    }

    fn pid(&self) -> String {
        self.child.id().unwrap().to_string()
    }

    /// Standard output and standard error, once it has ended with this code.
    async fn ends(mut self, code: i32) -> [String; 2] {
        let status = within("the tool's end", self.child.wait()).await.unwrap();
        assert_eq!(status.code(), Some(code), "{}", self.texts()[1]);
        self.texts()
    }
}

fn sequences(event: &Value) -> Vec<&str> {
    let records = event["Records"].as_array().unwrap();
    records.iter().map(|record| record["kinesis"]["sequenceNumber"].as_str().unwrap()).collect()
}

fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

#[track_caller]
fn assert_last_line(text: &str, part: &str) {
    assert!(
        text.lines().last().is_some_and(|line| line.contains(part)),
        "{part:?} does not end:\n{text}"
    );
}
