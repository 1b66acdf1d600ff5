//! What points to the record that fails, and the advice for a handler that was started in the wrong way.

use leasehold_testkit::producer::Producer;

use super::terminal::on_terminal;
use super::*;

const ORDERS: [&str; 3] = ["healthy", "bad", "healthy too"];

/// Fails on a batch with the record "bad".
const HANDLER: &str = r#"! grep -q '"YmFk"'"#;

async fn stop(run: Running) -> [String; 2] {
    assert!(kill("TERM", run.pid()));
    run.ends(1).await
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn a_terminal_shows_no_record_that_may_be_healthy() {
    for (bisects, part) in [("true", "  bad"), ("false", "--batch-size 1 shows which")] {
        let (mut laptop, _) = Laptop::with_records(&ORDERS).await;
        laptop.set([("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", bisects)]);
        let script = format!("{HANDLER} || test -e fixed");
        let terminal = on_terminal(&laptop, DRAIN, &["sh", "-c", &script]);
        terminal.prints(part).await;
        std::fs::write(laptop.path("fixed"), "").unwrap();
        let [screen, _] = terminal.ends(0).await;
        assert!(!screen.contains("healthy"), "{screen}");
    }
}

#[tokio::test]
async fn inspect_suggests_skipping_a_single_record() {
    let (laptop, _) = Laptop::with_records(&["bad"]).await;
    let run = laptop.start(FOLLOW, HANDLER);
    run.prints("the shard is blocked").await;
    stop(run).await;

    let [_, note] = Running::start(laptop.tool("inspect 0")).ends(0).await;
    assert_last_line(&note, "skip 0` to save this record");
}

#[tokio::test]
async fn inspect_and_skip_say_how_to_find_the_record_in_a_batch() {
    let (laptop, _) = Laptop::with_records(&ORDERS).await;
    processes::set_page_size(&laptop.world, 1_000);
    let run = laptop.start(FOLLOW, HANDLER);
    run.prints("the shard is blocked").await;
    stop(run).await;

    let [_, note] = Running::start(laptop.tool("inspect 0")).ends(0).await;
    assert_has(&note, "any of the 3 blocking records may be the cause");
    assert_has(&note, "BisectBatchOnFunctionError=true");
    let mut after_deployment = laptop.tool("inspect 0");
    after_deployment.env("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true");
    assert_last_line(&Running::start(after_deployment).ends(0).await[1], "wait until one is left");
    let [_, warnings] = Running::start(laptop.tool("skip 0 --records 1 --dry-run")).ends(0).await;
    assert_has(&warnings, "a later one may be the cause");
    let [advice, warnings] = Running::start(laptop.tool("skip 0")).ends(0).await;
    assert_has(&advice, "add --edit");
    assert_last_line(&advice, "pause --wait` now");
    assert_has(&advice, ".jsonl --apply --runtime -- cargo run`");
    assert!(!warnings.contains("may be the cause"), "{warnings}");
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn an_interrupted_run_gives_the_error_once_with_its_shards() {
    let laptop = Laptop::new(3).await;
    let put = Producer::new(laptop.world.kinesis.client(), STREAM).put(100).await;
    assert_eq!(put.shards.len(), 3);
    std::fs::write(laptop.path("app.py"), "def handler(event, context):\n    event['amount']\n")
        .unwrap();
    let mut command = laptop.tool(&format!("{FOLLOW} --runtime --"));
    command.arg(format!("{ROOT}/.venv/bin/python"));
    command.args([&format!("{ROOT}/examples/bootstrap/bootstrap.py"), "app.handler"]);
    let run = Running::start(command);
    let are_blocked = async || run.texts()[1].matches("the shard is blocked").count() == 3;
    until("three blocked shards", are_blocked).await;
    let [_, error] = stop(run).await;
    assert_eq!(error.lines().last(), Some("leasehold: shards 0, 1, 2 failed: KeyError: 'amount'"));
}

#[tokio::test]
#[ignore = "needs Python and Node: make test-all"]
async fn a_bootstrap_without_the_flag_says_what_is_missing() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    for (interpreter, script) in [(NODE, "mjs"), (&format!("{ROOT}/.venv/bin/python"), "py")] {
        let mut command = laptop.tool(&format!("{FOLLOW} --"));
        command.arg(interpreter);
        command.args([&format!("{ROOT}/examples/bootstrap/bootstrap.{script}"), "app.handler"]);
        let [_, error] = Running::start(command).ends(2).await;
        assert_has(&error, "AWS_LAMBDA_RUNTIME_API is not set");
        assert_last_line(&error, "add --runtime");
    }
}

#[tokio::test]
async fn a_node_handler_is_given_a_runtime_client_for_node() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    for (line, code) in [(format!("{DRAIN} --runtime"), 1), (DRAIN.to_owned(), 2)] {
        let mut command = laptop.tool(&line);
        command.args(["--", "sh", "-c", ":", "index.mjs"]);
        let [_, error] = Running::start(command).ends(code).await;
        assert!(error.contains("node bootstrap.mjs") && !error.contains("python"), "{error}");
    }
}

