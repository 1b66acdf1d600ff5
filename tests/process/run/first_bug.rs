//! What a user meets whose handler fails.

use super::terminal::on_terminal;
use super::*;

/// One record, and no lease table.
async fn without_table() -> Laptop {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.env.retain(|(name, _)| name != "LEASEHOLD_TABLE");
    laptop
}

fn python() -> String {
    format!("{ROOT}/.venv/bin/python")
}

async fn run_to_end(laptop: &Laptop, program: &[&str]) -> [String; 2] {
    let mut command = laptop.tool(&format!("{DRAIN} --retries 0 --runtime --"));
    command.args(program);
    Running::start(command).ends(0).await
}

#[tokio::test]
async fn retries_end_in_a_file_whose_redrive_needs_no_table() {
    let laptop = without_table().await;
    let script = "cat; echo >> calls; test -e fixed";
    let [_, error] = laptop.start(&format!("{DRAIN} --retries 2"), script).ends(0).await;
    assert_eq!(laptop.read("calls").len(), 3);
    assert!(!error.contains("--retries COUNT"), "{error}");
    let hint = error.rsplit('`').nth(1).unwrap().replacen("leasehold", r#""$0""#, 1);
    std::fs::write(laptop.path("fixed"), "").unwrap();
    let mut pasted = laptop.command("sh");
    pasted.args(["-c", &hint, TOOL]);
    let [event, _] = Running::start(pasted).ends(0).await;
    assert_eq!(sequences(&serde_json::from_str(&event).unwrap()).len(), 1);
}

#[tokio::test]
async fn without_a_table_no_advice_needs_one() {
    let laptop = without_table().await;
    let script = "cat >/dev/null; test -e fixed";
    let run = laptop.start(DRAIN, script);
    run.prints("the shard is blocked").await;
    std::fs::write(laptop.path("fixed"), "").unwrap();
    let [_, error] = run.ends(0).await;
    assert!(error.contains("--retries COUNT") && !error.contains("`leasehold "), "{error}");
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn with_a_table_a_terminal_points_to_status_in_one_line() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    let terminal = on_terminal(&laptop, DRAIN, &["sh", "-c", "cat >/dev/null; test -e fixed"]);
    terminal.prints("see `leasehold status`").await;
    std::fs::write(laptop.path("fixed"), "").unwrap();
    let [screen, _] = terminal.ends(0).await;
    assert!(!screen.contains("WARN"), "{screen}");
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn the_last_attempt_has_a_short_line_too() {
    let laptop = without_table().await;
    let program = ["sh", "-c", "exit 2"];
    let terminal = on_terminal(&laptop, &format!("{DRAIN} --retries 0"), &program);
    let [screen, _] = terminal.ends(0).await;
    let line = screen.lines().find(|line| line.contains("shard 0, attempt 1: "));
    assert!(line.is_some_and(|line| line.contains("; 1 record given up")), "{screen}");
}

#[tokio::test]
async fn a_transactional_trial_commits_nothing_unasked() {
    let mut laptop = without_table().await;
    laptop.env.push(("LEASEHOLD_TRANSACTION_TABLES".into(), "totals".into()));
    let line = format!("{DRAIN} --retries 0 --on-failure failed");
    let [_, error] = laptop.start(&line, "exit 2").ends(0).await;
    assert!(error.contains("redrive --from failed --records -- sh"), "{error}");
    laptop.start("redrive --from failed --records", "exit 2").ends(0).await;
    let [_, error] = laptop.start("redrive --from failed --apply", "exit 2").ends(2).await;
    assert!(error.contains("--table"), "{error}");
    let line = format!("redrive --table {TABLE} --from failed --apply");
    let [_, error] = laptop.start(&line, "exit 2").ends(5).await;
    assert!(error.contains("COMMITS their writes"), "{error}");
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn a_corrected_handler_takes_effect_without_a_restart() {
    let laptop = without_table().await;
    let write = |body| {
        std::fs::write(laptop.path("app.py"), format!("def handler(event, context):\n    {body}\n"))
    };
    write("event['records']").unwrap();
    let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.py");
    let terminal = on_terminal(
        &laptop,
        &format!("{DRAIN} --runtime"),
        &[&python(), &bootstrap, "app.handler"],
    );
    terminal.prints("shard 0, attempt 4: the same error").await;
    write("print(len(event['Records']), 'record')").unwrap();
    let [screen, _] = terminal.ends(0).await;
    println!("{screen}");
    for part in [
        "shard 0, attempt 1: KeyError: 'records'",
        "--retries COUNT",
        "1 record handled",
        "Traceback",
        "and save it",
        "This record of shard 0 failed",
    ] {
        assert_eq!(screen.matches(part).count(), 1, "{part} in {screen}");
    }
    assert!(!screen.contains("WARN"), "{screen}");
    assert!(screen.lines().any(|line| line.trim_end().ends_with("  a")), "the payload: {screen}");
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn a_terminal_shows_all_repeated_output_of_calls_that_succeed() {
    let (laptop, _) = Laptop::with_records(&["a", "b", "c"]).await;
    let program = ["sh", "-c", "cat >/dev/null; echo working"];
    let terminal = on_terminal(&laptop, &format!("{DRAIN} --batch-size 1"), &program);
    let [screen, _] = terminal.ends(0).await;
    assert_eq!(screen.matches("working").count(), 3, "{screen}");
}

#[tokio::test]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn a_runtime_client_without_the_flag_ends_the_run_and_gives_nothing_up() {
    let (mut laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.set(NO_RETRIES);
    let mut command = laptop.tool(&format!("{FOLLOW} --"));
    command.args([&python(), "-m", "awslambdaric", "app.handler"]);
    let [_, error] = Running::start(command).ends(2).await;
    assert_last_line(&error, "add --runtime");
    assert_eq!(laptop.checkpoint().await, None);
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn python_logs_has_a_trace_and_is_told_how_to_debug() {
    let laptop = without_table().await;
    let app = "import logging, os
logging.getLogger().setLevel(logging.INFO)

def handler(event, context):
    logging.info('in %s', os.environ['_X_AMZN_TRACE_ID'])
    breakpoint()
    return None
";
    std::fs::write(laptop.path("app.py"), app).unwrap();
    let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.py");
    let [out, error] = run_to_end(&laptop, &[&python(), &bootstrap, "app.handler"]).await;
    assert!(
        out.contains("[INFO]") && out.contains("in Root=1-") && out.contains(";Sampled=0"),
        "{out}"
    );
    assert!(error.contains("add --debug"), "{error}");
}

/// The handler does what pdb does since Python 3.14, so that an older Python tests this too.
#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn only_an_exit_from_pdb_is_told_how_to_debug() {
    let laptop = without_table().await;
    let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.py");
    for (printed, advice) in [
        ("Quitting pdb will kill the process. Quit anyway? [y/n] ", "add --debug"),
        ("another reason", "without replying: see its output"),
    ] {
        let app = format!("def handler(*_): print('.' * 20000); print('{printed}'); exit(1)");
        std::fs::write(laptop.path("app.py"), app).unwrap();
        let [_, error] = run_to_end(&laptop, &[&python(), &bootstrap, "app.handler"]).await;
        assert!(error.contains(advice), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn a_node_handler_may_report_through_its_callback() {
    let laptop = without_table().await;
    let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.mjs");
    for (later, counts) in [
        ("callback(new Error('late'))", "0 records handled, 1 given up"),
        ("callback(null, {})", "1 record handled, 0 given up"),
        ("undefined", "1 record handled, 0 given up"),
    ] {
        let source = format!(
            "export const plain = (event, context, callback) => setTimeout(() => {later}, 50);
             export const wrapped = (...all) => plain(...all);"
        );
        std::fs::write(laptop.path("index.mjs"), source).unwrap();
        for handler in ["index.plain", "index.wrapped"] {
            let program = [NODE, &bootstrap, handler];
            assert_last_line(&run_to_end(&laptop, &program).await[1], counts);
        }
    }
}
