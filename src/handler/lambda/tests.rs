//! The handler against mocked replies of Lambda.

use std::io::ErrorKind;
use std::sync::{Arc, Mutex};

use aws_sdk_lambda::config::{BehaviorVersion, Config, Credentials};
use aws_sdk_lambda::operation::invoke::InvokeInput;
use aws_smithy_mocks::{MockResponseInterceptor, Rule, RuleMode, create_mock_http_client, mock};
use aws_smithy_runtime_api::client::orchestrator::HttpResponse;
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_runtime_api::http::StatusCode;
use aws_smithy_types::body::SdkBody;
use serde_json::Value;
use tokio::time::Instant;

use super::*;
use crate::handler::testing::{STREAM_ARN, batch, batch_until, plain};
use crate::handler::{BatchContext, FailureKind, WritesFault};
use crate::record::Record;

/// A mocked function that gives its replies in order.
struct MockFunction {
    rule: Rule,
    events: Arc<Mutex<Vec<Value>>>,
    target: LambdaTarget,
}

impl MockFunction {
    fn answering(replies: &[&str]) -> Self {
        let replies = replies.iter().map(|reply| answer(200, &[], reply)).collect();
        Self::responding(replies, LambdaTargetOptions::default())
    }

    fn responding(responses: Vec<Answer>, options: LambdaTargetOptions) -> Self {
        let events = Arc::new(Mutex::new(Vec::new()));
        let seen = events.clone();
        let see = move |input: &InvokeInput| {
            let payload = input.payload().unwrap().as_ref();
            assert!(payload.len() <= REQUEST_LIMIT);
            seen.lock().unwrap().push(serde_json::from_slice(payload).unwrap());
            input.function_name() == Some("orders-handler")
        };
        let mut sequence = mock!(Client::invoke).match_requests(see).sequence();
        for response in responses {
            sequence = sequence.http_response(move || response.http());
        }
        let rule = sequence.build();
        let target = LambdaTarget::new(&client(&rule), "orders-handler", options);
        Self { rule, events, target }
    }

    /// The sequence numbers of each request.
    fn requests(&self) -> Vec<Vec<String>> {
        let numbers = |event: &Value| {
            let entries = event["Records"].as_array().unwrap();
            let number =
                |entry: &Value| entry["kinesis"]["sequenceNumber"].as_str().unwrap().to_owned();
            entries.iter().map(number).collect()
        };
        self.events.lock().unwrap().iter().map(numbers).collect()
    }
}

#[derive(Clone)]
struct Answer {
    status: u16,
    headers: Vec<(&'static str, &'static str)>,
    body: String,
}

impl Answer {
    fn http(&self) -> HttpResponse {
        let status = StatusCode::try_from(self.status).unwrap();
        let mut response = HttpResponse::new(status, SdkBody::from(self.body.as_str()));
        for (name, value) in &self.headers {
            response.headers_mut().insert(*name, *value);
        }
        response
    }
}

fn answer(status: u16, headers: &[(&'static str, &'static str)], body: &str) -> Answer {
    Answer { status, headers: headers.to_vec(), body: body.to_owned() }
}

