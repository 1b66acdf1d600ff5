//! The real binary with slow, missing and rejected credentials.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::processes::{
    BINARY, LONG_MARGIN, STREAM, TABLE, assert_read, final_output, secs, summary_of,
};
use axum::Router;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use axum::routing::get;
use leasehold_testkit::World;
use leasehold_testkit::function::Builder;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::proxy::{Error, Rule};
use leasehold_testkit::runtime::Invocation;
use serde_json::{Value, json};

/// A container credentials endpoint.
struct Endpoint {
    url: String,
    asked: Arc<AtomicU64>,
}

impl Endpoint {
    /// Its first answer takes `first_delay`.
    async fn start(status: StatusCode, first_delay: Duration) -> Self {
        let asked = Arc::new(AtomicU64::new(0));
        let counted = asked.clone();
        let keys = move || {
            let number = counted.fetch_add(1, Ordering::SeqCst) + 1;
            async move {
                if number == 1 {
                    tokio::time::sleep(first_delay).await;
                }
                let keys = json!({
                    "AccessKeyId": format!("AKIA{number}"),
                    "SecretAccessKey": "secret",
                    "Token": "token",
                    "Expiration": "2999-01-01T00:00:00Z",
                });
                (status, keys.to_string()).into_response()
            }
        };
        let router = Router::new().route("/keys", get(keys));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}/keys", listener.local_addr().expect("it is bound"));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { url, asked }
    }

    fn asked(&self) -> u64 {
        self.asked.load(Ordering::SeqCst)
    }
}

/// A counting function with no access keys in its environment.
fn without_keys(world: &World) -> Builder {
    world
        .function(BINARY, STREAM, TABLE)
        .env("LEASEHOLD_HANDLER", "count")
        .env("LEASEHOLD_START_AT", "trim_horizon")
        .env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true")
        .envs([LONG_MARGIN])
        .env("AWS_ACCESS_KEY_ID", "")
        .env("AWS_SECRET_ACCESS_KEY", "")
        .env("AWS_CONFIG_FILE", "/nowhere/config")
        .env("AWS_SHARED_CREDENTIALS_FILE", "/nowhere/credentials")
}

async fn records(function: Builder) -> Value {
    let function = function.spawn().await;
    let summary = function.invoke(Invocation::default()).await;
    summary.expect("a run")["records"].clone()
}

/// The first line of an invocation's error.
async fn refusal(function: Builder) -> String {
    let function = function.spawn().await;
    let error = function.invoke(Invocation::default()).await.unwrap_err();
    error.message.lines().next().unwrap_or_default().to_owned()
}

fn process(folder: &Path, script: &str) -> String {
    let path = folder.join("config");
    let text = format!("[profile slow]\ncredential_process = sh -c '{script}'\n");
    std::fs::write(&path, text).expect("it can be written");
    path.display().to_string()
}

#[tokio::test]
async fn all_clients_share_the_loaded_credentials() {
    let world = crate::processes::world(1).await;
    let endpoint = Endpoint::start(StatusCode::OK, Duration::ZERO).await;
    records(without_keys(&world).env("AWS_CONTAINER_CREDENTIALS_FULL_URI", &endpoint.url)).await;
    assert_eq!(endpoint.asked(), 1);
}

/// Asserts that a function reads ten new records after a single load of its credentials, which takes 3 s. That
/// outlasts the timeouts of the metadata service and of the calls to the lease table.
///
/// A slow machine may reach the load's own timeout, which `a_load_times_out_after_5_s` tests. The invocation then loads again.
async fn assert_waits_for_a_slow_load(world: &World, function: Builder, loads: impl Fn() -> u64) {
    Producer::new(world.kinesis.client(), STREAM).put(10).await;
    let function = function.spawn().await;
    assert_read(&function.invoke(Invocation::default()).await.unwrap(), 10);
    let log = final_output(&function).await;
    assert!(loads() == 1 || log.contains("timed out after 5 seconds"), "{} loads: {log}", loads());
}

#[tokio::test]
async fn slow_credentials_provider_is_waited_for() {
    let world = crate::processes::world(1).await;
    let endpoint = Endpoint::start(StatusCode::OK, secs(3)).await;
    let container = without_keys(&world).env("AWS_CONTAINER_CREDENTIALS_FULL_URI", &endpoint.url);
    assert_waits_for_a_slow_load(&world, container, || endpoint.asked()).await;

    let folder = tempfile::tempdir().expect("a folder");
    let tally = folder.path().join("loads");
    let keys = r#"{"Version":1,"AccessKeyId":"AKIA","SecretAccessKey":"secret"}"#;
    let count = r#"test -e "$TALLY" && pause=0 || pause=3; echo >> "$TALLY""#;
    let script = format!("{count}; sleep $pause; echo \"{}\"", keys.replace('"', "\\\""));
    let process = without_keys(&world).envs([
        ("AWS_PROFILE", "slow".to_owned()),
        ("AWS_CONFIG_FILE", process(folder.path(), &script)),
        ("TALLY", tally.display().to_string()),
    ]);
    assert_waits_for_a_slow_load(&world, process, || tally.metadata().unwrap().len()).await;
}

