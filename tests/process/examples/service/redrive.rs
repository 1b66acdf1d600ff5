//! A service's program that the tool starts with `--runtime`.

use std::path::Path;

use leasehold::{Batch, Environment};
use leasehold_testkit::function::Function;
use leasehold_testkit::wait::{until, within};

use crate::processes::{BINARY, STREAM, TABLE, put, world};

/// Redrives a file with the record `skipped` to `program`, while the stream has the record `live` and a free shard. The
/// program must not take that shard. Returns the tool, which has ended.
async fn redrive(program: &Path, arguments: &[&str]) -> Function {
    let world = world(1).await;
    put(&world, b"live").await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, include_str!("skipped.jsonl")).unwrap();
    let tool = world
        .function(env!("CARGO_BIN_EXE_leasehold"), STREAM, TABLE)
        .envs(super::settings_in("examples/service/local.env"))
        .env("HEALTH_ADDRESS", "127.0.0.1:0")
        .args(["redrive", "--from", file.path().to_str().unwrap(), "--apply", "--out-of-order"])
        .args(["--runtime", "--", program.to_str().unwrap()])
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
    let tool = redrive(&program, &[]).await;
    let output = tool.output();
    assert!(tool.wait().await.success(), "{output}");
    assert!(output.contains(": skipped\n") && !output.contains(": live\n"), "{output}");
    assert!(!output.contains("listening"), "a running instance may have the port: {output}");
}

/// The tool restarts this test binary, which then acts as a service that knows nothing of redrives.
#[tokio::test]
async fn services_run_is_refused_with_the_lines_to_add() {
    if std::env::var_os("_LEASEHOLD_HANDLE_BATCHES").is_some() {
        let env = Environment::load().await.unwrap();
        let broker = env.broker(|_: Batch| async {}).unwrap();
        eprintln!("{}", within("the refusal", broker.run(env.run())).await.unwrap_err());
        std::process::exit(1);
    }
    let test = std::thread::current().name().unwrap().to_owned();
    let program = std::env::current_exe().unwrap();
    let tool = redrive(&program, &[&test, "--exact", "--nocapture"]).await;
    let output = tool.output();
    assert!(!tool.wait().await.success(), "{output}");

    let advice = output.split('`').find(|code| code.contains("lambda::run(")).expect(&output);
    for text in [
        include_str!("../../../../examples/service/main.rs"),
        include_str!("../../../../docs/guides/service.md"),
    ] {
        assert!(Vec::from_iter(text.split_whitespace()).join(" ").contains(advice), "{advice}");
    }
}
