//! Drafts as editors save them.

use proptest::prelude::*;

use super::*;
use crate::handler::testing::plain;
use crate::record::{Record, change};

fn editable(payloads: &[&str]) -> Vec<Editable> {
    let one = |(sequence, payload): (u64, &&str)| Editable {
        shard: "shardId-000000000003".to_owned(),
        scope: None,
        may_be_unfiltered: false,
        record: Record {
            data: (*payload).to_owned().into(),
            partition_key: Some("a\n1: key".to_owned()),
            ..plain(sequence)
        },
        error: Some("bad\n2: order".to_owned()),
        is_change: false,
    };
    (7..).zip(payloads).map(one).collect()
}

/// Each edited record's sequence number and new payload, after the editor has applied `edit`.
fn edited(records: &[Editable], edit: impl Fn(String) -> String) -> Result<Vec<String>, ToolError> {
    let describe = |edit: &Edit<'_>| match &edit.corrected {
        Some(record) => {
            format!("{} {}", record.sequence, String::from_utf8_lossy(&record.data))
        }
        None => format!("{} dropped", edit.of.record.sequence),
    };
    Ok(read(&edit(write(records)), records)?.iter().map(describe).collect())
}

#[test]
fn keys_and_errors_stay_in_their_comments() {
    let expected = r"
# Error: bad\n2: order

# Shard 3, key a\n1: key, 7
1: one

# Shard 3, key a\n1: key, 8
2: # two
2: 1: lines
";
    assert_eq!(write(&editable(&["one", "# two\n1: lines"])), [INSTRUCTIONS, expected].concat());
}

#[test]
fn how_an_editor_ends_lines_changes_no_payload() {
    let records = editable(&["x\n", "x\r\n\r\ny", "", "a\rb\n", " x"]);
    let savers: [fn(String) -> String; 5] = [
        |text| text,
        |text| text.replace('\n', "\r\n"),
        |text| text.trim_end().to_owned(),
        |text| text + "\n\n",
        |text| text.replace(" \n", "\n"),
    ];
    for save in savers {
        let edits = edited(&records, |text| save(text.replace('x', "z"))).unwrap();
        assert_eq!(edits, ["7 z\n", "8 z\r\n\r\ny", "11  z"]);
    }
}

#[test]
fn added_lines_get_the_payloads_line_break() {
    let records = editable(&["x", "w\r\nx"]);
    let add = |text: String| text.replace("1: x", "1: x\n1: y").replace("2: x", "2: x\n2: y");
    assert_eq!(edited(&records, add).unwrap(), ["7 x\ny", "8 w\r\nx\r\ny"]);
}

#[test]
fn deleting_the_only_record_drops_it_and_deleting_everything_cancels() {
    let records = editable(&["x"]);
    assert_eq!(edited(&records, |text| text.replace("1: x\n", "")).unwrap(), ["7 dropped"]);
    assert_eq!(edited(&records, |_| " \r\n".to_owned()).unwrap_err().exit, Exit::Refused);
}

#[test]
fn a_slip_is_refused_with_its_place() {
    let records = editable(&["x\n", "y"]);
    for (text, part) in [
        ("1: x\n{\"a\": 1}\n2: y", "line 2 must begin with its record's number"),
        ("1: x\n1:\n3: y", "line 3 must begin"),
        ("0: x", "line 1 must begin"),
        ("2: y\n1: x", "line 2 is out of order"),
        ("1:\n2: y", "record 1 is blank"),
    ] {
        let error = read(text, &records).unwrap_err();
        assert!(error.exit == Exit::Usage && error.to_string().contains(part), "{error:?}");
    }
}

fn trim_lines(text: String) -> String {
    text.lines().flat_map(|line| [line.trim_end(), "\n"]).collect()
}

#[test]
fn only_the_operator_removes_a_trailing_blank() {
    let records = editable(&["coffee\t1\t", "tea\ttwo\t", "milk "]);
    assert_eq!(edited(&records, trim_lines).unwrap_err().exit, Exit::Refused);
    let correct = |text: String| trim_lines(text.replace("two", "2").replace(r"milk\x20", "milk"));
    assert_eq!(edited(&records, correct).unwrap(), ["8 tea\t2\t", "9 milk"]);
}

#[test]
fn an_added_tab_is_an_edit_and_a_stray_space_is_not() {
    let records = editable(&["a", "b\t", "", "c"]);
    let edits = edited(&records, |text| text.replace('\n', "  \n").replace("4: c  ", "4: c\t"));
    assert_eq!(edits.unwrap(), ["10 c\t"]);
}

#[test]
fn an_escape_counts_only_in_a_record_that_had_one() {
    let records = editable(&["a", "a\0"]);
    let typed = |new: &str| edited(&records, |text| text.replace(": a", new));
    assert_eq!(typed(r": \x41").unwrap(), [r"7 \x41", "8 A\0"]);
    assert!(typed(r": \xyz").unwrap_err().to_string().contains(r"record 2 has \x without"));
}

