//! `check` warns of an event source mapping, or another reader, that sends the stream to the same handler.

use std::collections::HashMap;
use std::future::pending;

use axum::extract::Query;
use axum::response::IntoResponse;
use axum::routing::MethodRouter;
use leasehold_testkit::client::REGION;
use leasehold_testkit::streams::{Options, Streams};

use super::*;

const STRICT: &str = "--function reader check --strict";
const OTHER_ACCOUNT: &str = "210987654321";

/// What follows the entries of a listing, which are its first pages.
#[derive(Clone, Copy)]
enum LastPage {
    Empty,
    Denied,
    Silent,
}

/// Serves each of the `entries` on a page of its own.
fn listing(name: &'static str, entries: Vec<Value>, last: LastPage) -> MethodRouter {
    get(async move |Query(query): Query<HashMap<String, String>>| {
        let index = query.get("Marker").map_or(0, |marker| marker.parse().unwrap());
        match (entries.get(index), last) {
            (Some(entry), _) => {
                let next: usize = index + 1;
                Json(json!({ name: [entry], "NextMarker": next.to_string() })).into_response()
            }
            (None, LastPage::Empty) => Json(json!({ name: [] })).into_response(),
            (None, LastPage::Denied) => {
                let code = [("x-amzn-errortype", "AccessDeniedException")];
                (StatusCode::FORBIDDEN, code, "{}").into_response()
            }
            (None, LastPage::Silent) => pending().await,
        }
    })
}

/// An account with the function `reader`, which sends a stream to `worker:live`.
struct Account {
    tool: Tool,
    stream: String,
    stream_arn: String,
}

impl Account {
    async fn with_kinesis(world: &World) -> Self {
        let summary = world.kinesis.client().describe_stream_summary().stream_name(STREAM).send();
        let stream_arn = summary.await.unwrap().stream_description_summary.unwrap().stream_arn;
        Self { tool: Tool::of(world), stream: STREAM.to_owned(), stream_arn }
    }

    fn id(&self) -> &str {
        self.stream_arn.split(':').nth(4).unwrap()
    }

    fn function_arn(&self, name: &str) -> String {
        format!("arn:aws:lambda:{REGION}:{}:function:{name}", self.id())
    }

    /// A function that has the variables of `reader`, except for these `changes`.
    fn reader(&self, name: &str, changes: &[(&str, &str)]) -> Value {
        let mut variables = json!({
            "LEASEHOLD_STREAMS": self.stream, "LEASEHOLD_TABLE": TABLE,
            "LEASEHOLD_HANDLER": "lambda:worker:live", "LEASEHOLD_TARGET_TIMEOUT_MS": "30000",
        });
        for (name, value) in changes {
            variables[format!("LEASEHOLD_{name}")] = json!(value);
        }
        json!({
            "FunctionName": name, "FunctionArn": self.function_arn(name), "Timeout": 900,
            "Environment": { "Variables": variables },
        })
    }

    fn mapping(&self, uuid: &str, state: &str, source: &str, function: &str) -> Value {
        let function = self.function_arn(function);
        json!({ "UUID": uuid, "State": state, "EventSourceArn": source, "FunctionArn": function })
    }

    /// A tool whose Lambda lists these `mappings` and `functions`.
    async fn listing(&self, mappings: Vec<Value>, functions: Vec<Value>, last: LastPage) -> Tool {
        let reader = self.reader("reader", &[]);
        let lambda = Router::new()
            .route("/2015-03-31/functions/reader/configuration", get(Json(reader)))
            .route("/2015-03-31/functions/{name}/configuration", get(Json(lasting(30))))
            .route("/2015-03-31/functions", listing("Functions", functions, last))
            .route(
                "/2015-03-31/event-source-mappings",
                listing("EventSourceMappings", mappings, last),
            )
            .fallback(StatusCode::NO_CONTENT);
        self.tool.clone().with("AWS_ENDPOINT_URL_LAMBDA", serve(lambda).await)
    }
}

/// The word after `start` in each warning of a duplicate consumer.
fn warned_of<'a>(start: &str, output: &'a str) -> Vec<&'a str> {
    let warnings = output.lines().filter_map(|line| line.strip_prefix("warning: "));
    let duplicates = warnings.filter(|warning| warning.contains("records arrive TWICE"));
    duplicates.filter_map(|warning| warning.strip_prefix(start)?.split(' ').next()).collect()
}

fn mappings_in(output: &str) -> Vec<&str> {
    warned_of("the event source mapping ", output)
}

fn readers_in(output: &str) -> Vec<&str> {
    warned_of("the reader ", output)
}

#[tokio::test]
async fn check_warns_of_each_live_mapping_to_the_handler() {
    let world = world(1).await;
    let account = Account::with_kinesis(&world).await;
    let stream = &account.stream_arn;
    let consumer = format!("{stream}/consumer/old:1700000000");
    let harmless = vec![
        account.mapping("disabled", "Disabled", stream, "worker:live"),
        account.mapping("other-handler", "Enabled", stream, "worker-2"),
        account.mapping("other-stream", "Enabled", &format!("{stream}-2"), "worker"),
        account.mapping("other-consumer", "Enabled", &format!("{stream}-2/consumer/a:1"), "worker"),
    ];
    let tool = account.listing(harmless.clone(), vec![], LastPage::Empty).await;
    assert_eq!(tool.run(STRICT, 0).await[1], "");

    let harmful = vec![
        account.mapping("enabled", "Enabled", stream, "worker:live"),
        account.mapping("unqualified", "Creating", stream, "worker"),
        account.mapping("version", "Disabling", stream, "worker:7"),
        account.mapping("fan-out", "Enabled", &consumer, "worker:old"),
    ];
    let tool = account.listing([harmless, harmful].concat(), vec![], LastPage::Empty).await;
    let [_, warnings] = tool.run(CHECK, 0).await;
    assert_eq!(mappings_in(&warnings), ["enabled", "unqualified", "version", "fan-out"]);
    assert!(warnings.contains("in a migration only when"), "{warnings}");
    tool.run(STRICT, 6).await;
}

