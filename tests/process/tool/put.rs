//! `put` and `streams`. How input is divided is tested in `src/cli/commands/put`.

use std::process::Stdio;

use leasehold_testkit::proxy::{Error, FaultProxy, Rule};
use leasehold_testkit::wait::until;
use serde_json::json;
use tokio::io::AsyncWriteExt;

use super::*;

/// The partition key and payload of every record in the stream.
async fn stored(tool: &Tool) -> Vec<(String, String)> {
    let lines = tool.ok("tail --since trim_horizon --no-follow --json --read-share 1").await;
    let record = |line| {
        let record: Value = serde_json::from_str(line).unwrap();
        ["partition_key", "text"].map(|name| record[name].as_str().unwrap().to_owned()).into()
    };
    lines.lines().map(record).collect()
}

async fn payloads(tool: &Tool) -> Vec<String> {
    stored(tool).await.into_iter().map(|(_, payload)| payload).collect()
}

fn file(contents: &str) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, contents).unwrap();
    file
}

fn piped(tool: &Tool, line: &str) -> tokio::process::Child {
    let mut command = tool.command(line);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    tokio::process::Command::from(command).kill_on_drop(true).spawn().unwrap()
}

#[tokio::test]
async fn file_is_put_in_batches_with_keys_from_a_field() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let records: Vec<_> = (0..1_100)
        .map(|n| ((n % 700).to_string(), json!({"id": n % 700, "n": n}).to_string()))
        .collect();
    let input = file(&records.iter().map(|(_, data)| format!("{data}\r\n")).collect::<String>());
    let line = format!("put orders {} --key-field id", input.path().display());

    assert!(tool.ok(&format!("{line} --dry-run")).await.contains("would put 1100 records"));
    assert_eq!(world.kinesis_proxy.count("PutRecords"), 0);
    assert_eq!(tool.ok(&line).await, "Put 1100 records into orders.\n");
    // A request leaves before it is full if the input stalls, as it may on a slow machine.
    assert!((3..110).contains(&world.kinesis_proxy.count("PutRecords")));
    assert_eq!(stored(&tool).await, records);
}

#[tokio::test]
async fn advice_to_put_a_file_keeps_the_typed_key() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let input = file("contents");
    for typed in ["put --key a", "put orders --key a", "put --stream orders --key a"] {
        let [_, note] = tool.run(&format!("{typed} --data @{}", input.path().display()), 0).await;
        let operands = note.split('`').nth(1).unwrap().replace('\'', "");
        tool.ok(&format!("{typed} {operands}")).await;
        assert_eq!(stored(&tool).await.pop().unwrap(), ("a".to_owned(), "contents".to_owned()));
    }
}

#[tokio::test]
async fn data_that_names_a_file_is_put_as_text_with_a_note() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let input = file("contents");
    let path = input.path().display();
    let texts = [format!("file://{path}"), format!("@{path}"), "@nobody".to_owned()];
    for (text, has_note) in texts.iter().zip([true, true, false]) {
        let [_, note] = tool.run(&format!("put orders --data {text}"), 0).await;
        // The path is quoted if it has a space.
        let note = note.replace('\'', "");
        assert_eq!(note.contains(&format!("end the command with `{path}`")), has_note, "{note}");
    }
    assert_eq!(payloads(&tool).await, texts);
}

#[tokio::test]
async fn invalid_file_puts_nothing() {
    let world = world(1).await;
    let (tool, input) = (Tool::of(&world), file("{\"id\":1}\n\n{}\n"));
    let path = input.path().display();
    for (line, code, part) in [
        (format!("put orders {path} --key-field id"), 2, "line 3 of"),
        (format!("put orders {path} /no/such/file"), 3, "/no/such/file"),
        (format!("put {path}"), 2, "put STREAM FILE"),
        (format!("put typo {path}"), 3, "stream typo was not found"),
    ] {
        tool.fails(&line, code, part).await;
    }
    assert_eq!(world.kinesis_proxy.count("PutRecords"), 0);
}

#[tokio::test]
async fn pipe_is_put_as_it_arrives_and_an_error_counts_what_was_put() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let mut process = piped(&tool, "put --key-field id");
    let mut input = process.stdin.take().unwrap();
    input.write_all(b"{\"id\":\"a\"}\n").await.unwrap();
    until("the first request", async || world.kinesis_proxy.count("PutRecords") == 1).await;
    input.write_all(b"{\"id\":\"b\"}\nnot json\n{\"id\":\"c\"}\n").await.unwrap();

    let output = within("its end", process.wait_with_output()).await.unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{error}");
    assert!(error.contains("line 3 of standard input") && error.contains("2 records"), "{error}");
    assert_eq!(stored(&tool).await.len(), 2);
}

