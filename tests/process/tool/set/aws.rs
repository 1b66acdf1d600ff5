//! A small CloudFormation, Lambda and SQS for the stack `reader`, whose function has the same name.
//!
//! An update changes the stack's parameters, but not the function's variables. `tests/e2e/test_set.py` has a real one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use leasehold_testkit::client::REGION;
use leasehold_testkit::moto::ACCOUNT;
use serde_json::json;

pub(super) type Texts = BTreeMap<String, String>;

/// The timeout of every handler function, except for `missing`, which does not exist.
const HANDLER_SECONDS: u32 = 3;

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
    pub(super) is_nested: bool,
    pub(super) outcome: Outcome,
    /// The fields of each `UpdateStack`.
    pub(super) updates: Vec<Texts>,

    pub(super) variables: Texts,
    pub(super) timeout: u32,
    pub(super) code: u32,
    /// The number of messages in every queue, or the type of SQS's error.
    pub(super) messages: Option<Result<u32, &'static str>>,
}

/// Returns the URL. It denies any other call, such as one to assume a role.
pub(super) async fn serve(state: Arc<Mutex<State>>) -> String {
    let of_lambda = state.clone();
    let configuration = move |Path(name): Path<String>| {
        std::future::ready(of_lambda.lock().unwrap().configuration(&name))
    };
    let call = move |headers: HeaderMap, body: String| {
        let mut state = state.lock().unwrap();
        let reply =
            if headers.contains_key("x-amz-target") { state.queue() } else { state.query(&body) };
        std::future::ready(reply)
    };
    let routes = Router::new()
        .route("/2015-03-31/functions/{name}/configuration", get(configuration))
        // `check` makes these three calls.
        .route("/2015-03-31/functions/{name}/invocations", post(StatusCode::NO_CONTENT))
        .route("/2015-03-31/functions", get("{}"))
        .route("/2015-03-31/event-source-mappings", get("{}"))
        .route("/", post(call));
    crate::tool::serve(routes).await
}

impl State {
    fn configuration(&self, function: &str) -> Response {
        let name = function.rsplit(':').next().unwrap();
        let arn = format!("arn:aws:lambda:{REGION}:{ACCOUNT}:function:{name}");
        let found = match name {
            "missing" => {
                let kind = [("x-amzn-errortype", "ResourceNotFoundException")];
                return (StatusCode::NOT_FOUND, kind, "{}").into_response();
            }
            "reader" => json!({
                "FunctionName": name,
                "FunctionArn": arn,
                "Timeout": self.timeout,
                "LastModified": MODIFIED,
                "CodeSha256": self.code.to_string(),
                "LoggingConfig": { "LogGroup": "/aws/lambda/reader" },
                "Environment": { "Variables": self.variables },
            }),
            _ => json!({ "FunctionArn": arn, "Timeout": HANDLER_SECONDS }),
        };
        Json(found).into_response()
    }

    fn queue(&self) -> Response {
        match self.messages.expect("the test has a queue") {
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
            _ => return error(StatusCode::FORBIDDEN, "AccessDenied", "not allowed"),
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
        let (status, values) = match self.in_progress.take() {
            Some(values) => ("UPDATE_IN_PROGRESS", values),
            None => (self.status, self.parameters.clone()),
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
        self.status = match self.outcome {
            Outcome::Refuses(message) => return Err(message),
            Outcome::Fails(status) => status,
            Outcome::IsOverwritten => "UPDATE_COMPLETE",
            Outcome::Succeeds | Outcome::ReplacesCode => {
                self.parameters.extend(given);
                self.code += u32::from(matches!(self.outcome, Outcome::ReplacesCode));
                "UPDATE_COMPLETE"
            }
        };
        Ok(element("StackId", STACK_ID))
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

fn element(name: &str, content: &str) -> String {
    format!("<{name}>{content}</{name}>")
}

/// No text in these tests needs an escape in XML.
fn member(fields: &[(&str, &str)]) -> String {
    element("member", &fields.iter().map(|(name, text)| element(name, text)).collect::<String>())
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