const VALIDATING_HANDLER: &str = r#"
import base64

print("loaded", flush=True)

class LeaseholdInvalid(Exception):
    pass

def handler(event, context):
    if any(base64.b64decode(record["kinesis"]["data"]) == b"bad" for record in event["Records"]):
        raise LeaseholdInvalid("not an order")
"#;

/// §invalid-records
#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn an_invalid_record_is_given_up_without_a_retry_limit_or_a_restart() {
    let (laptop, _) = Laptop::with_records(&ORDERS).await;
    std::fs::write(laptop.path("app.py"), VALIDATING_HANDLER).unwrap();
    let start = |line: &str| {
        let mut command = laptop.tool(&format!("{line} --runtime --"));
        command.arg(format!("{ROOT}/.venv/bin/python"));
        command.args([&format!("{ROOT}/examples/bootstrap/bootstrap.py"), "app.handler"]);
        Running::start(command)
    };
    let texts = start(&format!("{DRAIN} --on-failure failed")).ends(0).await;
    assert_last_line(&texts[1], "2 records handled, 1 given up");
    assert_eq!(texts.concat().matches("loaded").count(), 1, "{texts:?}");

    start("redrive --from failed --apply --out-of-order --keep-going --kept kept").ends(1).await;
    for file in ["failed", "kept"] {
        let documents = json_lines(&laptop.read(file));
        assert_eq!(documents.len(), 1, "{file}");
        assert_eq!(documents[0]["requestContext"]["condition"], "RecordInvalid", "{file}");
    }
}

#[tokio::test]
async fn a_dry_redrive_groups_the_errors_and_says_how_to_give_a_handler() {
    let (laptop, _) = Laptop::with_records(&ORDERS).await;
    let give_up = format!("{DRAIN} --batch-size 1 --retries 0 --on-failure failed");
    laptop.start(&give_up, &format!("{HANDLER} && exit 7; exit 9")).ends(0).await;
    let redrive =
        |options: &str| Running::start(laptop.tool(&format!("redrive --from failed {options}")));

    let [plan, notes] = redrive("--dry-run").ends(0).await;
    let errors = Vec::from_iter(plan.lines().filter(|line| line.starts_with("Error of ")));
    let [common, rare] = errors[..] else { panic!("{plan}") };
    assert!(common.contains("2 batches with 2 records") && common.contains('7'), "{plan}");
    assert!(rare.contains("1 batch with 1 record") && rare.contains('9'), "{plan}");

    let (_, error) = rare.split_once(": ").unwrap();
    assert_has(&redrive("--records").ends(0).await[0], &format!("\nError: {error}\n"));
    let report = json_lines(&redrive("--json").ends(0).await[0]);
    assert_has(report[0]["batches"][1]["error"].as_str().unwrap(), error);

    assert_has(&notes, "--apply needs --handler or -- PROGRAM");
    assert_last_line(&redrive("--apply").ends(2).await[1], "or -- PROGRAM");
}
