//! The timeout of a Rust handler that the tool starts with `--runtime` (§hanging-calls). The program is the test itself.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use leasehold::{Record, each};

use super::*;
use crate::processes::WHOLE_BATCHES;

/// One batch, whose first five records together take longer than the timeout of 5 s.
pub(super) const RECORDS: usize = 7;

/// Marks the test's process as the program. If a variable of the tool did that, and the tool failed to set it, each
/// process would run the test again and start another.
const IS_PROGRAM: &str = "TEST_IS_THE_PROGRAM";

/// Hangs at its first attempt at the sixth record. It blocks its runtime's only thread, as a synchronous client would.
async fn handle(record: Record) {
    let mut handled = File::options().create(true).append(true).open("handled").unwrap();
    let count = fs::read_to_string("handled").unwrap().lines().count();
    if count < 5 {
        // A step that was killed would find its file.
        File::create_new(format!("step-{count}")).unwrap();
        std::thread::sleep(Duration::from_millis(1_100));
    } else if File::create_new("hung").is_ok() {
        std::future::pending::<()>().await;
    }
    writeln!(handled, "{}", record.sequence).unwrap();
}

/// Never returns in the process that the tool starts.
pub(super) async fn serve_if_program() {
    if std::env::var_os(IS_PROGRAM).is_some() {
        let ended = leasehold::lambda::run(each(handle)).await;
        panic!("{ended:?}");
    }
}

/// Returns the command's standard error.
pub(super) async fn assert_only_the_hang_is_retried(tool: &Tool, line: &str) -> String {
    let directory = tempfile::tempdir().unwrap();
    let test = std::thread::current().name().unwrap().to_owned();
    let mut command = tool.command(&format!("{line} --runtime --"));
    command.arg(std::env::current_exe().unwrap()).args([&test, "--exact", "--nocapture"]);
    command.env(IS_PROGRAM, "1");
    command.current_dir(&directory).env("LEASEHOLD_TARGET_TIMEOUT_MS", "5000");
    // If a step does fail, the command must end.
    command.env("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "1").env("LEASEHOLD_ON_FAILURE", "discard");
    let output = wait::output(command).await;

    let log = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{log}");
    assert!(directory.path().join("hung").exists(), "{log}");
    let handled = fs::read_to_string(directory.path().join("handled")).unwrap();
    assert_eq!(handled.lines().count(), RECORDS, "{handled}");
    assert!(handled.lines().is_sorted_by(|earlier, later| earlier < later), "{handled}");
    log
}

const DRAIN: &str = "run --since trim_horizon --no-follow";

async fn tool_with_records(world: &World) -> Tool {
    put(world, RECORDS as u64).await;
    Tool::of(world).with(WHOLE_BATCHES.0, WHOLE_BATCHES.1)
}

#[tokio::test]
async fn run_kills_a_call_only_without_progress() {
    serve_if_program().await;
    let world = world(1).await;
    let log = assert_only_the_hang_is_retried(&tool_with_records(&world).await, DRAIN).await;
    assert!(log.contains("killed after 5000 ms"), "{log}");
}

#[tokio::test]
async fn redrive_kills_a_call_only_without_progress() {
    serve_if_program().await;
    let world = world(1).await;
    let tool = tool_with_records(&world).await;
    let directory = tempfile::tempdir().unwrap();
    let failed = directory.path().join("failed").display().to_string();
    tool.ok(&format!("{DRAIN} --retries 0 --on-failure {failed} -- /bin/sh -c false")).await;
    assert_only_the_hang_is_retried(
        &tool,
        &format!("redrive --from {failed} --apply --keep-going --out-of-order"),
    )
    .await;
}
