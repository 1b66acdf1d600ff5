//! `leasehold tail` and `leasehold run` as processes. The details of `tail` are tested in `src/cli/commands/tail`.
#![cfg(feature = "cli")]

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use leasehold_testkit::World;
use leasehold_testkit::child;
use leasehold_testkit::wait::{self, until, within};
use serde_json::Value;

use crate::processes::{self, LONG_MARGIN, STREAM, TABLE, WHOLE_BATCHES, assert_unowned, put};

const RUN: &str = "run --start-at trim_horizon --no-follow";

fn tool(world: &World, directory: &Path, line: &str) -> Command {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasehold"));
    command.envs(world.env(STREAM, TABLE)).envs([LONG_MARGIN]).current_dir(directory);
    command.args(line.split_whitespace());
    command.envs(line.starts_with(RUN).then_some(WHOLE_BATCHES));
    command
}

fn with_script(mut command: Command, script: &str) -> Command {
    command.args(["--", "sh", "-c", script]);
    command
}

/// Asserts that a command exits with `code`, and returns its standard output and error.
async fn ended(command: Command, code: i32) -> [String; 2] {
    let output = wait::output(command).await;
    let texts = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(output.status.code(), Some(code), "{texts:#?}");
    texts
}

/// The sequence numbers of each event in `output`.
fn batches(output: &str) -> Vec<Vec<String>> {
    let sequence =
        |record: &Value| record["kinesis"]["sequenceNumber"].as_str().unwrap().to_owned();
    let events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    events
        .filter_map(|event| Some(event["Records"].as_array()?.iter().map(sequence).collect()))
        .collect()
}

async fn checkpoint(world: &World) -> Option<String> {
    let rows = world.dynamo.rows(TABLE).await;
    processes::text(rows.get("orders:shardId-000000000000")?, "checkpoint").map(str::to_owned)
}

/// Starts the tool in its own process group, as a shell does, and waits until its program has
/// created the file `started`.
async fn started(mut command: Command, directory: &Path) -> tokio::process::Child {
    command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let child = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    until("the program's start", async || directory.join("started").exists()).await;
    child
}

fn press_ctrl_c(tool: &tokio::process::Child) {
    child::kill("INT", format!("-{}", tool.id().unwrap()));
}

#[tokio::test]
async fn tail_reads_across_a_split_without_the_table() {
    let (world, here) = (processes::world(1).await, Path::new("."));
    put(&world, b"before").await;
    world.kinesis.split(STREAM, "shardId-000000000000").await;
    put(&world, b"after").await;
    let mut command = tool(&world, here, "tail orders --since 10m --no-follow");
    command.env_remove("LEASEHOLD_TABLE").env_remove("LEASEHOLD_STREAMS");
    let [out, error] = ended(command, 0).await;
    let payloads: Vec<_> = out.lines().filter_map(|line| line.rsplit('\t').next()).collect();
    assert_eq!((payloads, error.as_str()), (vec!["before", "after"], ""));
    assert!(ended(tool(&world, here, "tail missing"), 3).await[1].contains("missing"));
    assert!(world.dynamo_proxy.counts().is_empty());
}

#[tokio::test]
async fn run_checkpoints_accepted_records_and_retries_the_rest() {
    let (world, directory) = (processes::world(1).await, tempfile::tempdir().unwrap());
    let all = [put(&world, b"a").await, put(&world, b"b").await, put(&world, b"c").await];
    let script = format!(
        r#"cat; [ -e failed ] || {{ touch failed; exit 1; }}
        [ -e partly ] || {{ touch partly; echo '{{"batchItemFailures":[{{"itemIdentifier":"{}"}}]}}'; }}"#,
        all[1]
    );
    let run = |options: &str, script: &str| {
        with_script(tool(&world, directory.path(), &format!("{RUN} {options}")), script)
    };
    let [out, error] = ended(run("", &script), 0).await;
    assert_eq!(batches(&out), [&all[..], &all[..], &all[1..]], "{error}");
    assert!(error.contains("exit status: 1") && error.contains("after 3 records"), "{error}");
    assert_eq!(checkpoint(&world).await.as_ref(), all.last());
    assert_unowned(&world).await;

    world.dynamo_proxy.reset_counts();
    let mut in_memory = run("--in-memory", "cat");
    in_memory.env("LEASEHOLD_BATCH_SIZE", "2");
    assert_eq!(batches(&ended(in_memory, 0).await[0]), [&all[..2], &all[2..]]);
    assert!(world.dynamo_proxy.counts().is_empty());
}

