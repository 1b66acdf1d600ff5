//! A service's program that the tool starts, with or without `--runtime`.

use std::path::Path;

use leasehold::{Batch, Environment};
use leasehold_testkit::function::Function;
use leasehold_testkit::wait::{until, within};

use crate::processes::{BINARY, STREAM, TABLE, put, world};

/// Tells a copy of this test binary that it is the tool's program. The tool's own variable would not do: if the tool
/// failed to set it, each copy would run the test, and start a further tool.
const IS_PROGRAM: &str = "IS_PROGRAM_OF_TEST";

/// Redrives a file with the record `skipped` to `program`, while the stream has the record `live` and a free shard. The
/// program must not take that shard. Returns the tool, which has ended.
async fn redrive(options: &[&str], program: &Path, arguments: &[&str]) -> Function {
    let world = world(1).await;
    put(&world, b"live").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, include_str!("skipped.jsonl")).unwrap();
    let tool = world
        .function(env!("CARGO_BIN_EXE_leasehold"), STREAM, TABLE)
        .envs(super::settings_in("examples/service/local.env"))
        .env("HEALTH_ADDRESS", "127.0.0.1:0")
        .env(IS_PROGRAM, "1")
        .args(["redrive", "--from", file.path().to_str().unwrap(), "--apply", "--out-of-order"])
        .args(options.iter().copied())
        .args(["--", program.to_str().unwrap()])
        .args(arguments.iter().copied());
    let tool = tool.spawn().await;

    let took_shard = async || world.dynamo.row(TABLE, &super::local_shard_row()).await.is_some();
    until("the redrive's end", async || !tool.is_alive() || took_shard().await).await;
    // If the tool still runs, it must end its program.
    tool.terminate();
    within("the tool's end", tool.wait()).await;
    assert!(!took_shard().await, "the program took a live shard");
    tool
}

#[tokio::test]
async fn example_passes_the_tools_batches_to_its_handler() {
    let program = Path::new(BINARY).with_file_name("examples/service");
    let tool = redrive(&["--runtime"], &program, &[]).await;
    let output = tool.output();
    assert!(tool.wait().await.success(), "{output}");
    assert!(output.contains(": skipped\n") && !output.contains(": live\n"), "{output}");
    assert!(!output.contains("listening"), "a running instance may have the port: {output}");
}

#[tokio::test]
async fn example_without_runtime_takes_no_shard_and_the_tool_names_the_option() {
    let program = Path::new(BINARY).with_file_name("examples/service");
    assert_asks_for_runtime(redrive(&[], &program, &[]).await).await;
}

/// The tool restarts this test binary, which then acts as a program that builds its own broker.
#[tokio::test]
async fn serve_without_runtime_fails_without_a_panic() {
    if std::env::var_os(IS_PROGRAM).is_some() {
        let broker = |env: Environment| async move { env.broker(|_: Batch| async {}) };
        eprintln!("{}", within("the error", leasehold::lambda::serve(broker)).await.unwrap_err());
        std::process::exit(1);
    }
    let test = std::thread::current().name().unwrap().to_owned();
    let program = std::env::current_exe().unwrap();
    assert_asks_for_runtime(redrive(&[], &program, &[&test, "--exact", "--nocapture"]).await).await;
}

async fn assert_asks_for_runtime(tool: Function) {
    let output = tool.output();
    assert_eq!(tool.wait().await.code(), Some(2), "{output}");
    assert!(output.contains("add --runtime before --") && !output.contains("panic"), "{output}");
}

/// The tool restarts this test binary, which then acts as a service that knows nothing of redrives.
#[tokio::test]
async fn services_run_is_refused_with_the_lines_to_add() {
    if std::env::var_os(IS_PROGRAM).is_some() {
        let env = Environment::load().await.unwrap();
        let broker = env.broker(|_: Batch| async {}).unwrap();
        eprintln!("{}", within("the refusal", broker.run(env.run())).await.unwrap_err());
        std::process::exit(1);
    }
    let test = std::thread::current().name().unwrap().to_owned();
    let program = std::env::current_exe().unwrap();
    for options in [&["--runtime"][..], &[]] {
        let tool = redrive(options, &program, &[&test, "--exact", "--nocapture"]).await;
        let output = tool.output();
        assert!(!tool.wait().await.success(), "{output}");
        assert!(output.contains("needs the option --runtime"), "{output}");

        let advice = output.split('`').find(|code| code.contains("lambda::run(")).expect(&output);
        for text in [
            include_str!("../../../../examples/service/main.rs"),
            include_str!("../../../../docs/guides/service.md"),
        ] {
            let text = Vec::from_iter(text.split_whitespace()).join(" ");
            assert!(text.contains(advice), "{advice}");
        }
    }
}
