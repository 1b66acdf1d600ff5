//! Records with other contents than one JSON object, and the replacements for `src/line.rs`.

#[path = "../../../../examples/archive/lines/cloudwatch_logs.rs"]
mod cloudwatch_logs;
#[path = "../../../../examples/archive/src/json.rs"]
#[allow(clippy::duplicate_mod, reason = "`metadata` and `wrap` need it as their sibling")]
mod json;
#[path = "../../../../examples/archive/lines/metadata.rs"]
mod metadata;
#[path = "../../../../examples/archive/lines/text.rs"]
mod text;
#[path = "../../../../examples/archive/lines/wrap.rs"]
mod wrap;

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use leasehold::time::Timestamp;
use leasehold::{Batch, HandlerError, Record};
use serde_json::{Value, json};

use super::site::{Site, example, run};
use crate::processes::count;

fn record(data: impl Into<Vec<u8>>) -> Record {
    Batch::of([data.into()]).build()[0].clone()
}

fn is_invalid<T>(result: anyhow::Result<T>) -> bool {
    result.is_err_and(|error| HandlerError::from(error).is_invalid())
}

/// A record of a subscription, with an event for each id.
pub fn logs(kind: &str, ids: impl IntoIterator<Item = u64>, message: &str) -> Vec<u8> {
    let event = |id: u64| json!({ "id": id.to_string(), "timestamp": 7, "message": message });
    let delivery = json!({
        "messageType": kind,
        "owner": "111122223333",
        "logGroup": "/shop",
        "logStream": "web-1",
        "subscriptionFilters": ["all"],
        "logEvents": Vec::from_iter(ids.into_iter().map(event)),
    });
    gzipped(&delivery)
}

