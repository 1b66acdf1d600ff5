//! `leasehold timeline`, from logs to SVG. The tests identify bars by their tooltips.

use std::io::Write;
use std::process::Output;

use aws_sdk_dynamodb::types::AttributeValue;
use flate2::write::GzEncoder;
use leasehold::time::Timestamp;
use leasehold_testkit::child;
use leasehold_testkit::producer::Producer;
use leasehold_testkit::runtime::Invocation;
use leasehold_testkit::wait::output_blocking;
use serde_json::{Value, json};

use crate::processes::{self, STREAM, TABLE};

/// The time `seconds` after 2026-01-01T00:00:00Z.
fn at(seconds: f64) -> Timestamp {
    Timestamp::from_secs(1_767_225_600).shifted((seconds * 1000.0).round() as i64)
}

fn with(mut line: Value, fields: Value) -> Value {
    line.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    line
}

fn taken(seconds: f64, run: &str, shard: u32) -> Value {
    json!({
        "timestamp": at(seconds).to_string(), "target": "leasehold::sharing", "message": "taken",
        "invocation": run, "stream": "orders", "shard": format!("shardId-{shard:012}"),
    })
}

fn taken_over(seconds: f64, run: &str, shard: u32, expired_ms: u64) -> Value {
    with(taken(seconds, run, shard), json!({ "after_expiry": true, "expired_ms": expired_ms }))
}

fn ended(seconds: f64, run: &str, shard: u32, outcome: &str) -> Value {
    with(
        taken(seconds, run, shard),
        json!({ "message": "ended", "outcome": outcome, "records": 7 }),
    )
}

fn summary(from: f64, to: f64, run: &str) -> Value {
    let shard = |id, from: Option<&str>| json!({ "stream": "orders", "shard": id, "outcome": "released", "from": from, "records": 0 });
    json!({
        "invocation": run, "reason": "deadline", "started_at": at(from), "duration_ms": (to - from) * 1000.0,
        "shards": [shard("shardId-000000000000", Some("checkpoint")), shard("left", None)],
    })
}

fn lines<T: ToString>(lines: impl IntoIterator<Item = T>) -> String {
    lines.into_iter().map(|line| line.to_string() + "\n").collect()
}

/// `a` hands over to `b`, which crashes after its renewal at 20 s; `c` takes over.
fn story() -> [Value; 5] {
    [
        taken(0.0, "a", 0),
        ended(10.0, "a", 0, "Released"),
        taken(10.2, "b", 0),
        taken_over(45.0, "c", 0, 15_000),
        ended(60.0, "c", 0, "Finished"),
    ]
}

/// Runs the tool on a directory laid out like a CloudWatch export.
fn tool(log: impl AsRef<[u8]>, options: &[&str]) -> Output {
    let export = tempfile::tempdir().unwrap();
    std::fs::create_dir(export.path().join("stream")).unwrap();
    std::fs::write(export.path().join("stream/000000"), log).unwrap();
    std::os::unix::fs::symlink(export.path(), export.path().join("circle")).unwrap();
    let mut command = child::command(env!("CARGO_BIN_EXE_leasehold"));
    command.arg("timeline").arg(export.path()).args(options);
    output_blocking(command)
}

