//! `redrive --edit` with shell commands as editors. Receipts and kills are tested in `src/cli/operator`.

use std::os::unix::fs::PermissionsExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use leasehold_testkit::streams::{Options, Streams};
use serde_json::json;
use tokio::io::AsyncWriteExt;

use super::terminal::on_terminal;
use super::*;

/// The run that gave the records up has gone past them, and the order is of no concern here.
const EDIT: &str = "redrive --from failed --edit --apply --out-of-order";
const HANDLER: &str = "cat >> events";

/// An order of several lines.
const LONG: &str =
    "{\n  \"product\": \"a rather long name for a kind of tea\",\n  \"quantity\": \"two\"\n}\n";

impl Laptop {
    /// These records were given up into the file `failed`.
    async fn with_failed(payloads: &[&str]) -> Self {
        let (mut laptop, _) = Self::with_records(payloads).await;
        laptop.give_up().await;
        laptop
    }

    async fn give_up(&mut self) {
        let temporary = self.path("temporary files");
        std::fs::create_dir(&temporary).unwrap();
        self.set([("PATH", "/usr/bin:/bin"), ("TMPDIR", temporary.to_str().unwrap())]);
        self.start(&format!("{DRAIN} --retries 0 --on-failure failed"), "exit 2").ends(0).await;
    }

    /// An editor with arguments, which replaces the file by a new one.
    fn edit_with_sed(&mut self, script: &str) {
        let editor = format!(r#"sh -c 'sed "$0" "$1" > new && mv new "$1"' '{script}'"#);
        self.set([("EDITOR", editor.as_str())]);
    }

    /// Runs the last command that `text` suggests.
    fn paste(&self, text: &str) -> Running {
        let mut shell = self.command("sh");
        // As an argument, the tool's path may have spaces.
        let suggested = text.rsplit('`').nth(1).unwrap().replacen("leasehold", r#""$0""#, 1);
        shell.args(["-c", &suggested, TOOL]);
        Running::start(shell)
    }

    fn edited_files(&self) -> Vec<String> {
        let names = self.directory.path().read_dir().unwrap();
        let names = names.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("edited-orders")).collect()
    }

    fn drafts(&self) -> Vec<String> {
        let entries = self.path("temporary files").read_dir().unwrap();
        entries.map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap()).collect()
    }

    fn delivered_entries(&self) -> Vec<Value> {
        let events = json_lines(&self.read("events"));
        events.iter().flat_map(|event| event["Records"].as_array().unwrap().clone()).collect()
    }

    fn delivered(&self) -> Vec<String> {
        let payload = |entry: &Value| {
            let data = STANDARD.decode(entry["kinesis"]["data"].as_str().unwrap());
            String::from_utf8(data.unwrap()).unwrap()
        };
        self.delivered_entries().iter().map(payload).collect()
    }
}

