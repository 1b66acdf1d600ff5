//! The `lambda:` handler in whole runs of the real binary: errors from Lambda itself, and unusual
//! replies from the target function (§what-is-an-attempt, §same-event).

use std::sync::{Arc, Mutex};

use leasehold_testkit::World;
use leasehold_testkit::function::Function;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::{Invocation, InvocationError};
use leasehold_testkit::target::{Reply, Target};
use serde_json::{Value, json};

use crate::processes::LONG_MARGIN;

const BINARY: &str = env!("CARGO_BIN_EXE_shard-processor");
const STREAM: &str = "orders";
const TABLE: &str = "leases";
const RECORDS: usize = 12;

type Answer = dyn Fn(usize) -> Reply + Send + Sync;

/// A one-shard stream with some records, and a target whose reply is a function of the batch size.
struct Scene {
    world: World,
    target: Target,
    answer: Arc<Mutex<Arc<Answer>>>,
}

impl Scene {
    async fn new() -> Self {
        let world = World::start().await;
        world.kinesis.create_stream(STREAM, 1).await;
        world.dynamo.create_lease_table(TABLE).await;
        Producer::new(world.kinesis.client(), STREAM).keys(3).put(RECORDS as u64).await;
        let answer: Arc<Answer> = Arc::new(|_| Reply::ok(json!(null)));
        let answer = Arc::new(Mutex::new(answer));
        let current = answer.clone();
        let target = Target::start(move |event: Value| {
            let answer = current.lock().unwrap().clone();
            answer(event["Records"].as_array().unwrap().len())
        })
        .await;
        Self { world, target, answer }
    }

    fn answer(&self, answer: impl Fn(usize) -> Reply + Send + Sync + 'static) {
        *self.answer.lock().unwrap() = Arc::new(answer);
    }

    async fn function(&self, url: &str, settings: &[(&str, &str)]) -> Function {
        let function = self.world.function(BINARY, STREAM, TABLE);
        let function = function
            .env("LEASEHOLD_HANDLER", "lambda:billing:live")
            .env("LEASEHOLD_START_AT", "trim_horizon")
            .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
            .env("AWS_ENDPOINT_URL_LAMBDA", url)
            .envs([LONG_MARGIN])
            .envs(settings.iter().copied());
        function.spawn().await
    }

    /// Asserts that the row has neither a checkpoint nor attempts.
    async fn assert_untouched(&self) {
        let rows = self.world.dynamo.rows(TABLE).await;
        let (_, row) = rows.iter().find(|(key, _)| key.contains(":shardId-")).unwrap();
        assert!(!row.contains_key("checkpoint") && !row.contains_key("attempts"), "{row:?}");
    }
}

/// The settings of a further function with its own namespace. One function would refuse a change of its namespace.
fn second_consumer(name: &str) -> [(&str, &str); 2] {
    [("AWS_LAMBDA_FUNCTION_NAME", name), ("LEASEHOLD_NAMESPACE", name)]
}

async fn run(function: &Function) -> Result<Value, InvocationError> {
    function.invoke(Invocation::default()).await
}

/// Stops a run once its failure has lasted, and returns its error. A later run need not wait, because it finds the shard
/// blocked.
async fn run_until_blocked(function: Function) -> InvocationError {
    let run = function.invoke(Invocation::default());
    assert!(function.printed("shard_blocked").await, "{}", function.output());
    function.terminate();
    run.await.unwrap_err()
}

/// Settings that discard a batch after one attempt, with bisecting.
const DISCARDING: [(&str, &str); 3] = [
    ("LEASEHOLD_ON_FAILURE", "discard"),
    ("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0"),
    ("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true"),
];

#[tokio::test]
async fn rejected_invocation_fails_the_run_and_loses_nothing() {
    let scene = Scene::new().await;
    let function = async || scene.function(&scene.target.url(), &DISCARDING).await;
    let arn = "function:billing:live";
    for (status, code, parts) in [
        (403, "AccessDeniedException", &["lambda:InvokeFunction on arn:aws:lambda:", arn][..]),
        (403, "NewException", &["lambda:InvokeFunction on arn:aws:lambda:", arn]),
        (404, "ResourceNotFoundException", &["there is no function billing:live"]),
        (429, "TooManyRequestsException", &["billing:live is throttled"]),
        (
            502,
            "SubnetIPAddressLimitReachedException",
            &["billing:live", "cannot be started by Lambda"],
        ),
        (400, "NewException", &["billing:live", "cannot be started by Lambda"]),
        (503, "NewException", &["billing:live", "temporarily unavailable"]),
    ] {
        scene.answer(move |_| Reply::refused(status, code, "told"));
        let error = run_until_blocked(function().await).await;
        let (first_line, _) = error.message.split_once('\n').unwrap();
        for part in parts.iter().chain([&code]) {
            assert!(first_line.contains(part), "{code} {status}: {first_line}");
        }
        scene.assert_untouched().await;
    }
    scene.answer(|_| Reply::ok(json!(null)));
    let summary = run(&function().await).await.unwrap();
    assert_eq!((&summary["records"], &summary["given_up"]), (&json!(RECORDS), &json!(0)));
}

