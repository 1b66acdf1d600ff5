//! A small CloudFormation, Lambda, SQS and S3 for the stack `reader`, whose function has the same name.
//!
//! Every function, queue and bucket exists, unless its name is `missing`. `tests/e2e/test_set.py` has a real stack.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use leasehold_testkit::client::{ACCOUNT, REGION};
use leasehold_testkit::runtime::FUNCTION_NAME;
use serde_json::{Value, json};

pub(super) type Texts = BTreeMap<String, String>;

/// The template's variables for a series of parameters. The first line has the defaults.
pub(super) const TEMPLATE_STEPS: &str = include_str!("../../../deploy/template_variables.ndjson");

/// The function's `LastModified`, as text and in epoch milliseconds.
const MODIFIED: &str = "2026-01-01T00:00:00.000+0000";
pub(super) const MODIFIED_MS: i64 = 1_767_225_600_000;

const STACK_ID: &str = "arn:aws:cloudformation:region:account:stack/reader/1";

/// What CloudFormation does with the next `UpdateStack`.
#[derive(Clone, Default)]
pub(super) enum Outcome {
    #[default]
    Succeeds,
    /// It succeeds, and also gives the function other code.
    ReplacesCode,
    /// The stack ends as if it had succeeded, but with the old values.
    IsOverwritten,
    /// It refuses the request with this message.
    Refuses(&'static str),
    /// The function's update fails, and the stack ends in this state.
    Fails(&'static str),
}

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) parameters: Texts,
    /// The parameters with `NoEcho`.
    pub(super) hidden: BTreeSet<&'static str>,
    /// The values of the parameters with an SSM type.
    pub(super) resolved: Texts,
    /// Empty if there is no stack.
    pub(super) status: &'static str,
    /// The values that the next `DescribeStacks` shows, during an update that then ends in `status`.
    pub(super) in_progress: Option<Texts>,
    /// How many replies after the next update show the stack as it was before.
    pub(super) stale_replies: usize,
    /// The status and the values that those replies show.
    pub(super) before_update: Option<(&'static str, Texts)>,
    pub(super) is_nested: bool,
    pub(super) outcome: Outcome,
    /// The fields of each `UpdateStack`.
    pub(super) updates: Vec<Texts>,

    /// The variables that the stack gives the function.
    pub(super) variables: Texts,
    /// The variables that were edited outside the stack, until it updates the function. An empty one was removed.
    pub(super) edits: Texts,
    pub(super) timeout: u32,
    pub(super) code: u32,

    /// The timeout of every other function.
    pub(super) handler_timeout: u32,
    /// What Lambda lists.
    pub(super) mappings: Vec<Value>,
    pub(super) functions: Vec<Value>,
    /// The number of messages in every queue, or the type of SQS's error.
    pub(super) messages: Option<Result<u32, &'static str>>,
    /// Lambda's listings, and the calls that were denied.
    pub(super) other_calls: Vec<String>,
}

pub(super) fn function_arn(name: &str) -> String {
    format!("arn:aws:lambda:{REGION}:{ACCOUNT}:function:{name}")
}

/// Returns the URL. It denies any other call, such as one to assume a role.
pub(super) async fn serve(state: Arc<Mutex<State>>) -> String {
    type Shared = axum::extract::State<Arc<Mutex<State>>>;
    let configuration =
        async |state: Shared, Path(name): Path<String>| state.lock().unwrap().configuration(&name);
    let dry_run = async |Path(name): Path<String>| match name.as_str() {
        "missing" => missing_function(),
        _ => StatusCode::NO_CONTENT.into_response(),
    };
    let functions = async |state: Shared| {
        let mut state = state.lock().unwrap();
        state.other_calls.push("ListFunctions".to_owned());
        Json(json!({ "Functions": state.functions }))
    };
    let mappings = async |state: Shared| {
        let mut state = state.lock().unwrap();
        state.other_calls.push("ListEventSourceMappings".to_owned());
        Json(json!({ "EventSourceMappings": state.mappings }))
    };
    let upload_part = async |Path((bucket, _key)): Path<(String, String)>| {
        let code = if bucket == "missing" { "NoSuchBucket" } else { "NoSuchUpload" };
        (StatusCode::NOT_FOUND, element("Error", &element("Code", code)))
    };
    let call = async |state: Shared, headers: HeaderMap, body: String| {
        let mut state = state.lock().unwrap();
        if headers.contains_key("x-amz-target") { state.queue(&body) } else { state.query(&body) }
    };
    let routes = Router::new()
        .route("/2015-03-31/functions/{name}/configuration", get(configuration))
        .route("/2015-03-31/functions/{name}/invocations", post(dry_run))
        .route("/2015-03-31/functions", get(functions))
        .route("/2015-03-31/event-source-mappings", get(mappings))
        .route("/{bucket}/{*key}", put(upload_part))
        .route("/", post(call));
    crate::tool::serve(routes.with_state(state)).await
}

impl State {
    fn configuration(&self, function: &str) -> Response {
        let name = function.rsplit(':').next().unwrap();
        let mut variables = self.variables.clone();
        variables.extend(self.edits.clone());
        variables.retain(|_, value| !value.is_empty());
        let found = match name {
            "missing" => return missing_function(),
            // The tests' runs have this name in their ARN.
            "reader" | FUNCTION_NAME => json!({
                "FunctionName": "reader",
                "FunctionArn": function_arn(FUNCTION_NAME),
                "Timeout": self.timeout,
                "LastModified": MODIFIED,
                "CodeSha256": self.code.to_string(),
                "LoggingConfig": { "LogGroup": "/aws/lambda/reader" },
                "Environment": { "Variables": variables },
            }),
            "managed" => json!({
                "Timeout": self.handler_timeout,
                "CapacityProviderConfig": {
                    "LambdaManagedInstancesCapacityProviderConfig": { "CapacityProviderArn": "own" },
                },
            }),
            _ => json!({ "FunctionArn": function_arn(name), "Timeout": self.handler_timeout }),
        };
        Json(found).into_response()
    }