#[tokio::test]
async fn a_correction_is_saved_privately_before_it_is_delivered() {
    let mut laptop = Laptop::with_failed(&["healthy\r\n", LONG]).await;
    let original = laptop.read("failed");
    // It saves as some editors on Windows do: with a byte order mark, CRLF, and no final line break.
    let editor = laptop.path("my editor");
    let script = r#"#!/bin/sh
text=$(sed 's/"two"/2/' "$1" | awk 'NR > 1 { printf "\r\n" } { printf "%s", $0 }')
printf '\357\273\277%s' "$text" > "$1"
echo the editor has saved
"#;
    // Written by another process: this one's open file could be inherited by a concurrent test's child, and be busy.
    let mut write = laptop.command("sh");
    write.args(["-c", r#"printf %s "$0" > "$1" && chmod +x "$1""#, script]).arg(&editor);
    Running::start(write).ends(0).await;
    laptop.set([("VISUAL", editor.to_str().unwrap()), ("EDITOR", "false")]);

    let handler = format!("test -s edited-orders-*.jsonl && {HANDLER}");
    let [report, _] = laptop.start(&format!("{EDIT} --json"), &handler).ends(0).await;
    assert_eq!(laptop.delivered(), ["healthy\r\n", &LONG.replace(r#""two""#, "2")]);
    let [edited] = &laptop.edited_files()[..] else { panic!("one new file") };
    assert_eq!(json_lines(&report)[0]["edited_file"], *edited);
    assert_eq!(laptop.path(edited).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!((laptop.read("failed"), laptop.drafts()), (original, vec![]));
}

#[tokio::test]
async fn without_apply_the_edits_are_only_saved_for_the_suggested_command() {
    let mut laptop = Laptop::with_failed(&["typo", "junk"]).await;
    laptop.edit_with_sed("s/typo/fixed/; /junk/d");
    let [plan, _] =
        laptop.start("redrive --from failed --edit --yes --out-of-order", HANDLER).ends(0).await;
    assert_has(&plan, "an edit has dropped them");
    assert!(laptop.delivered().is_empty());

    assert_last_line(&laptop.paste(&plan).ends(0).await[1], "1 record applied, 1 deleted");
    assert_eq!(laptop.delivered(), ["fixed"]);
}

#[tokio::test]
async fn a_correction_that_fails_is_continued_with_the_suggested_command() {
    for (flag, file) in [("", "--from edited-"), (" --keep-going", "--from kept-")] {
        let mut laptop = Laptop::with_failed(&["typo"]).await;
        laptop.edit_with_sed("s/typo/fixed/");
        let handler = format!("test -e deployed && {HANDLER}");
        let [_, error] = laptop.start(&format!("{EDIT}{flag}"), &handler).ends(1).await;
        assert_last_line(&error, file);

        std::fs::write(laptop.path("deployed"), "").unwrap();
        laptop.paste(&error).ends(0).await;
        assert_eq!(laptop.delivered(), ["fixed"]);
    }
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn a_terminal_returns_to_its_text_after_a_slip() {
    let mut laptop = Laptop::with_failed(&["typo"]).await;
    // The first visit loses the record's number, and the second restores it.
    laptop.edit_with_sed("s/^fixed/1: fixed/; s/1: typo/fixed/");
    for (answer, code, delivered) in [("\n", 2, &[][..]), ("y\n", 0, &["fixed"][..])] {
        // This question is no risk to accept, so `--yes` does not answer it.
        let mut terminal = on_terminal(&laptop, &format!("{EDIT} --yes"), &["sh", "-c", HANDLER]);
        terminal.prints("Edit again? [y/N]").await;
        terminal.child.stdin.as_mut().unwrap().write_all(answer.as_bytes()).await.unwrap();
        assert_has(&terminal.ends(code).await[0], "Waiting for the editor to close");
        assert_eq!(laptop.delivered(), delivered);
    }
}

#[tokio::test]
async fn an_edit_that_is_cancelled_or_invalid_changes_nothing() {
    let mut laptop = Laptop::with_failed(&["typo", "junk"]).await;
    assert_last_line(&laptop.start(EDIT, HANDLER).ends(2).await[1], "set VISUAL or EDITOR");
    for (editor, code, part) in [
        ("false", 1, r#"the editor "false" failed"#),
        ("./missing --wait", 1, "exit status: 127"),
        ("true", 5, "no record was edited"),
        (": >", 5, "the edited text is empty"),
        ("rm", 2, "cannot read the edited text"),
    ] {
        laptop.set([("VISUAL", ""), ("EDITOR", editor)]);
        assert_last_line(&laptop.start(EDIT, HANDLER).ends(code).await[1], part);
        assert!(laptop.drafts().is_empty(), "{editor}");
    }

    for (script, code, part) in [
        ("s/1: typo/fixed/", 2, "its record's number"),
        ("s/typo/fixed/; /junk/d", 5, "needs --yes"),
    ] {
        laptop.edit_with_sed(script);
        let [_, error] = laptop.start(EDIT, HANDLER).ends(code).await;
        let (failure, _) = error.split_once("\n  note: your text is kept").unwrap();
        assert_last_line(failure, part);
        let kept = error.rsplit('"').nth(1).unwrap();
        assert_has(&std::fs::read_to_string(kept).unwrap(), "fixed");
    }
    assert!(laptop.edited_files().is_empty() && laptop.delivered().is_empty());
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn a_terminal_is_asked_before_a_record_is_dropped() {
    let mut laptop = Laptop::with_failed(&["healthy", "junk"]).await;
    laptop.edit_with_sed("/junk/d");
    for (answer, code, delivered) in [("\n", 5, &[][..]), ("y\n", 0, &["healthy"][..])] {
        let mut terminal = on_terminal(&laptop, EDIT, &["sh", "-c", HANDLER]);
        terminal.prints("Drop 1 record? [y/N]").await;
        terminal.child.stdin.as_mut().unwrap().write_all(answer.as_bytes()).await.unwrap();
        assert_has(&terminal.ends(code).await[0], "  junk");
        assert_eq!(laptop.delivered(), delivered);
    }
}

#[tokio::test]
async fn edit_refuses_a_pipe_and_a_dry_run_of_a_bucket() {
    let laptop = Laptop::new(1).await;
    for (from, part) in [("- --apply", "a regular file"), ("arn:aws:s3:::failed", "needs --apply")]
    {
        let line = format!("redrive --from {from} --edit");
        assert_last_line(&laptop.start(&line, HANDLER).ends(2).await[1], part);
    }
}

#[tokio::test]
async fn only_the_image_of_a_tables_change_differs_after_its_edit() {
    let service = Streams::new(Options { pads_sequences: true, ..Options::default() });
    let server = service.serve().await;
    let table = service.enable("orders", 1);
    table.put(json!({ "id": { "S": "a" }, "cents": { "S": "two" } }));
    table.expire("a");
    let mut laptop = Laptop::new(1).await;
    laptop.env = laptop.world.env(&table.stream_arn(), TABLE);
    laptop.env.push(("AWS_ENDPOINT_URL_DYNAMODB_STREAMS".into(), server.url().to_string()));
    laptop.give_up().await;
    laptop.start("redrive --from failed --apply --out-of-order", HANDLER).ends(0).await;
    let unedited = Value::from(laptop.delivered_entries()).to_string();
    let expected: Value =
        serde_json::from_str(&unedited.replace(r#""S":"two""#, r#""N":"2""#)).unwrap();
    assert_has(&unedited, "two");

    // A message of the mapping has no payload, so its records are read from the stream.
    let mut bare = json_lines(&laptop.read("failed")).remove(0);
    bare.as_object_mut().unwrap().retain(|name, _| name != "payload" && name != "leasehold");
    std::fs::write(laptop.path("bare"), bare.to_string()).unwrap();

    laptop.edit_with_sed(r#"s/"S":"two"/"N":"2"/"#);
    for from in ["failed --yes", "bare --include-mapping --yes"] {
        std::fs::remove_file(laptop.path("events")).unwrap();
        laptop.delete_marks().await;
        laptop
            .start(&format!("redrive --from {from} --edit --apply --out-of-order"), HANDLER)
            .ends(0)
            .await;
        assert_eq!(Value::from(laptop.delivered_entries()), expected, "{from}");
    }

    // The rest of a redrive that stops has the same changes too.
    let handler = format!("test ! -e called && touch called && {HANDLER}");
    for from in ["failed", "bare --include-mapping --yes"] {
        std::fs::remove_file(laptop.path("events")).unwrap();
        laptop.delete_marks().await;
        let line = format!("redrive --from {from} --apply --out-of-order --batch-size 1");
        let [_, error] = laptop.start(&line, &handler).ends(1).await;
        std::fs::remove_file(laptop.path("called")).unwrap();
        laptop.paste(&error).ends(0).await;
        std::fs::remove_file(laptop.path("called")).unwrap();
        let unedited: Value = serde_json::from_str(&unedited).unwrap();
        assert_eq!(Value::from(laptop.delivered_entries()), unedited, "{from}");
    }
}

#[tokio::test]
async fn a_record_with_a_stray_byte_is_corrected_dropped_or_left() {
    let mut laptop = Laptop::new(1).await;
    for payload in [&b"caf\xe9"[..], b"junk\xff", b"\x08\x01", b"coffee\t1\t"] {
        processes::put(&laptop.world, payload).await;
    }
    laptop.give_up().await;
    laptop.edit_with_sed("s/caf.xe9/café/; /junk/d; s/[[:space:]]*$//");
    let [_, notes] = laptop.start(&format!("{EDIT} --yes"), HANDLER).ends(0).await;
    assert_has(&notes, "1 record corrected, 1 dropped");
    assert_eq!(laptop.delivered(), ["café", "\x08\x01", "coffee\t1\t"]);
}

#[tokio::test]
async fn a_signal_removes_a_draft_without_work() {
    let mut laptop = Laptop::with_failed(&["typo"]).await;
    laptop.set([("EDITOR", "echo opened; while kill -0 $PPID; do sleep 0.05; done; :")]);
    for (signal, code) in [("INT", 130), ("TERM", 143)] {
        let tool = laptop.start(EDIT, HANDLER);
        tool.prints("opened").await;
        assert_eq!(laptop.drafts().len(), 1);
        assert!(kill(signal, tool.pid()));
        tool.ends(code).await;
        assert!(laptop.drafts().is_empty() && laptop.edited_files().is_empty());
    }
}

#[tokio::test]
#[ignore = "needs Python: make test-all"]
async fn ctrl_c_ends_a_question_and_names_the_edited_draft() {
    let mut laptop = Laptop::with_failed(&["typo", "junk"]).await;
    laptop.edit_with_sed("s/typo/fixed/; /junk/d");
    let mut terminal = on_terminal(&laptop, EDIT, &["sh", "-c", HANDLER]);
    terminal.prints("Drop 1 record? [y/N]").await;
    terminal.child.stdin.as_mut().unwrap().write_all(b"\x03").await.unwrap();
    assert_last_line(&terminal.ends(130).await[0], "your text is kept in");
    assert_has(&laptop.drafts()[0], "fixed");
}

#[tokio::test]
async fn after_the_edit_a_signal_lets_the_call_finish() {
    let mut laptop = Laptop::with_failed(&["typo"]).await;
    laptop.edit_with_sed("s/typo/fixed/");
    let tool = laptop
        .start(EDIT, &format!("echo > called; until [ -e go ]; do sleep 0.05; done; {HANDLER}"));
    laptop.written("called").await;
    assert!(kill("INT", tool.pid()));
    tool.prints("stopping after the current batch").await;
    std::fs::write(laptop.path("go"), "").unwrap();
    tool.prints("1 record applied").await;
    assert_eq!(laptop.delivered(), ["fixed"]);
}