#[track_caller]
pub(crate) fn picture(log: impl AsRef<[u8]>, options: &[&str]) -> String {
    let output = tool(log, options);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[track_caller]
fn assert_shows(picture: &str, shown: &[&str], absent: &[&str]) {
    for text in shown.iter().chain(absent) {
        assert_eq!(picture.contains(text), shown.contains(text), "{text:?} in {picture:.20000}");
    }
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn gzip(text: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_ref()).unwrap();
    encoder.finish().unwrap()
}

/// §log-shows-readers: the tool must understand the lines that the real function logs.
#[tokio::test]
async fn the_log_and_the_summary_of_a_real_run_are_drawn() {
    let (world, directory) = (processes::world(1).await, tempfile::tempdir().unwrap());
    Producer::new(world.kinesis.client(), STREAM).put(5).await;
    let row = [
        ("lease_owner".into(), AttributeValue::S("dead/1".into())),
        (
            "lease_expiry".into(),
            AttributeValue::N((processes::now_ms() - 5 * 3_600_000).to_string()),
        ),
    ];
    world.dynamo.put_row(TABLE, "orders:shardId-000000000000", row.into()).await;
    let function = processes::appending(&world, &directory.path().join("records")).spawn().await;
    let summary =
        function.invoke(Invocation::new(json!({ "stop_when_caught_up": true }))).await.unwrap();
    assert!(function.printed("the run is over").await);

    let dead =
        with(taken(0.0, "dead", 0), json!({ "timestamp": processes::now_ms() - 6 * 3_600_000 }));
    // Selecting shards excludes the stream's metric, so the lag comes from the log lines.
    let of_log = picture(format!("{dead}\n{}", function.output()), &["--only-shards", "0"]);
    let shown = ["5 records, released", "ended: caught_up", "1 run died", "unread 5.0 h", ">Lag<"];
    assert_shows(&of_log, &shown, &["from summaries"]);
    assert_shows(
        &picture(format!("{summary:#}"), &[]),
        &["5 records, released", "from summaries"],
        &[],
    );
}

/// A saved log may have no version.
#[test]
fn a_runs_end_is_read_with_or_without_a_version() {
    let old = json!({
        "timestamp": at(10.0).to_string(), "target": "leasehold::lambda::outcome", "event": "run_ended",
        "invocation": "a", "summary": summary(0.0, 10.0, "a"),
    });
    let new = with(old.clone(), json!({ "version": "0.1.12" }));
    let of_old = picture(lines([old]), &[]);
    assert_shows(&of_old, &["ended: deadline"], &[]);
    assert_eq!(picture(lines([new]), &[]), of_old);
}

#[test]
fn crash_is_dated_by_lambdas_report_or_the_last_renewal() {
    let headline = "3 runs on 1 shard. 1 hand-over, median gap 200 ms. 1 run died.";
    assert_shows(
        &picture(lines(story()), &[]),
        &[headline, "unread 25.0 s", "read to its end"],
        &[],
    );
    let record = json!({ "requestId": "b", "status": "timeout" });
    let text = "REPORT RequestId: b\tDuration: 12000.25 ms\tMemory Size: 128 MB\tStatus: timeout";
    let columns = [("@timestamp", "2026-01-01 00:00:22.000"), ("@message", text)];
    for report in [
        json!({ "time": at(22.0).to_string(), "type": "platform.report", "record": record })
            .to_string(),
        format!("{} {text}", at(22.0)),
        format!("2026-01-01 00:00:22.000,\"{text}\""),
        json!({ "timestamp": at(22.0), "message": text }).to_string(),
        json!(columns.map(|(field, value)| json!({ "field": field, "value": value }))).to_string(),
    ] {
        let shown = [headline, "unread 23.0 s", "died: timeout<"];
        assert_shows(&picture(lines(story()) + &report, &[]), &shown, &[]);
    }
}

#[test]
fn every_format_and_any_order_give_the_same_picture() {
    let events = story().map(|line| json!({ "timestamp": 1, "message": format!("{line}\n") }));
    let rows = story().map(|line| json!([{ "field": "@message", "value": line.to_string() }]));
    let exported = lines(story().map(|line| format!("{} {line}", at(0.0))));
    let csv = |text: String| format!("1,\"{}\",stream\r", text.replace('"', "\"\""));
    let nested = |line: Value| {
        let (spans, fields) = ([&line], json!({ "message": line["message"] }));
        json!({ "timestamp": line["timestamp"], "target": line["target"], "fields": fields, "spans": spans })
    };
    let with_event = |line: Value| {
        let event = if line["message"] == "taken" { "lease_acquired" } else { "lease_ended" };
        with(line, json!({ "event": event, "message": "any wording" }))
    };
    let texts = [
        lines(story().map(with_event)),
        lines(story().iter().rev().chain(&story())),
        lines(story().map(nested)),
        format!("{:#}", json!({ "events": events })),
        json!({ "events": events }).to_string().trim_end_matches(['}', ']']).to_owned()
            + "},{\"mess",
        json!({ "logEvents": events[..2] }).to_string()
            + &json!({ "logEvents": events[2..] }).to_string(),
        format!("{:#}", json!({ "results": rows })),
        format!("{:#}", json!(story().map(|line| json!({ "@message": line })))),
        lines(story().map(|line| csv(line.to_string()))),
        lines(story().map(|line| csv(format!("{line:#}")))),
        // The first line spans the end of the first read.
        " ".repeat(2 * 1024 * 1024 - 50) + &exported,
        format!("{:#}", json!(story().map(|line| format!("{line}\n")))),
    ];
    let compressed = [gzip(&exported[..100]), gzip(&exported[100..])].concat();
    let expected = picture(lines(story()), &[]);
    for (index, log) in texts
        .map(String::into_bytes)
        .into_iter()
        .chain([gzip(&compressed), compressed, gzip(utf16(&exported)), utf16(&exported)])
        .enumerate()
    {
        assert_eq!(picture(log, &[]), expected, "format {index}");
    }
}

#[test]
fn garbage_and_lines_of_a_handler_change_nothing() {
    let mut rng = fastrand::Rng::with_seed(1);
    let handlers = |fields| with(with(taken(1.0, "a", 9), json!({ "target": "handler" })), fields);
    let mut log = lines([
        handlers(json!({})),
        handlers(json!({ "message": taken(1.0, "forged", 9).to_string() })),
        with(taken(1.0, "x", 9), json!({ "timestamp": i64::MAX })),
        with(summary(0.0, 1.0, "x"), json!({ "duration_ms": u64::MAX })),
    ])
    .into_bytes();
    for line in story().map(|line| line.to_string()) {
        log.extend((0..2000).map(|_| rng.u8(..)));
        log.extend(format!("{}\n{{\"\"\n{}{line}\n", "{\"a\":[".repeat(200), &line[..20]).bytes());
    }
    assert_eq!(picture(log, &[]), picture(lines(story()), &[]));
}

#[test]
fn hostile_text_stays_text() {
    let text = format!("<script>\"&\0\u{1b}\u{ffff}\u{202e}]]>{}", "é".repeat(5000));
    let fields = json!({ "invocation": text, "stream": text, "shard": text, "error": text });
    let picture = picture(with(ended(1.0, "", 0, "Failed"), fields).to_string(), &[]);
    let absent = ["<scr", "]]>", "\0", "\u{1b}", "\u{ffff}", "\u{202e}", "NaN"];
    assert_shows(&picture, &["&lt;script&gt;&quot;&amp;"], &absent);
    assert!(picture.len() < 10_000);
}

#[test]
fn truncated_log_shows_no_false_crash_or_gap() {
    // The next owner's line may precede the previous owner's.
    let log = [taken(0.0, "b", 1), taken(30.0, "b", 0), ended(30.1, "a", 0, "Released")];
    let shown = ["(30.0 s), 7 records, released", "still held", "1 hand-over"];
    assert_shows(&picture(lines(log), &[]), &shown, &["died", "was unread"]);
}

#[test]
fn frozen_run_is_shown_as_lost_not_crashed() {
    let log = [taken(0.0, "a", 0), taken_over(30.0, "b", 0, 0), ended(50.0, "a", 0, "Lost")];
    assert_shows(&picture(lines(log), &[]), &["(20.0 s), 7 records, lease lost"], &["died"]);
}

#[test]
fn a_summary_without_its_lines_hides_no_gap_elsewhere() {
    let log = lines(story()) + &summary(-100.0, -90.0, "earlier").to_string();
    assert_shows(&picture(log, &[]), &["from summaries", "was unread: 25.0 s"], &[]);
}

#[test]
fn lag_metric_is_drawn_only_on_long_timelines() {
    let log = |seconds| {
        let metric = json!({ "_aws": { "Timestamp": at(seconds) }, "Stream": "orders", "LagMilliseconds": 9000 });
        lines([with(taken(0.0, "a", 0), json!({ "lag_ms": 2000 })), metric])
    };
    assert_shows(&picture(log(60.0), &[]), &["lag 2.0 s"], &["lag 9.0 s"]);
    assert_shows(&picture(log(600.0), &[]), &["lag 2.0 s", "lag 9.0 s"], &[]);
    let lean = json!({ "Timestamp": at(600.0), "Stream": "orders", "LagMilliseconds": 9000 });
    assert_shows(&picture(lines([taken(0.0, "a", 0), lean]), &[]), &["lag 9.0 s"], &[]);
}

#[test]
fn a_retry_with_the_same_request_id_is_another_run() {
    let error = json!({ "errorMessage": format!("failed\nsummary: {}", summary(0.0, 10.0, "a")) });
    let log = lines([error, summary(70.0, 80.0, "a")]);
    assert_shows(&picture(log, &[]), &["2 runs on 1 shard.", "0 records"], &["was unread"]);
}

#[test]
fn large_timeline_stays_small_and_can_be_narrowed() {
    let run =
        |n: u32| (0..1000).map(move |shard| taken(f64::from(n) * 17_280.0, &n.to_string(), shard));
    let log = lines((0..6).flat_map(run));
    let all = picture(&log, &[]);
    assert_shows(&all, &["6 runs on 1000 shards.", "(24.0 h)", "shard 992"], &[]);
    assert!(all.len() < 200_000, "{} bytes", all.len());
    let options = [
        "--stream=other,arn:aws:kinesis:us-east-1:123456789012:stream/orders",
        "--only-shards=7,shardId-000000000008",
        "--to=2026-01-01T07:00:00+01:00",
    ];
    assert_shows(&picture(&log, &options), &["2 runs on 2 shards.", "(6.0 h)"], &["run 3"]);
}

#[test]
fn bad_input_gives_a_one_line_error_and_no_picture() {
    let log = lines(story());
    for (log, options, message) in [
        (&b"hello"[..], &[][..], "shows no run"),
        (b"PK\x03\x04\x14\0", &[], "000000\" is not UTF-8 text or gzip: unpack"),
        (b"\xfd7zXZ\0\0", &[], "000000\" is not UTF-8 text or gzip: unpack"),
        (&gzip(&log)[..60], &[], "cannot read"),
        (log.as_bytes(), &["missing.log"], "cannot read \"missing.log\""),
        (log.as_bytes(), &["--stream=other"], "--stream"),
        (log.as_bytes(), &["--namespace=blue"], "cannot select"),
        (log.as_bytes(), &["--from=2027-01-01T00:00:00Z"], "2026-01-01 00:00:00 to 00:01:00"),
    ] {
        let Output { status, stdout, stderr } = tool(log, options);
        let error = String::from_utf8(stderr).unwrap();
        assert_eq!(
            (status.code(), stdout.len(), error.lines().count()),
            (Some(2), 0, 1),
            "{error}"
        );
        assert!(error.contains(message), "{error}");
    }
}

fn in_directory(directory: &std::path::Path, line: &[&str]) -> (Option<i32>, String) {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasehold"));
    command.current_dir(directory).arg("timeline").args(line);
    let Output { status, stdout, stderr } = output_blocking(command);
    (status.code(), String::from_utf8([stderr, stdout].concat()).unwrap())
}

#[test]
fn useless_files_and_unmatched_shards_are_named() {
    let logs = tempfile::tempdir().unwrap();
    std::fs::write(logs.path().join("one"), lines([taken(0.0, "a", 0)])).unwrap();
    std::fs::write(logs.path().join("two"), utf16(&lines([taken(1.0, "b", 1)]))).unwrap();
    std::fs::write(logs.path().join("notes"), "hello").unwrap();
    // The second time, the first picture is in the directory.
    for _ in 0..2 {
        let (code, text) =
            in_directory(logs.path(), &[".", "-o", "t.svg", "--only-shards", "0, 1, 7,"]);
        assert_eq!((code, text.lines().count()), (Some(0), 3), "{text}");
        assert_shows(
            &text,
            &["\"./notes\" has no line", "--only-shards 7 matches no", "2 runs on 2 shards"],
            &[],
        );
    }
}

#[test]
fn log_that_is_read_only_in_part_is_named() {
    let whole = lines(story());
    let cut_off = whole.clone() + r#"{"timestamp":"2026-01-01T00:01:01Z","mess"#;
    let mixed = [whole.as_bytes(), &utf16(&whole)].concat();
    let warning = |log: &[u8]| String::from_utf8(tool(log, &["--output", "-"]).stderr).unwrap();
    assert!(warning(cut_off.as_bytes()).contains("skipped 1 incomplete line"));
    assert!(warning(&mixed).contains("is not UTF-8 text"));
    assert_eq!(warning(whole.as_bytes()), "");
    assert_eq!(picture(&whole, &["--output", "-"]), picture(&whole, &[]));
}

#[test]
fn the_output_never_overwrites_an_input() {
    let (logs, log) = (tempfile::tempdir().unwrap(), lines(story()));
    std::fs::write(logs.path().join("a.log"), &log).unwrap();
    std::fs::hard_link(logs.path().join("a.log"), logs.path().join("linked")).unwrap();
    for [input, output] in
        [["a.log", "./a.log"], [".", "a.log"], ["a.log", "linked"], ["-", "a.log"]]
    {
        let (code, text) = in_directory(logs.path(), &[input, "--output", output]);
        assert!(code == Some(2) && text.contains("overwrite an input"), "{input} {output}: {text}");
        assert_eq!(std::fs::read_to_string(logs.path().join("a.log")).unwrap(), log);
    }
}

#[test]
fn times_are_typed_as_in_other_commands() {
    let expected = picture(lines(story()), &["--from", "2026-01-01T00:00:30Z"]);
    for from in ["2026-01-01 00:00:30 UTC", "1767225630", "2026-01-01 00:00:30.000"] {
        assert_eq!(picture(lines(story()), &["--from", from]), expected, "{from}");
    }
    assert_eq!(picture(lines(story()), &["--from", "-50000d"]), picture(lines(story()), &[]));
}

/// Parsing at every `{` would take minutes for each of these. The limit is on CPU time, which other work does not use up.
#[test]
fn nested_json_is_scanned_in_linear_time() {
    let (open, filler) = ("{\"a\":".repeat(120), "1,".repeat(100_000));
    let log = [
        "{\"a\":".repeat(200_000),
        format!("{open}[{filler}"),
        format!("{open}[{filler}{filler}1]{}", "}".repeat(120)),
        format!("{open}[{filler}\"\\ud83d\"]{}", "}".repeat(120)),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, lines(log) + &lines(story())).unwrap();
    let mut command = child::command("sh");
    command.args([
        "-c",
        r#"ulimit -t 30 && exec "$0" timeline "$1""#,
        env!("CARGO_BIN_EXE_leasehold"),
    ]);
    command.arg(file.path());
    let output = output_blocking(command);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), picture(lines(story()), &[]));
}

