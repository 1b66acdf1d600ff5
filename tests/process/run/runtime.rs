//! `run --runtime`. The program only reveals its Runtime API's address, and the test plays the runtime client.

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::processes::{assert_unowned, now_ms, put, secs};

/// Adds a line to the file `starts`, and waits.
const PROGRAM: &str =
    r#"echo "$$ $AWS_LAMBDA_RUNTIME_API" >> starts; echo started; exec sleep 300"#;

struct Client {
    pid: String,
    address: String,
}

struct Invocation {
    head: String,
    event: Value,
}

impl Invocation {
    fn header(&self, name: &str) -> &str {
        let prefix = format!("Lambda-Runtime-{name}: ");
        self.head.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap()
    }
}

impl Client {
    /// The client of the process with this number, once it has started.
    async fn of(laptop: &Laptop, number: usize) -> Self {
        until("a process", async || laptop.read("starts").matches('\n').count() > number).await;
        let starts = laptop.read("starts");
        let (pid, address) = starts.lines().nth(number).unwrap().split_once(' ').unwrap();
        Self { pid: pid.into(), address: address.into() }
    }

    /// The head and the body of the answer. They are empty if the tool has ended meanwhile.
    async fn call(&self, method: &str, path: &str, body: &str) -> (String, String) {
        let mut connection = TcpStream::connect(&self.address).await.unwrap();
        let request = format!(
            "{method} /2018-06-01/runtime/{path} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let _ = connection.write_all(request.as_bytes()).await;
        let mut answer = String::new();
        let _ = within(path, connection.read_to_string(&mut answer)).await;
        let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        (head.into(), body.into())
    }

    async fn next(&self) -> Invocation {
        let (head, body) = self.call("GET", "invocation/next", "").await;
        Invocation { head, event: serde_json::from_str(&body).unwrap() }
    }

    /// Posts a `response` or an `error`.
    async fn post(&self, invocation: &Invocation, outcome: &str, body: Value) {
        let path = format!("invocation/{}/{outcome}", invocation.header("Aws-Request-Id"));
        self.call("POST", &path, &body.to_string()).await;
    }
}

#[tokio::test]
async fn one_warm_process_gets_retries_and_partial_failures() {
    let (laptop, all) = Laptop::with_records(&["a", "b", "c"]).await;
    let tool = laptop.start(&format!("{DRAIN} --runtime"), PROGRAM);
    let client = Client::of(&laptop, 0).await;
    let first = client.next().await;
    assert_eq!(sequences(&first.event), all);
    assert!(first.header("Deadline-Ms").parse::<i64>().unwrap() > now_ms());
    assert!(first.header("Invoked-Function-Arn").starts_with("arn:aws:lambda:us-east-1:"));
    assert_has(&client.call("POST", "invocation/other/response", "{}").await.0, " 400 ");
    assert_has(&client.call("GET", "unknown", "").await.0, " 404 ");
    client.post(&first, "error", json!({ "errorType": "KeyError", "errorMessage": "no id" })).await;

    let second = client.next().await;
    assert_eq!(sequences(&second.event), all);
    client
        .post(&second, "response", json!({ "batchItemFailures": [{ "itemIdentifier": all[1] }] }))
        .await;
    let third = client.next().await;
    assert_eq!(sequences(&third.event), all[1..]);
    client.post(&third, "response", Value::Null).await;

    let [out, error] = tool.ends(0).await;
    assert_eq!(out, "started\n");
    assert_has(&error, "KeyError: no id");
    assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
    assert!(!kill("0", &client.pid), "the process outlived the tool");
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn another_user_is_refused_and_named() {
    const NOBODY: u32 = 65_534;
    let (laptop, all) = Laptop::with_records(&["a"]).await;
    let tool = laptop.start(&format!("{DRAIN} --runtime"), PROGRAM);
    let own = Client::of(&laptop, 0).await;
    let (_, port) = own.address.split_once(':').unwrap();

    // Java reaches the port through an IPv6 socket.
    let has_ipv6 = std::fs::exists("/proc/net/tcp6").unwrap();
    for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("::ffff:127.0.0.1")) {
        let script = format!(
            r"exec 3<>/dev/tcp/{host}/{port} && echo connected &&
              printf 'GET /2018-06-01/runtime/invocation/next HTTP/1.0\r\n\r\n' >&3; cat <&3"
        );
        let mut other = child::async_command("/bin/bash");
        other.args(["-c", &script]).current_dir("/").uid(NOBODY).gid(NOBODY);
        let output = match within("the other user's request", other.output()).await {
            // Only root can become another user. The tool's own user is then all that can be tested.
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => break,
            output => output.unwrap(),
        };
        assert_eq!(String::from_utf8_lossy(&output.stdout), "connected\n", "{host}");
        tool.prints(&format!("refused a connection of user {NOBODY} to the Runtime API")).await;
    }

    let invocation = own.next().await;
    assert_eq!(sequences(&invocation.event), all);
    own.post(&invocation, "response", Value::Null).await;
    tool.ends(0).await;
    assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
}

#[tokio::test]
async fn an_error_a_crash_and_a_bad_reply_are_attempts() {
    let (mut laptop, all) =
        Laptop::with_records(&["error", "crash", "skip", "large", "good"]).await;
    laptop.set(NO_RETRIES);
    let tool =
        laptop.start(&format!("{DRAIN} --runtime --batch-size 1 --on-failure failed"), PROGRAM);
    let client = Client::of(&laptop, 0).await;
    client.post(&client.next().await, "error", json!({ "errorMessage": "no id" })).await;
    client.next().await;
    kill("KILL", &client.pid);
    let client = Client::of(&laptop, 1).await;
    client.next().await;
    client.call("GET", "invocation/next", "").await;
    let client = Client::of(&laptop, 2).await;
    client.post(&client.next().await, "response", json!("x".repeat(7 << 20))).await;
    client.post(&client.next().await, "response", Value::Null).await;

    assert_last_line(&tool.ends(0).await[1], "1 record handled, 4 given up");
    let documents = json_lines(&laptop.read("failed"));
    let causes = ["no id", "SIGKILL", "without replying", "6 MB"];
    for (document, cause) in documents.iter().zip(causes) {
        assert_has(document["leasehold"]["error"].as_str().unwrap(), cause);
        assert_eq!(document["responseContext"]["functionError"], "Unhandled");
    }
    assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
}

/// Every call is meant to time out here, because on a slow machine any call might.
#[tokio::test]
async fn a_timeout_is_an_attempt_and_replaces_the_process() {
    let (mut laptop, all) = Laptop::with_records(&["a", "b"]).await;
    laptop.set(NO_RETRIES.into_iter().chain([("LEASEHOLD_TARGET_TIMEOUT_MS", "500")]));
    let tool =
        laptop.start(&format!("{DRAIN} --runtime --batch-size 1 --on-failure failed"), PROGRAM);
    for number in 0..2 {
        Client::of(&laptop, number).await.call("GET", "invocation/next", "").await;
    }

    assert_last_line(&tool.ends(0).await[1], "0 records handled, 2 given up");
    for document in json_lines(&laptop.read("failed")) {
        assert_has(document["leasehold"]["error"].as_str().unwrap(), "killed after 500 ms");
        assert_eq!(document["responseContext"]["functionError"], "Unhandled");
    }
    assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
}

#[tokio::test]
async fn a_handler_that_cannot_start_fails_the_command_before_any_lease() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let line = format!("{DRAIN} --runtime");
    assert_last_line(&laptop.start(&line, "true").ends(1).await[1], "needs a runtime client");
    assert_last_line(
        &laptop.start(&line, "exit 3").ends(1).await[1],
        "(exit status: 3) without asking",
    );
    let tool = laptop.start(&line, PROGRAM);
    let document =
        json!({ "errorType": "Runtime.ImportModuleError", "errorMessage": "no module ap" });
    Client::of(&laptop, 0).await.call("POST", "init/error", &document.to_string()).await;
    assert_last_line(&tool.ends(1).await[1], "no module ap");
    assert!(laptop.world.dynamo.rows(TABLE).await.is_empty());
}