#[tokio::test]
async fn a_missing_program_or_a_closed_output_loses_nothing() {
    let (world, here) = (processes::world(1).await, Path::new("."));
    put(&world, b"a").await;
    let [_, error] = ended(tool(&world, here, &format!("{RUN} -- no-such-program")), 3).await;
    assert!(error.contains("\"no-such-program\" was not found"), "{error}");
    assert!(world.dynamo.rows(TABLE).await.is_empty());

    let mut command = tool(&world, here, &format!("{RUN} -- cat"));
    command.env("LEASEHOLD_ON_FAILURE", "discard").env("LEASEHOLD_MAXIMUM_RETRY_ATTEMPTS", "0");
    command.stdout(std::io::pipe().unwrap().1).stderr(Stdio::null());
    let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    assert_eq!(within("the tool's end", child.wait()).await.unwrap().code(), Some(1));
    assert_eq!(checkpoint(&world).await, None);
    assert_unowned(&world).await;
}

#[tokio::test]
async fn ctrl_c_finishes_the_batch_and_releases_the_lease() {
    let (world, directory) = (processes::world(1).await, tempfile::tempdir().unwrap());
    let sequence = put(&world, b"a").await;
    let command = tool(&world, directory.path(), "run --start-at trim_horizon");
    let mut child =
        started(with_script(command, "cat >/dev/null; touch started; sleep 1"), directory.path())
            .await;
    press_ctrl_c(&child);
    assert!(within("the tool's end", child.wait()).await.unwrap().success());
    assert_eq!(checkpoint(&world).await, Some(sequence));
    assert_unowned(&world).await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn cancelled_call_is_killed_with_its_children() {
    for (margin_ms, presses_again) in [("600", false), ("600000", true)] {
        let (world, directory) = (processes::world(1).await, tempfile::tempdir().unwrap());
        put(&world, b"a").await;
        let mut command = tool(&world, directory.path(), "run --start-at trim_horizon");
        command.env("LEASEHOLD_MARGIN_MS", margin_ms);
        let script = "sleep 300 & echo $! > pid; mv pid started; wait";
        let mut child = started(with_script(command, script), directory.path()).await;
        let pid = std::fs::read_to_string(directory.path().join("started")).unwrap();
        press_ctrl_c(&child);
        let is_gone = async || {
            let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.trim()));
            let is_gone = !stat.is_ok_and(|stat| !stat.contains(") Z"));
            // Two signals in quick succession may arrive as one.
            if !is_gone && presses_again {
                press_ctrl_c(&child);
            }
            is_gone
        };
        until("the end of the program's child", is_gone).await;
        within("the tool's end", child.wait()).await.unwrap();
        assert_eq!(checkpoint(&world).await, None);
        if presses_again {
            assert_unowned(&world).await;
        }
    }
}

#[tokio::test]
async fn a_call_that_outlasts_the_timeout_fails_and_is_retried() {
    let (world, directory) = (processes::world(1).await, tempfile::tempdir().unwrap());
    let sequence = put(&world, b"a").await;
    let mut command = tool(&world, directory.path(), RUN);
    command.env("LEASEHOLD_TARGET_TIMEOUT_MS", "1000");
    let script = "cat >/dev/null; [ -e again ] || { touch again; sleep 300; }";
    let [_, error] = ended(with_script(command, script), 0).await;
    assert!(error.contains("was killed after 1000 ms"), "{error}");
    assert_eq!(checkpoint(&world).await, Some(sequence));
}

#[tokio::test]
async fn no_command_reads_a_stream_without_its_role() {
    let world = processes::world(1).await;
    let denial = "<ErrorResponse><Error><Code>AccessDenied</Code></Error></ErrorResponse>";
    let sts =
        axum::Router::new().fallback(async move || (axum::http::StatusCode::FORBIDDEN, denial));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, sts).into_future());
    for line in ["tail --no-follow", "run --no-follow -- cat", "status"] {
        let mut command = tool(&world, Path::new("."), line);
        command.env("LEASEHOLD_STREAM_ROLE_ARN", "arn:aws:iam::111111111111:role/reader");
        command.env("AWS_ENDPOINT_URL_STS", &url);
        let [_, error] = ended(command, 4).await;
        assert!(error.contains("role/reader"), "{line}: {error}");
    }
    assert!(world.kinesis_proxy.counts().is_empty());
}
