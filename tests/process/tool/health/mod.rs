//! `status` as a probe: its problems, its exit code, and the facts that owners store.
//!
//! The kinds that need much preparation are checked where that is done, with [`Probe`]: `backfill`, `incomplete_view`,
//! `other_function`, `pending`, and `awaits_redrive` with receipts.

mod age_limit;
mod deleted_rows;
mod destination;
mod diagnosis;
mod facts;
mod failing_runs;
mod gaps;
mod healthy;
mod lasting;
mod measured;
mod monitoring;
mod problems;

use std::sync::{Arc, Mutex};

use aws_sdk_dynamodb::types::AttributeValue::{self, N};
use leasehold_testkit::function::{Builder, Function};
use leasehold_testkit::target::{Reply, Target};
use serde_json::json;
use tokio::time::sleep;

use super::reader_settings::for_function_at;
use super::*;
use crate::processes::{LONG_MARGIN, binary, holders, now_ms, secs};

const HOUR_MS: i64 = 3_600_000;

const QUEUE: &str = "arn:aws:sqs:us-east-1:123456789012:failed";

/// `status` with some options.
pub(super) struct Probe {
    tool: Tool,
    line: String,
}

impl Probe {
    pub(super) fn new(tool: &Tool, options: &str) -> Self {
        Self { tool: tool.clone(), line: format!("status {options}").trim().to_owned() }
    }

    fn of(world: &World) -> Self {
        Self::new(&Tool::of(world), "")
    }

    /// With `--function`, for a reader that has these variables besides its stream and table.
    async fn of_function(world: &World, mut variables: Value) -> Self {
        variables["LEASEHOLD_STREAMS"] = json!(STREAM);
        variables["LEASEHOLD_TABLE"] = json!(TABLE);
        let arn = format!("arn:aws:lambda:us-east-1:{ACCOUNT}:function:reader");
        Self::new(&for_function_at(world, &arn, variables).await, "--function reader")
    }

    async fn text(&self) -> String {
        self.tool.ok(&self.line).await
    }

    /// Asserts that the exit code agrees with the problems.
    pub(super) async fn json(&self) -> Value {
        let command = self.tool.command(&format!("{} --json --exit-code", self.line));
        let output = wait::output(command).await;
        let status: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|error| panic!("{error}: {output:?}"));
        let code = if kinds(&status).is_empty() { 0 } else { 6 };
        assert_eq!(output.status.code(), Some(code), "{status:#}");
        status
    }

    /// Waits for a status that passes the test, and returns it.
    async fn until(&self, what: &str, test: impl Fn(&Value) -> bool) -> Value {
        let last = Mutex::new(Value::Null);
        let polling = async {
            loop {
                let status = self.json().await;
                if test(&status) {
                    return status;
                }
                *last.lock().unwrap() = status;
                sleep(STATUS_PAUSE).await;
            }
        };
        let found = tokio::time::timeout(wait::PATIENCE, polling).await;
        found.unwrap_or_else(|_| panic!("no {what}; last seen: {:#}", last.lock().unwrap()))
    }

    /// Asserts that the text, the JSON and the exit code all show a problem whose message has `part`.
    pub(super) async fn assert_has(&self, kind: &str, part: &str) {
        let status = self.json().await;
        let is_it = |problem: &Value| {
            problem["kind"] == kind && problem["message"].as_str().unwrap().contains(part)
        };
        assert!(status["problems"].as_array().unwrap().iter().any(is_it), "{part}: {status:#}");

        let [text, error] = self.tool.run(&format!("{} --exit-code", self.line), 6).await;
        let above_table = text.split("\nSHARD ").next().unwrap();
        assert!(above_table.contains(part) && error.contains(" problem"), "{text}{error}");
    }

    pub(super) async fn assert_lacks(&self, kind: &str) {
        let status = self.json().await;
        assert!(!kinds(&status).contains(&kind), "{status:#}");
    }

    pub(super) async fn assert_healthy(&self) {
        let status = self.json().await;
        assert!(kinds(&status).is_empty(), "{status:#}");
    }
}

fn kinds(status: &Value) -> Vec<&str> {
    let problems = status["problems"].as_array().unwrap();
    problems.iter().map(|problem| problem["kind"].as_str().unwrap()).collect()
}

/// A reader that starts at the oldest record, and only counts.
fn reader(world: &World) -> Builder {
    let settings = [("LEASEHOLD_HANDLER", "count"), ("LEASEHOLD_START_AT", "trim_horizon")];
    world.function(binary(), STREAM, TABLE).envs(settings)
}