#[tokio::test]
async fn a_runtime_client_gets_lambdas_variables() {
    let mut laptop = Laptop::new(1).await;
    laptop.set([("AWS_LAMBDA_FUNCTION_NAME", "orders")]);
    let mut command = laptop.tool("run --runtime -- sh -c env index.handler");
    command.env("AWS_LAMBDA_MAX_CONCURRENCY", "8");
    let [out, _] = Running::start(command).ends(1).await;
    for variable in [
        "_HANDLER=index.handler\n",
        "LAMBDA_TASK_ROOT=/",
        "FUNCTION_NAME=orders\n",
        "DEFAULT_REGION=us-east-1\n",
    ] {
        assert_has(&out, variable);
    }
    assert!(!out.contains("MAX_CONCURRENCY"), "{out}");
}

#[tokio::test]
async fn an_exit_between_calls_and_a_failed_restart_are_no_attempts() {
    let (mut laptop, all) = Laptop::with_records(&["a", "b"]).await;
    laptop.set(NO_RETRIES);
    let tool = laptop.start(&format!("{DRAIN} --runtime --batch-size 1"), PROGRAM);
    let client = Client::of(&laptop, 0).await;
    client.post(&client.next().await, "response", Value::Null).await;
    kill("KILL", &client.pid);
    Client::of(&laptop, 1).await.call("POST", "init/error", "{}").await;
    let client = Client::of(&laptop, 2).await;
    let invocation = client.next().await;
    assert_eq!(sequences(&invocation.event), all[1..]);
    client.post(&invocation, "response", Value::Null).await;
    assert_last_line(&tool.ends(0).await[1], "2 records handled, 0 given up");
}

