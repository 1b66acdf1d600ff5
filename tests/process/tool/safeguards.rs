//! No command silently skips records or silently fails to apply.

use std::process::Stdio;
use std::time::Duration;

use aws_sdk_dynamodb::types::AttributeValue::{N, S};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::processes::now_ms;

impl Tool {
    /// Runs the tool on a terminal, and types `keys` once it has printed `prompt`. Returns its exit code.
    pub(super) async fn typing(&self, line: &str, prompt: &str, keys: &str) -> Option<i32> {
        let line = format!("'{}' {}", env!("CARGO_BIN_EXE_leasehold"), for_shell(line));
        let mut command = child::async_command("script");
        command.envs(self.0.clone()).env("TERM", "xterm");
        command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let (mut input, mut output) =
            (process.stdin.take().unwrap(), process.stdout.take().unwrap());
        let mut screen = Vec::new();
        while !String::from_utf8_lossy(&screen).contains(prompt) {
            let read = within(prompt, output.read_buf(&mut screen)).await.unwrap();
            assert!(read > 0, "no {prompt:?} in {}", String::from_utf8_lossy(&screen));
        }
        input.write_all(keys.as_bytes()).await.unwrap();
        within("its end", process.wait()).await.unwrap().code()
    }
}

#[tokio::test]
async fn one_reset_recovers_a_recreated_stream_without_loss() {
    let world = world(2).await;
    let tool = Tool::of(&world);
    put(&world, 4).await;
    handled(&world).await;
    world.kinesis.delete_stream(STREAM).await;
    // The creation time has whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.kinesis.create_stream(STREAM, 1).await;
    let new = put(&world, 1).await;

    let advice = "reset --to trim_horizon --apply";
    tool.fails("status", 5, advice).await;
    tool.fails("reset --shard 0 --to trim_horizon --apply", 5, advice).await;
    let [plan, note] = tool.run(advice, 0).await;
    assert!(plan.contains("skips nothing"), "{plan}");
    assert!(note.contains("without --unpark (`leasehold redrive --apply`"), "{note}");
    assert!(!note.contains("warning"), "a terminal would be asked: {note}");
    let mut keys: Vec<_> = world.dynamo.rows(TABLE).await.into_keys().collect();
    // The function's row stays, and its next run overwrites it.
    keys.retain(|key| !key.starts_with("@function:"));
    assert_eq!(keys, [STREAM.to_owned(), format!("{STREAM}:{SHARD}")]);

    let output = tempfile::NamedTempFile::new().unwrap();
    let function = appending(&world, output.path()).env("LEASEHOLD_START_AT", "latest");
    let function = function.env("LEASEHOLD_STOP_WHEN_CAUGHT_UP", "true").spawn().await;
    function.invoke(Invocation::default()).await.unwrap();
    assert_eq!(sequences(&std::fs::read_to_string(output).unwrap()), new);
}

#[tokio::test]
async fn confirmed_skip_warns_and_can_be_undone() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    let (tool, all) = (Tool::of(&world), put(&world, 3).await);
    let saved = directory.path().join("saved.json");
    tool.ok(&format!("positions --output {}", saved.display())).await;
    assert!(tool.ok("reset --to latest --rewind-only --apply").await.contains("Nothing to rewind"));

    let [out, warning] =
        tool.run(&format!("reset --shard 0 --after {} --apply --yes", all[1]), 0).await;
    assert!(
        out.contains("Total: replays 0 shards, SKIPS 2 unhandled records in 1 shard."),
        "{out}"
    );
    assert!(warning.starts_with("warning: this reset SKIPS 2"), "{warning}");

    tool.ok(&format!("reset --restore {} --apply", saved.display())).await;
    assert_eq!(handled(&world).await, all);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: script")]
async fn terminal_confirms_a_skip_and_q_ends_a_watch() {
    let world = world(1).await;
    let (tool, all) = (Tool::of(&world), put(&world, 3).await);
    let skip = |index: usize| format!("reset --shard 0 --after {} --apply", all[index]);
    assert_eq!(tool.typing(&skip(2), "[y/N]", "\n").await, Some(5));
    assert!(world.dynamo.rows(TABLE).await.is_empty());
    assert_eq!(tool.typing(&skip(0), "[y/N]", "y\n").await, Some(0));
    assert_eq!(tool.typing(&(skip(1) + " --yes"), "Moved", "").await, Some(0));
    assert_eq!(handled(&world).await, all[2..]);
    assert_eq!(tool.typing("status --watch", "SHARD", "q").await, Some(0));
}

#[tokio::test]
async fn replay_beyond_the_maximum_record_age_warns() {
    const SETTING: &str = "LEASEHOLD_MAXIMUM_RECORD_AGE_IN_SECONDS";
    let world = world(1).await;
    let described = async || {
        let created = 1_700_000_000;
        let summary = json!({"StreamARN": "arn", "StreamCreationTimestamp": created, "RetentionPeriodHours": 24, "StreamName": STREAM, "StreamStatus": "ACTIVE", "EnhancedMonitoring": [], "OpenShardCount": 1});
        let shard = json!({"ShardId": SHARD, "HashKeyRange": {"StartingHashKey": "0", "EndingHashKey": u128::MAX.to_string()}, "SequenceNumberRange": {"StartingSequenceNumber": "1"}});
        json!({"StreamDescriptionSummary": summary, "Shards": [shard]}).to_string()
    };
    let kinesis = serve(axum::Router::new().fallback(described)).await;
    let position = [("checkpoint", S("7".into())), ("checkpoint_at", N(now_ms().to_string()))];
    let position = position.map(|(name, value)| (name.to_owned(), value)).into();
    world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), position).await;
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_KINESIS", kinesis);
    let tool = tool.with(SETTING, 3_600).with("LEASEHOLD_ON_FAILURE", "discard");
    let [_, warning] = tool.run("reset --to -90m", 0).await;
    assert!(warning.contains(SETTING) && warning.contains("DISCARDED"), "{warning}");
    let [_, note] = tool.run("reset --to -30m", 0).await;
    assert_eq!(note, "note: nothing was changed, because --apply was not given\n");
}

#[tokio::test]
async fn closed_output_still_reports_that_nothing_was_applied() {
    let world = world(1).await;
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Tool::of(&world).command("reset --to trim_horizon --apply");
    command.stdout(writer).stderr(Stdio::piped());
    let process = tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap();
    let output = within("its end", process.wait_with_output()).await.unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && error.contains("nothing was changed"), "{error}");
    assert!(world.dynamo.rows(TABLE).await.is_empty());
}

#[tokio::test]
async fn check_warns_of_a_wrong_timeout_and_refuses_an_impossible_filter() {
    let lambda = async |uri: axum::http::Uri| {
        if uri.path().ends_with("/configuration") { r#"{"Timeout": 13}"# } else { "" }
    };
    let (world, lambda) = (world(1).await, serve(axum::Router::new().fallback(lambda)).await);
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_LAMBDA", lambda);
    let with = |millis| tool.clone().with("LEASEHOLD_TARGET_TIMEOUT_MS", millis);
    let line = "check --handler lambda:target";
    let [_, warning] = with(13).run(line, 0).await;
    assert!(warning.contains("is only 13 ms") && warning.contains("set it to 13000"), "{warning}");
    assert_eq!(tool.run(line, 0).await[1], "");
    assert_eq!(with(13_000).run(line, 0).await[1], "");
    let [_, error] =
        tool.with("LEASEHOLD_FILTER", r#"{"eventName":["INSERT"]}"#).run("check", 2).await;
    assert!(error.contains(r#"write {"data": {"eventName""#), "{error}");
}