#[tokio::test]
async fn credentials_error_names_its_root_cause() {
    let world = crate::processes::world(1).await;
    let folder = tempfile::tempdir().expect("a folder");
    let config = process(folder.path(), "echo no such user >&2; exit 3");
    let missing = || without_keys(&world).env("AWS_PROFILE", "nowhere");
    let line = refusal(missing()).await;
    assert!(line.contains("the profile nowhere does not exist"), "{line}");
    let line = refusal(missing().env("AWS_CONFIG_FILE", config.as_str())).await;
    assert!(line.contains("`nowhere` was not defined"), "{line}");

    let endpoint = Endpoint::start(StatusCode::IM_A_TEAPOT, Duration::ZERO).await;
    let failing =
        without_keys(&world).env("AWS_CONTAINER_CREDENTIALS_FULL_URI", endpoint.url.as_str());
    let line = refusal(failing).await;
    assert!(line.contains("418") && line.contains(&endpoint.url), "{line}");

    let nobody = "http://127.0.0.1:1/keys";
    let unreachable = without_keys(&world).env("AWS_CONTAINER_CREDENTIALS_FULL_URI", nobody);
    let line = refusal(unreachable).await;
    assert!(line.contains("refused") && line.contains(nobody), "{line}");

    let failing =
        without_keys(&world).env("AWS_PROFILE", "slow").env("AWS_CONFIG_FILE", config.as_str());
    let line = refusal(failing).await;
    assert!(line.contains("no such user") || line.contains("exit status: 3"), "{line}");
}

const REFUSALS: [(u16, &str); 4] = [
    (400, "InvalidSignatureException"),
    (400, "ExpiredTokenException"),
    (403, "RequestExpired"),
    (400, "UnrecognizedClientException"),
];

/// The first call of each operation is rejected, and one more write in the middle of the run.
#[tokio::test(flavor = "multi_thread")]
async fn run_survives_a_rejected_signature_on_any_call() {
    let world = crate::processes::world(2).await;
    let endpoint = Endpoint::start(StatusCode::OK, Duration::ZERO).await;
    let function = without_keys(&world)
        .env("AWS_CONTAINER_CREDENTIALS_FULL_URI", endpoint.url.as_str())
        .spawn()
        .await;
    let mut producer = Producer::new(world.kinesis.client(), STREAM);
    for (status, code) in REFUSALS {
        producer.put(100).await;
        let refuse = |operation: &str, nth| {
            let error = Error::new(status, code, "The security token is not good");
            // A failure on the function's row would be ignored, and so prove nothing.
            let needs_success =
                |request: &serde_json::Value| !request.to_string().contains("@function:");
            let rule = Rule::on(operation).matching(needs_success).nth(nth).answer(error);
            match operation {
                "GetItem" | "BatchGetItem" | "UpdateItem" => world.dynamo_proxy.rule(rule),
                _ => world.kinesis_proxy.rule(rule),
            }
        };
        let first =
            ["DescribeStreamSummary", "ListShards", "GetRecords", "BatchGetItem", "UpdateItem"];
        let mut rules: Vec<_> = first.iter().map(|call| (*call, refuse(call, 1))).collect();
        rules.push(("UpdateItem", refuse("UpdateItem", 3)));
        let asked = endpoint.asked();
        let summary = function.invoke(Invocation::default()).await;
        let summary = summary.unwrap_or_else(|error| panic!("{code}: {error}"));
        assert_eq!(summary["lost"], 0, "{code}: {summary:#}");
        assert_read(&summary, 100);
        for (call, rule) in rules {
            assert_eq!(rule.hits(), 1, "{code}: {call}");
            rule.remove();
        }
        assert!(endpoint.asked() > asked, "{code}: the credentials are fetched again");
    }
}

/// `persistent_signature_rejection_is_reported_within_seconds` in `tests/broker` checks how soon.
#[tokio::test]
async fn persistently_rejected_credentials_end_the_run_before_its_deadline() {
    let world = crate::processes::world(1).await;
    let error = Error::new(400, "UnrecognizedClientException", "The security token is invalid");
    world.kinesis_proxy.rule(Rule::any().answer(error));
    let function =
        world.function(BINARY, STREAM, TABLE).env("LEASEHOLD_HANDLER", "count").spawn().await;
    let outcome = function.invoke(Invocation::default()).await;
    assert_eq!(summary_of(&outcome)["reason"], "failed");
    let message = outcome.unwrap_err().message;
    let line = message.lines().next().unwrap_or_default();
    assert!(line.contains("found no valid AWS credentials") && line.contains("clock"), "{line}");
}

/// A row write times out after 1.5 s and is retried. The error must still name the rejection.
#[tokio::test]
async fn failed_release_names_the_rejected_credentials() {
    let world = crate::processes::world(1).await;
    let function = world.function(BINARY, STREAM, TABLE).env("LEASEHOLD_HANDLER", "count");
    let function = function.envs([LONG_MARGIN]).spawn().await;
    let run = function.invoke(Invocation::default().within(secs(600)));
    assert!(function.printed("lease_acquired").await);
    let error = Error::new(400, "UnrecognizedClientException", "The security token is invalid");
    world.dynamo_proxy.rule(Rule::on("UpdateItem").answer(error));
    function.terminate();
    let message = run.await.unwrap_err().message;
    assert!(message.contains("UnrecognizedClientException"), "{message}");
}
