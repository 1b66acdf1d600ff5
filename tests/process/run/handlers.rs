//! The example handlers, unchanged, under real runtime clients (docs/guides/local.md).

use std::path::Path;

use super::*;

fn python() -> String {
    format!("{ROOT}/.venv/bin/python")
}

/// Runs a handler in its example's directory over four records, of which the third is not UTF-8. Only that one is given
/// up.
async fn assert_handles_all_but_a_bad_record(example: &str, program: &[&str]) {
    let mut laptop = Laptop::new(1).await;
    for data in [&b"one"[..], b"two", b"\xFF", b"four"] {
        processes::put(&laptop.world, data).await;
    }
    laptop.set(NO_RETRIES);
    laptop.set([
        ("LEASEHOLD_BISECT_BATCH_ON_FUNCTION_ERROR", "true"),
        ("PYTHONDONTWRITEBYTECODE", "1"),
    ]);
    let mut command = laptop.tool(&format!("{DRAIN} --runtime --"));
    command.args(program).current_dir(format!("{ROOT}/examples/{example}"));
    let [out, error] = Running::start(command).ends(0).await;
    let mut handled: Vec<_> = out
        .lines()
        .filter_map(|line| Some(line.strip_prefix("handled ")?.split_once(": ")?.1))
        .collect();
    // Powertools continues after a record that fails, so later ones are repeated.
    handled.dedup();
    assert_eq!(handled, ["one", "two", "four"], "{error}");
    assert_last_line(&error, "3 records handled, 1 given up");
}

#[tokio::test]
async fn a_rust_bootstrap_binary_runs_unchanged() {
    let binary = Path::new(TOOL).with_file_name("examples").join("esm-bootstrap");
    assert!(binary.exists(), "run `cargo build --example esm-bootstrap` first");
    assert_handles_all_but_a_bad_record("esm-handler", &[binary.to_str().unwrap()]).await;
}

#[tokio::test]
#[cfg_attr(target_os = "linux", ignore = "needs Python: make test-all")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: awslambdaric")]
async fn powertools_runs_unchanged_under_awslambdaric() {
    assert_handles_all_but_a_bad_record(
        "python-powertools",
        &[&python(), "-m", "awslambdaric", "app.handler"],
    )
    .await;
}

#[tokio::test]
#[ignore = "needs Python and Node: make test-all"]
async fn the_bootstrap_scripts_run_python_and_node_handlers_unchanged() {
    assert_handles_all_but_a_bad_record(
        "python-powertools",
        &[&python(), "../bootstrap/bootstrap.py", "app.handler"],
    )
    .await;
    let node = [NODE, "../bootstrap/bootstrap.mjs", "index.handler"];
    assert_handles_all_but_a_bad_record("node-handler", &node).await;
}

#[tokio::test]
#[ignore = "needs Node: make test-all"]
async fn node_example_lets_an_outage_through() {
    let script = r#"
        import { handler } from "./index.mjs";
        console.log = () => { throw Object.assign(new Error("down"), { name: "LeaseholdUnavailable" }); };
        await handler({ Records: [{ kinesis: { sequenceNumber: "1", data: "" } }] })
            .catch((error) => process.stdout.write(error.name));"#;
    let mut node = leasehold_testkit::child::command(NODE);
    node.args(["--input-type=module", "--eval", script])
        .current_dir(format!("{ROOT}/examples/node-handler"));
    let output = leasehold_testkit::wait::output(node).await;
    assert_eq!(output.stdout, b"LeaseholdUnavailable", "{output:?}");
}

/// Notes the day of a fixed time, which is noon in UTC. Without `TZ`, it imitates a machine that is 14 hours ahead.
const DAILY_HANDLER: &str = r#"
import datetime, os, time

os.environ.setdefault("TZ", "LINT-14")
time.tzset()

def handler(event, context):
    with open("days", "a") as file:
        print(datetime.date.fromtimestamp(1796126400), file=file)
"#;

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn redriven_handler_counts_days_in_utc_unless_a_zone_is_exported() {
    let (laptop, _) = Laptop::with_records(&["a"]).await;
    laptop.start(&format!("{DRAIN} --retries 0 --on-failure failed"), "exit 2").ends(0).await;
    std::fs::write(laptop.path("app.py"), DAILY_HANDLER).unwrap();
    let bootstrap = format!("{ROOT}/examples/bootstrap/bootstrap.py");
    for exported in [None, Some(("TZ", "NZDT-13"))] {
        let mut command =
            laptop.tool("redrive --from failed --apply --out-of-order --yes --runtime --");
        command.args([&python(), &bootstrap, "app.handler"]).env_remove("TZ").envs(exported);
        Running::start(command).ends(0).await;
        laptop.delete_marks().await;
    }
    assert_eq!(laptop.read("days"), "2026-12-01\n2026-12-02\n");
}