fn gzipped(delivery: &Value) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    encoder.write_all(delivery.to_string().as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn log_event_keeps_its_group_and_stream() {
    let mut lines = cloudwatch_logs::of(&record(logs("DATA_MESSAGE", [1], "a\n\"b\""))).unwrap();
    let expected = json!({
        "owner": "111122223333",
        "log_group": "/shop",
        "log_stream": "web-1",
        "id": "1",
        "timestamp": 7,
        "message": "a\n\"b\"",
    });
    assert_eq!(lines.next().unwrap().parse::<Value>().unwrap(), expected);
    assert_eq!(lines.next(), None);
}

#[test]
fn log_event_keeps_its_extracted_fields() {
    let fields =
        json!({ "@aws.account": "444455556666", "@aws.region": "eu-west-1", "status": "200" });
    let delivery = json!({
        "messageType": "DATA_MESSAGE",
        "owner": "111122223333",
        "logGroup": "/central",
        "logStream": "web-1",
        "logEvents": [
            { "id": "1", "timestamp": 7, "message": "GET / 200", "extractedFields": fields },
            { "id": "2", "timestamp": 7, "message": "text", "extractedFields": null },
        ],
    });
    let lines = cloudwatch_logs::of(&record(gzipped(&delivery))).unwrap();
    let kept = lines.map(|line| line.parse::<Value>().unwrap().get("extracted_fields").cloned());
    assert_eq!(Vec::from_iter(kept), [Some(fields), None]);
}

#[test]
fn wrapping_keeps_each_byte_of_an_invalid_record() {
    let cases: [(&[u8], &str); 5] = [
        (br#"{"n":1.10}[{}]"#, r#"{"n":1.10}[{}]"#),
        (b"tea, 4\n", r#"{"invalid_text":"tea, 4\n"}"#),
        (br#"{}{"n":NaN}"#, r#"{"invalid_text":"{}{\"n\":NaN}"}"#),
        (br#"{"a":"\ud83c"}"#, r#"{"invalid_text":"{\"a\":\"\\ud83c\"}"}"#),
        (b"\x01caf\xE9", r#"{"invalid_hex":"01636166e9"}"#),
    ];
    for (data, expected) in cases {
        assert_eq!(wrap::of(&record(data)).unwrap(), [expected]);
        json::objects(expected.as_bytes()).unwrap();
    }
    assert!(wrap::of(&record("")).unwrap().is_empty());
}

#[test]
fn truncated_or_oversized_logs_are_invalid() {
    let whole = logs("DATA_MESSAGE", [1], "text");
    let oversized = logs("DATA_MESSAGE", 0..17, &".".repeat(1 << 20));
    for data in [&whole[..whole.len() - 1], &oversized, b"{}", b""] {
        assert!(is_invalid(cloudwatch_logs::of(&record(data))), "{} bytes", data.len());
    }
}

#[test]
fn each_line_of_a_text_is_split_at_its_tabs() {
    let lines = text::of(&record("\u{feff}tea\t4\r\n\r\nsays \"hi\"")).unwrap();
    assert_eq!(lines, [r#"{"fields":["tea","4"]}"#, r#"{"fields":["says \"hi\""]}"#]);
    assert!(is_invalid(text::of(&record(*b"caf\xE9"))));
}

#[test]
fn each_object_gets_the_metadata_of_its_record() {
    let packed = Record {
        sequence: 17.into(),
        sub_sequence: Some(2),
        partition_key: Some("a\"b".into()),
        arrived_at: Some(Timestamp::from_secs(60)),
        ..record(r#"{"n":1.10}{}"#)
    };
    let start = r#"{"arrived_at":"1970-01-01T00:01:00Z","key":"a\"b","sequence":"17.2","data":"#;
    let expected = [format!(r#"{start}{{"n":1.10}}}}"#), format!("{start}{{}}}}")];
    assert_eq!(metadata::of(&packed).unwrap(), expected);
    assert!(is_invalid(metadata::of(&record("200"))));
    assert!(is_invalid(metadata::of(&record(""))));
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_has_a_line_for_each_object_and_no_other_value() {
    let mut site = Site::open("packed").await;
    site.put_with_ids("[]", 0).await;
    site.put_with_ids("\u{feff}{\"id\":0}{\"id\":1}\n{\"id\":2}", 3).await;
    for invalid in ["200", "\"ping\"", "[1,2]", r#"{"id":0} 1"#] {
        site.put_with_ids(invalid, 0).await;
    }
    site.put_with_ids("[{\"id\":3},\n{\"id\":4}]", 2).await;
    site.split().await;

    let reader = site.reader().spawn().await;
    assert_eq!(count(&run(&reader).await, "given_up"), 4);
    assert!(reader.output().contains("src/line.rs"), "{}", reader.output());
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn empty_record_has_no_line_and_splits_no_batch() {
    let mut site = Site::open("empty").await;
    site.until_a_window_has_time().await;
    for _ in 0..3 {
        site.put_with_ids("", 0).await;
        site.put(1, 10).await;
    }
    site.split().await;

    let summary = run(&site.reader().spawn().await).await;
    assert_eq!((count(&summary, "records"), count(&summary, "given_up")), (6, 0));
    assert_eq!(site.keys("parts/").await.len(), 1);
    site.assert_exact().await;
}

#[tokio::test]
#[ignore = "needs moto and DuckDB (Python): make test-all"]
async fn archive_has_each_event_of_cloudwatch_logs_once() {
    let mut site = Site::open("logs").await;
    site.put_with_ids(logs("CONTROL_MESSAGE", [0], "a check of the stream"), 0).await;
    for first in [0, 100, 200] {
        site.put_with_ids(logs("DATA_MESSAGE", first..first + 100, "two\nlines"), 100).await;
    }
    site.split().await;

    let reader = site.reader_of(example("archive-logs")).env("LEASEHOLD_BATCH_SIZE", "2");
    assert_eq!(count(&run(&reader.spawn().await).await, "given_up"), 0);
    site.assert_exact().await;
}

#[tokio::test]
#[cfg(target_os = "linux")]
#[ignore = "needs moto (Python): make test-all"]
async fn archive_takes_a_batch_of_logs_that_decompresses_to_more_than_its_memory() {
    let mut site = Site::open("large-logs").await;
    // 18 records of 15 MiB each.
    let data = logs("DATA_MESSAGE", 0..60, &".".repeat(256 << 10));
    for _ in 0..18 {
        site.put_with_ids(data.clone(), 0).await;
    }

    let reader = site.reader_of(example("archive-logs")).spawn().await;
    let summary = run(&reader).await;
    assert_eq!((count(&summary, "records"), count(&summary, "given_up")), (18, 0));
    let peak_mib = reader.peak_rss().unwrap() >> 20;
    println!("the peak is {peak_mib} MiB");
    assert!(peak_mib < 200, "{peak_mib} MiB");
}