#[tokio::test]
async fn check_warns_of_each_reader_with_checkpoints_of_its_own() {
    let world = world(1).await;
    let account = Account::with_kinesis(&world).await;
    let own_table = ("TABLE", "other-leases");
    let abroad = |arn: &str| arn.replace(account.id(), OTHER_ACCOUNT);
    let foreign_handler = abroad(&account.function_arn("worker"));
    let foreign_role = format!("arn:aws:iam::{OTHER_ACCOUNT}:role/read");
    let harmless = vec![
        // The listing shows `$LATEST`, and `--function` may have led to another version.
        account.reader("reader", &[own_table]),
        account.reader("same-rows", &[("NAMESPACE", "")]),
        account.reader("other-handler", &[own_table, ("HANDLER", "lambda:worker-2")]),
        account.reader("trial", &[own_table, ("HANDLER", "count")]),
        account.reader("other-stream", &[own_table, ("STREAMS", "clicks")]),
        account.reader("foreign-handler", &[own_table, ("HANDLER", &foreign_handler)]),
        account.reader("foreign-stream", &[own_table, ("STREAMS", &abroad(&account.stream_arn))]),
        account.reader("foreign-role", &[own_table, ("STREAM_ROLE_ARN", &foreign_role)]),
        json!({ "FunctionName": "worker", "FunctionArn": account.function_arn("worker") }),
    ];
    let tool = account.listing(vec![], harmless.clone(), LastPage::Empty).await;
    assert_eq!(tool.run(STRICT, 0).await[1], "");

    let streams = format!("clicks, {}", account.stream_arn);
    let version = account.function_arn("worker:7");
    let harmful = vec![
        account.reader("own-table", &[own_table]),
        account.reader("own-namespace", &[("NAMESPACE", "blue")]),
        account.reader("by-arns", &[own_table, ("STREAMS", &streams), ("HANDLER", &version)]),
    ];
    let tool = account.listing(vec![], [harmless, harmful].concat(), LastPage::Empty).await;
    let [_, warnings] = tool.run(CHECK, 0).await;
    assert_eq!(readers_in(&warnings), ["own-table", "own-namespace", "by-arns"]);
    tool.run(STRICT, 6).await;
}

#[tokio::test]
async fn check_finds_the_duplicate_consumers_of_a_table() {
    let world = world(1).await;
    let service = Streams::new(Options::default());
    let stream_arn = service.enable(STREAM, 1).stream_arn();
    let server = service.serve().await;
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_DYNAMODB_STREAMS", server.url());
    let account = Account { tool, stream: stream_arn.clone(), stream_arn };

    let (labels, _) = account.stream_arn.rsplit_once('/').unwrap();
    let mappings = vec![
        account.mapping(
            "earlier",
            "Enabled",
            &format!("{labels}/2020-01-01T00:00:00.000"),
            "worker",
        ),
        account.mapping("trigger", "Enabled", &account.stream_arn, "worker"),
    ];
    let functions = vec![
        account.reader("of-table", &[("NAMESPACE", "blue"), ("STREAMS", "dynamodb:orders")]),
        account.reader("of-kinesis", &[("NAMESPACE", "blue"), ("STREAMS", "orders")]),
    ];
    let tool = account.listing(mappings, functions, LastPage::Empty).await;
    let [_, warnings] = tool.run(CHECK, 0).await;
    assert_eq!(
        (mappings_in(&warnings), readers_in(&warnings)),
        (vec!["trigger"], vec!["of-table"])
    );
}

#[tokio::test]
async fn failed_or_unfinished_listing_is_only_a_note() {
    let world = world(1).await;
    let account = Account::with_kinesis(&world).await;
    let assert_notes = async |last, causes: [&str; 2]| {
        let [_, notes] = account.listing(vec![], vec![], last).await.run(STRICT, 0).await;
        assert_eq!(notes.lines().count(), 2, "{notes}");
        for (note, cause) in notes.lines().zip(causes) {
            assert!(note.starts_with("note: cannot see whether") && note.contains(cause), "{note}");
        }
    };
    tokio::join!(
        assert_notes(LastPage::Denied, ["lambda:ListEventSourceMappings", "lambda:ListFunctions"]),
        assert_notes(LastPage::Silent, ["mappings in 10 s", "functions in 10 s"])
    );
}

#[tokio::test]
async fn pages_before_a_failure_still_warn() {
    let world = world(1).await;
    let account = Account::with_kinesis(&world).await;
    let mapping = account.mapping("enabled", "Enabled", &account.stream_arn, "worker");
    let reader = account.reader("second", &[("NAMESPACE", "blue")]);
    let tool = account.listing(vec![mapping], vec![reader], LastPage::Denied).await;
    let [_, warnings] = tool.run(STRICT, 6).await;
    assert_eq!((mappings_in(&warnings), readers_in(&warnings)), (vec!["enabled"], vec!["second"]));
}
