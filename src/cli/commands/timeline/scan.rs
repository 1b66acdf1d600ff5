//! Finds the entries of a log in whatever they are wrapped in.
//!
//! No format is detected. At each `{` an object is tried; where there is none, or it is too large to be one
//! entry, the search goes on inside it. So prefixes, garbage, files that were cut off and documents of any size
//! all work alike, and only a window of the input is in memory.

use std::collections::BTreeSet;
use std::io::{self, Read};

use serde_json::{Deserializer, Value};

use super::event::{LogEvent, events, text_report, time, written_time};
use super::nested::unparsable;
use super::store::EventStore;

/// The most bytes of an entry: a line of ours has up to 64 KiB, which wrapping escapes and indents.
const ENTRY: usize = 256 * 1024;
/// How many times text may be wrapped in text.
const DEEPEST: u8 = 3;
/// The fields in which CloudWatch Logs holds lines, and the reply of a failed invocation its summary.
const WRAPPERS: [&str; 7] =
    ["events", "logEvents", "results", "message", "@message", "value", "errorMessage"];

#[derive(Default)]
pub(super) struct Scanner {
    events: EventStore,
    /// The last time that a wrapper gave: Lambda's text lines have none of their own.
    wrapped_at: Option<i64>,
    /// The log lines of the current file that are cut off or malformed.
    pub(super) damaged_lines: usize,
    /// Whether a part of the current file is binary, or in another encoding.
    pub(super) has_binary: bool,
}

impl Scanner {
    /// Reads one file, reporting the bytes read so far to `progress`. Returns the number of its events.
    pub(super) fn read(&mut self, mut input: impl Read, progress: impl Fn(u64)) -> io::Result<u64> {
        self.wrapped_at = None;
        self.damaged_lines = 0;
        self.has_binary = false;
        let mut window = Vec::new();
        let mut bytes = 0;
        let before = self.events.added;
        loop {
            let is_last = input.by_ref().take(8 * ENTRY as u64).read_to_end(&mut window)? == 0;
            // An entry that starts in the last part may not be complete yet.
            let done = self.scan(&window, if is_last { 0 } else { 2 * ENTRY }, 0);
            self.has_binary |= window.contains(&0);
            self.events.check_size()?;
            if is_last {
                return Ok(self.events.added - before);
            }
            window.drain(..done);
            bytes += done as u64;
            progress(bytes);
        }
    }

    pub(super) fn finish(self) -> Vec<LogEvent> {
        self.events.into_events()
    }

    /// Scans `text` until at most `keep` bytes are left. Returns how many are done.
    fn scan(&mut self, text: &[u8], keep: usize, depth: u8) -> usize {
        let mut done = 0;
        let mut skipped = BTreeSet::new();
        while done + keep < text.len() && depth <= DEEPEST {
            let next = |limit: usize| &text[done..text.len().min(done + limit)];
            done += if text[done] != b'{' {
                self.plain(next(ENTRY))
            } else if skipped.remove(&done) {
                1
            } else {
                self.object(next(ENTRY), depth).unwrap_or_else(|| {
                    self.damaged_lines += usize::from(is_log_line(next(ENTRY)));
                    let inner = unparsable(next(2 * ENTRY), ENTRY).into_iter();
                    skipped.extend(
                        inner.map(|at| done + at).filter(|at| *at > done && text[*at] == b'{'),
                    );
                    1
                })
            };
        }
        done
    }

    /// Takes text up to the next line or object. Returns its length.
    fn plain(&mut self, text: &[u8]) -> usize {
        let length =
            text.iter().position(|byte| matches!(byte, b'{' | b'\n')).unwrap_or(text.len());
        let line = String::from_utf8_lossy(&text[..length]);
        if let Some((prefix, _)) = line.split_once("REPORT ") {
            let cells = prefix.split([',', '"']).chain(prefix.split_whitespace());
            let at = cells.take(16).find_map(written_time).or(self.wrapped_at);
            self.events.add(at.and_then(|at| text_report(&line, at)).unwrap_or_default());
        }
        length.max(1)
    }

    /// Takes the object that `text` begins with, and returns its length.
    fn object(&mut self, text: &[u8], depth: u8) -> Option<usize> {
        if text[1..].trim_ascii_start().starts_with(b"\"\"") {
            let (cell, length) = csv_cell(text);
            self.scan(&cell, 0, depth + 1);
            return Some(length);
        }
        if text[1..].trim_ascii_start().starts_with(b"\\") {
            let (string, length) = json_string(text);
            self.scan(string.as_bytes(), 0, depth + 1);
            return Some(length);
        }
        let mut values = Deserializer::from_slice(text).into_iter();
        self.unpack(&values.next()?.ok()?, depth);
        Some(values.byte_offset())
    }

    fn unpack(&mut self, value: &Value, depth: u8) {
        match value {
            Value::String(text) => _ = self.scan(text.as_bytes(), 0, depth + 1),
            Value::Array(items) => items.iter().for_each(|item| self.unpack(item, depth)),
            Value::Object(_) => match events(value) {
                Some(events) => self.events.add(events),
                None => {
                    let column =
                        if value["field"] == "@timestamp" { "value" } else { "@timestamp" };
                    let at = time(&value["timestamp"]).or_else(|| time(&value[column]));
                    self.wrapped_at = at.or(self.wrapped_at);
                    WRAPPERS.iter().for_each(|name| self.unpack(&value[name], depth));
                }
            },
            _ => {}
        }
    }
}

/// Whether `text` begins like a line of the function's log, and that line is within the size limit.
fn is_log_line(text: &[u8]) -> bool {
    text.starts_with(br#"{"timestamp":"#) && (text.len() < ENTRY || text.contains(&b'\n'))
}

/// The rest of a JSON string outside any object, as in a list of messages, and its length in `text`. The string is
/// empty if it is malformed.
fn json_string(text: &[u8]) -> (String, usize) {
    let mut length = 0;
    while let Some(byte) = text.get(length).filter(|byte| !matches!(byte, b'"' | b'\n')) {
        length += if *byte == b'\\' { 2 } else { 1 };
    }
    let length = length.min(text.len());
    let quoted = [b"\"", &text[..length], b"\""].concat();
    (serde_json::from_slice(&quoted).unwrap_or_default(), length)
}

/// The rest of a quoted CSV cell with its doubled quotes undone, and its length in `text`.
fn csv_cell(text: &[u8]) -> (Vec<u8>, usize) {
    let mut cell = Vec::new();
    let mut rest = text;
    loop {
        match rest {
            [b'"', b'"', ..] => rest = &rest[1..],
            [b'"', ..] | [] => return (cell, text.len() - rest.len()),
            _ => {}
        }
        cell.push(rest[0]);
        rest = &rest[1..];
    }
}