fn reader_of(world: &World, target: &Target) -> Builder {
    reader(world)
        .env("LEASEHOLD_HANDLER", "lambda:handler")
        .env("AWS_ENDPOINT_URL_LAMBDA", target.url())
}

/// A handler function that notes the records on which it succeeds.
struct Handler {
    target: Target,
    state: Arc<Mutex<HandlerState>>,
}

#[derive(Default)]
struct HandlerState {
    /// The type and the message of the error with which each call fails.
    error: Option<(String, String)>,
    arrived: Vec<String>,
}

impl Handler {
    async fn start() -> Self {
        let state = Arc::<Mutex<HandlerState>>::default();
        let shared = state.clone();
        let handle = move |event: Value| {
            let mut state = shared.lock().unwrap();
            if let Some((kind, message)) = &state.error {
                return Reply::function_error(kind, message);
            }
            for record in event["Records"].as_array().unwrap() {
                state.arrived.push(record["kinesis"]["sequenceNumber"].as_str().unwrap().into());
            }
            Reply::ok(Value::Null)
        };
        Self { target: Target::start(handle).await, state }
    }

    fn fail_with(&self, kind: &str, message: &str) {
        self.state.lock().unwrap().error = Some((kind.to_owned(), message.to_owned()));
    }

    fn fix(&self) {
        self.state.lock().unwrap().error = None;
    }

    fn take_arrived(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().arrived)
    }

    fn reader(&self, world: &World) -> Builder {
        reader_of(world, &self.target).envs([LONG_MARGIN])
    }

    fn tool(&self, world: &World) -> Tool {
        let tool = Tool::of(world).with("LEASEHOLD_HANDLER", "lambda:handler");
        tool.with("AWS_ENDPOINT_URL_LAMBDA", self.target.url())
    }

    /// Lets a reader with these `settings` catch up, and returns the sequence numbers that have arrived.
    async fn run(&self, world: &World, settings: &[(&str, &str)]) -> Vec<String> {
        catch_up(&self.reader(world).envs(settings.iter().copied()).spawn().await).await.unwrap();
        self.take_arrived()
    }
}

/// Starts a run that outlasts the test.
fn begin_run(function: &Function, id: &str) {
    let _ = function.runtime().queue(Invocation::default().within(secs(900)).request_id(id));
}

async fn catch_up(function: &Function) -> leasehold_testkit::runtime::Outcome {
    function.invoke(Invocation::new(json!({ "stop_when_caught_up": true })).within(secs(900))).await
}

/// Waits until the run `id` holds so many shards.
async fn holds(world: &World, id: &str, shards: usize) {
    let has_them = async || {
        let holders = holders(&world.dynamo.rows(TABLE).await);
        holders.iter().any(|(owner, held)| owner.starts_with(id) && *held == shards)
    };
    wait::until(format!("{shards} shards held by {id}"), has_them).await;
}

fn hours_ago(hours: i64) -> AttributeValue {
    seconds_ago(hours * 3_600)
}

fn seconds_ago(seconds: i64) -> AttributeValue {
    N((now_ms() - seconds * 1_000).to_string())
}

/// Gives the tool a queue with so many `messages` as its destination.
pub(super) async fn with_queue_of(tool: Tool, messages: usize) -> Tool {
    let attributes = json!({
        "ApproximateNumberOfMessages": messages.to_string(),
        "ApproximateNumberOfMessagesNotVisible": "0",
        "ApproximateNumberOfMessagesDelayed": "0",
    });
    let reply = json!({ "Attributes": attributes }).to_string();
    let routes = axum::Router::new().fallback(move || std::future::ready(reply.clone()));
    tool.with("LEASEHOLD_ON_FAILURE", QUEUE).with("AWS_ENDPOINT_URL_SQS", serve(routes).await)
}

/// Sets attributes of a row that no run holds.
async fn edit_row<const LEN: usize>(
    world: &World,
    key: &str,
    values: [(&str, AttributeValue); LEN],
) {
    let mut row = world.dynamo.row(TABLE, key).await.unwrap_or_default();
    row.extend(values.map(|(name, value)| (name.to_owned(), value)));
    world.dynamo.put_row(TABLE, key, row).await;
}

fn row_key(shard: &str) -> String {
    format!("{STREAM}:{shard}")
}
