//! The text in which records are edited. Pure.
//!
//! Each line of a payload follows its record's number, as in `2: {"quantity":1}`. No payload can then be taken for a
//! comment or for another record, and the line breaks that an editor chooses are not part of any. Only JSON may
//! continue on lines without a number, since its syntax shows whether they belong to it.

mod escapes;
mod formatted;

use self::escapes::{escape, unescape};
use self::formatted::restore_layout;
use crate::cli::operator::redrive::{Edit, Editable};
use crate::cli::operator::{Exit, ToolError};
use crate::cli::output::payload::Decompressor;
use crate::cli::output::records::record_id;
use crate::cli::output::text::{printable, short_shard, wrap};

const INSTRUCTIONS: &str = "\
# Correct the records, save, and close the editor. Each line of a record begins with its number,
# but formatted JSON needs the number only on its first line.
# To drop a record, delete its lines. To cancel, delete everything, these comments too.
";

const ESCAPES_NOTE: &str =
    "# In this record, \\xNN is one byte, such as \\x09 for a tab or \\x20 for a space.\n";

pub(super) const UNEDITED: &str =
    "no record was edited (an editor must wait for you, as `code --wait` does)";

/// How the comment above each record begins.
const HEADING: &str = "# Shard ";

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
        text += &format!("\n{HEADING}{}, key {key}, {}\n", short_shard(shard), record_id(record));
        if let Some(compression) = Decompressor::new().decode(record.clone()).undone() {
            text += &format!(
                "# This record is compressed with {compression}: `redrive --records` shows its contents.\n\
                 # What you type here reaches the handler uncompressed.\n"
            );
        }
        let shown = Shown::of(&record.data);
        if shown.has_escapes {
            text += ESCAPES_NOTE;
        }
        for line in Lines::of(&shown.text).lines {
            text += &format!("{number}: {line}\n");
        }
    }
    text
}

/// The edits that `text` makes to the `records` for which it was written. Fails if it makes none.
pub(super) fn read<'a>(text: &str, records: &'a [Editable]) -> Result<Vec<Edit<'a>>, ToolError> {
    let edits = read_allowing_none(text, records)?;
    if edits.is_empty() {
        return Err(error(Exit::Refused, UNEDITED));
    }
    Ok(edits)
}

pub(super) fn read_allowing_none<'a>(
    text: &str,
    records: &'a [Editable],
) -> Result<Vec<Edit<'a>>, ToolError> {
    if text.trim().is_empty() {
        return Err(error(Exit::Refused, "the edited text is empty"));
    }
    let by_record = lines_by_record(text, records.len()).map_err(|why| error(Exit::Usage, &why))?;

    let mut edits = Vec::new();
    for ((number, editable), saved) in (1..).zip(records).zip(by_record) {
        edits.extend(edit_of(number, editable, &saved).map_err(|why| error(Exit::Usage, &why))?);
    }
    Ok(edits)
}

fn error(exit: Exit, why: &str) -> ToolError {
    ToolError::new(exit, format!("{why}; nothing was changed"))
}

/// What the `saved` lines do to the record with this `number`, if anything.
fn edit_of<'a>(
    number: usize,
    editable: &'a Editable,
    saved: &SavedRecord<'_>,
) -> Result<Option<Edit<'a>>, String> {
    let invalid = |why: &str| format!("record {number} {why}");
    let original = &editable.record.data;
    if saved.lines.is_empty() {
        return Ok(Some(Edit { of: editable, corrected: None }));
    }

    // No line is shown with a space at its end. One that was added there is invisible, and by itself no edit.
    let shown = Shown::of(original);
    if saved.lines.iter().map(|line| line.trim_end_matches(' ')).eq(Lines::of(&shown.text).lines) {
        return Ok(None);
    }

    let payload = shown.payload_of(&saved.lines);
    let mut payload = payload.ok_or_else(|| {
        invalid(r"has \x without two hexadecimal digits: write a backslash as \x5c")
    })?;
    if let Some(position) = saved.first_unnumbered {
        payload = restore_layout(&payload, original).map_err(|error| {
            format!(
                "{}, or record {number} must be valid JSON ({error} of the record)",
                lacks_number(position)
            )
        })?;
    }

    if payload == *original {
        return Ok(None);
    }
    if saved.lines.iter().all(|line| line.trim().is_empty()) {
        return Err(invalid("is blank: to drop it, delete its lines with their numbers"));
    }
    let corrected = editable.with_data(payload).map_err(|why| invalid(&why))?;
    Ok(Some(Edit { of: editable, corrected: Some(corrected) }))
}

/// A payload as the editor gets it.
struct Shown {
    text: String,
    has_escapes: bool,
}

impl Shown {
    fn of(payload: &[u8]) -> Self {
        match escape(payload) {
            Some(text) => Self { text, has_escapes: true },
            None => {
                Self { text: String::from_utf8_lossy(payload).into_owned(), has_escapes: false }
            }
        }
    }

    /// The payload for the `lines` that have replaced this text. `None` if an escape is malformed.
    fn payload_of(&self, lines: &[&str]) -> Option<Vec<u8>> {
        let text = Lines::of(&self.text).join(lines);
        if self.has_escapes { unescape(&text) } else { Some(text.into()) }
    }
}

/// One record of the text that the editor has saved.
#[derive(Clone, Default)]
struct SavedRecord<'a> {
    /// Without their numbers.
    lines: Vec<&'a str>,
    /// The position in the text of its first line without a number.
    first_unnumbered: Option<usize>,
}

/// Divides the text among `count` records.
fn lines_by_record(text: &str, count: usize) -> Result<Vec<SavedRecord<'_>>, String> {
    let mut by_record = vec![SavedRecord::default(); count];
    let mut previous = 0;
    let mut may_continue = false;
    for (position, line) in (1..).zip(Lines::of(text).lines) {
        // An editor may indent a line.
        let unindented = line.trim_start();
        // A record that has lost its number must not become part of the one before it.
        if unindented.starts_with(HEADING) {
            may_continue = false;
        }
        if unindented.is_empty() || unindented.starts_with('#') {
            continue;
        }

        let (number, rest) = unindented.split_once(':').unwrap_or_default();
        match number.parse::<usize>().ok().filter(|number| (1..=count).contains(number)) {
            Some(number) if number < previous => {
                return Err(format!("line {position} is out of order: records cannot be moved"));
            }
            Some(number) => {
                // An editor may strip the space of an empty line.
                by_record[number - 1].lines.push(rest.trim_prefix(' '));
                previous = number;
                may_continue = true;
            }
            None if may_continue => {
                let record = &mut by_record[previous - 1];
                record.lines.push(line);
                record.first_unnumbered.get_or_insert(position);
            }
            None => return Err(lacks_number(position)),
        }
    }
    Ok(by_record)
}

fn lacks_number(position: usize) -> String {
    format!("line {position} must begin with its record's number, as in \"1: \"")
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
mod tests;