#[test]
fn a_lanes_first_record_is_not_blamed_for_its_batch() {
    let fields = json!({
        "event": "shard_blocked", "cause": "records", "first": "495", "last": "495", "records": 1, "batch_records": 64,
    });
    let log = [taken(0.0, "a", 0), with(taken(9.0, "a", 0), fields), ended(40.0, "a", 0, "Failed")];
    let drawn = picture(lines(log), &[]);
    assert!(drawn.contains("(64 records)") && drawn.contains("from 495, in one lane"), "{drawn}");
}

#[test]
fn blocked_time_is_drawn_with_its_start_error_and_records() {
    let blocked = |seconds, run, shard, cause| {
        let fields = json!({
            "event": "shard_blocked", "since": at(10.0).to_string(), "cause": cause,
            "error": "the handler failed on 3 records from 495 to 497 of shardId-000000000000: KeyError: <id>",
            "first": "495", "last": "497", "records": 3,
        });
        with(taken(seconds, run, shard), fields)
    };
    let log = [
        taken(0.0, "a", 0),
        blocked(12.0, "a", 0, "records"),
        ended(40.0, "a", 0, "Failed"),
        taken(40.1, "b", 0),
        blocked(41.0, "b", 0, "records"),
        with(taken(55.1, "b", 0), json!({ "event": "shard_unblocked" })),
        ended(90.0, "b", 0, "Released"),
        // Its acquisition is not in the log.
        blocked(20.0, "a", 1, "throttled"),
        with(blocked(45.0, "a", 1, "unreachable"), json!({ "root_error": "no function" })),
        ended(80.0, "a", 1, "Released"),
    ];
    let shown = [
        "2 shards blocked.",
        ">blocked 30.0 s<",
        ">blocked 15.0 s<",
        ">throttled 25.0 s<",
        ">unreachable 35.0 s<",
        ">blocked since 2026-01-01 00:00:10 UTC: the handler fails on these records (3 records)<",
        ">KeyError: &lt;id&gt;<",
        ">no function<",
        ">from 495<",
        ">to 497<",
    ];
    assert_shows(&picture(lines(log), &[]), &shown, &[]);
    assert_shows(&picture(lines(story()), &[]), &[], &["class=\"blocked", ">Blocked<"]);
}

#[test]
fn a_pause_is_no_outage_but_the_silence_after_it_is() {
    let paused = |seconds, run| with(taken(seconds, run, 0), json!({ "event": "stream_paused" }));
    let log = |resumed: f64| {
        lines([
            taken(0.0, "a", 0),
            ended(30.0, "a", 0, "Released"),
            paused(29.9, "a"),
            paused(60.0, "b"),
            paused(120.0, "c"),
            taken(resumed, "d", 0),
            ended(resumed + 30.0, "d", 0, "Released"),
        ])
    };
    assert_shows(
        &picture(log(180.0), &[]),
        &[">paused 2.5 min<"],
        &["class=\"unread", "was unread", "hand-over"],
    );
    assert_shows(&picture(log(840.0), &[]), &[">paused 3.5 min<", ">unread 10.0 min<"], &[]);
    let elsewhere = log(180.0).replace("stream_paused", "other");
    assert_shows(&picture(elsewhere, &[]), &[">unread 2.5 min<"], &["class=\"paused"]);
}
