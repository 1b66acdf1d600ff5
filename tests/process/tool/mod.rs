//! The operator's tool as a process, beside the real function. Races and lineage are tested in `src/cli/operator`.
#![cfg(feature = "cli")]

mod advice;
mod ages;
mod aggregates;
mod backfill;
mod blocked;
mod causes;
mod changed_namespace;
mod check_wait;
mod consent;
mod consumption;
mod corrections;
mod denials;
mod deployed_handler;
mod destinations;
mod dynamodb;
mod emptied_table;
mod encrypted_queue;
mod expired;
mod failed_redrives;
mod failing_lanes;
mod filter_sample;
mod filters;
mod fixture;
mod health;
mod import;
mod input;
mod iterator_age;
mod lanes;
mod left_calls;
mod many_invalid;
mod next_steps;
mod other_reader;
mod other_table;
mod outage;
mod overtaken;
mod owed;
mod paused;
mod pending;
mod positions;
mod procedures;
mod put;
mod reader_settings;
mod record_age;
mod redrive;
mod repeats;
mod rewinds;
mod safeguards;
mod set;
mod sign_in;
mod slow_table;
mod stack_name;
mod strict_check;
mod tail;
mod timeouts;
mod transaction_tables;
mod tumbling;
mod two_stacks;
mod typed;
mod unreadable;
mod wide_repair;

use std::process::{Command, Stdio};

use leasehold_testkit::World;
use leasehold_testkit::child;
use leasehold_testkit::moto::ACCOUNT;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::terminal::{self, Typed};
use leasehold_testkit::wait::{self, within};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::command_line::{for_shell, words};
use crate::processes::{STREAM, TABLE, appending, world};

const BUCKET_OWNER: &str = "LEASEHOLD_ON_FAILURE_BUCKET_OWNER";

const SHARD: &str = "shardId-000000000000";

/// The pause before each `status` of a test that waits for a change, because each is a process.
const STATUS_PAUSE: std::time::Duration = std::time::Duration::from_millis(750);

/// The tool's environment variables.
#[derive(Clone)]
struct Tool(Vec<(String, String)>);

impl Tool {
    fn of(world: &World) -> Self {
        Self(world.env(STREAM, TABLE))
    }

    fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.0.push((name.to_owned(), value.to_string()));
        self
    }

    fn command(&self, line: &str) -> Command {
        let mut command = child::command(env!("CARGO_BIN_EXE_leasehold"));
        command.envs(self.0.clone()).args(words(line));
        command
    }

    /// Asserts that a command exits with `code`, and returns its standard output and error.
    async fn run(&self, line: &str, code: i32) -> [String; 2] {
        let output = wait::output(self.command(line)).await;
        let texts = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(output.status.code(), Some(code), "{line}: {texts:#?}");
        texts
    }

    /// Types a command into a terminal, answers its questions with yes, and asserts that it exits with `code`.
    async fn agreeing(&self, line: &str, code: i32) -> Typed {
        let typed = terminal::run(self.command(line), terminal::agree).await;
        assert_eq!(typed.code, Some(code), "{line}: {typed:#?}");
        typed
    }

    /// Types a command into a terminal, and answers no. Asserts that it asks, and then exits with 5.
    async fn declining(&self, line: &str) -> Typed {
        let typed = terminal::run(self.command(line), terminal::decline).await;
        assert!(typed.code == Some(5) && typed.questions().len() == 1, "{line}: {typed:#?}");
        typed
    }

    async fn ok(&self, line: &str) -> String {
        let [out, _] = self.run(line, 0).await;
        out
    }

    /// Presses Ctrl-C once a command has printed `text` to its standard error, and returns that output's lines.
    async fn interrupt_after(&self, line: &str, text: &str) -> Vec<String> {
        let mut command = tokio::process::Command::from(self.command(line));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = command.kill_on_drop(true).spawn().unwrap();
        let mut lines = BufReader::new(process.stderr.take().unwrap()).lines();
        let mut printed: Vec<String> = Vec::new();
        while let Some(line) = wait::within("a line", lines.next_line()).await.unwrap() {
            if line.contains(text) && !printed.iter().any(|it| it.contains(text)) {
                child::kill("INT", process.id().unwrap());
            }
            printed.push(line);
        }
        let status = wait::within("the command's end", process.wait()).await.unwrap();
        assert_eq!(status.code(), Some(1), "{printed:#?}");
        printed
    }

    /// Asserts that a command fails with one error, possibly after warnings, and that the error, one of its notes or
    /// its help contains `part`.
    /// Returns its standard output.
    async fn fails(&self, line: &str, code: i32, part: &str) -> String {
        let [out, printed] = self.run(line, code).await;
        let is_notice =
            |line: &&str| line.starts_with("warning: ") || line.starts_with("Redrive of ");
        let mut error: Vec<_> = printed.split_inclusive('\n').skip_while(is_notice).collect();
        let has_part = error.concat().contains(part);
        error.retain(|line| !line.starts_with("  note: ") && !line.starts_with("  help: "));
        assert!(error.len() == 1 && has_part, "{line}: {printed}");
        out
    }
}

/// Puts records into a stream of one shard, and returns their sequence numbers.
async fn put(world: &World, count: u64) -> Vec<String> {
    let put = Producer::new(world.kinesis.client(), STREAM).put(count).await;
    put.shards.into_values().flatten().map(|(sequence, _)| sequence).collect()
}

fn sequences(jsonl: &str) -> Vec<String> {
    let sequence = |line| {
        serde_json::from_str::<Value>(line).unwrap()["sequence"].as_str().unwrap().to_owned()
    };
    jsonl.lines().map(sequence).collect()
}

/// The sequence numbers that one run of the function handles.
async fn handled(world: &World) -> Vec<String> {
    let output = tempfile::NamedTempFile::new().unwrap();
    let function = appending(world, output.path()).env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true");
    function.spawn().await.invoke(Invocation::default()).await.unwrap();
    sequences(&std::fs::read_to_string(output).unwrap())
}

async fn serve(routes: axum::Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());
    url
}