#[tokio::test]
async fn interrupted_put_reports_its_count() {
    let world = world(1).await;
    let mut process = piped(&Tool::of(&world), "put orders -");
    let mut input = process.stdin.take().unwrap();
    input.write_all(b"one\n").await.unwrap();
    until("the first request", async || world.kinesis_proxy.count("PutRecords") == 1).await;
    assert!(child::kill("INT", process.id().unwrap()));

    let output = within("its end", process.wait_with_output()).await.unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(error, "leasehold: interrupted\n  note: stopped after putting 1 record\n");
    assert_eq!(output.status.code(), Some(1));
}

#[tokio::test]
async fn put_sends_a_key_once_per_request_and_outlasts_throttling() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    world.kinesis_proxy.rule(Rule::on("PutRecords").answer(Error::throttled_kinesis()).once());
    tool.ok("put --stream orders --key k --data a --data b --data c").await;
    assert_eq!(world.kinesis_proxy.count("PutRecords"), 4);
    assert_eq!(payloads(&tool).await, ["a", "b", "c"]);
}

#[tokio::test]
async fn throttled_record_is_not_overtaken_by_its_key() {
    let world = world(1).await;
    // One proxy takes the first record out of a request, and the other reports it as throttled.
    let with_several = || Rule::on("PutRecords").matching(|it| it["Records"][1].is_object()).once();
    world.kinesis_proxy.rule(with_several().change_request(|request| {
        request["Records"].as_array_mut().unwrap().remove(0);
    }));
    let front = FaultProxy::start(&world.kinesis_proxy.url()).await;
    let throttled = front.rule(with_several().change_reply(|reply| {
        let entry = json!({ "ErrorCode": "ProvisionedThroughputExceededException" });
        reply["Records"].as_array_mut().unwrap().insert(0, entry);
        reply["FailedRecordCount"] = json!(1);
    }));
    let tool = Tool::of(&world).with("AWS_ENDPOINT_URL_KINESIS", front.url());

    let record = |id, n| json!({ "id": id, "n": n }).to_string();
    let lines = [1, 2, 3].map(|n| format!("{}\n{}\n", record("a", n), record("b", n)));
    let input = file(&lines.concat());
    tool.ok(&format!("put orders {} --key-field id", input.path().display())).await;
    assert_eq!(throttled.hits(), 1);

    let mut stored = stored(&tool).await;
    // The sort is stable, so each key's records keep their order.
    stored.sort_by_key(|(key, _)| key.clone());
    let expected = ["a", "b"].map(|id| [1, 2, 3].map(|n| (id.to_owned(), record(id, n))));
    assert_eq!(stored, expected.concat());
}

#[tokio::test]
async fn streams_are_listed_across_pages() {
    let world = world(2).await;
    world.kinesis.create_stream("clicks", 1).await;
    let one_per_page = |request: &mut Value| request["Limit"] = json!(1);
    world.kinesis_proxy.rule(Rule::on("ListStreams").change_request(one_per_page));
    let tool = Tool::of(&world);
    let table = tool.ok("streams").await;
    let rows: Vec<Vec<_>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["STREAM", "STATUS", "SHARDS", "MODE", "RETENTION"]);
    assert_eq!(rows[1], ["clicks", "active", "1", "provisioned", "24h"]);
    assert_eq!((rows.len(), rows[2][0]), (3, STREAM));

    let one: Value =
        serde_json::from_str(&tool.ok("streams --stream orders --json").await).unwrap();
    assert_eq!((&one["open_shards"], &one["retention_hours"]), (&json!(2), &json!(24)));
}

#[tokio::test]
async fn a_wrapper_is_put_as_it_is_with_one_warning() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let event = json!({ "Records": [{ "kinesis": { "partitionKey": "a", "data": "e30=" } }] });
    let entry = json!({ "Data": "{}", "PartitionKey": "a" });
    for (contents, format, expected) in [
        (event.to_string(), "", Some("Lambda's Kinesis event")),
        (format!("{event:#}"), "--format json", Some("Lambda's Kinesis event")),
        (format!("{entry}\n{entry}"), "", Some("input for PutRecords")),
        (format!("{:#}", json!([entry, entry])), "--format json", Some("input for PutRecords")),
        (event.to_string(), "--format lines", None),
    ] {
        let input = file(&contents);
        let [_, warnings] =
            tool.run(&format!("put orders {} {format}", input.path().display()), 0).await;
        assert_eq!(warnings.lines().count(), usize::from(expected.is_some()), "{warnings}");
        assert!(warnings.contains(expected.unwrap_or_default()), "{warnings}");
    }
    assert_eq!(stored(&tool).await[0].1, event.to_string());
}

