//! Lambda's API for one function, whose invocations go to warm processes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use leasehold_testkit::client::REGION;
use leasehold_testkit::function::Function;
use leasehold_testkit::moto::ACCOUNT;
use leasehold_testkit::runtime::{Invocation, Outcome};
use serde_json::{Value, json};

use super::program;
use crate::processes::{binary, secs};
use crate::tool::serve;

/// The error with which release 0.4.0 answers every event that has records.
const REFUSAL_OF_0_4: &str = "the event contains stream records, but this function reads its streams itself; to try \
                              it, put records into the stream with `leasehold put`, and send the event {}; if it is \
                              deployed, remove all of its triggers except the schedule, and do not name it as any \
                              reader's handler function";

/// What is deployed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Code {
    #[default]
    RustReader,
    /// An imitation of a Rust reader of release 0.4.0.
    EarlierReader,
    /// The ready-made function, as if it was deployed just after the tool had read the variables.
    ReadyMade,
    Echo,
}

/// An invocation through the API.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) function: String,
    pub(super) event: Value,
    /// Whether Lambda's metric `Errors` would count it.
    pub(super) has_failed: bool,
}

#[derive(Default)]
struct Deployment {
    code: Code,
    variables: BTreeMap<String, String>,
    timeout_secs: u64,
    idle: Vec<Function>,
    calls: Vec<Call>,
    running: usize,
    most_running: usize,
    exits: usize,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Deployment>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Deployment> {
        self.0.lock().unwrap()
    }

    async fn start_process(&self) -> Function {
        let function = match self.lock().code {
            Code::ReadyMade => Function::builder(binary()).env("LEASEHOLD_HANDLER", "count"),
            _ => program::function(),
        };
        let function = function.envs(self.lock().variables.clone());
        function.spawn().await
    }

    /// As on Lambda, a process that asks for its next event gets a later invocation, with all that it has left running.
    async fn invoke(&self, invocation: Invocation) -> Outcome {
        let idle = self.lock().idle.pop();
        let process = match idle {
            Some(process) => process,
            None => self.start_process().await,
        };
        process.runtime().polled(1).await;
        let polls = process.runtime().polls();
        let outcome = process.invoke(invocation).await;
        let is_warm = tokio::select! {
            biased;
            _ = process.wait() => false,
            () = process.runtime().polled(polls + 1) => true,
        };
        match is_warm {
            true => self.lock().idle.push(process),
            false => self.lock().exits += 1,
        }
        outcome
    }

    /// The reply, or the error document of a failed invocation.
    async fn answer(&self, event: Value) -> Result<Value, Value> {
        let error = |kind: &str, text: &str| json!({ "errorType": kind, "errorMessage": text });
        let code = self.lock().code;
        match code {
            Code::Echo => Ok(event),
            Code::EarlierReader => {
                assert!(event["Records"][0]["eventSource"].is_string(), "this would start a run");
                Err(error("Event", REFUSAL_OF_0_4))
            }
            Code::RustReader | Code::ReadyMade => {
                let timeout = secs(self.lock().timeout_secs);
                let outcome = self.invoke(Invocation::new(event).within(timeout)).await;
                outcome.map_err(|failure| error(&failure.error_type, &failure.message))
            }
        }
    }
}

async fn configuration(State(shared): State<Shared>, Path(name): Path<String>) -> Json<Value> {
    let deployment = shared.lock();
    Json(json!({
        "FunctionArn": format!("arn:aws:lambda:{REGION}:{ACCOUNT}:function:{name}"),
        "Timeout": deployment.timeout_secs,
        "Environment": { "Variables": deployment.variables },
    }))
}

async fn invocation(
    State(shared): State<Shared>,
    Path(function): Path<String>,
    headers: HeaderMap,
    body: String,
) -> Response {
    if headers.get("x-amz-invocation-type").is_some_and(|kind| kind == "DryRun") {
        return StatusCode::NO_CONTENT.into_response();
    }
    let event: Value = serde_json::from_str(&body).unwrap();
    {
        let mut deployment = shared.lock();
        deployment.running += 1;
        deployment.most_running = deployment.most_running.max(deployment.running);
    }
    let answer = shared.answer(event.clone()).await;

    let mut deployment = shared.lock();
    deployment.running -= 1;
    deployment.calls.push(Call { function, event, has_failed: answer.is_err() });
    match answer {
        Ok(reply) => Json(reply).into_response(),
        Err(error) => ([("x-amz-function-error", "Unhandled")], Json(error)).into_response(),
    }
}

pub(super) struct Lambda {
    shared: Shared,
    pub(super) url: String,
}

impl Lambda {
    pub(super) async fn start(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let shared = Shared::default();
        shared.lock().variables.extend(variables);
        shared.lock().timeout_secs = 900;
        let routes = Router::new()
            .route("/2015-03-31/functions/{name}/configuration", get(configuration))
            .route("/2015-03-31/functions/{name}/invocations", post(invocation));
        let url = serve(routes.with_state(shared.clone())).await;
        Self { shared, url }
    }

    /// Deploys the function with this variable.
    pub(super) fn set(&self, name: &str, value: impl ToString) {
        let mut deployment = self.shared.lock();
        deployment.variables.insert(name.to_owned(), value.to_string());
        deployment.idle.clear();
    }

    pub(super) fn deploy(&self, code: Code) {
        let mut deployment = self.shared.lock();
        deployment.code = code;
        deployment.idle.clear();
    }

    /// Sets the timeout of the invocations through the API. An invocation that overruns it is not killed.
    pub(super) fn set_timeout_secs(&self, timeout: u64) {
        self.shared.lock().timeout_secs = timeout;
    }

    /// Invokes the function as the schedule does, so that [`Self::calls`] leaves the invocation out.
    pub(super) async fn invoke(&self, event: Value) -> Outcome {
        self.shared.invoke(Invocation::new(event).within(secs(900))).await
    }

    /// Starts a process that only the caller invokes.
    pub(super) async fn start_process(&self) -> Function {
        self.shared.start_process().await
    }

    /// The invocations through the API that have ended.
    pub(super) fn calls(&self) -> Vec<Call> {
        self.shared.lock().calls.clone()
    }

    /// What each of those has asked for: `check` or `batch`.
    pub(super) fn requests(&self) -> Vec<String> {
        let request = |call: &Call| call.event["leaseholdRequest"].as_str().unwrap().to_owned();
        self.calls().iter().map(request).collect()
    }

    #[track_caller]
    pub(super) fn assert_no_call_failed(&self) {
        let calls = self.calls();
        assert!(!calls.is_empty() && calls.iter().all(|call| !call.has_failed), "{calls:#?}");
    }

    /// The most invocations through the API that have run at once.
    pub(super) fn most_running(&self) -> usize {
        self.shared.lock().most_running
    }

    /// How many processes have exited instead of asking for another event.
    pub(super) fn exits(&self) -> usize {
        self.shared.lock().exits
    }
}

impl Drop for Lambda {
    /// The server keeps the shared state, and with it the processes.
    fn drop(&mut self) {
        if let Ok(mut deployment) = self.shared.0.lock() {
            deployment.idle.clear();
        }
    }
}
