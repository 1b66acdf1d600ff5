//! `set`, on a stack that has the template's default parameters.

mod aws;
mod edits;
mod findings;
mod pages;
mod questions;
mod refusals;
mod unopened;
mod updates;

use std::sync::{Arc, Mutex, MutexGuard};

use aws_sdk_dynamodb::types::AttributeValue;
use leasehold_testkit::client::ACCOUNT;
use leasehold_testkit::target::Reply;
use serde_json::{Value, json};

use self::aws::{Outcome, State, TEMPLATE_STEPS, Texts};
use super::SHARD;
use super::fixture::{Finished, Fixture, scripted, wraps_fixture};
use crate::processes::{STREAM, TABLE};

const QUEUE: &str = "arn:aws:sqs:us-east-1:123456789012:failed";
const TEA: &str = r#"{"data":{"product":["tea"]}}"#;

struct Stack {
    fixture: Fixture,
    state: Arc<Mutex<State>>,
}

wraps_fixture!(Stack);

impl Stack {
    /// A reader of one shard, whose handler function returns a window's state, and fails on the key `x`.
    async fn start() -> Self {
        let handler = |event: Value| {
            if event["Records"][0]["kinesis"]["partitionKey"] == "x" {
                Reply::function_error("KeyError", "quantity")
            } else if event.get("window").is_some() {
                Reply::ok(json!({ "state": { "seen": 1 } }))
            } else {
                Reply::ok(Value::Null)
            }
        };
        let mut fixture = Fixture::with_handler(1, handler).await;

        let defaults: Value = serde_json::from_str(TEMPLATE_STEPS.lines().next().unwrap()).unwrap();
        let texts = |name: &str| serde_json::from_value::<Texts>(defaults[name].clone()).unwrap();
        let mut variables = texts("variables");
        variables.insert("LEASEHOLD_TABLE".to_owned(), TABLE.to_owned());
        let state = Arc::new(Mutex::new(State {
            parameters: texts("parameters"),
            variables,
            status: "CREATE_COMPLETE",
            timeout: 900,
            handler_timeout: 3,
            ..State::default()
        }));

        let url = aws::serve(state.clone()).await;
        fixture.set("AWS_ENDPOINT_URL", &url);
        fixture.deploy_at(&url).await;
        Self { fixture, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// As if the stack had been deployed with this value. The variable's name has no prefix.
    fn give(&self, parameter: &str, variable: &str, value: &str) {
        self.state().parameters.insert(parameter.to_owned(), value.to_owned());
        self.write_in(variable, value);
    }

    /// As if the template's owner had written this value in place of the parameter. An empty one removes the variable.
    fn write_in(&self, variable: &str, value: &str) {
        let variables = &mut self.state().variables;
        let name = format!("LEASEHOLD_{variable}");
        match value {
            "" => variables.remove(&name),
            _ => variables.insert(name, value.to_owned()),
        };
    }

    fn give_handler(&self, function: &str) {
        self.state().parameters.insert("TargetFunctionName".to_owned(), function.to_owned());
        self.write_in("HANDLER", &format!("lambda:{function}"));
    }

    fn give_trial_handler(&self) {
        self.give("TargetFunctionName", "HANDLER", "");
        self.give("TargetTimeoutMs", "TARGET_TIMEOUT_MS", "");
        self.give("HandlerSetting", "HANDLER", "count");
    }

    fn disable_schedule(&self) {
        self.state().parameters.insert("ScheduleState".to_owned(), "DISABLED".to_owned());
    }

    /// Adds an enabled event source mapping.
    fn add_mapping(&self, stream: &str, function: &str) {
        self.state().mappings.push(json!({
            "UUID": format!("{stream}-to-{function}"),
            "State": "Enabled",
            "EventSourceArn": self.world.kinesis.arn(stream),
            "FunctionArn": aws::function_arn(function),
        }));
    }

    /// Lets a run read a record.
    async fn read_a_record(&self) {
        self.put_record("key", r#"{"product":"tea"}"#).await;
        self.tick().await;
    }

    async fn edit_shard(&self, name: &str, value: AttributeValue) {
        let key = format!("{STREAM}:{SHARD}");
        let mut row = self.world.dynamo.row(TABLE, &key).await.unwrap_or_default();
        row.insert(name.to_owned(), value);
        self.world.dynamo.put_row(TABLE, &key, row).await;
    }

    /// Gives the shard to a run of the function that started at this time, for longer than any test lasts.
    async fn hold_shard(&self, started_ms: i64) {
        let owner = format!("request/t-00000001-00000001-{started_ms:x}-00000001");
        let expiry = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 3_600_000;
        self.edit_shard("lease_expiry", AttributeValue::N(expiry.to_string())).await;
        self.edit_shard("lease_owner", AttributeValue::S(owner)).await;
    }

    /// Like [`Fixture::scripted`], for a line with a shell's quotes.
    async fn scripted_in_shell(&self, line: &str, code: i32) -> Finished {
        scripted(self.shell(&format!("leasehold --function reader {line}")), code).await
    }

    /// Runs `set` without a terminal. Arguments with single quotes go through a shell, and any others stay as they are.
    async fn scripted_set(&self, arguments: &str, code: i32) -> Finished {
        let line = format!("set {arguments}");
        match arguments.contains('\'') {
            true => self.scripted_in_shell(&line, code).await,
            false => self.scripted(&line, code).await,
        }
    }

    /// Asserts that `set` exits with `code`, prints `text`, and sends no update.
    async fn assert_stops(&self, arguments: &str, code: i32, text: &str) -> Finished {
        let sent = self.state().updates.len();
        let finished = self.scripted_set(arguments, code).await;
        assert!(finished.stderr.contains(text), "{arguments} should print {text:?}:\n{finished}");
        assert_eq!(self.state().updates.len(), sent, "{arguments}");
        finished
    }

    /// Asserts that `set` warns with `text`, and needs consent.
    async fn assert_asks(&self, arguments: &str, text: &str) -> Finished {
        let finished = self.assert_stops(arguments, 5, text).await;
        assert!(finished.stderr.contains("this needs --yes"), "{arguments}:\n{finished}");
        finished
    }

    /// Asserts that `set` updates the stack without a warning. The stack then gets its old state back.
    async fn assert_passes(&self, arguments: &str) -> Finished {
        let before = self.state().clone();
        let finished = self.scripted_set(arguments, 0).await;
        assert!(!finished.stderr.contains("warning:"), "{arguments}:\n{finished}");
        assert_ne!(self.state().parameters, before.parameters, "{arguments}");
        *self.state() = before;
        finished
    }
}
