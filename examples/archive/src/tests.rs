use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::{GzDecoder, MultiGzDecoder};
use flate2::write::GzEncoder;
use leasehold::time::Timestamp;
use leasehold::{Batch, HandlerError};

use super::gzip::{Joiner, PartWriter};
use super::{handler, names};

fn read(mut decoder: impl Read) -> String {
    let mut text = String::new();
    decoder.read_to_string(&mut text).unwrap();
    text
}

fn part(json: impl AsRef<[u8]>) -> anyhow::Result<Vec<u8>> {
    let mut writer = PartWriter::new();
    handler::write_objects(json.as_ref(), &mut writer)?;
    writer.finish()
}

fn lines(json: &str) -> String {
    read(GzDecoder::new(&part(json).unwrap()[..]))
}

fn joined(parts: &[Vec<u8>]) -> Vec<u8> {
    let mut joiner = Joiner::default();
    let mut object = Vec::new();
    parts.iter().for_each(|part| joiner.append(part, &mut object));
    joiner.finish(&mut object);
    object
}

#[test]
fn each_object_becomes_one_line() {
    assert_eq!(lines("{\r\n\"note\": \"a\\nb\"\n}"), "{  \"note\": \"a\\nb\" }\n");
    for packed in [
        r#"{"a":1}{"b":"}{"}"#,
        "{\"a\":1}\r\n{\"b\":\"}{\"}\n\n",
        "\u{feff}{\"a\":1}\n\u{feff}{\"b\":\"}{\"}",
        r#" [ {"a":1}, {"b":"}{"} ]"#,
        r#"[{"a":1}][]{"b":"}{"}"#,
    ] {
        assert_eq!(lines(packed), "{\"a\":1}\n{\"b\":\"}{\"}\n", "{packed}");
    }
    assert_eq!(lines("[]"), "");
}

#[test]
fn numbers_and_escapes_are_kept_as_they_are() {
    let object = r#"{"z":12345678901234567890.10,"a":"\ud83c\udf75"}"#;
    assert_eq!(lines(&format!("[{object}]")), format!("{object}\n"));
}

#[test]
fn anything_else_is_invalid() {
    let texts = ["", " \n", "\u{feff}", "tea", "{", "200", "\"ping\"", "null", "[1,2]", "[[{}]]"];
    let partly_valid = ["{} 1", "{},{}", "{}{", "[{},null]", r#"{"a":"\ud83c"}"#];
    let texts = texts.into_iter().chain(partly_valid).map(str::as_bytes);
    for json in texts.chain([&b"{\"a\":\"caf\xE9\"}"[..], b"\x1f\x8b"]) {
        let error = part(json).unwrap_err();
        assert!(format!("{error:#}").contains("src/line.rs"), "{error:#}");
        assert!(HandlerError::from(error).is_invalid(), "{json:?}");
    }
}

#[test]
fn joined_parts_are_one_gzip_member() {
    let texts = ["{}\n".to_owned(), "{\"a\":1}\n".repeat(50_000), "{\"b\":2}\n".to_owned()];
    let parts = texts.each_ref().map(|text| part(text).unwrap());
    // This decoder stops after the first member, and checks its trailer.
    assert_eq!(read(GzDecoder::new(&joined(&parts)[..])), texts.concat());
    // An earlier release only concatenates them.
    assert_eq!(read(MultiGzDecoder::new(&parts.concat()[..])), texts.concat());
}

#[test]
fn parts_of_an_earlier_release_are_joined_too() {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(b"old\n").unwrap();
    let old = encoder.finish().unwrap();
    let new = part("{}").unwrap();
    let object = joined(&[old.clone(), new.clone(), new.clone(), old, new]);
    assert_eq!(read(MultiGzDecoder::new(&object[..])), "old\n{}\n{}\nold\n{}\n");
}

#[test]
fn keys_have_the_time_the_stream_and_the_record() {
    let batch = Batch::of(["{}"]).build();
    let start: Timestamp = "2026-05-04T12:05:00Z".parse().unwrap();
    let stem =
        format!("data/dt=2026-05-04/hour=12/20260504T120500Z_{}_s-7-1", batch.stream().name());
    assert_eq!(names::window(&batch, start, "s:7:1"), format!("{stem}.json.gz"));
    let redriven = names::redriven(&batch, start.shifted(250), "s:7:1");
    assert_eq!(redriven, format!("{stem}_redriven.json.gz"));
}