#[test]
fn formatted_json_keeps_the_layout_of_its_record() {
    for (original, saved, expected) in [
        (r#"{"z":"two"}"#, "1: {\n  \"z\": 2.50,\n\n\t\"a\": [\n1\n]\n}", r#"{"z":2.50,"a":[1]}"#),
        ("[1]\n", "1:\r\n[\r\n  2\r\n]\r\n1:\r\n", "[2]\n"),
        ("[1 2]", "1: [\n12]", "[12]"),
        ("[]", concat!("1: [\n", r#""a \" b\\", " c"]"#), r#"["a \" b\\"," c"]"#),
        ("[\n  1\n]", "1: [\n1:   1,\n  2\n1: ]", "[\n  1,\n  2\n]"),
    ] {
        let edits = edited(&editable(&[original]), |_| saved.to_owned());
        assert_eq!(edits.unwrap(), [format!("7 {expected}")]);
    }
}

#[test]
fn formatting_alone_is_no_edit() {
    let records = editable(&["[1, 2]", "x"]);
    let edits = edited(&records, |_| "1: [\n  1,\n  2\n]\n2: y".to_owned());
    assert_eq!(edits.unwrap(), ["8 y"]);
}

#[test]
fn unnumbered_lines_must_complete_their_own_record() {
    let records = editable(&["", r#"["a b"]"#]);
    for (old, new, part) in [
        ("2: [", "[", "must begin with its record's number"),
        ("a b", "a\nb", "record 2 must be valid JSON"),
        ("\"]", "\",\n]", "at line 2 column 1 of the record"),
    ] {
        let error = edited(&records, |text| text.replace(old, new)).unwrap_err();
        assert!(error.to_string().contains(part), "{error:?}");
    }
}

/// §edit-keeps-identity
#[test]
fn a_change_keeps_its_keys_and_its_position() {
    let json = r#"{"dynamodb":{"ApproximateCreationDateTime":1700000000,"Keys":{"id":{"S":"a"}},"NewImage":{"n":{"S":"two"}},"SequenceNumber":"007"}}"#;
    let record = change::parse(json.into()).unwrap();
    let records = [Editable {
        shard: "s".to_owned(),
        scope: None,
        record,
        error: None,
        is_change: true,
        may_be_unfiltered: false,
    }];
    let replaced = |old: &str, new: &str| edited(&records, |text| text.replace(old, new));

    let corrected = format!("7 {}", json.replace(r#"{"S":"two"}"#, r#"{ "N":"2"}"#));
    assert_eq!(replaced(r#""S":"two""#, "\n1: \"N\":\"2\"").unwrap(), [corrected]);
    for (old, new, part) in [
        (r#""S":"a""#, r#""S":"b""#, "must keep its Keys"),
        ("007", "7", "must keep its Keys"),
        ("1700000000", "1700000001", "must keep its Keys"),
        (r#""two""#, "two", "is not a DynamoDB change"),
        ("two", "t\n1: wo", "is not a DynamoDB change"),
    ] {
        assert!(replaced(old, new).unwrap_err().to_string().contains(part), "{new}");
    }
}

proptest! {
    #[test]
    fn any_bytes_survive_an_editor_that_trims(rest: Vec<u8>) {
        let mut records = editable(&["", ""]);
        records[0].record.data = rest.clone().into();
        records[1].record.data = [b"old", &rest[..]].concat().into();
        let saved = trim_lines(write(&records).replace("2: old", "2: new"));
        let edits = read(&saved, &records).unwrap();
        let payloads = edits.into_iter().map(|edit| edit.corrected.unwrap().data);
        prop_assert_eq!(Vec::from_iter(payloads), [[b"new", &rest[..]].concat()]);
    }

    #[test]
    fn only_the_edited_characters_change(rest in "[ \t\r\n#:12é\u{feff}]{0,12}") {
        let records = editable(&[&rest, &format!("x{rest}")]);
        prop_assert_eq!(edited(&records, |text| text).unwrap_err().exit, Exit::Refused);
        let edits = edited(&records, |text| text.replace("2: x", "2: z")).unwrap();
        prop_assert_eq!(edits, [format!("8 z{rest}")]);
    }
}

#[test]
fn compressed_record_is_marked_and_survives_a_save() {
    use crate::cli::output::payload::fixtures::{gzip, zlib};

    let mut records = editable(&["", "", "plain"]);
    records[0].record.data = gzip(b"{}").into();
    records[1].record.data = zlib(b"{}").into();
    let text = write(&records);
    let marks =
        text.lines().filter_map(|line| line.strip_prefix("# This record is compressed with "));
    assert_eq!(Vec::from_iter(marks.map(|mark| &mark[..4])), ["gzip", "zlib"]);
    assert!(read_allowing_none(&text, &records).unwrap().is_empty());
}