#[tokio::test]
async fn json_that_is_not_one_record_a_line_is_put_only_with_a_format() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    let both = [r#"{"a":1}"#, r#"{"a":2}"#];
    let mut expected = Vec::new();
    for (contents, format, records) in [
        ("[{\"a\":1},{\"a\":2}]\r\n", "json", &both[..]),
        (r#"{"a":1}{"a":2}"#, "json", &both),
        ("{\"a\":1}\n{\"a\":\n2}", "json", &both),
        ("[42]", "lines", &["[42]"]),
        ("{\n[INFO] started", "lines", &["{", "[INFO] started"]),
    ] {
        let input = file(contents);
        let line = format!("put orders {}", input.path().display());
        tool.fails(&line, 2, &format!("--format {format}")).await;
        tool.ok(&format!("{line} --format {format}")).await;
        expected.extend_from_slice(records);
    }

    // A pipe's lines are put as they arrive, but its first array must wait for the input's end.
    let mut process = piped(&tool, "put orders");
    process.stdin.take().unwrap().write_all(b"[1,2]\n").await.unwrap();
    let output = within("its end", process.wait_with_output()).await.unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert_eq!(payloads(&tool).await, expected);
}

/// The output of the `jq` command that `put` advises for this input. The tests do not require jq: without it, only the
/// warning is checked, and the result is `None`.
async fn extracted(tool: &Tool, wrapped: &str) -> Option<std::process::Output> {
    let input = file(wrapped);
    let path = input.path().display();
    let [_, warning] = tool.run(&format!("put orders {path} --format json --dry-run"), 0).await;
    let command = warning.split('`').find(|part| part.starts_with("jq ")).expect(wrapped);
    let mut pasted = child::command("sh");
    pasted.args(["-c", &format!("{command} <\"$0\"")]).arg(input.path());
    Some(wait::output(pasted).await).filter(|output| output.status.code() != Some(127))
}

#[tokio::test]
async fn the_command_in_a_wrappers_warning_extracts_the_payloads() {
    let world = world(1).await;
    let tool = Tool::of(&world);
    crate::processes::put(&world, "\"é \\n\"".as_bytes()).await;
    let tailed = tool.ok("tail --since trim_horizon --no-follow --json").await;
    let inspected = tool.ok("inspect 0 --records 1 --json").await;
    let record = json!({ "kinesis": { "data": "IsOpIFxuIg==" } });
    for wrapped in [
        format!("[{}]", tailed.trim()),
        tailed,
        inspected,
        json!({ "Records": [record] }).to_string(),
        json!([record]).to_string(),
        record.to_string(),
    ] {
        let Some(output) = extracted(&tool, &wrapped).await else { continue };
        assert_eq!(String::from_utf8_lossy(&output.stdout), "\"é \\n\"\n", "{wrapped}: {output:?}");
    }
}

#[tokio::test]
async fn the_command_in_a_wrappers_warning_fails_rather_than_change_a_payload() {
    const GZIP_OF_A: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x4b\x04\0\x43\xbe\xb7\xe8\x01\0\0\0";
    let payloads: [&[u8]; 6] =
        [b"\xff\xfea", GZIP_OF_A, b"two\nlines", b"a\r", b" ", b"\xef\xbb\xbfa"];
    let world = world(1).await;
    let tool = Tool::of(&world);
    for payload in payloads.into_iter().chain([&b"text"[..]]) {
        crate::processes::put(&world, payload).await;
    }
    let tailed = tool.ok("tail --since trim_horizon --no-follow --json").await;
    let tailed = Vec::from_iter(tailed.lines());
    let (text, others) = tailed.split_last().unwrap();
    assert_eq!(others.len(), payloads.len());

    // A record of text follows, since jq's exit status is otherwise that of its last input.
    let of_tail = others.iter().map(|line| format!("{line}\n{text}"));
    let inspected = tool.ok("inspect 0 --records 7 --json").await;
    let event = json!({ "Records": [{ "kinesis": { "data": "//5h" } }] }).to_string();
    for wrapped in of_tail.chain([inspected, event]) {
        let Some(output) = extracted(&tool, &wrapped).await else { continue };
        assert!(!output.status.success() && output.stdout.is_empty(), "{wrapped}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("--format whole"), "{output:?}");
    }
}
