//! `--function F run`: a trial leaves production's rows and destination alone, and asks before its program writes.

use axum::routing::get;
use leasehold_testkit::terminal;
use serde_json::json;

use super::*;

const UNCONFIRMED: &str = "--function reader run --no-follow";
const TRIAL: &str = "--function reader run --no-follow --yes";

/// Nothing serves this queue, so a write to it would block the shard.
const QUEUE: &str = "arn:aws:sqs:us-east-1:123456789012:failures";

/// Serves the configuration of the function `reader`, and refuses the calls to SQS. A `null` removes a variable.
pub(super) async fn deploy(laptop: &mut Laptop, more: Value) {
    let mut variables = json!({
        "LEASEHOLD_STREAMS": STREAM, "LEASEHOLD_TABLE": TABLE, "LEASEHOLD_HANDLER": "lambda:orders",
        "LEASEHOLD_START_AT": "trim_horizon",
    });
    variables.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    variables.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    let arn = "arn:aws:lambda:us-east-1:123456789012:function:reader";
    let configuration =
        json!({ "FunctionArn": arn, "Environment": { "Variables": variables } }).to_string();
    let routes =
        axum::Router::new().route("/2015-03-31/functions/reader/configuration", get(configuration));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());
    laptop.set([("AWS_ENDPOINT_URL_LAMBDA", url.as_str()), ("AWS_ENDPOINT_URL_SQS", &url)]);
}

fn files(laptop: &Laptop) -> Vec<String> {
    let entries = std::fs::read_dir(&laptop.directory).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

/// §risks-need-consent
#[tokio::test]
async fn program_that_may_write_starts_only_with_consent() {
    for options in ["--in-memory", "--namespace trial"] {
        let (mut laptop, _) = Laptop::with_records(&["a"]).await;
        deploy(&mut laptop, json!({})).await;
        let command = || {
            let mut command = laptop.tool(&format!("{UNCONFIRMED} {options}"));
            command.args(["--", "sh", "-c", "cat >>bookings"]);
            command
        };
        let bookings = || laptop.read("bookings").lines().count();

        let scripted = leasehold_testkit::wait::output(command()).await;
        let declined = terminal::run(command(), terminal::decline).await;
        assert_eq!(bookings(), 0, "{options}");
        assert_eq!([scripted.status.code(), declined.code], [Some(5); 2], "{declined:#?}");
        assert_has(&declined.screen, "its writes are REAL");
        assert!(laptop.world.dynamo.rows(TABLE).await.is_empty());

        let accepted = terminal::run(command(), terminal::agree).await;
        assert_eq!((accepted.code, accepted.questions()), (Some(0), vec!["Continue?"]));
        assert_eq!(bookings(), 1, "{options}");
    }
}

#[tokio::test]
async fn given_up_records_go_to_a_file_that_redrive_reads() {
    for (trial, redrive) in [("--in-memory", ""), ("--namespace trial", "--namespace trial")] {
        let (mut laptop, all) = Laptop::with_records(&["a", "b", "c"]).await;
        deploy(
            &mut laptop,
            json!({ "LEASEHOLD_ON_FAILURE": QUEUE, "LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS": "0" }),
        )
        .await;
        let [_, error] =
            laptop.start(&format!("{TRIAL} {trial} --batch-size 2"), "exit 2").ends(0).await;
        let [file] = &files(&laptop)[..] else { panic!("{error}") };
        assert_last_line(
            &error,
            "0 records handled, 3 given up (see `leasehold --function reader ",
        );
        assert_last_line(&error, &format!("redrive --from {file} --apply -- sh -c 'exit 2'`"));
        assert!(!error.contains(QUEUE) && !error.contains("will not get the records"), "{error}");

        let deployed =
            laptop.tool(&format!("--function reader redrive {redrive} --from {file} --apply"));
        let [_, warning] = Running::start(deployed).ends(5).await;
        assert!(warning.contains("SENDS them to the deployed function orders"), "{warning}");

        let line = format!(
            "--function reader redrive {redrive} --from {file} --handler jsonl:redriven --apply"
        );
        Running::start(laptop.tool(&line)).ends(0).await;
        let redriven = json_lines(&laptop.read("redriven"));
        assert_eq!(Vec::from_iter(redriven.iter().map(|it| it["sequence"].as_str().unwrap())), all);
    }
}

#[tokio::test]
async fn the_user_can_choose_another_destination() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    deploy(
        &mut laptop,
        json!({ "LEASEHOLD_ON_FAILURE": QUEUE, "LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS": "0" }),
    )
    .await;
    let line = |target: &str| format!("{TRIAL} --in-memory --on-failure {target}");
    let [out, error] = laptop.start(&line("-"), "echo noise; exit 2").ends(0).await;
    assert_eq!(json_lines(&out)[0]["KinesisBatchInfo"]["batchSize"], 1);
    assert_has(&error, "noise");
    assert_last_line(
        &laptop.start(&line("discard"), "exit 2").ends(0).await[1],
        "1 given up: caught up",
    );
    laptop
        .start(&line(QUEUE), "exit 2")
        .prints("can be written to the on-failure destination")
        .await;
    assert_eq!(files(&laptop), [""; 0]);
}