#[tokio::test]
async fn unreachable_lambda_fails_the_run_and_loses_nothing() {
    let scene = Scene::new().await;
    // A bound socket that does not listen refuses connections, and keeps the port from other tests.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let closed = socket.local_addr().unwrap();
    let function = scene.function(&format!("http://{closed}"), &DISCARDING).await;
    let error = run_until_blocked(function).await;
    assert!(error.message.contains("billing:live was not invoked"), "{error}");
    scene.assert_untouched().await;
}

#[tokio::test]
async fn oversized_request_is_split_without_counting_attempts() {
    let scene = Scene::new().await;
    let taken = Arc::new(Mutex::new(Vec::new()));
    let sizes = taken.clone();
    scene.answer(move |records| {
        if records > 4 {
            return Reply::refused(413, "RequestTooLargeException", "too large");
        }
        sizes.lock().unwrap().push(records);
        Reply::ok(json!(null))
    });
    let function = scene.function(&scene.target.url(), &DISCARDING[..2]).await;
    let summary = run(&function).await.unwrap();
    assert_eq!((&summary["records"], &summary["given_up"]), (&json!(RECORDS), &json!(0)));
    assert_eq!(taken.lock().unwrap().iter().sum::<usize>(), RECORDS);
}

/// §aggregates-opened
#[tokio::test]
async fn only_lambda_targets_get_aggregates_whole_by_default() {
    let scene = Scene::new().await;
    let aggregate = leasehold::Aggregate::default().user("a", "1").user("b", "2");
    crate::processes::put(&scene.world, &aggregate.seal()).await;
    for (namespace, setting, records) in [
        ("whole", ("LEASEHOLD_HANDLER", "lambda:billing"), 1),
        ("set", ("LEASEHOLD_DEAGGREGATE", "true"), 2),
        ("lines", ("LEASEHOLD_HANDLER", "jsonl:-"), 2),
    ] {
        let settings = [&second_consumer(namespace)[..], &[setting]].concat();
        let function = scene.function(&scene.target.url(), &settings).await;
        assert_eq!(run(&function).await.unwrap()["records"], RECORDS + records, "{setting:?}");
    }
}

#[tokio::test]
async fn non_json_reply_succeeds_unless_it_mentions_failures() {
    let scene = Scene::new().await;
    for (namespace, reply) in [("nan", r#"{"mean": NaN}"#), ("bytes", "OK")] {
        scene.answer(move |_| Reply::raw(reply));
        let function = scene.function(&scene.target.url(), &second_consumer(namespace)).await;
        assert_eq!(run(&function).await.unwrap()["records"], RECORDS, "{reply}");
    }
    scene
        .answer(|_| Reply::raw(r#"{"mean": NaN, "batchItemFailures": [{"itemIdentifier": "1"}]}"#));
    let function = scene.function(&scene.target.url(), &DISCARDING[..2]).await;
    let summary = run(&function).await.unwrap();
    assert_eq!((&summary["records"], &summary["given_up"]), (&json!(0), &json!(RECORDS)));
}

#[tokio::test]
async fn reported_failures_are_ignored_when_disabled() {
    let scene = Scene::new().await;
    let target = Target::start(|event| {
        Reply::failed_items(&[event["Records"][0]["kinesis"]["sequenceNumber"].as_str().unwrap()])
    })
    .await;
    let settings =
        [("LEASEHOLD_REPORT_BATCH_ITEM_FAILURES", "false"), ("LEASEHOLD_BATCH_SIZE", "2")];
    let function = scene.function(&target.url(), &settings).await;
    assert_eq!(run(&function).await.unwrap()["records"], RECORDS);
}

#[tokio::test]
async fn the_readers_trace_is_not_passed_to_the_target() {
    let scene = Scene::new().await;
    // The SDK adds the header only inside Lambda, which it detects by this variable.
    let settings = [("AWS_LAMBDA_FUNCTION_NAME", "reader")];
    let function = scene.function(&scene.target.url(), &settings).await;
    assert_eq!(run(&function).await.unwrap()["records"], RECORDS);
    assert_eq!(scene.target.traced_calls(), 0);
}