    fn queue(&self, request: &str) -> Response {
        let reply = if request.contains("missing") {
            Err("QueueDoesNotExist")
        } else if request.contains("MessageBody") {
            // The tool sends only a message that is invalid on purpose.
            Err("InvalidParameterValue")
        } else {
            self.messages.unwrap_or(Ok(0))
        };
        match reply {
            Ok(count) => Json(json!({ "Attributes": {
                "ApproximateNumberOfMessages": count.to_string(),
                "ApproximateNumberOfMessagesNotVisible": "0",
                "ApproximateNumberOfMessagesDelayed": "0",
            }}))
            .into_response(),
            Err(kind) => (StatusCode::BAD_REQUEST, Json(json!({ "__type": kind }))).into_response(),
        }
    }

    fn query(&mut self, body: &str) -> Response {
        let fields = body.split('&').filter_map(|field| field.split_once('='));
        let fields: Texts = fields.map(|(name, value)| (decoded(name), decoded(value))).collect();
        let action = fields["Action"].clone();
        let result = match action.as_str() {
            "DescribeStacks" => self.describe(),
            "DescribeStackEvents" => Ok(self.events()),
            "UpdateStack" => self.update(fields),
            _ => {
                self.other_calls.push(action);
                return error(StatusCode::FORBIDDEN, "AccessDenied", "not allowed");
            }
        };
        match result {
            Ok(result) => {
                element(&format!("{action}Response"), &element(&format!("{action}Result"), &result))
                    .into_response()
            }
            Err(message) => error(StatusCode::BAD_REQUEST, "ValidationError", message),
        }
    }

    fn describe(&mut self) -> Result<String, &'static str> {
        if self.status.is_empty() {
            return Err("Stack with id reader does not exist");
        }
        let (status, values) = match (self.in_progress.take(), &self.before_update) {
            (Some(values), _) => ("UPDATE_IN_PROGRESS", values),
            (None, Some(before)) if self.stale_replies > 0 => {
                self.stale_replies -= 1;
                before.clone()
            }
            (None, _) => (self.status, self.parameters.clone()),
        };
        let parameters = values.iter().map(|(name, value)| {
            let shown = if self.hidden.contains(name.as_str()) { "****" } else { value };
            let mut fields = vec![("ParameterKey", name.as_str()), ("ParameterValue", shown)];
            fields.extend(self.resolved.get(name).map(|value| ("ResolvedValue", value.as_str())));
            member(&fields)
        });
        let output = member(&[("OutputKey", "FunctionName"), ("OutputValue", "reader")]);
        let mut stack = element("StackStatus", status)
            + &element("Parameters", &parameters.collect::<String>())
            + &element("Outputs", &output);
        if self.is_nested {
            stack += &element("RootId", &STACK_ID.replace("reader", "shop"));
        }
        Ok(element("Stacks", &element("member", &stack)))
    }