#[tokio::test]
async fn the_program_gets_the_profile_the_region_and_the_endpoint() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    let profile =
        "[profile staging]\nregion=us-east-1\naws_access_key_id=STAGING\naws_secret_access_key=x\n";
    std::fs::write(laptop.path("config"), profile).unwrap();
    laptop.set([
        ("AWS_CONFIG_FILE", "config"),
        ("AWS_DEFAULT_REGION", "eu-north-1"),
        ("AWS_SESSION_TOKEN", "default"),
    ]);
    let url = laptop.world.kinesis.url();
    let line =
        format!("--profile staging --region us-east-1 --endpoint-url {url} {DRAIN} --in-memory");
    let [out, _] = laptop.start(&line, "cat >/dev/null; env").ends(0).await;
    let is_chosen = |line: &&str| {
        ["PROFILE", "REGION", "ENDPOINT_URL", "KEY", "TOKEN"].iter().any(|it| line.contains(it))
    };
    let mut seen: Vec<_> =
        out.lines().filter(|line| line.starts_with("AWS_")).filter(is_chosen).collect();
    seen.sort_unstable();
    let endpoint = format!("AWS_ENDPOINT_URL={url}");
    assert_eq!(
        seen,
        ["AWS_DEFAULT_REGION=us-east-1", &endpoint, "AWS_PROFILE=staging", "AWS_REGION=us-east-1"]
    );
}

#[tokio::test]
async fn program_gets_only_the_profile_that_the_tool_uses() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    std::fs::write(laptop.path("config"), "[profile staging]\n[profile production]\n").unwrap();
    laptop.set([
        ("AWS_CONFIG_FILE", "config"),
        ("AWS_PROFILE", "staging"),
        // boto3 prefers this one.
        ("AWS_DEFAULT_PROFILE", "production"),
    ]);
    let script = "cat >/dev/null; env | grep PROFILE= | grep ^AWS_";
    let [out, _] = laptop.start(&format!("{DRAIN} --in-memory"), script).ends(0).await;
    assert_eq!(out, "AWS_PROFILE=staging\n");
}

#[tokio::test]
async fn a_schedules_settings_are_not_inherited_and_the_others_are_listed() {
    let mut laptop = Laptop::new(2).await;
    leasehold_testkit::producer::Producer::new(laptop.world.kinesis.client(), STREAM).put(40).await;
    let settings = json!({
        "LEASEHOLD_IDLE_EXIT_MS": "1", "LEASEHOLD_MAX_SHARDS": "1", "LEASEHOLD_RELAY_MS": "120000",
        "LEASEHOLD_STOP_WHEN_CAUGHT_UP": "true", "LEASEHOLD_BATCH_SIZE": "7", "LEASEHOLD_FILTER": "",
    });
    deploy(&mut laptop, settings).await;
    let tool = laptop.start("--function reader run --in-memory --yes", "cat");
    let has = |count| tool.texts()[0].matches("sequenceNumber").count() == count;
    until("all shards", async || has(40)).await;
    tokio::time::sleep(processes::secs(2)).await;
    processes::put(&laptop.world, b"after a silence").await;
    until("a later record", async || has(41)).await;
    kill("INT", tool.pid());
    assert_has(
        &tool.ends(0).await[1],
        "settings from reader: BATCH_SIZE=7 START_AT=trim_horizon\n",
    );
}

/// A deployed Rust handler gets user records, so its function needs no such setting.
#[tokio::test]
async fn the_shell_decides_on_aggregates_if_the_function_does_not() {
    let (mut laptop, _) = Laptop::with_records(&[]).await;
    let aggregate = leasehold::Aggregate::default().user("a", "1").user("b", "2");
    processes::put(&laptop.world, &aggregate.seal()).await;
    let filter = json!({ "partitionKey": ["b"] }).to_string();
    deploy(&mut laptop, json!({ "LEASEHOLD_HANDLER": null, "LEASEHOLD_FILTER": filter })).await;
    let line = format!("{TRIAL} --in-memory");
    laptop.start(&line, "cat").prints("LEASEHOLD_DEAGGREGATE").await;

    laptop.set([("LEASEHOLD_DEAGGREGATE", "true")]);
    let [out, _] = laptop.start(&line, "cat").ends(0).await;
    let events = json_lines(&out);
    assert_eq!(sequences(&events[0]).len(), 1);
    assert_eq!(events[0]["Records"][0]["kinesis"]["partitionKey"], "b");
}

#[tokio::test]
async fn a_script_is_refused_the_functions_records() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    deploy(&mut laptop, json!({})).await;
    let [_, error] = laptop.start(UNCONFIRMED, "cat").ends(5).await;
    assert_has(&error, "warning: reader will not get the records");
    assert!(laptop.world.dynamo.rows(TABLE).await.is_empty());

    assert_has(&laptop.start(TRIAL, "cat").ends(0).await[0], "sequenceNumber");
}