#[tokio::test]
async fn writes_are_committed() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.world.dynamo.create_table("balances", "account", None).await;
    laptop.set([("LEASEHOLD_TRANSACTION_TABLES", "balances")]);
    let tool = laptop.start(&format!("{DRAIN} --runtime"), PROGRAM);
    let client = Client::of(&laptop, 0).await;
    let invocation = client.next().await;
    assert_eq!(invocation.event["transactional"], true);
    assert_has(&tool.texts()[1], "writes are committed to balances");
    let put =
        json!({ "Put": { "TableName": "balances", "Item": { "account": { "S": "alice" } } } });
    client.post(&invocation, "response", json!({ "TransactItems": [put] })).await;
    tool.ends(0).await;
    let items = laptop.world.dynamo.items("balances").await;
    assert_eq!(items.len(), 1);
}

#[tokio::test]
async fn rust_handlers_writes_fail_the_batch_without_transactions() {
    let (mut laptop, all) = Laptop::with_records(&[r#"{"account":"alice","amount":250}"#]).await;
    laptop.world.dynamo.create_table("balances", "account", None).await;
    laptop.set(NO_RETRIES);
    let balances = PathBuf::from(TOOL).with_file_name("examples").join("balances");
    let start = |laptop: &Laptop| {
        let mut command = laptop.tool(&format!("{DRAIN} --runtime --"));
        command.arg(&balances);
        Running::start(command)
    };
    let tool = start(&laptop);
    tool.prints("LEASEHOLD_TRANSACTION_TABLES").await;
    assert_has(&tool.texts()[1], "returned TransactItems, but transactions are off");
    kill("TERM", tool.pid());
    tool.ends(1).await;
    assert_eq!(laptop.checkpoint().await, None);

    laptop.set([("LEASEHOLD_TRANSACTION_TABLES", "balances")]);
    start(&laptop).ends(0).await;
    assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
    let items = laptop.world.dynamo.items("balances").await;
    assert_eq!(items[0]["balance"].as_n().unwrap(), "250");
}

#[tokio::test]
async fn a_windows_state_reaches_its_final_call() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.set([("LEASEHOLD_TUMBLING_WINDOW_IN_SECONDS", "1")]);
    let tool = laptop.start(&format!("{FOLLOW} --runtime"), PROGRAM);
    let client = Client::of(&laptop, 0).await;
    client.post(&client.next().await, "response", json!({ "state": { "count": 1 } })).await;
    tokio::time::sleep(secs(2)).await;
    put(&laptop.world, b"in a later window").await;
    let last = client.next().await;
    assert_eq!(
        (&last.event["isFinalInvokeForWindow"], &last.event["state"]),
        (&json!(true), &json!({ "count": 1 }))
    );
    client.post(&last, "response", Value::Null).await;
    let next = client.next().await;
    assert_eq!(next.event["state"], json!({}));
    kill("TERM", tool.pid());
    client.post(&next, "response", json!({ "state": {} })).await;
    assert_last_line(&tool.ends(0).await[1], "2 records handled");
}

/// The stop outlasts the timeout, and a lease's 10 s.
#[tokio::test]
async fn a_stopped_or_debugged_process_costs_neither_the_lease_nor_an_attempt() {
    let debug = async |option: &str, is_stopped: bool| {
        let (mut laptop, all) = Laptop::with_records(&["a"]).await;
        laptop.set(NO_RETRIES.into_iter().chain([("LEASEHOLD_TARGET_TIMEOUT_MS", "9000")]));
        let tool = laptop.start(&format!("{DRAIN} --runtime {option}"), PROGRAM);
        let client = Client::of(&laptop, 0).await;
        let invocation = client.next().await;
        assert!(!is_stopped || kill("STOP", &client.pid));
        tokio::time::sleep(secs(11)).await;
        let is_held =
            async || processes::holders(&laptop.world.dynamo.rows(TABLE).await).len() == 1;
        until("a renewed lease", is_held).await;
        assert!(kill("CONT", &client.pid), "it was killed");
        client.post(&invocation, "response", Value::Null).await;
        assert_last_line(&tool.ends(0).await[1], "1 record handled, 0 given up");
        assert_eq!(laptop.checkpoint().await.as_ref(), all.last());
    };
    tokio::join!(debug("--debug", false), debug("", true));
}

#[tokio::test]
async fn sigterm_to_the_tool_and_its_runtime_is_no_attempt() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.set(NO_RETRIES);
    let tool = laptop.start(&format!("{FOLLOW} --runtime"), PROGRAM);
    let client = Client::of(&laptop, 0).await;
    client.next().await;
    kill("TERM", format!("{} {}", client.pid, tool.pid()));
    assert_last_line(&tool.ends(0).await[1], "0 given up: interrupted by SIGTERM");
    assert_eq!(laptop.checkpoint().await, None);
    assert_unowned(&laptop.world).await;
}
