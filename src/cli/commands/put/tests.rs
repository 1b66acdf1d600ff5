//! How `put` divides its input and chooses keys.

use super::input::{Format, RecordReader};
use super::key::KeySource;

/// The payloads of `input`, or the error.
fn payloads(format: Option<Format>, input: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    let reader = RecordReader { format, keys: KeySource::Fixed("k".to_owned()), largest: 1_024 };
    let mut payloads = Vec::new();
    let read = reader.divide(input.as_ref(), "input", &mut |record| {
        payloads.push(String::from_utf8_lossy(&record.data).into_owned());
        Ok(())
    });
    read.map(|()| payloads).map_err(|error| error.to_string())
}

#[test]
fn lines_are_the_same_however_they_were_saved() {
    let utf16 = "\u{feff}a é\r\nb\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = ["a é\nb\n", "a é\r\nb", "\u{feff}a é\n\u{feff}b\n", "\na é\n \t\r\n\nb\n\n"];
    for input in texts.map(Vec::from).into_iter().chain([utf16]) {
        assert_eq!(payloads(None, &input).unwrap(), ["a é", "b"], "{input:?}");
    }
}

#[test]
fn input_that_is_not_lines_of_text_needs_a_format() {
    let inputs: [(&[u8], _); 5] = [
        (b"{\n  \"a\": 1\n}\n", "line 1 of input is incomplete JSON"),
        (b"\n[{\"a\":1},\n{\"a\":2}]", "line 2 of input is incomplete JSON"),
        (b"a\rb\r", "carriage returns"),
        (b"a\ncaf\xe9\n", "line 2 of input is not UTF-8"),
        (b"a\0\n\0", "not UTF-8"),
    ];
    for (input, part) in inputs {
        let error = payloads(None, input).unwrap_err();
        assert!(error.contains(part), "{error}");
        assert!(payloads(Some(Format::Lines), input).is_ok());
    }
}

#[test]
fn json_that_is_not_one_record_a_line_needs_a_format() {
    for (input, part) in [
        (r#"[{"a":1},{"a":2}]"#, "input is one JSON array"),
        ("\u{feff}\r\n  [1, 2] \r\n\r\n", "input is one JSON array"),
        ("```json\n[{\"a\":1}]\n```", "line 2 of input is a JSON array"),
        ("[]", "input is one JSON array"),
        (r#"[{"a":NaN},{"a":2},]"#, "input is one JSON array"),
        ("[{'a': 1}]", "input is one JSON array"),
        (r#"{"a":1}{"a":2}"#, "line 1 of input has several JSON objects"),
        ("{}\n{\"a\":1}\t{\"a\":", "line 2 of input has several JSON objects"),
        (r#"[{"a":1}][{"a":2}]"#, "has several JSON objects"),
        (r#"{"a":1}, {"a":2}"#, "has a comma after"),
        ("{\"a\":1},\n{\"a\":2}", "has a comma after"),
        ("{\"a\":1}\n{\"a\":2", "line 2 of input is incomplete JSON"),
        ("{\"a\":1}\n{\"bro\n{}", "line 2 of input is incomplete JSON"),
        ("{\"a\":1\n,\"b\":2}", "is incomplete JSON"),
        ("{\"a\":NaN,\n\"b\":2}", "is incomplete JSON"),
    ] {
        let error = payloads(None, input).unwrap_err();
        assert!(error.contains(part) && error.contains("--format json"), "{input}: {error}");
        assert!(payloads(Some(Format::Lines), input).is_ok(), "{input}");
    }
}

#[test]
fn lines_that_only_begin_like_json_need_no_format() {
    for input in [
        "[INFO] started",
        "[2026-12-01 10:00:00] started [ok]",
        "[42] [7] started",
        "{main} started",
        r#"{"text": "}{"} was sent {twice}"#,
        r#"{"a":1},second column"#,
        r#"{"a":NaN}"#,
        "[1,2]\n[3,4]\n[5,6]",
        "id,name\n1,[a",
    ] {
        assert_eq!(payloads(None, input).unwrap(), Vec::from_iter(input.lines()));
    }
}

#[test]
fn json_values_keep_their_members_and_numbers() {
    let input = "[\n {\"z\": 1.10, \"a\": \"x \\\" y\\\\\" },\n 12345678901234567890123\n]\n{ }";
    let expected = [r#"{"z":1.10,"a":"x \" y\\"}"#, "12345678901234567890123", "{}"];
    assert_eq!(payloads(Some(Format::Json), input).unwrap(), expected);
    assert!(payloads(Some(Format::Json), "{}\n{\"a\":").unwrap_err().contains("line 2"));
}

#[test]
fn too_large_line_of_objects_names_its_format() {
    let many = r#"{"a":1}{"a":2}"#.repeat(100);
    assert!(payloads(None, &many).unwrap_err().contains("several objects, use --format json"));
    assert_eq!(payloads(Some(Format::Json), &many).unwrap().len(), 200);
}

#[test]
fn whole_file_is_one_unchanged_record() {
    assert_eq!(payloads(Some(Format::Whole), "\u{feff}a\r\nb\n").unwrap(), ["\u{feff}a\r\nb\n"]);
}

#[test]
fn record_and_key_must_fit_the_limit() {
    for format in [None, Some(Format::Whole)] {
        assert_eq!(payloads(format, "x".repeat(1_023)).unwrap().len(), 1);
        for size in [1_024, 5_000] {
            assert!(payloads(format, "x".repeat(size)).unwrap_err().contains("limit of 1 KiB"));
        }
    }
}

#[test]
fn key_field_is_a_string_or_a_number() {
    let key = |json: &str| KeySource::Field("user.id".to_owned()).key_of(json.as_bytes());
    assert_eq!(key(r#" {"user": {"id": "a\u00e9"}}"#).unwrap(), "aé");
    assert_eq!(key(r#"{"user.id": 12345678901234567890123}"#).unwrap(), "12345678901234567890123");
    let invalid = [
        ("text", "is not JSON"),
        (r#"{"user": 1}"#, "has no field"),
        (r#"{"user": {"id": null}}"#, "a string or a number"),
        (r#"{"user": {"id": ""}}"#, "1 to 256 characters"),
        ("[{}]", "--format json"),
    ];
    for (json, part) in invalid {
        assert!(key(json).unwrap_err().contains(part), "{json}");
    }
}