#[tokio::test]
async fn only_readers_with_the_same_namespace_miss_the_records() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let in_namespace = format!("{DRAIN} --namespace dev");
    let [records, banner] = laptop.start(&in_namespace, "cat").ends(0).await;
    assert_has(&records, "sequenceNumber");
    assert_has(&banner, "its other readers with the same namespace will not get these records");

    assert_has(&laptop.start(DRAIN, "cat").ends(0).await[0], "sequenceNumber");
    assert!(!laptop.start(&in_namespace, "cat").ends(0).await[0].contains("sequenceNumber"));
}

#[tokio::test]
async fn in_memory_after_the_program_is_refused_before_any_lease() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    deploy(&mut laptop, json!({})).await;
    let start = |line: &str| {
        let mut command = laptop.tool(line);
        command.args(["--", "sh", "-c", "cat", "--in-memory"]);
        Running::start(command)
    };
    assert_has(&start(&format!("{TRIAL} --in-memory")).ends(0).await[0], "sequenceNumber");
    assert!(laptop.world.dynamo_proxy.counts().is_empty());

    assert_has(&start(UNCONFIRMED).ends(5).await[1], "--in-memory before --");
    assert!(laptop.world.dynamo.rows(TABLE).await.is_empty());
    // Without a deployed function, the program may well have such an option.
    assert_has(&start(DRAIN).ends(0).await[0], "sequenceNumber");
}

#[tokio::test]
async fn given_up_batch_does_not_join_a_torn_line() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let torn = r#"{"requestContext":{"#;
    std::fs::write(laptop.path("failed"), torn).unwrap();
    for _ in 0..2 {
        let line = format!("{DRAIN} --in-memory --retries 0 --on-failure failed");
        laptop.start(&line, "exit 2").ends(0).await;
    }
    let text = laptop.read("failed");
    let (first, others) = text.split_once('\n').unwrap();
    assert_eq!((first, json_lines(others).len()), (torn, 2));

    let [out, _] = laptop.start("redrive --from failed --skip 1 --apply", "cat").ends(0).await;
    assert_has(&out, "sequenceNumber");
}

fn add_one(table: &str, account: &str) -> Value {
    json!({ "Update": {
        "TableName": table, "Key": { "account": { "S": account } },
        "UpdateExpression": "ADD balance :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
    }})
}

fn replying(actions: &[Value]) -> String {
    format!("grep -q '\"transactional\":true' && echo '{}'", json!({ "TransactItems": actions }))
}

#[tokio::test]
async fn a_trial_with_transactions_validates_and_prints_the_writes() {
    let (mut laptop, _) = Laptop::with_records(&["a", "b"]).await;
    let settings = json!({
        "LEASEHOLD_TRANSACTION_TABLES": "balances", "LEASEHOLD_ON_FAILURE": QUEUE, "LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS": "0",
    });
    deploy(&mut laptop, settings).await;
    // The program's writes are only printed, so nothing is asked.
    let line = format!("{UNCONFIRMED} --in-memory");
    let item = json!({
        "account": { "S": "bob" }, "b": { "B": "AQ==" }, "l": { "L": [{ "NULL": true }, { "BOOL": false }] },
        "m": { "M": { "s": { "SS": ["x"] }, "n": { "NS": ["1"] }, "b": { "BS": ["Ag=="] } } },
    });
    let put = json!({ "Put": { "TableName": "balances", "Item": item, "ConditionExpression": "attribute_not_exists(b)" } });
    let actions = [add_one("balances", "alice"), put.clone()];
    let [out, error] = laptop.start(&line, &replying(&actions)).ends(0).await;
    let transaction = |records: u32| json!({ "shard": "shardId-000000000000", "records": records, "TransactItems": actions });
    // The first page of a backlog has one record, and the second may come too late for the same batch.
    let printed = json_lines(&out);
    assert!(printed == [transaction(2)] || printed == [transaction(1), transaction(1)], "{out}");
    assert_has(&error, "dry run: the writes to balances are printed");

    for (script, problem) in [
        (replying(&[add_one("other", "alice")]), "not in LEASEHOLD_TRANSACTION_TABLES"),
        (replying(&[add_one("balances", "bob"), put]), "name the same item"),
        ("cat >/dev/null; echo {}".to_owned(), "has no list TransactItems"),
    ] {
        let [out, error] = laptop.start(&line, &script).ends(0).await;
        assert_eq!(out, "");
        assert_has(&error, problem);
        assert_last_line(&error, "2 given up");
    }
    assert!(laptop.world.dynamo_proxy.counts().is_empty());
}

#[tokio::test]
async fn another_namespace_names_the_tables_before_it_commits() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    deploy(&mut laptop, json!({ "LEASEHOLD_TRANSACTION_TABLES": "balances,markers" })).await;
    let script = format!("echo called >&2; {}", replying(&[]));
    let line = format!("{UNCONFIRMED} --namespace trial");
    let [_, error] = laptop.start(&line, &script).ends(5).await;
    assert_has(&error, "warning: the program's writes are committed to balances, markers");
    assert!(!error.contains("called"), "{error}");

    assert_has(&laptop.start(&format!("{line} --yes"), &script).ends(0).await[1], "called");
}
