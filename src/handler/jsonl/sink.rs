//! Serializes records as lines, and writes them to the output.

use std::fmt;
use std::io::{self, ErrorKind};

use serde::Serialize;

use super::JsonlOutput;
use super::appender::Appender;
use super::shared::LockState;
use crate::esm::{Base64, EventId};
use crate::handler::{Batch, HandlerError};
use crate::record::{Record, SequenceNumber};
use crate::time::Timestamp;

/// Lines are written once they reach this many bytes, which bounds memory. One line can exceed it.
const WRITE_SIZE: usize = 4 * 1024 * 1024;

/// How many times in a row a moved or deleted file is reopened.
const REOPEN_ATTEMPTS: usize = 3;

/// The most bytes of the buffer that are kept between writes.
const KEPT_CAPACITY: usize = 256 * 1024;

#[derive(Serialize)]
struct Line<'a> {
    invocation: &'a str,
    stream: &'a str,
    shard: &'a str,
    sequence: &'a SequenceNumber,
    sub_sequence: Option<u64>,
    partition_key: Option<&'a str>,
    arrived_at: Option<Timestamp>,
    data: Base64<'a>,
    at: Timestamp,
    id: EventId<'a>,
    fencing_token: Option<u64>,
}

impl<'a> Line<'a> {
    fn new(batch: &'a Batch, record: &'a Record, at: Timestamp) -> Self {
        Self {
            invocation: batch.invocation(),
            stream: batch.stream().name(),
            shard: batch.shard(),
            sequence: &record.sequence,
            sub_sequence: record.sub_sequence,
            partition_key: record.partition_key.as_deref(),
            arrived_at: record.arrived_at,
            data: Base64(&record.data),
            at,
            id: EventId::new(batch.shard(), record),
            fencing_token: batch.fencing_token(),
        }
    }
}

pub(super) struct Sink {
    output: JsonlOutput,
    /// `None` until the output is opened.
    appender: Option<Appender>,
    lines: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Appended {
    All,
    /// Another process holds the lock. The remaining records must be tried again.
    Locked,
}

impl fmt::Debug for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sink").field("output", &self.output).finish_non_exhaustive()
    }
}

impl Sink {
    pub(super) fn new(output: JsonlOutput) -> Self {
        Self { output, appender: None, lines: Vec::new() }
    }

    /// Writes the records of `batch` that are not done, and marks them as done after each write.
    pub(super) fn append(
        &mut self,
        batch: &Batch,
        at: Timestamp,
    ) -> Result<Appended, HandlerError> {
        // A failed batch may have left lines behind.
        self.lines.clear();
        // Check the lock first, so that megabytes are not serialized again for every attempt.
        if let LockState::Busy = opened(&mut self.appender, &self.output)?.try_lock() {
            return Ok(Appended::Locked);
        }
        batch.begins();
        let mut done = batch.done();
        for (index, record) in batch.iter().enumerate().skip(done) {
            let line = Line::new(batch, record, at);
            serde_json::to_writer(&mut self.lines, &line).map_err(|error| {
                HandlerError::new(format!(
                    "record {} cannot be written as JSON: {error}",
                    record.sequence
                ))
            })?;
            self.lines.push(b'\n');
            let is_last = index + 1 == batch.len();
            if is_last || self.lines.len() >= WRITE_SIZE {
                let Some((lines, result)) = self.write()? else { return Ok(Appended::Locked) };
                done += lines;
                batch.done_to(done);
                result.map_err(|error| output_error(&self.output, "be appended to", &error))?;
            }
        }
        Ok(Appended::All)
    }

    /// Writes and clears the buffered lines. Returns the number written completely and the error that stopped the rest,
    /// or `None` if another process holds the lock.
    fn write(&mut self) -> Result<Option<(usize, io::Result<()>)>, HandlerError> {
        for _ in 0..REOPEN_ATTEMPTS {
            let appender = opened(&mut self.appender, &self.output)?;
            let lock = appender.try_lock();
            if let LockState::Busy = lock {
                return Ok(None);
            }
            if !appender.is_at_its_path() {
                self.appender = None;
                continue;
            }
            let written = appender.append(&self.lines);
            // If the file was deleted meanwhile, the lines are lost. If it was only moved, they are in the moved file.
            if appender.is_deleted() {
                self.appender = None;
                continue;
            }
            self.lines.clear();
            self.lines.shrink_to(KEPT_CAPACITY);
            return Ok(Some(written));
        }
        let problem =
            "is deleted every time it is created: choose a path that no other process uses";
        Err(HandlerError::unavailable(format!("{} {problem}", self.output)).payload_free())
    }
}

/// Opens the output if necessary.
fn opened<'a>(
    appender: &'a mut Option<Appender>,
    output: &JsonlOutput,
) -> Result<&'a mut Appender, HandlerError> {
    match appender {
        Some(appender) => Ok(appender),
        closed => {
            let opened = Appender::open(output);
            Ok(closed.insert(opened.map_err(|error| output_error(output, "be opened", &error))?))
        }
    }
}

/// An error of the output, with its remedy. It is not an attempt, because the records are not at fault.
fn output_error(output: &JsonlOutput, what: &str, error: &io::Error) -> HandlerError {
    let remedy = match error.kind() {
        ErrorKind::NotFound => "create its directory first",
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            "name a file that this process may write to (in a Lambda function: under /tmp, or on a \
             mounted file system)"
        }
        ErrorKind::IsADirectory => "name a file",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge => {
            "free up disk space"
        }
        ErrorKind::BrokenPipe => "its reader is gone: start it again",
        _ => "check that it is writable",
    };
    HandlerError::unavailable(format!("{output} cannot {what} ({error}): {remedy}")).payload_free()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handler::testing::{batch, plain};

    /// The lock is tried every 50 ms, and a batch may have megabytes of lines.
    #[test]
    fn nothing_is_serialized_while_the_file_is_locked() {
        let name = format!("leasehold-turn-{}", uuid::Uuid::new_v4());
        let path = std::env::temp_dir().join(name);
        let other = std::fs::File::create(&path).unwrap();
        other.lock().unwrap();
        let mut sink = Sink::new(JsonlOutput::File(path.clone()));
        let appended = sink.append(&batch([plain(1)]), Timestamp::default()).unwrap();
        std::fs::remove_file(path).unwrap();
        assert_eq!((appended, sink.lines.len()), (Appended::Locked, 0));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: writes to /dev/null")]
    fn memory_is_bounded() {
        let mut sink = Sink::new(JsonlOutput::File("/dev/null".into()));
        let mut large = plain(1);
        large.data = vec![0xff; WRITE_SIZE].into();
        let batch = batch([large.clone(), plain(2), large, plain(4)]);
        sink.append(&batch, Timestamp::default()).unwrap();
        assert_eq!(batch.done(), 4);
        assert!(sink.lines.capacity() <= KEPT_CAPACITY);
    }
}
