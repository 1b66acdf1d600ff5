//! Unpacks, selects and prints records.

use std::collections::HashSet;
use std::io::{self, Write};
use std::ops::ControlFlow;

use serde::Serialize;

use super::TailArguments;
use super::payload::gunzip;
use crate::cli::escape::{write_json_escaped, write_text_escaped};
use crate::cli::text::{progress, short_shard};
use crate::esm::Base64;
use crate::filter::FilterVerdict;
use crate::operator::ToolError;
use crate::record::kpl::{self, Unpacked};
use crate::record::{Record, SequenceNumber};
use crate::stream::StreamName;
use crate::time::Timestamp;

/// A line of `--json`. The payload is in `text` if it is UTF-8, and otherwise in `data`.
#[derive(Serialize)]
struct TailLine<'a> {
    stream: &'a str,
    shard: &'a str,
    sequence: &'a SequenceNumber,
    sub_sequence: Option<u64>,
    partition_key: Option<&'a str>,
    arrived_at: Option<Timestamp>,
    gzip: bool,
    text: Option<&'a str>,
    data: Option<Base64<'a>>,
}

/// The kinds of notes on standard error. Each is printed once.
#[derive(PartialEq, Eq, Hash)]
enum TailNote {
    Aggregate,
    Gzip,
    Unreadable,
    Lag,
    Expired(String),
}

pub(super) struct Printer<'a, W> {
    stream: &'a StreamName,
    options: &'a TailArguments,
    output: W,
    printed: u64,
    noted: HashSet<TailNote>,
}

impl<'a, W: Write> Printer<'a, W> {
    pub(super) fn new(stream: &'a StreamName, options: &'a TailArguments, output: W) -> Self {
        Self { stream, options, output, printed: 0, noted: HashSet::new() }
    }

    /// Prints the selected records and flushes. Breaks when `--limit` is reached or the output is closed.
    pub(super) fn print<'r>(
        &mut self,
        shard: &str,
        mut records: impl Iterator<Item = &'r Record>,
    ) -> Result<ControlFlow<()>, ToolError> {
        let printed = records.try_for_each(|record| self.unpack(shard, record));
        match printed.and_then(|()| self.output.flush()) {
            Ok(()) if !self.is_full() => Ok(ControlFlow::Continue(())),
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
            _ => Ok(ControlFlow::Break(())),
        }
    }

    pub(super) fn note_lag(&mut self, shard: &str) {
        if self.options.read_share < 1.0 {
            self.note(TailNote::Lag, || {
                format!(
                    "{shard} has a backlog, which is read with {:.0} % of the shard's quota; --read-share reads \
                     faster, at the expense of other consumers",
                    self.options.read_share * 100.0
                )
            });
        }
    }

    pub(super) fn note_expired(&mut self, shard: &str) {
        self.note(TailNote::Expired(shard.to_owned()), || {
            format!("records of {shard} are past the stream's retention; continuing at the oldest that remains")
        });
    }

    fn note(&mut self, kind: TailNote, text: impl FnOnce() -> String) {
        if self.noted.insert(kind) {
            progress(format!("note: {}", text()));
        }
    }

    fn is_full(&self) -> bool {
        self.options.limit.is_some_and(|limit| self.printed >= limit)
    }

    fn unpack(&mut self, shard: &str, record: &Record) -> io::Result<()> {
        match kpl::open(record) {
            Unpacked::Plain => self.select(shard, record),
            Unpacked::Users(mut users) => users.try_for_each(|user| self.select(shard, &user)),
            Unpacked::Broken(problem) => {
                let problem = format!("is a malformed KPL aggregate ({problem})");
                self.note(TailNote::Aggregate, || as_stored(shard, record, &problem));
                self.select(shard, record)
            }
        }
    }

    fn select(&mut self, shard: &str, record: &Record) -> io::Result<()> {
        let keys = &self.options.key;
        let has_key = record.partition_key.as_ref().is_some_and(|key| keys.contains(key));
        if self.is_full() || !(keys.is_empty() || has_key) {
            return Ok(());
        }
        let plain = gunzip(&record.data).unwrap_or_else(|problem| {
            self.note(TailNote::Gzip, || as_stored(shard, record, &problem));
            None
        });
        let decompressed = plain.map(|data| Record { data, ..record.clone() });
        let (is_gzip, record) = (decompressed.is_some(), decompressed.as_ref().unwrap_or(record));
        match self.options.filter.as_ref().map(|filter| filter.verdict(record)) {
            None | Some(FilterVerdict::Matched) => {}
            Some(FilterVerdict::NotMatched) => return Ok(()),
            Some(FilterVerdict::Unreadable) => {
                self.note(TailNote::Unreadable, || {
                    format!(
                        "record {} of {shard} is not a single JSON value; --filter skips it and others like it",
                        record.sequence
                    )
                });
                return Ok(());
            }
        }
        self.printed += 1;
        if self.options.json { self.json(shard, record, is_gzip) } else { self.text(shard, record) }
    }

    fn text(&mut self, shard: &str, record: &Record) -> io::Result<()> {
        let output = &mut self.output;
        let at = record.arrived_at.map_or_else(|| "-".to_owned(), with_millis);
        write!(output, "{at}\t{}\t{}", short_shard(shard), record.sequence)?;
        record.sub_sequence.iter().try_for_each(|index| write!(output, ".{index}"))?;
        for field in [record.partition_key.as_deref().unwrap_or("-").as_bytes(), &record.data] {
            output.write_all(b"\t")?;
            write_text_escaped(output, field)?;
        }
        output.write_all(b"\n")
    }

    fn json(&mut self, shard: &str, record: &Record, gzip: bool) -> io::Result<()> {
        let text = std::str::from_utf8(&record.data).ok();
        let line = TailLine {
            stream: self.stream.name(),
            shard,
            sequence: &record.sequence,
            sub_sequence: record.sub_sequence,
            partition_key: record.partition_key.as_deref(),
            arrived_at: record.arrived_at,
            gzip,
            text,
            data: text.is_none().then_some(Base64(&record.data)),
        };
        write_json_escaped(&mut self.output, &line)?;
        self.output.write_all(b"\n")
    }
}

fn as_stored(shard: &str, record: &Record, problem: &str) -> String {
    format!(
        "record {} of {shard} {problem}; it and others like it are shown as stored",
        record.sequence
    )
}

/// RFC 3339 with three decimals, so that lines align and sort.
fn with_millis(time: Timestamp) -> String {
    let millis = time.as_millis();
    let second = Timestamp::from_secs(millis.div_euclid(1000)).to_string();
    format!("{}.{:03}Z", second.trim_end_matches('Z'), millis.rem_euclid(1000))
}