/// An error reply of the service.
fn refusal(status: u16, code: &'static str) -> Answer {
    answer(status, &[("x-amzn-errortype", code)], r#"{"message":"details"}"#)
}

fn client(rule: &Rule) -> Client {
    let rules = MockResponseInterceptor::new().rule_mode(RuleMode::Sequential).with_rule(rule);
    let config = Config::builder()
        .behavior_version(BehaviorVersion::latest())
        .region(Region::new("eu-west-1"))
        .credentials_provider(Credentials::new("id", "secret", None, None, "test"))
        .http_client(create_mock_http_client())
        .interceptor(rules);
    Client::from_conf(config.build())
}

/// Four records of 1.5 MB, of which two fit in a request.
fn large() -> Vec<Record> {
    let large = |sequence| Record { data: vec![7; 1_500_000].into(), ..plain(sequence) };
    (1..=4).map(large).collect()
}

fn texts(requests: &[&[&str]]) -> Vec<Vec<String>> {
    requests.iter().map(|request| request.iter().map(|text| (*text).to_owned()).collect()).collect()
}

async fn error_of(function: &MockFunction) -> HandlerError {
    let batch = batch([plain(1)]);
    let error = function.target.handle(batch.clone()).await.unwrap_err();
    assert_eq!(batch.done(), 0);
    error
}

/// §same-event
#[seeded::test]
async fn a_batch_is_one_event() {
    let function = MockFunction::answering(&["null"]);
    let batch = batch([plain(1), plain(2)]);
    assert_eq!(function.target.handle(batch.clone()).await.unwrap(), Handled::All);
    assert_eq!(function.requests(), texts(&[&["1", "2"]]));
    assert_eq!(batch.done(), 2);
}

#[seeded::test]
async fn a_large_batch_takes_several_requests() {
    let function = MockFunction::answering(&["null", "{}"]);
    let batch = batch(large());
    assert_eq!(function.target.handle(batch.clone()).await.unwrap(), Handled::All);
    assert_eq!(function.requests(), texts(&[&["1", "2"], &["3", "4"]]));
}

/// §what-is-an-attempt: an attempt covers only the records of one request.
#[seeded::test]
async fn together_counts_the_records_of_the_next_request() {
    let function = MockFunction::answering(&[]);
    let batch = batch(large());
    let together = |done| function.target.together(&batch, done);
    assert_eq!([0, 1, 2, 3, 4].map(together), [2, 2, 2, 1, 0]);
}

#[seeded::test]
async fn a_partial_failure_stops_later_requests() {
    let failures = r#"{"batchItemFailures":[{"itemIdentifier":"2"}]}"#;
    let function = MockFunction::answering(&[failures, "null"]);
    let batch = batch(large());
    let failed = vec![batch[1].sequence.clone()];
    assert_eq!(function.target.handle(batch.clone()).await.unwrap(), Handled::Failed(failed));
    assert_eq!(function.requests().len(), 1);
    assert_eq!(batch.done(), 0);
}

#[seeded::test]
async fn requests_before_a_failure_stay_done() {
    let unhandled = answer(
        200,
        &[("x-amz-function-error", "Unhandled"), ("x-amzn-requestid", "request-2")],
        r#"{"errorType":"ValueError","errorMessage":"no such order","stackTrace":["secret"]}"#,
    );
    let replies = vec![answer(200, &[], "null"), unhandled];
    let function = MockFunction::responding(replies, LambdaTargetOptions::default());
    let batch = batch(large());
    let error = function.target.handle(batch.clone()).await.unwrap_err().text().to_owned();
    assert_eq!(
        error,
        "the function orders-handler failed (its request request-2): ValueError: no such order"
    );
    assert_eq!(batch.done(), 2);
}

#[seeded::test]
async fn an_identifier_of_another_request_fails_this_one() {
    let earlier = r#"{"batchItemFailures":[{"itemIdentifier":"1"}]}"#;
    let function = MockFunction::answering(&["null", earlier]);
    let batch = batch(large());
    let error = function.target.handle(batch.clone()).await.unwrap_err().text().to_owned();
    assert!(error.contains("of a record in the request"), "{error}");
    assert_eq!(batch.done(), 2);
}

#[seeded::test]
async fn an_oversized_record_fails_after_earlier_ones_are_done() {
    let function = MockFunction::answering(&["null"]);
    let mut records = vec![plain(1), plain(2), plain(3)];
    records[1].data = vec![7; 4_600_000].into();
    let batch = batch(records);
    let error = function.target.handle(batch.clone()).await.unwrap_err().text().to_owned();
    assert!(error.contains("record 2 is too large for the function orders-handler"), "{error}");
    assert!(error.contains("Its 4600000 bytes"), "{error}");
    assert_eq!(function.requests(), texts(&[&["1"]]));
    assert_eq!(batch.done(), 1);
}

#[seeded::test]
async fn a_refusal_is_neither_retried_nor_an_attempt() {
    for (answer, expected) in [
        (refusal(429, "TooManyRequestsException"), "is throttled"),
        (refusal(500, "ServiceException"), "is temporarily unavailable"),
        (refusal(502, "EC2UnexpectedException"), "is temporarily unavailable"),
        (refusal(502, "EFSIOException"), "cannot be started by Lambda"),
        (refusal(400, "ModeNotSupportedException"), "cannot be started by Lambda"),
        (refusal(409, "ResourceConflictException"), "is temporarily unavailable"),
        (refusal(400, "NewException"), "cannot be started by Lambda"),
        (answer(503, &[], "busy"), "is temporarily unavailable"),
        (answer(504, &[], "<html>"), "is temporarily unavailable"),
        (
            refusal(404, "ResourceNotFoundException"),
            "there is no function orders-handler in eu-west-1",
        ),
        (
            refusal(403, "AccessDeniedException"),
            "lambda:InvokeFunction on arn:aws:lambda:eu-west-1:123456789012:function:orders-handler",
        ),
    ] {
        let responses = vec![answer.clone(), answer];
        let function = MockFunction::responding(responses, LambdaTargetOptions::default());
        let error = error_of(&function).await;
        assert!(error.text().contains(expected), "{error:?}");
        let kind = if error.text().contains("is throttled") {
            FailureKind::Throttled
        } else {
            FailureKind::NotTried
        };
        assert_eq!(error.kind(), kind, "{error:?}");
        assert_eq!(function.rule.num_calls(), 1, "{error:?}");
    }
}

/// §sign-again
#[seeded::test]
async fn a_rejected_signature_is_retried_and_never_an_attempt() {
    let refused = refusal(403, "ExpiredTokenException");
    let answers = vec![refused.clone(), refused.clone(), answer(200, &[], "null")];
    let function = MockFunction::responding(answers, LambdaTargetOptions::default());
    let batch = batch([plain(1), plain(2)]);
    assert_eq!(function.target.handle(batch.clone()).await.unwrap(), Handled::All);
    assert_eq!(function.requests(), texts(&[&["1", "2"][..]; 3]));
    let function = MockFunction::responding(vec![refused; 100], LambdaTargetOptions::default());
    let error = error_of(&function).await;
    assert!(error.text().contains("valid credentials"), "{error:?}");
    assert_eq!(error.kind(), FailureKind::NotTried, "{error:?}");
}

/// A proxy, or Lambda itself, may report a function error with a status other than 200.
#[seeded::test]
async fn a_function_error_is_an_attempt_with_any_status() {
    let version = ("x-amz-executed-version", "7");
    let error_header = ("x-amz-function-error", "Unhandled");
    for status in [200, 400, 429, 500, 502, 504] {
        let body = r#"{"errorType":"ValueError","errorMessage":"no such order"}"#;
        let answers = vec![answer(status, &[version, error_header], body)];
        let function = MockFunction::responding(answers, LambdaTargetOptions::default());
        let batch = batch([plain(1)]);
        let error = function.target.handle(batch.clone()).await.unwrap_err();
        assert_eq!(error.kind(), FailureKind::Failed, "{status}: {error:?}");
        assert!(error.text().contains("no such order"), "{status}: {error:?}");
        let reply = batch.reply().unwrap();
        let reported = (reply.executed_version.as_deref(), reply.function_error.as_deref());
        assert_eq!(reported, (Some("7"), Some("Unhandled")), "{status}");
    }
}

#[seeded::test]
async fn a_request_that_is_refused_for_its_size_asks_for_fewer_records() {
    for (status, code) in [
        (413, "RequestTooLargeException"),
        (400, "SerializedRequestEntityTooLargeException"),
        (413, "NewException"),
    ] {
        let answers = vec![refusal(status, code)];
        let function = MockFunction::responding(answers, LambdaTargetOptions::default());
        assert_eq!(error_of(&function).await.kind(), FailureKind::TooMany, "{code}");
    }
}

#[seeded::test]
async fn the_batch_records_the_replys_version_and_error() {
    let version = ("x-amz-executed-version", "7");
    let error_header = ("x-amz-function-error", "Handled");
    let failures = r#"{"batchItemFailures":[{"itemIdentifier":"1"}]}"#;
    let reply = |error: Option<&str>| {
        let executed_version = Some("7".into());
        let function_error = error.map(Into::into);
        Some(FunctionReply { executed_version, function_error })
    };
    for (answer, expected) in [
        (answer(200, &[version], failures), reply(None)),
        (answer(200, &[version], "no JSON"), reply(None)),
        (answer(200, &[version, error_header], "{}"), reply(Some("Handled"))),
        (refusal(403, "AccessDeniedException"), None),
    ] {
        let function = MockFunction::responding(vec![answer], LambdaTargetOptions::default());
        let batch = batch([plain(1)]);
        let _ = function.target.handle(batch.clone()).await;
        assert_eq!(batch.reply(), expected);
    }
    let arn = MockFunction::answering(&[]).target.function_arn(STREAM_ARN).unwrap();
    assert_eq!(arn, "arn:aws:lambda:eu-west-1:123456789012:function:orders-handler");
}

/// §call-fits-the-run
#[seeded::test]
async fn a_call_is_started_only_if_the_time_left_covers_it() {
    let with = |timeout_s: Option<u64>| LambdaTargetOptions {
        timeout: timeout_s.map(Duration::from_secs),
        ..LambdaTargetOptions::default()
    };
    for (left_s, timeout_s, started) in [
        (Some(29), Some(30), false),
        (Some(30), Some(30), true),
        (None, Some(30), true),
        (Some(0), None, false),
        (Some(1), None, true),
        (None, None, true),
    ] {
        let function = MockFunction::responding(vec![answer(200, &[], "null")], with(timeout_s));
        let deadline = left_s.map(|left| Instant::now() + Duration::from_secs(left));
        let handled = function.target.handle(batch_until([plain(1)], deadline)).await.unwrap();
        let expected = if started { Handled::All } else { Handled::NotStarted };
        assert_eq!(handled, expected, "{left_s:?} {timeout_s:?}");
        assert_eq!(function.requests().len(), usize::from(started));
    }
}

#[test]
fn an_arns_region_is_the_one_to_call() {
    let rule = mock!(Client::invoke).sequence().http_status(200, None).build();
    let arn = "arn:aws:lambda:us-east-1:123456789012:function:orders";
    let target = LambdaTarget::new(&client(&rule), arn, LambdaTargetOptions::default());
    assert_eq!(target.client.config().region().map(Region::as_ref), Some("us-east-1"));
}

#[seeded::test]
async fn each_signature_error_resends_the_same_event() {
    for code in
        ["InvalidSignatureException", "ExpiredTokenException", "UnrecognizedClientException"]
    {
        let answers = vec![refusal(403, code), refusal(403, code), answer(200, &[], "null")];
        let function = MockFunction::responding(answers, LambdaTargetOptions::default());
        let batch = batch([plain(1), plain(2)]);
        assert_eq!(function.target.handle(batch.clone()).await.unwrap(), Handled::All, "{code}");
        assert_eq!(function.requests(), texts(&[&["1", "2"], &["1", "2"], &["1", "2"]]));
    }
}

fn transactional(records: impl Into<Vec<Record>>) -> Batch {
    Batch::of_records(records.into()).fencing_token(7).transactional(true).build()
}

/// §exactly-once
#[seeded::test]
async fn a_transactional_event_says_so_and_its_reply_becomes_writes() {
    use aws_sdk_dynamodb::types::AttributeValue as Typed;
    let key = serde_json::json!({ "id": { "S": "a", "N": null } });
    let item = serde_json::json!({
        "n": { "N": "1" }, "b": { "B": "AQI=" }, "ss": { "SS": ["x"] }, "ns": { "NS": ["2"] }, "bs": { "BS": ["AQ=="] },
        "m": { "M": { "l": { "L": [{ "NULL": true }, { "BOOL": false }] } } },
    });
    let reply = serde_json::json!({ "batchItemFailures": [], "TransactItems": [
        { "Put": { "TableName": "t", "Item": item }, "Update": null },
        { "Update": { "TableName": "t", "Key": key, "UpdateExpression": "ADD #n :n", "ConditionExpression": "c",
            "ExpressionAttributeNames": { "#n": "n" }, "ExpressionAttributeValues": { ":n": { "N": "2" } } } },
        { "Delete": { "TableName": "t", "Key": key, "ReturnValuesOnConditionCheckFailure": "ALL_OLD" } },
        { "ConditionCheck": { "TableName": "t", "Key": key, "ConditionExpression": "c" } },
    ]});
    let function = MockFunction::answering(&[&reply.to_string()]);
    let handled = function.target.handle(transactional([plain(1)])).await.unwrap();
    let event = function.events.lock().unwrap().remove(0);
    assert_eq!((&event["transactional"], &event["fencingToken"]), (&true.into(), &7.into()));

    let Handled::Commit(writes) = handled else { panic!("{handled:?}") };
    let [put, update, delete, check] = writes.actions() else { panic!("{writes:?}") };
    let list = Typed::L(vec![Typed::Null(true), Typed::Bool(false)]);
    let item = [
        ("n", Typed::N("1".into())),
        ("b", Typed::B(Blob::new([1, 2]))),
        ("ss", Typed::Ss(vec!["x".into()])),
        ("ns", Typed::Ns(vec!["2".into()])),
        ("bs", Typed::Bs(vec![Blob::new([1])])),
        ("m", Typed::M([("l".to_owned(), list)].into())),
    ];
    assert_eq!(put.put().unwrap().item, item.map(|(name, value)| (name.to_owned(), value)).into());
    let update = update.update().unwrap();
    assert_eq!(
        (update.update_expression(), update.condition_expression()),
        ("ADD #n :n", Some("c"))
    );
    assert_eq!(update.expression_attribute_names().unwrap()["#n"], "n");
    assert_eq!(update.expression_attribute_values().unwrap()[":n"], Typed::N("2".into()));
    assert_eq!(delete.delete().unwrap().key["id"], Typed::S("a".into()));
    assert_eq!(check.condition_check().unwrap().condition_expression(), "c");
}

#[seeded::test]
async fn an_unclear_transactional_reply_fails_without_quoting_it() {
    let put =
        |members: &str| format!(r#"{{"TransactItems":[{{"Put":{{"TableName":"t",{members}}}}}]}}"#);
    for (reply, says) in [
        ("secret".to_owned(), "not valid JSON"),
        ("null".to_owned(), "no list TransactItems"),
        ("null".to_owned(), "TransactionTables) an empty value"),
        (r#"{"transactItems":[]}"#.to_owned(), "no list TransactItems"),
        (r#"{"TransactItems":{}}"#.to_owned(), "no list TransactItems"),
        (
            r#"{"TransactItems":[],"batchItemFailures":[{"itemIdentifier":"1"}]}"#.to_owned(),
            "reports",
        ),
        (r#"{"TransactItems":[],"batchItemFailures":1}"#.to_owned(), "reports"),
        (r#"{"TransactItems":[{}]}"#.to_owned(), "exactly one Put"),
        (put(r#""Item":{},"ConditonExpression":"secret""#), "unknown field"),
        (put(r#""Item":{},"UpdateExpression":"secret""#), "exactly one Put"),
        (put(r#""Item":{"id":"secret"}"#), "invalid action 0"),
        (put(r#""Item":{"id":{"S":"secret","N":"1"}}"#), "exactly one type"),
        (put(r#""Item":{"id":{"B":"secret!"}}"#), "base64"),
        (put(&format!(r#""Item":{{"id":{}"#, r#"{"L":["#.repeat(100_000))), "not valid JSON"),
    ] {
        let target = MockFunction::answering(&[&reply]).target.report_batch_item_failures(false);
        let error = target.handle(transactional([plain(1)])).await.unwrap_err();
        assert!(error.kind() == FailureKind::Failed && error.text().contains(says), "{error:?}");
        assert!(!error.type_only().text().contains("secret"), "{says}");
    }
}

#[seeded::test]
async fn an_untyped_value_names_its_action_and_the_remedy_and_is_not_quoted() {
    let values = [
        r#""secret""#,
        "31337",
        "true",
        "null",
        "{}",
        r#"["secret"]"#,
        r#"{"secret":1}"#,
        r#"{"N":31337}"#,
        r#"{"M":{"inner":"secret"}}"#,
        r#"{"L":[31337]}"#,
    ];
    for value in values {
        let reply = format!(
            r#"{{"TransactItems":[{{"Put":null,"Delete":{{"Key":{{"id":{value}}},"TableName":"counts"}}}}]}}"#
        );
        let target = MockFunction::answering(&[&reply]).target;
        let error = target.handle(transactional([plain(1)])).await.unwrap_err();
        let text = error.text().to_owned();
        for part in ["action 0", "Delete on table counts", "marshall"] {
            assert!(text.contains(part), "{value}: {text}");
        }
        assert!(!text.contains("secret") && !text.contains("31337"), "{text}");
        assert_eq!(error.type_only().text(), text);
    }
}

async fn transactional_error(reply: &str) -> HandlerError {
    MockFunction::answering(&[reply]).target.handle(transactional([plain(1)])).await.unwrap_err()
}

/// Only `Missing` slows the calls down.
#[seeded::test]
async fn null_writes_are_an_ordinary_failure_with_gos_remedy() {
    for reply in [r#"{"TransactItems":null}"#, r#"{ "TransactItems" : null }"#] {
        let error = transactional_error(reply).await;
        assert_eq!((error.kind(), error.fault()), (FailureKind::Failed, None));
        assert!(error.type_only().text().contains("in Go, a slice from `make`"), "{reply}");
    }
    assert_eq!(transactional_error("null").await.fault(), Some(WritesFault::Missing));
}

#[seeded::test]
async fn a_marshalled_buffer_is_asked_for_in_base64() {
    let buffer = r#"{"type":"Buffer","data":[137]}"#;
    for value in [
        format!(r#"{{"B":{buffer}}}"#),
        format!(r#"{{"BS":["YQ==",{buffer}]}}"#),
        format!(r#"{{"M":{{"list":{{"L":[{{"B":{buffer}}}]}}}}}}"#),
        // A Uint8Array.
        r#"{"B":{"0":137}}"#.to_owned(),
    ] {
        let put = format!(r#"{{"Put":{{"TableName":"files","Item":{{"id":{value}}}}}}}"#);
        let error = transactional_error(&format!(r#"{{"TransactItems":[{put}]}}"#)).await;
        let text = error.type_only().text().to_owned();
        assert!(
            text.contains("Put on table files, a binary value must be a string in base64"),
            "{text}"
        );
        assert!(!text.contains("marshall") && !text.contains("137"), "{text}");
    }
}

#[seeded::test]
async fn a_transactional_batch_is_one_request_or_is_split() {
    let many = format!(r#"{{"TransactItems":[{}]}}"#, ["{}"; 100].join(","));
    let function = MockFunction::answering(&[&many]);
    for records in [large(), vec![plain(1)]] {
        let error = function.target.handle(transactional(records)).await.unwrap_err();
        assert_eq!(error.kind(), FailureKind::TooMany, "{error:?}");
    }
    assert_eq!(function.requests(), texts(&[&["1"]]));
}

#[seeded::test]
async fn a_large_reply_means_the_same_as_a_small_one() {
    let padding = "x".repeat(200_000);
    let failures =
        format!(r#"{{"log":"{padding}","batchItemFailures":[{{"itemIdentifier":"2"}}]}}"#);
    let function = MockFunction::answering(&[&failures]);
    let handled = function.target.handle(batch([plain(1), plain(2)])).await;
    assert_eq!(handled, Ok(Handled::Failed(vec![2.into()])));

    let error = format!(r#"{{"stackTrace":["{padding}"],"errorMessage":"no stock"}}"#);
    let failed = answer(200, &[("x-amz-function-error", "Unhandled")], &error);
    let error =
        error_of(&MockFunction::responding(vec![failed], LambdaTargetOptions::default())).await;
    assert!(error.text().contains("no stock"), "{error:?}");

    let document =
        format!(r#"{{"trace":["first","{padding}"],"other":1,"requestId":"","errorType":{{}}}}"#);
    let essentials = failure::essentials(document.as_bytes()).await;
    assert_eq!(*essentials, *br#"{"errorType":null,"requestId":"","trace":["first"]}"#);
}

/// §what-is-an-attempt
#[seeded::test]
async fn a_lost_reply_is_no_attempt_if_it_had_waited_for_memory() {
    let target = MockFunction::answering(&[]).target;
    for (has_waited, kind) in [(false, FailureKind::Failed), (true, FailureKind::NotTried)] {
        let error = target
            .lost_reply(&batch([plain(1)]), LostBody { error: "it was reset".into(), has_waited });
        assert!(error.kind() == kind && error.text().contains("it was reset"), "{error:?}");
    }
}

/// §what-is-an-attempt
#[seeded::test]
async fn only_a_runs_stalled_call_is_no_attempt() {
    let target = MockFunction::answering(&[]).target;
    let of_socket = |kind: ErrorKind| {
        SdkError::dispatch_failure(ConnectorError::io(std::io::Error::from(kind).into()))
    };
    let in_body = std::io::Error::from(ErrorKind::TimedOut);
    let in_body = SdkError::response_error(in_body, answer(200, &[], "").http());
    for (error, kind_in_run) in [
        (of_socket(ErrorKind::TimedOut), FailureKind::NotTried),
        (of_socket(ErrorKind::HostUnreachable), FailureKind::NotTried),
        (in_body, FailureKind::NotTried),
        (of_socket(ErrorKind::ConnectionReset), FailureKind::Failed),
        (SdkError::timeout_error("the reader's own timeout"), FailureKind::Failed),
    ] {
        let in_run = target.handler_error(&batch([plain(1)]), &error, true);
        assert_eq!(in_run.kind(), kind_in_run, "{error:?}");
        assert!(in_run.text().contains("LEASEHOLD_TARGET_TIMEOUT_MS"), "{in_run:?}");

        // A redrive or a backfill stops at an unanswered call.
        let context = BatchContext { is_redrive: true, ..BatchContext::default() };
        let in_tool = target.handler_error(&batch([plain(1)]).with_context(context), &error, true);
        assert_eq!(in_tool.kind(), FailureKind::Failed, "{error:?}");
        #[cfg(feature = "cli")]
        assert!(in_tool.is_unanswered() && in_run.may_have_run(), "{error:?}");
    }
}

/// Two shards fail with different request ids, which must not keep them from being reported together.
#[seeded::test]
async fn a_reported_failure_has_the_request_id_except_in_its_root_error() {
    use crate::engine::processor::call::{Called, call};
    use crate::report::problem::{Failure, Problem, describe};

    let mut failures = Vec::new();
    for id in ["request-1", "request-2"] {
        let body = r#"{"batchItemFailures":[{"itemIdentifier":"2"}]}"#;
        let replies = vec![answer(200, &[("x-amzn-requestid", id)], body)];
        let function = MockFunction::responding(replies, LambdaTargetOptions::default());
        let called =
            call(&function.target, &batch([plain(1), plain(2)]), &Default::default()).await;
        let (Called::Failed(failure), 1) = called else { panic!("{called:?}") };
        for error in [failure.error.clone(), failure.error.clone().type_only()] {
            assert!(error.text().contains(&format!("(its request {id})")), "{error:?}");
            assert_eq!(error.root_error(), "it reported a failure");
        }
        failures.push(Failure::new(
            "orders",
            Some("shard"),
            Problem::of_handler("", "", failure.error),
        ));
    }
    assert_eq!(describe(&failures).len(), 1);
}

#[seeded::test]
async fn a_faulty_reply_has_the_request_id_except_in_its_root_error() {
    use crate::handler::{BatchContext, TumblingWindow};
    use crate::time::Timestamp;

    let transactional = BatchContext { is_transactional: true, ..BatchContext::default() };
    let window = TumblingWindow::new(Timestamp::from_secs(0), Timestamp::from_secs(60), "{}");
    for (batch, body) in [
        (batch([plain(1)]), r#"{"batchItemFailures":7}"#),
        (batch([plain(1)]).with_context(transactional), "{}"),
        (batch([plain(1)]).with_window(window), "{}"),
    ] {
        let replies = vec![answer(200, &[("x-amzn-requestid", "request-7")], body)];
        let function = MockFunction::responding(replies, LambdaTargetOptions::default());
        let error = function.target.handle(batch).await.unwrap_err();
        for error in [error.clone(), error.type_only()] {
            assert!(error.text().contains("(its request request-7)"), "{error:?}");
            let root = error.root_error();
            assert!(root.contains("the reply of") && !root.contains("request-7"), "{root}");
        }
    }
}

/// §calls-never-overlap
#[seeded::test]
async fn broker_refuses_a_target_without_its_timeout() {
    use crate::handler::AnyHandler;
    use crate::{Broker, MemoryLeaseStore, Run, Subscription};

    let run = async |timeout| {
        let options = LambdaTargetOptions { timeout, ..LambdaTargetOptions::default() };
        let target = MockFunction::responding(Vec::new(), options).target;
        let clock = crate::time::TestClock::starting_at(crate::time::Timestamp::from_secs(1_000));
        let stream = crate::source::MemoryStream::new("orders".parse().unwrap(), 1, clock.clone());
        let broker = Broker::new(stream, MemoryLeaseStore::with_clock(clock.clone())).clock(clock);
        let wrapped = AnyHandler::new(std::sync::Arc::new(target));
        let broker = broker.subscribe(Subscription::new("orders"), wrapped);
        broker.run(Run::lasting(Duration::from_secs(20))).await
    };
    let error = run(None).await.unwrap_err().to_string();
    assert!(error.contains("LambdaTargetOptions::timeout: give the function's"), "{error}");
    run(Some(Duration::from_secs(3))).await.unwrap();
}

/// No call is made, because this crate's client would follow the proxies of the test's environment.
#[test]
fn only_the_sdks_default_http_client_is_replaced() {
    let http_client_of = |config: aws_sdk_lambda::config::Builder| {
        let client = Client::from_conf(config.build());
        let target = LambdaTarget::new(&client, "orders", LambdaTargetOptions::default());
        format!("{:?}", target.client.config().http_client())
    };
    let config = aws_sdk_lambda::Config::builder()
        .behavior_version(aws_sdk_lambda::config::BehaviorVersion::latest())
        .endpoint_url("http://127.0.0.1:9");
    assert!(http_client_of(config.clone()).contains("PooledClient"));

    let own = aws_smithy_mocks::create_mock_http_client();
    assert_eq!(http_client_of(config.http_client(own.clone())), format!("{:?}", Some(own)));
}
