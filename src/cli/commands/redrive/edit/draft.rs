//! The text in which records are edited. Pure.
//!
//! Each line of a payload follows its record's number, as in `2: {"quantity":1}`. No payload can then be taken for a
//! comment or for another record, and the line breaks that an editor chooses are not part of any.

use std::borrow::Cow;

use crate::cli::operator::redrive::{Edit, Editable};
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::records::record_id;
use crate::cli::output::text::{printable, short_shard, wrap};

const INSTRUCTIONS: &str = "\
# Correct the records, save, and close the editor. Each line of a record begins with its number.
# To drop a record, delete its lines. To cancel, delete everything, these comments too.
";

/// The columns of an error's comment.
const WIDTH: usize = 100;

pub(super) fn write(records: &[Editable]) -> String {
    let mut text = INSTRUCTIONS.to_owned();
    let mut shown_error = None;
    for (number, editable) in (1..).zip(records) {
        let Editable { shard, record, error, .. } = editable;
        if let Some(error) = error.as_ref().filter(|error| shown_error != Some(*error)) {
            let lines = wrap(printable(&format!("Error: {error}")).split(' '), WIDTH);
            text += &format!("\n# {}\n", lines.join("\n# "));
        }
        shown_error = error.as_ref();

        let key = printable(record.partition_key.as_deref().unwrap_or("-"));
        text += &format!("\n# Shard {}, key {key}, {}\n", short_shard(shard), record_id(record));
        for line in Lines::of(&payload(editable)).lines {
            text += &format!("{number}: {line}\n");
        }
    }
    text
}

/// The edits that `text` makes to the `records` for which it was written. Fails if it makes none.
pub(super) fn read<'a>(text: &str, records: &'a [Editable]) -> Result<Vec<Edit<'a>>, ToolError> {
    let error = |exit, why: &str| ToolError::new(exit, format!("{why}; nothing was changed"));
    if text.trim().is_empty() {
        return Err(error(Exit::Refused, "the edited text is empty"));
    }
    let by_record = lines_by_record(text, records.len()).map_err(|why| error(Exit::Usage, &why))?;

    let mut edits = Vec::new();
    for ((number, editable), lines) in (1..).zip(records).zip(by_record) {
        let invalid = |why: &str| error(Exit::Usage, &format!("record {number} {why}"));
        let payload = payload(editable);
        let original = Lines::of(&payload);
        if lines == original.lines {
            continue;
        }
        let corrected = if lines.is_empty() {
            None
        } else if lines.iter().all(|line| line.trim().is_empty()) {
            return Err(invalid("is blank: to drop it, delete its lines with their numbers"));
        } else {
            Some(editable.with_text(original.join(&lines)).map_err(|why| invalid(&why))?)
        };
        edits.push(Edit { of: editable, corrected });
    }
    if edits.is_empty() {
        let why = "no record was edited (an editor must wait for you, as `code --wait` does)";
        return Err(error(Exit::Refused, why));
    }
    Ok(edits)
}

fn payload(editable: &Editable) -> Cow<'_, str> {
    String::from_utf8_lossy(&editable.record.data)
}

/// The lines of each of `count` records, without their numbers.
fn lines_by_record(text: &str, count: usize) -> Result<Vec<Vec<&str>>, String> {
    let mut by_record = vec![Vec::new(); count];
    let mut previous = 0;
    for (position, line) in (1..).zip(Lines::of(text).lines) {
        // An editor may indent a line.
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (number, rest) = line.split_once(':').unwrap_or_default();
        let Some(number) = number.parse().ok().filter(|number| (1..=count).contains(number)) else {
            return Err(format!(
                "line {position} must begin with its record's number, as in \"1: \""
            ));
        };
        if number < previous {
            return Err(format!("line {position} is out of order: records cannot be moved"));
        }
        previous = number;
        // An editor may strip the space of an empty line.
        by_record[number - 1].push(rest.strip_prefix(' ').unwrap_or(rest));
    }
    Ok(by_record)
}

/// A text that is split at LF, CRLF and CR. One that ends with a line break has an empty last line.
struct Lines<'a> {
    lines: Vec<&'a str>,
    breaks: Vec<&'a str>,
}

impl<'a> Lines<'a> {
    fn of(mut text: &'a str) -> Self {
        let mut lines = Vec::new();
        let mut breaks = Vec::new();
        while let Some(start) = text.find(['\r', '\n']) {
            let end = start + if text[start..].starts_with("\r\n") { 2 } else { 1 };
            lines.push(&text[..start]);
            breaks.push(&text[start..end]);
            text = &text[end..];
        }
        lines.push(text);
        Self { lines, breaks }
    }

    /// Joins other `lines` with this text's line breaks. Further lines get its last one.
    fn join(&self, lines: &[&str]) -> String {
        let further = self.breaks.last().copied().unwrap_or("\n");
        let mut text = String::new();
        for (index, line) in lines.iter().enumerate() {
            if index > 0 {
                text += self.breaks.get(index - 1).copied().unwrap_or(further);
            }
            text += line;
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::handler::testing::plain;
    use crate::record::{Record, change};

    fn editable(payloads: &[&str]) -> Vec<Editable> {
        let one = |(sequence, payload): (u64, &&str)| Editable {
            shard: "shardId-000000000003".to_owned(),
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
    fn edited(
        records: &[Editable],
        edit: impl Fn(String) -> String,
    ) -> Result<Vec<String>, ToolError> {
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
        assert_eq!(
            write(&editable(&["one", "# two\n1: lines"])),
            [INSTRUCTIONS, expected].concat()
        );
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
            assert!(error.exit == Exit::Usage && error.message.contains(part), "{error:?}");
        }
    }

    /// §edit-keeps-identity
    #[test]
    fn a_change_keeps_its_keys_and_its_position() {
        let json = r#"{"dynamodb":{"ApproximateCreationDateTime":1700000000,"Keys":{"id":{"S":"a"}},"NewImage":{"n":{"S":"two"}},"SequenceNumber":"007"}}"#;
        let record = change::parse(json.into()).unwrap();
        let records = [Editable { shard: "s".to_owned(), record, error: None, is_change: true }];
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
            assert!(replaced(old, new).unwrap_err().message.contains(part), "{new}");
        }
    }

    proptest! {
        #[test]
        fn only_the_edited_characters_change(rest in "[ \t\r\n#:12é\u{feff}]{0,12}") {
            let records = editable(&[&rest, &format!("x{rest}")]);
            prop_assert_eq!(edited(&records, |text| text).unwrap_err().exit, Exit::Refused);
            let edits = edited(&records, |text| text.replace("2: x", "2: z")).unwrap();
            prop_assert_eq!(edits, [format!("8 z{rest}")]);
        }
    }
}