    fn update(&mut self, fields: Texts) -> Result<String, &'static str> {
        let given = fields.iter().filter_map(|(field, name)| {
            let entry = field.strip_suffix(".ParameterKey")?;
            Some((name.clone(), fields.get(&format!("{entry}.ParameterValue"))?.clone()))
        });
        let given: Texts = given.collect();
        self.updates.push(fields);
        self.before_update = Some((self.status, self.parameters.clone()));
        self.status = match self.outcome {
            Outcome::Refuses(message) => return Err(message),
            Outcome::Fails(status) => status,
            Outcome::IsOverwritten => "UPDATE_COMPLETE",
            Outcome::Succeeds | Outcome::ReplacesCode => {
                self.parameters.extend(given.clone());
                given.keys().for_each(|name| self.update_function(name));
                self.code += u32::from(matches!(self.outcome, Outcome::ReplacesCode));
                "UPDATE_COMPLETE"
            }
        };
        Ok(element("StackId", STACK_ID))
    }

    /// Gives the function the new value of this parameter, as the template does.
    fn update_function(&mut self, parameter: &str) {
        let value = |name: &str| self.parameters.get(name).cloned().unwrap_or_default();
        let changed = match parameter {
            "Schedule" | "ScheduleState" => return,
            "StreamName" | "StreamArn" | "SourceTable" => {
                let table = value("SourceTable");
                let kind = if table.is_empty() || table.contains('/') { "" } else { "dynamodb:" };
                let streams = format!("{}{}{kind}{table}", value("StreamName"), value("StreamArn"));
                vec![("STREAMS".to_owned(), streams)]
            }
            "TargetFunctionName" | "HandlerSetting" => {
                let handler = match value("HandlerSetting").as_str() {
                    "" => format!("lambda:{}", value("TargetFunctionName")),
                    "own" => String::new(),
                    setting => setting.to_owned(),
                };
                vec![("HANDLER".to_owned(), handler)]
            }
            "ExistingLeaseTable" => vec![("TABLE".to_owned(), value(parameter))],
            "OnFailure" => {
                let owner = if value(parameter).contains(":s3:") { ACCOUNT } else { "" };
                let owner = ("ON_FAILURE_BUCKET_OWNER".to_owned(), owner.to_owned());
                vec![("ON_FAILURE".to_owned(), value(parameter)), owner]
            }
            _ => vec![(in_capitals(parameter), value(parameter))],
        };
        for (name, value) in changed {
            let name = format!("LEASEHOLD_{name}");
            if TEMPLATE_STEPS.contains(&format!("\"{name}\"")) {
                self.variables.insert(name, value);
            }
        }
        self.edits.clear();
    }

    /// Those of a failed update, and of one before it, the newest first. The reason quotes the last update's values.
    fn events(&self) -> String {
        let fields = self.updates.last().into_iter().flatten();
        let values = fields.filter(|(field, _)| field.ends_with(".ParameterValue"));
        let values = Vec::from_iter(values.map(|(_, value)| value.as_str())).join(" ");
        let reason = format!("Lambda refuses {values}");
        let events = [
            ("reader", self.status, ""),
            ("reader", "UPDATE_ROLLBACK_IN_PROGRESS", "The following resource(s) failed to update"),
            ("Tick", "UPDATE_FAILED", "Resource update cancelled"),
            ("Function", "UPDATE_FAILED", reason.as_str()),
            ("reader", "UPDATE_IN_PROGRESS", "User Initiated"),
            ("FunctionRole", "UPDATE_FAILED", "a failure of last week"),
        ];
        let members = events.map(|(resource, status, reason)| {
            member(&[
                ("StackId", STACK_ID),
                ("LogicalResourceId", resource),
                ("PhysicalResourceId", if resource == "reader" { STACK_ID } else { resource }),
                ("ResourceStatus", status),
                ("ResourceStatusReason", reason),
            ])
        });
        element("StackEvents", &members.concat())
    }
}

fn missing_function() -> Response {
    let kind = [("x-amzn-errortype", "ResourceNotFoundException")];
    (StatusCode::NOT_FOUND, kind, "{}").into_response()
}

/// `BATCH_SIZE` for `BatchSize`.
fn in_capitals(parameter: &str) -> String {
    let mut name = String::new();
    for letter in parameter.chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

fn element(name: &str, content: &str) -> String {
    format!("<{name}>{content}</{name}>")
}

/// Of the characters that need an escape in XML, these tests have only `<`.
fn member(fields: &[(&str, &str)]) -> String {
    let fields = fields.iter().map(|(name, text)| element(name, &text.replace('<', "&lt;")));
    element("member", &fields.collect::<String>())
}

fn error(status: StatusCode, code: &str, message: &str) -> Response {
    let error = element("Error", &(element("Code", code) + &element("Message", message)));
    (status, element("ErrorResponse", &error)).into_response()
}

/// Undoes the percent-encoding of ASCII text.
fn decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |text, part| {
        let (code, rest) = part.split_at(2);
        format!("{text}{}{rest}", char::from(u8::from_str_radix(code, 16).unwrap()))
    })
}
