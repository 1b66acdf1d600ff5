//! The forms in which people type commands, and the commands that the tool suggests.

use aws_sdk_dynamodb::types::AttributeValue::{M, N, S};
use serde_json::json;

use super::*;
use crate::processes::now_ms;

/// Puts a record, and stores a row that says that the record blocks its shard.
pub(super) async fn block(world: &World, data: &[u8]) {
    let sequence = crate::processes::put(world, data).await;
    let blocked = [
        ("since", N(now_ms().to_string())),
        ("cause", S("records".into())),
        ("error", S("KeyError".into())),
        ("first", S(sequence.clone())),
        ("last", S(sequence)),
        ("records", N("1".into())),
    ];
    let blocked = M(blocked.map(|(name, value)| (name.to_owned(), value)).into());
    let row = [("blocked", blocked), ("lease_counter", N("1".into()))];
    let row = row.map(|(name, value)| (name.to_owned(), value)).into();
    world.dynamo.put_row(TABLE, &format!("{STREAM}:{SHARD}"), row).await;
}

impl Tool {
    /// Runs a line in a shell, and returns its standard output.
    async fn pasted(&self, directory: &std::path::Path, line: &str) -> String {
        let binary = std::path::Path::new(env!("CARGO_BIN_EXE_leasehold"));
        let mut command = child::command("/bin/sh");
        command.envs(self.0.clone()).env("PATH", binary.parent().unwrap());
        command.current_dir(directory).args(["-c", line]);
        let output = wait::output(command).await;
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }
}

fn suggested(output: &str) -> &str {
    output.split('`').nth(1).unwrap_or_else(|| panic!("no command in {output}"))
}

#[tokio::test]
async fn suggested_commands_work_when_pasted() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    block(&world, b"poison").await;
    let mut tool = Tool::of(&world);
    tool.0.retain(|(name, _)| !name.starts_with("LEASEHOLD_"));
    let paste = async |line: &str| tool.pasted(directory.path(), line).await;
    let leasehold = "leasehold --stream orders --table leases";

    let status = paste(&format!("{leasehold} status")).await;
    assert!(paste(suggested(&status)).await.contains("poison"));
    let skipped = paste(&format!("{leasehold} skip 0 --output \"it's \\$HOME; x\"")).await;
    paste(&format!("{} --handler jsonl:handled", suggested(&skipped))).await;
    let handled = std::fs::read_to_string(directory.path().join("handled")).unwrap();
    assert_eq!(handled.lines().count(), 1);

    let advice = format!("`{leasehold} status`");
    tool.fails("--stream orders --table leases skip 0", 5, &advice).await;
}

#[tokio::test]
async fn dry_run_changes_nothing_or_is_refused() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    block(&world, b"poison").await;
    let (tool, before) = (Tool::of(&world), world.dynamo.rows(TABLE).await);
    for line in ["skip --shard 0", "reset --to latest", "clean"] {
        tool.pasted(directory.path(), &format!("leasehold {line} --dry-run")).await;
    }
    for line in ["pause", "resume", "release 0", "clean --apply", "reset --to latest --apply"] {
        tool.fails(&format!("{line} --dry-run"), 2, "--dry-run").await;
    }
    assert_eq!(world.dynamo.rows(TABLE).await, before);
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn shard_is_an_operand_or_a_flag() {
    let world = world(1).await;
    block(&world, b"poison").await;
    let tool = Tool::of(&world);
    for command in ["inspect", "release"] {
        let by_operand = tool.ok(&format!("{command} 0")).await;
        assert_eq!(tool.ok(&format!("{command} --shard 0")).await, by_operand);
        tool.fails(command, 2, "SHARD").await;
        tool.fails(&format!("{command} 0 --shard 1"), 2, "cannot be used with").await;
    }
}

#[tokio::test]
async fn dash_is_standard_input_or_output() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    let (tool, line) = (Tool::of(&world), "leasehold positions -o - | leasehold reset --restore -");
    assert!(tool.pasted(directory.path(), line).await.contains("Dry run"));
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    tool.fails("skip 0 --output -", 2, "--output needs a file").await;
}

#[tokio::test]
async fn error_names_the_flag_or_the_variable_that_gave_the_value() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    for (line, part) in [
        ("status --table a/b", "--table \"a/b\""),
        ("status --stream a/b", "--stream \"a/b\""),
        ("status --namespace a:b", "--namespace \"a:b\""),
        ("check --handler typo", "--handler \"typo\""),
        ("status --endpoint-url 127.0.0.1:1", "--endpoint-url"),
        ("status --region eu_west", "--region"),
    ] {
        tool.fails(line, 2, part).await;
    }
    tool.with("LEASEHOLD_TABLE", "a/b").fails("status", 2, "LEASEHOLD_TABLE=").await;
}

#[tokio::test]
async fn invalid_setting_stops_only_the_commands_that_use_it() {
    let world = world(1).await;
    for name in ["LEASEHOLD_HANDLER", "LEASEHOLD_ON_FAILURE", "LEASEHOLD_TARGET_TIMEOUT_MS"] {
        let tool = Tool::of(&world).with("LEASEHOLD_HANDLER", "lambda:target").with(name, "typo");
        for line in ["status", "positions", "inspect 0", "reset --to latest", "streams"] {
            tool.ok(line).await;
        }
        tool.fails("check", 2, name).await;
    }
}

#[tokio::test]
async fn check_prints_json_also_when_it_fails() {
    let world = world(1).await;
    let denial = leasehold_testkit::proxy::Error::denied_dynamo("UpdateItem");
    world.dynamo_proxy.rule(leasehold_testkit::proxy::Rule::on("UpdateItem").answer(denial));
    let out = Tool::of(&world).fails("check --json", 4, "dynamodb:UpdateItem").await;
    let lines: Vec<Value> = out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let first = json!({
        "result": "ok", "action": "kinesis:DescribeStreamSummary", "resource": "stream orders", "detail": null,
    });
    assert_eq!((&lines[0], &lines.last().unwrap()["result"]), (&first, &json!("denied")));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: script")]
async fn question_reaches_the_terminal_and_an_interruption_leaves_no_file() {
    let (world, directory) = (world(1).await, tempfile::tempdir().unwrap());
    block(&world, b"poison").await;
    let (tool, before) = (Tool::of(&world), world.dynamo.rows(TABLE).await);
    let skip = format!("skip 0 --output {}/saved", directory.path().display());
    assert_eq!(tool.typing(&format!("{skip} >/dev/null 2>&1"), "[y/N]", "n\n").await, Some(5));
    assert_ne!(tool.typing(&skip, "[y/N]", "\x03").await, Some(0));
    assert_eq!(world.dynamo.rows(TABLE).await, before);
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}
